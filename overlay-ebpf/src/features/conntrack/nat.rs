//! Rewrites a packet's addresses and ports as its entry says, and updates the checksums.

use network_types::ip::{Ipv4Hdr, Ipv6Hdr};
use overlay_common::{
    DropReason, Ip16, MacAddr,
    checksum::{adjusted, difference},
    fast_path::FrameV4,
    header::{Eth, protocol},
    map::{Connection, ConnectionKey},
    sctp, tcp,
    vxlan::fold,
};

use crate::{
    context::{ContextCell, Headers, Tracking},
    features::fast_path,
    packet::{Changed, ETH, Skb},
    stage::{stage, stage_enum},
};

/// Offsets in an IP header.
const V4_CHECKSUM: usize = 10;
const V4_SOURCE: usize = 12;
const V6_SOURCE: usize = 8;

stage_enum!(
    /// What `translate_packet` leaves to another stage.
    enum Remaining {
        Nothing,
        /// The packet is an ICMP error, and unchanged.
        IcmpError,
        /// The ports of an SCTP packet have changed, and its checksum has not.
        SctpChecksum,
    }
);

/// Translates the packet in `Tracking`.
#[inline(always)]
pub(crate) fn translate(pkt: &mut Skb, cx: &mut ContextCell) -> Result<(), DropReason> {
    match translate_packet(pkt, cx)? {
        Remaining::Nothing => Ok(()),
        Remaining::IcmpError => translate_error(pkt, cx),
        Remaining::SctpChecksum => update_sctp(pkt, cx),
    }
}

stage!(
    #[symbol(nat_packet)]
    fn translate_packet(pkt: &mut Skb, cx: &mut ContextCell) -> Result<Remaining, DropReason> {
        let tracking = &cx.get()?.tracking;
        let (key, to, headers) = (tracking.key(), tracking.connection(), &tracking.headers);
        if headers.is_error() {
            return Ok(Remaining::IcmpError);
        }
        set_peer_mac(pkt, tracking)?;
        if fast_path::is_enabled()
            && pkt.at::<FrameV4>(0).is_ok_and(|frame| frame.protocol() == Some(protocol::TCP))
        {
            return translate_segment(pkt, to).map(|()| Remaining::Nothing);
        }
        let addresses = set_addresses(pkt, headers, ETH, [&key.src, &key.dst], [&to.src, &to.dst])?;
        if headers.is_later_fragment() {
            return Ok(Remaining::Nothing);
        }
        let ports = set_ports(pkt, tracking, [to.src_port, to.dst_port])?;
        if key.protocol == protocol::SCTP && (key.src_port != to.src_port || key.dst_port != to.dst_port) {
            return Ok(Remaining::SctpChecksum);
        }
        update_checksum(pkt, key.protocol, headers.transport(), addresses, ports)?;
        Ok(Remaining::Nothing)
    }
);

stage!(
    /// Translates an ICMP error. The packet that it quotes went in the opposite direction.
    #[symbol(nat_error)]
    fn translate_error(pkt: &mut Skb, cx: &mut ContextCell) -> Result<(), DropReason> {
        let tracking = &cx.get()?.tracking;
        let (key, to, headers) = (tracking.key(), tracking.connection(), &tracking.headers);
        let quoted = set_addresses(pkt, headers, headers.ip(), [&key.dst, &key.src], [&to.dst, &to.src])?;
        let ports = set_ports(pkt, tracking, [to.dst_port, to.src_port])?;
        // Over IPv4, the quoted header's own checksum offsets the change of its addresses.
        let (icmp, bytes) = if headers.is_v6() {
            (protocol::ICMPV6, fold(u32::from(ports) + u32::from(quoted)))
        } else {
            (protocol::ICMP, ports)
        };
        // A router's address stays, unless the error returns to the host that sent it, or leaves the overlay.
        let is_from_peer = headers.error_src == key.src;
        let leaves = to.has(Connection::BYPASS) && to.has(Connection::REPLY);
        let src =
            if is_from_peer || leaves || to.has(Connection::HAIRPIN) { &to.src } else { &headers.error_src };
        if is_from_peer {
            set_peer_mac(pkt, tracking)?;
        }
        let addresses = set_addresses(pkt, headers, ETH, [&headers.error_src, &key.dst], [src, &to.dst])?;
        update_checksum(pkt, icmp, headers.outermost(), addresses, bytes)
    }
);

/// Translates a fast-path segment over IPv4.
#[inline(always)]
fn translate_segment(pkt: &mut Skb, to: &Connection) -> Result<(), DropReason> {
    const CHECKSUM: usize = ETH + Ipv4Hdr::LEN + tcp::CHECKSUM;
    let frame = pkt.at_mut::<FrameV4>(0)?;
    let (addresses, ports) = (frame.set_addresses(to.src, to.dst), frame.set_ports(to.src_port, to.dst_port));
    if addresses != 0 {
        pkt.adjust_checksum(CHECKSUM, addresses, Changed::Addresses, false)?;
    }
    if ports == 0 { Ok(()) } else { pkt.adjust_checksum(CHECKSUM, ports, Changed::Bytes, false) }
}

/// Gives an inbound frame the source MAC address that the endpoint knows its peer by.
#[inline(always)]
fn set_peer_mac(pkt: &mut Skb, tracking: &Tracking) -> Result<(), DropReason> {
    if tracking.key().direction == ConnectionKey::INBOUND {
        pkt.at_mut::<Eth>(0)?.src = MacAddr::from_word(tracking.connection().mac.word());
    }
    Ok(())
}

/// Changes the source and destination of the IP header at an offset. Returns the difference of their sum.
#[inline(always)]
fn set_addresses(
    pkt: &mut Skb,
    headers: &Headers,
    ip: usize,
    from: [&Ip16; 2],
    to: [&Ip16; 2],
) -> Result<u16, DropReason> {
    if !headers.is_v6() {
        let sum = |[src, dst]: [&Ip16; 2]| sum_v4(src) + sum_v4(dst);
        let by = difference(sum(from), sum(to));
        pkt.pull(ip + Ipv4Hdr::LEN)?;
        let header = pkt.at_mut::<[u8; Ipv4Hdr::LEN]>(ip)?;
        if by != 0 {
            let checksum = adjusted([header[V4_CHECKSUM], header[V4_CHECKSUM + 1]], by);
            header[V4_CHECKSUM..][..2].copy_from_slice(&checksum);
        }
        header[V4_SOURCE..][..4].copy_from_slice(&to[0].to_v4());
        header[V4_SOURCE + 4..].copy_from_slice(&to[1].to_v4());
        return Ok(by);
    }
    let by = difference(from[0].sum() + from[1].sum(), to[0].sum() + to[1].sum());
    pkt.pull(ip + Ipv6Hdr::LEN)?;
    for side in 0..2 {
        let at = ip + V6_SOURCE + side * 16;
        if headers.is_error() && ip != ETH {
            // The ICMPv6 checksum offsets this change in `skb->csum`.
            to[side].write(pkt.at_mut::<[u8; 16]>(at)?);
        } else if from[side] != to[side] {
            pkt.put(at, to[side])?;
        }
    }
    Ok(by)
}

/// The sum of the two 16-bit words of an IPv4 address.
#[inline(always)]
const fn sum_v4(ip: &Ip16) -> u32 {
    let word = u32::from_be_bytes(ip.to_v4());
    (word >> 16) + (word & 0xffff)
}

/// Writes the source and destination port, or the identifier of an echo. Returns the difference of their sum.
#[inline(always)]
fn set_ports(pkt: &mut Skb, tracking: &Tracking, [src, dst]: [[u8; 2]; 2]) -> Result<u16, DropReason> {
    let (key, to) = (tracking.key(), tracking.connection());
    if key.src_port == to.src_port && key.dst_port == to.dst_port {
        return Ok(0);
    }
    let word = |bytes: [u8; 2]| u32::from(u16::from_be_bytes(bytes));
    let (before, transport) = (word(key.src_port) + word(key.dst_port), tracking.headers.transport());
    pkt.pull(transport + 8)?;
    if matches!(key.protocol, protocol::ICMP | protocol::ICMPV6) {
        let id = [src[0] | dst[0], src[1] | dst[1]];
        *pkt.at_mut::<[u8; 2]>(transport + 4)? = id;
        return Ok(difference(before, word(id)));
    }
    *pkt.at_mut::<[u8; 4]>(transport)? = [src[0], src[1], dst[0], dst[1]];
    Ok(difference(before, word(src) + word(dst)))
}

stage!(
    /// Updates the checksum of an SCTP packet after a change of its ports. That is impossible for a fragment, because the
    /// change of a CRC depends on the length of the data that follows.
    #[symbol(nat_sctp)]
    fn update_sctp(pkt: &mut Skb, cx: &mut ContextCell) -> Result<(), DropReason> {
        let tracking = &cx.get()?.tracking;
        let (key, to, headers) = (tracking.key(), tracking.connection(), &tracking.headers);
        if headers.is_first_fragment() {
            return Err(DropReason::NoBackend);
        }
        let transport = headers.transport();
        // The length comes from the IP header, because a short frame may end in padding.
        let (field, start) = if headers.is_v6() { (ETH + 4, ETH + Ipv6Hdr::LEN) } else { (ETH + 2, ETH) };
        let ip_len = usize::from(u16::from_be_bytes(pkt.copy(field).ok_or(DropReason::Malformed)?));
        let length = (start + ip_len).saturating_sub(transport) as u16;
        if length < 12 {
            // The header is truncated, and has no checksum.
            return Ok(());
        }
        let change = |one: [u8; 2], other: [u8; 2]| [one[0] ^ other[0], one[1] ^ other[1]];
        let ([a, b], [c, d]) = (change(key.src_port, to.src_port), change(key.dst_port, to.dst_port));
        pkt.pull(transport + 12)?;
        let checksum = pkt.at_mut::<[u8; 4]>(transport + 8)?;
        *checksum = sctp::adjusted(*checksum, [a, b, c, d], length, product);
        Ok(())
    }
);

stage!(
    /// `sctp::product` as a stage, so that the verifier checks its loop once and not for each power.
    #[symbol(nat_sctp_product)]
    fn product(one: u32, other: u32) -> u32 {
        sctp::product(one, other)
    }
);

/// Updates the checksum of a transport header, given the differences of the addresses and of its own bytes.
#[inline(always)]
fn update_checksum(
    pkt: &mut Skb,
    protocol: u8,
    transport: usize,
    addresses: u16,
    bytes: u16,
) -> Result<(), DropReason> {
    let (offset, has_pseudo_header) = match protocol {
        protocol::TCP => (tcp::CHECKSUM, true),
        protocol::UDP if cfg!(feature = "broken") => return Ok(()),
        protocol::UDP => (6, true),
        protocol::ICMPV6 => (2, true),
        protocol::ICMP => (2, false),
        // The checksum of SCTP does not cover the addresses.
        _ => return Ok(()),
    };
    let optional = protocol == protocol::UDP;
    if has_pseudo_header && addresses != 0 {
        pkt.adjust_checksum(transport + offset, addresses.to_be(), Changed::Addresses, optional)?;
    }
    if bytes == 0 {
        Ok(())
    } else {
        pkt.adjust_checksum(transport + offset, bytes.to_be(), Changed::Bytes, optional)
    }
}

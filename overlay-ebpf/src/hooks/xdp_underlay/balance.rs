//! Balances the packets to a published port whose backend is on another node, without an skb.
//!
//! A connection belongs to the path that opened it. XDP opens one only if it can also send its first packet, and passes
//! the packets of netfilter's connections on. A packet of its own connection that it cannot send goes on unchanged too,
//! and `bypass::from_client` finds the connection in TC.

use network_types::ip::{Ipv4Hdr, Ipv6Hdr};
use overlay_common::{
    DropReason, Ip16,
    fast_path::{FrameV4, FrameV6},
    header::protocol,
    map::{ConnectionKey, Published},
    sequence::Numbers,
    tcp, vxlan,
};

use super::transmit::{self, NextHop};
use crate::{
    context::{Context, ContextCell, Tracking},
    features::{
        bypass::{self, Location, admit},
        conntrack,
    },
    maps,
    packet::{ETH, Family, XdpBuff, inner::Flow},
    stage::{stage, stage_enum},
    verdict::{Dropped, XdpVerdict},
};

stage_enum!(
    /// Whether XDP can forward a packet.
    enum Checked {
        Forwardable,
        LeftToTc,
    }
);

stage_enum!(
    /// Whether a client's replies can bypass the host's stack.
    enum ReturnRoute {
        Usable,
        Unusable,
    }
);

/// The sizes of a TCP and a UDP header.
const TCP_LEN: usize = 20;
const UDP_LEN: usize = 8;

#[inline(always)]
pub(super) fn run(frame: &mut XdpBuff, cx: &mut ContextCell) -> Result<XdpVerdict, Dropped> {
    let Some(published) = published_port(frame, cx) else { return Ok(XdpVerdict::Pass) };
    if check(frame, cx, published.mtu) != Ok(Checked::Forwardable) {
        return Ok(XdpVerdict::Pass);
    }
    balance(frame, cx, published).map_err(|reason| bypass::dropped(cx, reason))
}

#[inline(always)]
fn balance(
    frame: &mut XdpBuff,
    cx: &mut ContextCell,
    published: &Published,
) -> Result<XdpVerdict, DropReason> {
    let is_new = !conntrack::bypass::follow(cx)?;
    if is_new {
        if !(admit::may_open(&cx.get()?.tracking, published) && conntrack::bypass::prepare(cx, published)?) {
            return Ok(XdpVerdict::Pass);
        }
    } else if admit::is_republished(&cx.get()?.tracking, published) {
        conntrack::bypass::forget(cx)?;
        return Ok(XdpVerdict::Pass);
    } else {
        // The sweep may have just cleared the flag.
        maps::track_port(ConnectionKey::NO_PORT, cx.get()?.tracking.connection());
    }
    if bypass::locate(cx) != Ok(Location::Remote) || transmit::resolve(frame, cx) != Ok(NextHop::Resolved) {
        return Ok(XdpVerdict::Pass);
    }
    if is_new {
        if return_route(frame, cx, published.mtu) != Ok(ReturnRoute::Usable) || !conntrack::bypass::open(cx)?
        {
            return Ok(XdpVerdict::Pass);
        }
        maps::track_port(ConnectionKey::NO_PORT, cx.get()?.tracking.connection());
    }
    transmit::send(frame, cx)
}

/// The published port of an unfragmented TCP or UDP packet. Writes its tuple and family to the context.
#[inline(always)]
fn published_port(frame: &XdpBuff, cx: &mut ContextCell) -> Option<&'static Published> {
    let Context { tracking, flow, .. } = cx.get().ok()?;
    let (key, v4) = (tracking.key_mut(), frame.at::<FrameV4>(0)?);
    let ports = if let Some(protocol) = v4.protocol() {
        (key.src, key.dst, key.protocol) = (Ip16::v4(v4.from), Ip16::v4(v4.to), protocol);
        (flow.family, flow.tos) = (Family::V4, v4.tos());
        v4.ports
    } else {
        let v6 = frame.at::<FrameV6>(0)?;
        (key.src, key.dst, key.protocol) = (Ip16::v6(v6.from), Ip16::v6(v6.to), v6.protocol()?);
        (flow.family, flow.tos) = (Family::V6, v6.tos());
        v6.ports
    };
    (key.src_port, key.dst_port) = ([ports[0], ports[1]], [ports[2], ports[3]]);
    admit::published_port(key, flow.family == Family::V6)
}

stage!(
    /// Checks that the packet can be forwarded into a network with this MTU, and completes the context.
    #[symbol(xdp_check)]
    fn check(frame: &XdpBuff, cx: &mut ContextCell, mtu: u16) -> Result<Checked, DropReason> {
        let Context { tracking, flow, .. } = cx.get()?;
        if frame.len() > usize::from(mtu) + ETH || !frame.is_linear() {
            return Ok(Checked::LeftToTc);
        }
        let Some(flags) = check_headers(frame, tracking, flow) else { return Ok(Checked::LeftToTc) };
        (flow.hash, flow.protocol) = (tracking.key().hash(), tracking.key().protocol);
        tracking.start_in_xdp(flow.family == Family::V6, flags).map(|()| Checked::Forwardable)
    }
);

/// Returns the TCP flags; `None` if the packet is malformed, its TTL ends here or its checksum is incomplete.
#[inline(always)]
fn check_headers(frame: &XdpBuff, tracking: &mut Tracking, flow: &Flow) -> Option<u8> {
    if flow.family == Family::V6 {
        let ip = frame.at::<Ipv6Hdr>(ETH)?;
        // A mapped address would be mistaken for that IPv4 address.
        if ip.hop_limit <= 1 || tracking.key().src.is_v4() || tracking.key().dst.is_v4() {
            return None;
        }
        return check_transport(
            frame,
            tracking,
            ETH + Ipv6Hdr::LEN,
            u16::from_be_bytes(ip.payload_len).into(),
        );
    }
    let ip = frame.at::<Ipv4Hdr>(ETH)?;
    if ip.ttl <= 1 || !vxlan::is_ipv4_checksum_valid(ip) {
        return None;
    }
    let len = usize::from(u16::from_be_bytes(ip.tot_len)).checked_sub(Ipv4Hdr::LEN)?;
    check_transport(frame, tracking, ETH + Ipv4Hdr::LEN, len)
}

/// Like `check_headers`, for the `len` bytes at an offset.
#[inline(always)]
fn check_transport(frame: &XdpBuff, tracking: &mut Tracking, at: usize, len: usize) -> Option<u8> {
    let key = &tracking.packet.this().key;
    let (shortest, flags, checksum) = if key.protocol == protocol::TCP {
        let header = frame.at::<[u8; TCP_LEN]>(at)?;
        let numbers = u64::from_be_bytes(*header[4..].first_chunk()?);
        tracking.headers.numbers =
            Numbers::new(numbers, [header[tcp::FLAGS - 1], header[tcp::FLAGS]], len as u32);
        (TCP_LEN, header[tcp::FLAGS], [header[tcp::CHECKSUM], header[tcp::CHECKSUM + 1]])
    } else {
        let header = frame.at::<[u8; UDP_LEN]>(at)?;
        (UDP_LEN, 0, [header[6], header[7]])
    };
    // A veth delivers offloaded checksums, which cover only the pseudo-header. Without the skb nothing would complete it.
    let pseudo_header = vxlan::fold(key.src.sum() + key.dst.sum() + u32::from(key.protocol) + len as u32);
    (len >= shortest && at + len <= frame.len() && u16::from_be_bytes(checksum) != pseudo_header)
        .then_some(flags)
}

stage!(
    /// See `admit::has_return_route`.
    #[symbol(xdp_return_route)]
    fn return_route(frame: &XdpBuff, cx: &mut ContextCell, mtu: u16) -> Result<ReturnRoute, DropReason> {
        let is_usable = admit::has_return_route(frame, cx.get()?.tracking.key(), mtu)?;
        Ok(if is_usable { ReturnRoute::Usable } else { ReturnRoute::Unusable })
    }
);

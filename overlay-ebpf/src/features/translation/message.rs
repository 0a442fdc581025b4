//! Generates the messages of the protocol.

use overlay_common::{
    DropReason, copy,
    fast_path::{FrameV4, MacPair},
    header::protocol,
    mark, tcp,
    translation::{
        Message,
        wire::{self, GROUP_BIT, MESSAGE_LEN, halves},
    },
    vxlan::fold,
};

use super::{
    connection_of,
    parse::{Parsed, parse},
    rewrite::{address_to_peer, adjust_checksum, put_ip, tcp_offset, transmit},
};
use crate::{
    context::{Bulk, ContextCell},
    features::encap::{self, Tunnel},
    maps,
    packet::{Family, Skb, inner::Flow},
    stage::stage,
    verdict::Verdict,
};

/// Recirculates a clone of a container's segment, which `from_clone` turns into a message. A timeout covers its loss.
#[inline(always)]
pub(super) fn post(pkt: &mut Skb, port: u32, message: Message) {
    let before = pkt.mark();
    pkt.set_mark(mark::to_message(message));
    pkt.send_copy_ingress(port);
    pkt.set_mark(before);
}

stage!(
    /// Rewrites a clone from `post` into its message, and sends that.
    #[symbol(translation_from_clone)]
    pub(crate) fn from_clone(pkt: &mut Skb, cx: &mut ContextCell) -> Result<Verdict, DropReason> {
        let (Parsed::Segment, Some(message)) = (parse(pkt, cx), mark::parse_message(pkt.mark())) else {
            return Err(DropReason::Malformed);
        };
        let bulk = &mut cx.get()?.bulk;
        let translation = maps::bulk_flow(&bulk.key).and_then(|flow| connection_of(bulk, flow));
        // The flow may have ended, or have another connection.
        if translation.is_none_or(|translation| translation.is_open() == (message == Message::Reset)) {
            return Ok(Verdict::Copied);
        }
        if bulk.segment.flags & (tcp::SYN | tcp::FIN | tcp::RST) != 0 {
            maps::delete_bulk_flow(&bulk.key);
        }
        bulk.message = message;
        if matches!(message, Message::Offer | Message::Accept) { tunnel(pkt, cx) } else { send(pkt, cx) }
    }
);

stage!(
    /// Rewrites any segment into `Bulk::message`, and sends that on the host connection in `Bulk::host`.
    #[symbol(translation_message)]
    pub(super) fn send(pkt: &mut Skb, cx: &mut ContextCell) -> Result<Verdict, DropReason> {
        let bulk = &mut cx.get()?.bulk;
        let translation = maps::translation(&bulk.host).ok_or(DropReason::StraySegment)?;
        bulk.segment = translation.segment(bulk.message);
        address_to_peer(bulk)?;
        write(pkt, cx)?;
        transmit(pkt, cx, translation.vtep_index)
    }
);

stage!(
    /// Rewrites a container's segment into an offer or its acceptance, and sends that in VXLAN.
    #[symbol(translation_tunnel)]
    fn tunnel(pkt: &mut Skb, cx: &mut ContextCell) -> Result<Verdict, DropReason> {
        let bulk = &mut cx.get()?.bulk;
        let translation = maps::translation(&bulk.host).ok_or(DropReason::StraySegment)?;
        let (frame, hash) = (&translation.outbound, u64::from(bulk.key.ports) << 32);
        bulk.segment = translation.segment(bulk.message);
        // The other port is that of VXLAN.
        bulk.segment.window = (halves(bulk.host.ports) as u16).wrapping_sub(maps::config()?.udp_port());
        copy(&mut bulk.to, &bulk.key);
        write(pkt, cx)?;
        pkt.at_mut::<FrameV4>(0)?.macs.set(&MacPair::new(frame.dst, frame.src | GROUP_BIT));
        // Any IP family is encapsulated alike.
        let flow = Flow { family: Family::V4, tos: 0, hash, protocol: protocol::TCP, transport: 0 };
        encap::send(pkt, &Tunnel::to(translation.vtep_index)?, frame.vni, &flow)
    }
);

stage!(
    /// Makes the packet `Bulk::segment`, addressed as `Bulk::to`.
    #[symbol(translation_write)]
    fn write(pkt: &mut Skb, cx: &mut ContextCell) -> Result<(), DropReason> {
        let Bulk { ip, key, .. } = &mut cx.get()?.bulk;
        (ip.len, ip.tos) = (MESSAGE_LEN as u16, 0);
        pkt.resize(tcp_offset(key) + MESSAGE_LEN)?;
        put_ip(pkt, cx)?;
        let Bulk { to, segment, .. } = &cx.get()?.bulk;
        let ((header, sum), at) = (wire::tcp_header(to.ports, segment), tcp_offset(to));
        pkt.put_words(at, &header)?;
        // From a checksum of 0, this gives the right field whether or not the checksum is offloaded.
        let pseudo_header = fold(to.src.sum() + to.dst.sum() + u32::from(protocol::TCP) + MESSAGE_LEN as u32);
        adjust_checksum(pkt, at, pseudo_header, sum)
    }
);

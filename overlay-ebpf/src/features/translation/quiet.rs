//! A shortcut for the small segments of flows that stay in VXLAN.

use overlay_common::{
    Ip16,
    fast_path::{FrameV4, FrameV6},
    header::protocol,
    tcp,
    translation::FlowKey,
};

use crate::{features::conntrack::parse::tcp_flags, maps, packet::Skb, stage::stage};

stage!(
    /// Whether translation may ignore a port's TCP segment that is no GSO packet.
    #[symbol(translation_is_quiet)]
    pub(super) fn is_quiet(pkt: &Skb, ifindex: u32) -> bool {
        read(pkt, ifindex).is_some_and(|(key, flags)| {
            let continues = flags & (tcp::SYN | tcp::FIN | tcp::RST) == 0;
            continues && maps::is_cached_quiet(&key)
                || maps::bulk_flow(&key).is_none_or(|flow| continues && flow.is_quiet())
        })
    }
);

/// The key and the flags of a segment.
#[inline(always)]
fn read(pkt: &Skb, ifindex: u32) -> Option<(FlowKey, u8)> {
    let frame = pkt.at::<FrameV4>(0).ok()?;
    let (src, dst, ports, flags) = if frame.protocol().is_some() {
        (Ip16::v4(frame.from), Ip16::v4(frame.to), frame.ports, tcp_flags::<FrameV4>(pkt, protocol::TCP)?)
    } else {
        let frame = pkt.at::<FrameV6>(0).ok()?;
        (Ip16::v6(frame.from), Ip16::v6(frame.to), frame.ports, tcp_flags::<FrameV6>(pkt, frame.protocol()?)?)
    };
    Some((FlowKey { src, dst, ports: u32::from_be_bytes(ports), ifindex }, flags))
}

//! Shows the agent which kinds of packets are routed directly, so that it can probe the path for each.

use network_types::ip::{Ipv4Hdr, Ipv6Hdr};
use overlay_common::{
    Ip16,
    direct::service_port,
    entropy,
    fast_path::{FrameV4, FrameV6},
    fragment,
    header::protocol,
};

use crate::{
    maps,
    packet::{ETH, Skb},
    stage::stage,
};

/// A hash of a packet's addresses, protocol and service. `None` for a fragment or a packet with options, which no probe
/// imitates.
#[inline(always)]
pub(super) fn kind(pkt: &Skb, is_v4: bool) -> Option<u64> {
    let (src, dst, number, ports) = if is_v4 {
        let (frame, ip) = (pkt.at::<FrameV4>(0).ok()?, pkt.at::<Ipv4Hdr>(ETH).ok()?);
        if ip.vihl != 0x45 || fragment::is_fragment_v4(ip.frags) {
            return None;
        }
        (Ip16::v4(frame.from), Ip16::v4(frame.to), ip.proto, frame.ports)
    } else {
        let (frame, next) = (pkt.at::<FrameV6>(0).ok()?, pkt.at::<Ipv6Hdr>(ETH).ok()?.next_hdr);
        if matches!(
            next,
            protocol::HOP_BY_HOP | protocol::ROUTING | protocol::FRAGMENT | protocol::DESTINATION_OPTIONS
        ) {
            return None;
        }
        (Ip16::v6(frame.from), Ip16::v6(frame.to), next, frame.ports)
    };
    Some(entropy::flow(src, dst, number, service_port(number, ports).into()))
}

stage!(
    /// Reports a frame of the network with this VNI.
    #[symbol(direct_sample)]
    pub(super) fn report(pkt: &Skb, vni: u32) -> () {
        maps::submit_sample(vni, |frame| pkt.copy_whole(frame));
    }
);

//! Finds packets that the host sends or forwards, and that another node would take for directly routed ones.

use aya_ebpf::programs::TcContext;
use network_types::ip::{Ipv4Hdr, Ipv6Hdr};
use overlay_common::{
    Ip16,
    header::{Eth, ethertype},
};

use super::{contains, ingress_route, is_own_vtep};
use crate::{
    packet::{ETH, Packet},
    stage::Skb,
};

/// If an outgoing packet is between two addresses of a directly routed network, that network's VNI; else 0.
#[unsafe(export_name = "direct_guard")]
#[inline(never)]
pub(crate) extern "C" fn forged_vni(skb: Skb) -> u64 {
    let ctx = TcContext::new(skb);
    let Some((src, dst)) = addresses(&Packet::new(&ctx)) else { return 0 };
    if is_own_vtep(src) {
        return 0;
    }
    match ingress_route(src) {
        Some(route) if contains(route, dst) => route.vni.into(),
        _ => 0,
    }
}

/// Copies the source and destination, which may be outside the linear data.
#[inline(always)]
fn addresses(pkt: &Packet<'_>) -> Option<(Ip16, Ip16)> {
    match pkt.copy::<Eth>(0)?.ethertype {
        ethertype::IPV4 => pkt.copy::<Ipv4Hdr>(ETH).map(|ip| (Ip16::v4(ip.src_addr), Ip16::v4(ip.dst_addr))),
        ethertype::IPV6 => pkt.copy::<Ipv6Hdr>(ETH).map(|ip| (Ip16::v6(ip.src_addr), Ip16::v6(ip.dst_addr))),
        _ => None,
    }
}

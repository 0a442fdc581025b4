//! Direct routing: packets between two endpoints of a network leave out the outer headers, so the NIC's offloads apply.
//!
//! The receiver finds the network by the destination address, and both MAC addresses in the tables. The sender routes a
//! packet directly only if that gives the frame that VXLAN would have carried.
//!
//! 1. `direct::send` runs in place of encapsulation. The packet must be between the addresses of its two endpoints, and
//!    its path's deadline in `DIRECT_PATHS` must not have passed. It then gets the nodes' MAC addresses and the mark.
//! 2. `direct::receive` sees what the fast path declines. A route from the underlay gives the destination's network.
//!    The frame must come from the MAC address of its source's node (`spoofed_direct`); it gets the endpoints' MAC
//!    addresses back, and goes to `deliver`.
//! 3. `to_underlay` drops unmarked packets between two addresses of such a network (`direct_from_host`).
//!
//! `probe/src/direct.rs` decides about the paths, also by what `direct::sample` reports,
//! and `agent/direct.rs` renews their deadlines.

pub(crate) mod guard;
pub(crate) mod probe;
pub(crate) mod receive;
mod sample;
pub(crate) mod send;

use overlay_common::{
    Ip16,
    direct::{PROBE_PORTS, PROBE_TTL},
    fast_path::{FrameV4, FrameV6},
    header::{Eth, ethertype},
    map::{Fdb, NodeConfig, Route, RouteKey, pod_mac},
};

use crate::{
    maps::{self, Network},
    packet::Skb,
};

/// Whether any network is routed directly.
#[inline(always)]
pub(crate) fn is_enabled() -> bool {
    maps::config().is_ok_and(|config| config.flags & NodeConfig::DIRECT != 0)
}

/// The addresses of an IP packet.
struct Addresses {
    src: Ip16,
    dst: Ip16,
    /// Whether it has the TTL or the ports of a direct probe.
    is_probe: bool,
}

impl Addresses {
    /// Reads them from the linear data; `None` for a frame that is never routed directly.
    #[inline(always)]
    fn of(pkt: &Skb) -> Option<Self> {
        match pkt.at::<Eth>(0).ok()?.ethertype {
            ethertype::IPV4 => {
                let frame = pkt.at::<FrameV4>(0).ok()?;
                let is_probe =
                    frame.ttl() == PROBE_TTL || has_probe_ports(frame.ports) && frame.protocol().is_some();
                Some(Self { src: Ip16::v4(frame.from), dst: Ip16::v4(frame.to), is_probe })
            }
            ethertype::IPV6 => {
                let frame = pkt.at::<FrameV6>(0).ok()?;
                let (src, dst) = (Ip16::v6(frame.from), Ip16::v6(frame.to));
                let is_probe =
                    frame.ttl() == PROBE_TTL || has_probe_ports(frame.ports) && frame.protocol().is_some();
                // An IPv4-mapped address would be mistaken for that IPv4 address.
                (!src.is_v4() && !dst.is_v4()).then_some(Self { src, dst, is_probe })
            }
            _ => None,
        }
    }

    /// Like `of`, for the most common packets only: TCP and UDP over IPv4, other than probes. The code that is inlined
    /// after this call needs no branches for the rest.
    #[inline(always)]
    fn of_common(frame: &FrameV4) -> Option<Self> {
        (frame.protocol().is_some() && frame.ttl() != PROBE_TTL && !has_probe_ports(frame.ports))
            .then(|| Self { src: Ip16::v4(frame.from), dst: Ip16::v4(frame.to), is_probe: false })
    }
}

#[inline(always)]
const fn has_probe_ports(ports: [u8; 4]) -> bool {
    u32::from_ne_bytes(ports) == u32::from_ne_bytes(PROBE_PORTS)
}

/// The route into the directly routed network that has an address. Of a pod network it covers only this node's pod CIDRs.
#[inline(always)]
fn ingress_route(ip: Ip16) -> Option<&'static Route> {
    maps::route(RouteKey::UNDERLAY, ip)
}

/// The `MacAddr::word` of an address in another node's pod CIDR, and the FDB entry of that node.
#[inline(always)]
fn remote_pod(network: Network<'_>, ip: Ip16) -> Option<(u64, Fdb)> {
    let route = maps::route(network.vni, ip)?;
    if route.pod_mask == 0 {
        return None;
    }
    Some((pod_mac(route.next.word(), route.pod_mask, ip), maps::fdb(network, route.next).ok()?))
}

/// Whether an address is in the subnets of the network that an ingress route leads to.
#[inline(always)]
fn contains(network: &Route, ip: Ip16) -> bool {
    ingress_route(ip).is_some_and(|route| route.vni == network.vni)
        || network.pod_mask != 0 && maps::route(network.vni, ip).is_some_and(|route| route.pod_mask != 0)
}

/// Whether an address is one of this node's VTEP addresses, as in most of the host's own traffic.
#[inline(always)]
fn is_own_vtep(ip: Ip16) -> bool {
    maps::config().is_ok_and(|config| ip == config.vtep_v4 || ip == config.vtep_v6)
}

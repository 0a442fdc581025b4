//! The gateway's routing decision.

use network_types::ip::{Ipv4Hdr, Ipv6Hdr};
use overlay_common::{
    Counter, DropReason, Ip16, fragment,
    header::{Eth, ethertype},
    hop,
    map::{Connection, Fdb, pod_mac},
    mark,
};

use super::{FOR_GATEWAY, NO_HOST, NO_ROUTE, TOO_BIG, TTL_EXCEEDED};
use crate::{
    context::Hop,
    encap, helpers,
    inner::Flow,
    maps::{self, Network},
    packet::{ETH, Family, Packet},
    stage::{DONE, Outcome},
};

/// The destination and TTL of an IP packet.
#[inline(always)]
pub(super) fn destination(pkt: &Packet<'_>) -> Result<(Ip16, u8), DropReason> {
    match pkt.at::<Eth>(0)?.ethertype {
        ethertype::IPV4 => pkt.at::<Ipv4Hdr>(ETH).map(|ip| (Ip16::v4(ip.dst_addr), ip.ttl)),
        ethertype::IPV6 => pkt.at::<Ipv6Hdr>(ETH).map(|ip| (Ip16::v6(ip.dst_addr), ip.hop_limit)),
        _ => Err(DropReason::ForGateway),
    }
}

/// Finds the next hop of a packet in the network `hop.vni`, by the destination that its connection gives it. Returns
/// `DONE` or an outcome for `reply`.
#[inline(always)]
pub(crate) fn route(
    pkt: &Packet<'_>,
    flow: &Flow,
    connection: Option<&Connection>,
    hop: &mut Hop,
) -> Result<Outcome, DropReason> {
    let (mut to, ttl) = destination(pkt)?;
    hop.src = pkt.at::<Eth>(0)?.dst.word();
    if let Some(connection) = connection {
        to = connection.dst;
    }
    let mut network = maps::network(hop.vni)?;
    let (mut pod_mask, mut mtu, mut is_neighbour) = (0, 0, false);
    hop.dst = if let Some(connection) = connection.filter(|found| found.has(Connection::RETURN_PATH)) {
        connection.mac.word()
    } else if let Ok(found) = maps::neigh(network, to) {
        is_neighbour = true;
        found.0.word()
    } else {
        let Some(route) = maps::route(hop.vni, to) else { return Ok(NO_ROUTE) };
        (hop.vni, hop.src, pod_mask, mtu) = (route.vni, route.gateway.word(), route.pod_mask, route.mtu);
        network = Network::of_route(route);
        if route.next.is_unicast() {
            route.next.word()
        } else {
            let Ok(found) = maps::neigh(network, to) else { return Ok(NO_HOST) };
            found.0.word()
        }
    };
    // A router replies on all of its addresses, including the one in a routed network.
    if hop.dst == hop.src {
        return Ok(FOR_GATEWAY);
    }
    if ttl <= 1 {
        return Ok(TTL_EXCEEDED);
    }
    // The host where an external client entered may have left the cluster.
    hop.fdb = maps::fdb_of_word(network, hop.dst).unwrap_or(Fdb::NONE);
    // The receiver identifies external clients and their return path by the source MAC.
    let is_in_pod_cidr = || maps::route(hop.vni, to).is_some_and(|route| route.pod_mask != 0);
    if pod_mask != 0
        || is_neighbour && hop.fdb.delivery() == Fdb::UNDERLAY && is_in_pod_cidr()
        || mark::needs_return_path(pkt.mark())
    {
        hop.src = 0;
    }
    (hop.dst, hop.is_routed) = (pod_mac(hop.dst, pod_mask, to), true);
    check_hop(pkt, flow, mtu, hop)
}

/// Checks that a hop is usable, and that the packet fits its path MTU; `limit` is `Route::mtu`.
///
/// BPF programs cannot fragment. A packet that a router would fragment for the destination network is delivered whole
/// instead, as if the receiver had reassembled it.
#[inline(always)]
pub(super) fn check_hop(
    pkt: &Packet<'_>,
    flow: &Flow,
    limit: u16,
    hop: &mut Hop,
) -> Result<Outcome, DropReason> {
    match hop.fdb.delivery() {
        Fdb::PEER if hop.fdb.to() == pkt.ifindex() => Err(DropReason::Hairpin),
        Fdb::PEER => match helpers::exceeded_mtu(pkt, hop.fdb.to()) {
            Some(mtu) if !may_fragment(pkt, flow) => {
                hop.mtu = mtu;
                Ok(TOO_BIG)
            }
            _ => Ok(DONE),
        },
        Fdb::UNDERLAY => {
            let path_mtu = encap::path_mtu(hop.vni, hop.fdb)?;
            hop.mtu = if limit == 0 || may_fragment(pkt, flow) { path_mtu } else { path_mtu.min(limit) };
            Ok(if encap::fits(pkt, flow, hop.mtu) { DONE } else { TOO_BIG })
        }
        _ => Ok(NO_HOST),
    }
}

#[inline(always)]
fn may_fragment(pkt: &Packet<'_>, flow: &Flow) -> bool {
    flow.family == Family::V4 && pkt.at::<Ipv4Hdr>(ETH).is_ok_and(|ip| fragment::is_allowed_v4(ip.frags))
}

impl Hop {
    /// Rewrites a packet as a router does.
    #[inline(always)]
    pub(crate) fn forward(&self, pkt: Packet<'_>, family: Family) -> Result<(), DropReason> {
        self.write_macs(decrement_ttl(pkt, family)?.at_mut::<Eth>(0)?);
        maps::count(Counter::Routed);
        Ok(())
    }
}

/// Decrements the TTL or hop limit.
#[inline(always)]
fn decrement_ttl(pkt: Packet<'_>, family: Family) -> Result<Packet<'_>, DropReason> {
    const HOP_LIMIT: usize = 7;
    if family == Family::V4 {
        let mut pkt = pkt;
        hop::decrement_ttl(pkt.at_mut::<Ipv4Hdr>(ETH)?);
        return Ok(pkt);
    }
    let [next, limit] = *pkt.at::<[u8; 2]>(ETH + HOP_LIMIT - 1)?;
    pkt.store(ETH + HOP_LIMIT - 1, [next, limit.wrapping_sub(1)])
}

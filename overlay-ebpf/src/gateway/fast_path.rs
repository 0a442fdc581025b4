//! The gateway's fast path: to a routed network, to another node's pod CIDR, or to egress. See `crate::fast_path`.

use overlay_common::{
    Counter, DropReason, MacAddr,
    header::Eth,
    map::{Fdb, Net, pod_mac},
    mark,
};

use super::route::{check_hop, decrement_ttl, destination};
use crate::{
    context::{Context, Hop},
    inner::Flow,
    maps::{self, Network},
    packet::Packet,
    stage::{self, DONE, Outcome, Skb},
};

/// The packet is unchanged and needs the general path.
const GENERAL: Outcome = -2;

/// Routes a fast-path packet addressed to the FDB entry `gateway`. Returns the next hop's VNI and FDB entry, for which
/// the packet has then been rewritten. Without `local`, only to other nodes.
#[inline(always)]
pub(crate) fn route_fast(
    pkt: &Packet<'_>,
    vni: u32,
    flow: &Flow,
    gateway: Fdb,
    local: bool,
) -> Option<(u32, Fdb)> {
    maps::context().ok()?.flow = *flow;
    let has_vips = gateway.flags() & Fdb::SERVICES;
    if forward(pkt.skb(), u64::from(vni), u64::from(has_vips), u64::from(local)) != DONE {
        return None;
    }
    maps::context().ok().map(|context| (context.hop.vni, context.hop.fdb))
}

#[unsafe(export_name = "gateway_fast")]
#[inline(never)]
extern "C" fn forward(skb: Skb, vni: u64, has_vips: u64, local: u64) -> Outcome {
    stage::run(skb, |pkt, Context { flow, hop, .. }| {
        if decide(&pkt, flow, vni as u32, has_vips != 0, hop).is_none()
            || hop.fdb.delivery() == Fdb::PEER && local == 0
        {
            return Ok(GENERAL);
        }
        rewrite(pkt, flow, hop)
    })
}

#[inline(always)]
fn decide(pkt: &Packet<'_>, flow: &Flow, vni: u32, has_vips: bool, hop: &mut Hop) -> Option<()> {
    let (to, ttl) = destination(pkt).ok()?;
    let route = maps::route(vni, to).filter(|_| ttl > 1)?;
    let network = Network::of_route(route);
    (hop.dst, hop.fdb) = if route.next.is_unicast() {
        // A link-local address belongs to a local endpoint, although only the default route matches it.
        if MacAddr::from_link_local(to).is_some() {
            return None;
        }
        (pod_mac(route.next.word(), route.pod_mask, to), maps::fdb(network, route.next).ok()?)
    } else if has_vips && maps::net(vni)?.flags & Net::PUBLISHED != 0 {
        // It may be a reply to an external client, which must take the return path.
        return None;
    } else {
        maps::endpoint(network, to)?
    };
    // A packet for a host with published ports may be for an external client or a VIP.
    let unusual = if hop.fdb.delivery() == Fdb::PEER { Fdb::PUBLISHED } else { Fdb::ENCRYPTED };
    if hop.fdb.flags() & unusual != 0 || mark::needs_return_path(pkt.mark()) {
        return None;
    }
    (hop.vni, hop.src) = (route.vni, if route.pod_mask == 0 { route.gateway.word() } else { 0 });
    matches!(check_hop(pkt, flow, route.mtu, hop), Ok(DONE)).then_some(())
}

#[inline(always)]
fn rewrite(pkt: Packet<'_>, flow: &Flow, hop: &Hop) -> Result<Outcome, DropReason> {
    let mut pkt = decrement_ttl(pkt, flow.family)?;
    hop.write_macs(pkt.at_mut::<Eth>(0)?);
    maps::count(Counter::Routed);
    Ok(DONE)
}

//! The gateway's fast path: to a routed network, to another node's pod CIDR, or to egress. See `crate::fast_path`.

use overlay_common::{
    MacAddr,
    map::{Fdb, pod_mac},
    mark,
};

use super::route::{check_hop, destination};
use crate::{
    context::{Context, Hop},
    inner::Flow,
    maps::{self, Network},
    packet::Packet,
    stage::{self, DONE, Outcome, Skb},
};

/// The packet is unchanged and needs the slow path.
const SLOW_PATH: Outcome = -2;

/// Routes a fast-path packet addressed to the gateway. Returns the next hop's VNI and FDB entry, for which
/// the packet has then been rewritten. Without `local`, only to other nodes.
#[inline(always)]
pub(crate) fn route_fast(pkt: &Packet<'_>, vni: u32, flow: &Flow, local: bool) -> Option<(u32, Fdb)> {
    maps::context().ok()?.flow = *flow;
    if forward(pkt.skb(), u64::from(vni), u64::from(local)) != DONE {
        return None;
    }
    maps::context().ok().map(|context| (context.hop.vni, context.hop.fdb))
}

#[unsafe(export_name = "gateway_fast")]
#[inline(never)]
extern "C" fn forward(skb: Skb, vni: u64, local: u64) -> Outcome {
    stage::run(skb, |pkt, Context { flow, hop, .. }| {
        if decide(&pkt, flow, vni as u32, hop).is_none() || hop.fdb.delivery() == Fdb::PEER && local == 0 {
            return Ok(SLOW_PATH);
        }
        hop.forward(pkt, flow.family).map(|()| DONE)
    })
}

#[inline(always)]
fn decide(pkt: &Packet<'_>, flow: &Flow, vni: u32, hop: &mut Hop) -> Option<()> {
    let (to, ttl) = destination(pkt).ok()?;
    let route = maps::route(vni, to).filter(|_| ttl > 1)?;
    let network = Network::of_route(route);
    (hop.dst, hop.fdb) = if route.next.is_unicast() {
        // A link-local address belongs to a local endpoint, although only the default route matches it.
        if MacAddr::from_link_local(to).is_some() {
            return None;
        }
        (pod_mac(route.next.word(), route.pod_mask, to), maps::fdb(network, route.next).ok()?)
    } else if maps::port_tracking(pkt.ifindex()).has_external != 0 {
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

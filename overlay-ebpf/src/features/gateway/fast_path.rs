//! The gateway's fast path: to a routed network, to another node's pod CIDR, or to egress. See `features::fast_path`.

use overlay_common::{
    DropReason, MacAddr,
    map::{Fdb, pod_mac},
    mark,
};

use super::route::{check_hop, destination, forward};
use crate::{
    context::{Context, ContextCell, Hop},
    features::conntrack,
    maps::{self, Network},
    packet::{Skb, inner::Flow},
    stage::{stage, stage_enum},
};

stage_enum!(
    /// Whether the fast path has routed a packet.
    enum Routed {
        /// It is ready for `Context::hop`.
        Rewritten,
        /// It is unchanged and needs the slow path.
        Declined,
    }
);

/// Routes a fast-path packet addressed to the gateway. Returns the next hop's VNI and FDB entry, for which
/// the packet has then been rewritten. Without `local`, only to other nodes.
#[inline(always)]
pub(crate) fn route_fast(
    pkt: &mut Skb,
    cx: &mut ContextCell,
    (vni, gateway): (u32, Fdb),
    flow: &Flow,
    local: bool,
) -> Option<(u32, Fdb)> {
    if mark::needs_return_path(pkt.mark()) {
        return None;
    }
    cx.get().ok()?.flow = *flow;
    if try_route(pkt, cx, vni, gateway, local) != Ok(Routed::Rewritten) {
        return None;
    }
    cx.get().ok().map(|context| (context.hop.vni, context.hop.fdb))
}

stage!(
    #[symbol(gateway_fast)]
    fn try_route(
        pkt: &mut Skb,
        cx: &mut ContextCell,
        vni: u32,
        gateway: Fdb,
        local: bool,
    ) -> Result<Routed, DropReason> {
        let Context { flow, hop, .. } = cx.get()?;
        if decide(pkt, flow, (vni, gateway), hop).is_none() || hop.fdb.delivery() == Fdb::PEER && !local {
            return Ok(Routed::Declined);
        }
        forward(pkt, hop, flow.family).map(|()| Routed::Rewritten)
    }
);

#[inline(always)]
fn decide(pkt: &Skb, flow: &Flow, (vni, gateway): (u32, Fdb), hop: &mut Hop) -> Option<()> {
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
    let is_unusual = if hop.fdb.delivery() == Fdb::PEER {
        // A packet for a host with published ports may be for an external client or a VIP.
        hop.fdb.flags() & Fdb::PUBLISHED != 0 && conntrack::tracks_all_routed(pkt, flow, gateway)
    } else {
        hop.fdb.flags() & Fdb::ENCRYPTED != 0
    };
    // The caller has checked the mark and, with VIPs, `may_clash`.
    if is_unusual || gateway.flags() & Fdb::SERVICES == 0 && conntrack::may_clash_with_external(pkt, flow) {
        return None;
    }
    (hop.vni, hop.src) = (route.vni, if route.pod_mask == 0 { route.gateway.word() } else { 0 });
    matches!(check_hop(pkt, flow, route.mtu, hop), Ok(None)).then_some(())
}

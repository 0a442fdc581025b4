//! Sends a backend's replies to their external client.

use network_types::ip::{Ipv4Hdr, Ipv6Hdr};
use overlay_common::{
    DropReason,
    header::{Eth, ethertype, protocol},
    map::{Connection, Fdb},
    mark,
};

use super::ip_fields::IpFields;
use crate::{
    context::{Context, ContextCell, Hop},
    features::{conntrack, gateway},
    maps,
    packet::{
        Skb,
        fib::{self, Device},
    },
    stage::stage,
    verdict::Verdict,
};

stage!(
    /// Translates and sends the reply of a local backend. `has_policy`: the policy has seen it since it was tracked.
    #[symbol(bypass_local_reply)]
    pub(crate) fn local_reply(
        pkt: &mut Skb,
        cx: &mut ContextCell,
        has_policy: bool,
    ) -> Result<Verdict, DropReason> {
        if has_policy && !conntrack::bypass::find_reply(pkt, cx)? {
            return Err(DropReason::NoRoute);
        }
        conntrack::translate(pkt, cx)?;
        reply(pkt, cx)
    }
);

stage!(
    /// Sends a translated reply to its external client.
    #[symbol(bypass_reply)]
    pub(crate) fn reply(pkt: &mut Skb, cx: &mut ContextCell) -> Result<Verdict, DropReason> {
        let Context { tracking, next_hop: route, .. } = cx.get()?;
        let ip = IpFields::read(pkt, tracking.headers.is_v6())?;
        if ip.ttl <= 1 {
            return Err(DropReason::TtlExceeded);
        }
        gateway::forward(pkt, &Hop::to(0, Fdb::NONE), ip.family)?;
        let (to, config) = (tracking.connection(), maps::config()?);
        *route = fib::lookup(pkt, [to.src, to.dst], Device::Input(config.underlay), 0);
        // `to_underlay` need not check what has neither port of VXLAN. The anchor may have left a mark and a priority.
        let port = config.udp_port_be();
        let is_harmless = route.ifindex == config.underlay
            && tracking.key().protocol == protocol::TCP
            && to.src_port != port
            && to.dst_port != port;
        pkt.set_mark(if is_harmless { mark::to_vtep(0) } else { 0 });
        pkt.set_priority(0);
        if pkt.at::<Eth>(0)?.ethertype == pkt.protocol() {
            return if route.exists() {
                pkt.redirect_neigh(&route.via)
            } else {
                pkt.redirect_routed(route.ifindex)
            };
        }
        // Before Linux 6.3 the skb may still have the outer header's protocol, by which the helper would route it.
        if !route.is_resolved() {
            return Err(DropReason::NoRoute);
        }
        route.write_macs(pkt.at_mut(0)?);
        pkt.redirect(route.ifindex)
    }
);

stage!(
    /// Prepares a GSO packet from the anchor for a NIC, if `reply` has redirected it. The host's stack would do that.
    #[symbol(bypass_finish_reply)]
    pub(crate) fn finish_reply(pkt: &mut Skb, cx: &mut ContextCell) -> Result<(), DropReason> {
        let Context { tracking, .. } = cx.get()?;
        // The entry may be that of an earlier packet, which only costs time.
        if !tracking.connection().has(Connection::BYPASS) {
            return Ok(());
        }
        pkt.reset_transport_header(if pkt.protocol() == ethertype::IPV6 {
            Ipv6Hdr::LEN
        } else {
            Ipv4Hdr::LEN
        })
    }
);

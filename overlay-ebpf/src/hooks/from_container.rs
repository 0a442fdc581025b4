//! The one place where packets leave an endpoint: parse, check, decide, rewrite, forward.
//!
//! Checking and deciding each have a fast variant for common packets, in `fast_path`, and a slow one. Neither
//! changes the packet before its decision is final.
//!
//! The slow path is `check` and `decide`, with these drop reasons:
//!
//! 1. `maps::port` finds the port by its interface index, and with it the VNI (`no_port`).
//! 2. `owner::check` drops a frame that uses the port's allowed prefixes to claim an address with another owner in the
//!    network. The source MAC address must be the port's (`spoofed_mac`), and the frame untagged (`vlan_tagged`).
//!    `inner` parses the IP and transport headers. `check_source` checks the source IP address (`spoofed_ip`) and DHCP
//!    server messages (`rogue_dhcp`).
//! 3. ARP and ICMPv6 go to `neigh::local`, which checks the addresses in them (`spoofed_arp`, `spoofed_nd`,
//!    `rogue_ra`). An ARP request or neighbour solicitation is rewritten into its reply from the maps, and sent back
//!    through the port (`unknown_neigh`, `own_neigh`). A request for an unknown address is flooded to the endpoints
//!    that may have additional addresses; without multicast, to the whole network if it has such an endpoint.
//! 4. Multicast is replicated. For unicast, `maps::fdb` locates the destination (`unknown_mac`). The connection table,
//!    a service or the gateway may change it. The packet is rewritten only once the destination is known to be
//!    reachable and the packet to fit its path MTU.
//! 5. **A local endpoint** gets IP frames by `bpf_redirect_peer`, directly into its namespace. Other frames go by
//!    `bpf_redirect` through the veth. A frame never returns to its own port (`hairpin`).
//! 6. **For a remote endpoint**, `transport::choose` selects VXLAN, WireGuard or direct routing, on the fast path too.
//!    A `Tunnel` has the template of the outer header (`no_route`). A packet that exceeds the path MTU is rewritten
//!    into an ICMP error for its sender (`too_big`). A frame of an encrypted network leaves through the WireGuard
//!    device or not at all (`not_encrypted`).
//! 7. `encap::send` completes the template: lengths, the inner TOS or traffic class, the IPv4 checksum, a UDP source
//!    port from the flow hash, and the VNI. The UDP checksum, IP ID and flow label are 0, the TTL is 64, and DF is set.
//! 8. The packet gets the outer headers (50 bytes over IPv4, 70 over IPv6) and an skb mark. It leaves through
//!    `bpf_redirect_neigh`, which fills in the outer MAC addresses. The source port selects among the next hops of a
//!    multipath route. Non-IP frames are recirculated once.

mod check;
mod decide;
mod fast_path;
mod owner;

use overlay_common::{
    Counter, DropReason,
    header::Eth,
    map::{Fdb, Port},
    mark,
};

use self::decide::Decision;
use crate::{
    context::ContextCell,
    features::{bypass, deliver, dns, encap, multicast, neigh::local::Next, policy, translation, transport},
    maps,
    packet::{Family, Skb, inner::Flow},
    verdict::{Dropped, Verdict},
};

#[inline(always)]
pub(super) fn run<const FULL: bool>(pkt: &mut Skb, cx: &mut ContextCell) -> Result<Verdict, Dropped> {
    // A container cannot forge this: its marks are cleared at the namespace boundary (`skb_scrub_packet`).
    if let Some(sent) = mark::parse_encap(pkt.mark()) {
        return encap::resend(pkt, sent);
    }
    let port = maps::port(pkt.ifindex()).map_err(Dropped::without_vni)?;
    let dropped = |reason| Dropped { vni: port.vni(), reason };
    if FULL && mark::parse_message(pkt.mark()).is_some() {
        return translation::message::from_clone(pkt, cx).map_err(dropped);
    }
    frame::<FULL>(pkt, cx, port).map_err(dropped)
}

/// Forwards fast-path packets to other nodes. Local delivery is left to `from_container`: `bpf_redirect_peer` does not
/// work here, since `netkit_xmit` does not run the receive path again.
#[inline(always)]
pub(super) fn run_netkit<const FULL: bool>(pkt: &mut Skb, cx: &mut ContextCell) -> Result<Verdict, Dropped> {
    // `from_container` drops and counts frames without a port.
    let Ok(port) = maps::port(pkt.ifindex()) else { return Ok(Verdict::Pass) };
    let Some((mac, flow)) = fast_path::check(pkt, port) else { return Ok(Verdict::Pass) };
    let Some((vni, fdb)) = fast_path::decide(pkt, cx, port, mac, &flow, false) else {
        return Ok(Verdict::Pass);
    };
    check_policy(pkt, cx, port, Decision::Forward(vni, fdb))
        .and_then(|()| transport::send(pkt, Some(port), FULL.then_some(cx), vni, fdb, &flow))
        .map_err(|reason| Dropped { vni: port.vni(), reason })
}

/// Checks a frame that is ready to be sent against the policy of its sender.
#[inline(always)]
fn check_policy(pkt: &Skb, cx: &mut ContextCell, port: &Port, decision: Decision) -> Result<(), DropReason> {
    if port.flags & Port::POLICY == 0 {
        return Ok(());
    }
    match decision {
        Decision::Reply | Decision::Query => Ok(()),
        // An endpoint always reaches itself through a VIP.
        Decision::Forward(_, fdb) if fdb.delivery() == Fdb::PEER && fdb.to() == pkt.ifindex() => Ok(()),
        // A multicast copy was already checked, or comes from the agent.
        _ if mark::parse_copy(pkt.mark()).is_some() => Ok(()),
        Decision::Forward(..) | Decision::Bypass | Decision::Replicate | Decision::FloodRequest => {
            policy::check(pkt, cx, pkt.ifindex(), false)
        }
    }
}

#[inline(always)]
fn frame<const FULL: bool>(pkt: &mut Skb, cx: &mut ContextCell, port: &Port) -> Result<Verdict, DropReason> {
    let (decision, flow) = if let Some((mac, flow)) = fast_path::check(pkt, port) {
        match fast_path::decide(pkt, cx, port, mac, &flow, true) {
            Some((vni, fdb)) => (Decision::Forward(vni, fdb), flow),
            None => (decide::slow_path(pkt, cx, port, &flow)?, flow),
        }
    } else {
        owner::check(pkt)?;
        let next = check::frame(pkt, cx)?;
        let flow = cx.get()?.flow;
        let decision = match next {
            Next::Flood if pkt.at::<Eth>(0)?.dst.is_multicast() => Decision::FloodRequest,
            // A unicast request verifies a cached neighbour, such as the holder of a floating address.
            Next::Forward | Next::Flood => decide::slow_path(pkt, cx, port, &flow)?,
            Next::Reply => Decision::Reply,
        };
        (decision, flow)
    };
    check_policy(pkt, cx, port, decision)?;
    act::<FULL>(pkt, cx, port, decision, &flow)
}

#[inline(always)]
fn act<const FULL: bool>(
    pkt: &mut Skb,
    cx: &mut ContextCell,
    port: &Port,
    decision: Decision,
    flow: &Flow,
) -> Result<Verdict, DropReason> {
    match decision {
        Decision::Forward(vni, fdb) if fdb.delivery() == Fdb::UNDERLAY => {
            transport::send(pkt, Some(port), FULL.then_some(cx), vni, fdb, flow)
        }
        Decision::Forward(_, fdb) => {
            let verdict = deliver::to_endpoint(pkt, cx, fdb, flow.family != Family::Other)?;
            maps::count(Counter::ToLocal);
            Ok(verdict)
        }
        Decision::Reply => deliver::reply(pkt),
        Decision::Bypass => bypass::local_reply(pkt, cx, port.flags & Port::POLICY != 0),
        Decision::Query => dns::send_query(pkt, cx),
        Decision::Replicate | Decision::FloodRequest => multicast::request_result(
            multicast::from_container(pkt, cx, port),
            matches!(decision, Decision::FloodRequest),
        ),
    }
}

//! The one place where packets leave an endpoint: parse, check, decide, rewrite, forward.
//!
//! Checking and deciding each have a fast variant for common packets, in `fast_path`, and a slow one. Neither
//! changes the packet before its decision is final.

mod check;
mod decide;
mod owner;

use aya_ebpf::programs::TcContext;
use overlay_common::{
    Counter, DropReason,
    header::Eth,
    map::{Fdb, Port},
    mark,
};

use self::check::{CHECKED, REPLY, UNKNOWN_NEIGH};
use crate::{
    Dropped, Verdict, conntrack, deliver, direct, encap, fast_path,
    inner::Flow,
    maps, multicast,
    packet::{Family, Packet},
    stage,
};

/// What to do with a frame that is not dropped.
#[derive(Clone, Copy)]
pub(crate) enum Decision {
    /// Forward it to an FDB entry in the network with this VNI. It has been rewritten for that.
    Forward(u32, Fdb),
    /// It has been rewritten into a reply to its sender.
    Reply,
    /// Replicate it to its multicast recipients.
    Replicate,
    /// Replicate an ARP or ND request to the endpoints that may have addresses not in the tables.
    FloodRequest,
}

#[inline(always)]
pub(crate) fn run(ctx: &TcContext) -> Result<Verdict, Dropped> {
    let pkt = Packet::new(ctx);
    // A container cannot forge this: its marks are cleared at the namespace boundary (`skb_scrub_packet`).
    if let Some(sent) = mark::parse_encap(pkt.mark()) {
        return encap::resend(pkt, sent);
    }
    let port = maps::port(pkt.ifindex()).map_err(Dropped::without_vni)?;
    frame(pkt, port).map_err(|reason| Dropped { vni: port.vni(), reason })
}

/// Forwards fast-path packets to other nodes. Local delivery is left to `from_container`: `bpf_redirect_peer` does not
/// work here, since `netkit_xmit` does not run the receive path again.
#[inline(always)]
pub(crate) fn run_netkit(ctx: &TcContext) -> Result<Verdict, Dropped> {
    let pkt = Packet::new(ctx);
    // `from_container` drops and counts frames without a port.
    let Ok(port) = maps::port(pkt.ifindex()) else { return Ok(Verdict::Pass) };
    let Some((mac, flow)) = fast_path::check(&pkt, port) else { return Ok(Verdict::Pass) };
    let Some((vni, fdb)) = fast_path::decide(&pkt, port, mac, &flow, false) else { return Ok(Verdict::Pass) };
    check_policy(&pkt, port, Decision::Forward(vni, fdb))
        .and_then(|()| to_node(pkt, port, (vni, fdb), &flow))
        .map_err(|reason| Dropped { vni: port.vni(), reason })
}

/// Checks a frame that is ready to be sent against the policy of its sender.
#[inline(always)]
fn check_policy(pkt: &Packet<'_>, port: &Port, decision: Decision) -> Result<(), DropReason> {
    if port.flags & Port::POLICY == 0 {
        return Ok(());
    }
    match decision {
        Decision::Reply => Ok(()),
        // An endpoint always reaches itself through a VIP.
        Decision::Forward(_, fdb) if fdb.delivery() == Fdb::PEER && fdb.to() == pkt.ifindex() => Ok(()),
        // A multicast copy was already checked, or comes from the agent.
        _ if mark::parse_copy(pkt.mark()).is_some() => Ok(()),
        Decision::Forward(..) | Decision::Replicate | Decision::FloodRequest => {
            conntrack::policy::check(pkt, pkt.ifindex(), false)
        }
    }
}

/// Sends a frame to the node of a remote FDB entry.
#[inline(always)]
fn to_node(pkt: Packet<'_>, port: &Port, (vni, fdb): (u32, Fdb), flow: &Flow) -> Result<Verdict, DropReason> {
    if direct::send::try_send(&pkt, port, vni, fdb)? {
        return Ok(Verdict::Redirected);
    }
    encap::send(pkt, vni, fdb, flow)
}

#[inline(always)]
fn frame(pkt: Packet<'_>, port: &Port) -> Result<Verdict, DropReason> {
    let (decision, flow) = if let Some((mac, flow)) = fast_path::check(&pkt, port) {
        match fast_path::decide(&pkt, port, mac, &flow, true) {
            Some((vni, fdb)) => (Decision::Forward(vni, fdb), flow),
            None => (decide::slow_path(&pkt, port, &flow)?, flow),
        }
    } else {
        stage::result(owner::check(pkt.skb()))?;
        let outcome = stage::result(check::frame(pkt.skb()))?;
        let flow = maps::context()?.flow;
        let decision = match outcome {
            UNKNOWN_NEIGH if pkt.at::<Eth>(0)?.dst.is_multicast() => Decision::FloodRequest,
            // A unicast request verifies a cached neighbour, such as the holder of a floating address.
            CHECKED | UNKNOWN_NEIGH => decide::slow_path(&pkt, port, &flow)?,
            REPLY => Decision::Reply,
            _ => return Err(DropReason::KernelRefused),
        };
        (decision, flow)
    };
    check_policy(&pkt, port, decision)?;
    act(pkt, port, decision, &flow)
}

#[inline(always)]
fn act(pkt: Packet<'_>, port: &Port, decision: Decision, flow: &Flow) -> Result<Verdict, DropReason> {
    match decision {
        Decision::Forward(vni, fdb) if fdb.delivery() == Fdb::UNDERLAY => {
            to_node(pkt, port, (vni, fdb), flow)
        }
        Decision::Forward(_, fdb) => {
            let verdict = deliver::to_endpoint(pkt, fdb, flow.family != Family::Other)?;
            maps::count(Counter::ToLocal);
            Ok(verdict)
        }
        Decision::Reply => deliver::reply(pkt),
        Decision::Replicate | Decision::FloodRequest => multicast::request_result(
            multicast::from_container(&pkt, port),
            matches!(decision, Decision::FloodRequest),
        ),
    }
}

//! Sends a packet to another node without outer headers, if the packet and the path allow it.

use aya_ebpf::programs::TcContext;
use overlay_common::{
    Counter, DropReason, Ip16, MacAddr,
    direct::DirectKey,
    fast_path::{FrameV4, FrameV6},
    header::Eth,
    map::{Fdb, Port},
    mark,
};

use super::{Addresses, remote_pod};
use crate::{
    helpers,
    maps::{self, Network},
    packet::Packet,
    stage::{self, Outcome, Skb},
};

/// A redirect helper has accepted the packet.
const SENT: Outcome = -1;
/// The frame is unchanged, and needs VXLAN.
const ENCAPSULATE: Outcome = -2;

/// Tries to send a frame from a port directly to the node of a remote FDB entry. Returns whether it did.
#[inline(always)]
pub(crate) fn try_send(pkt: &Packet<'_>, port: &Port, vni: u32, fdb: Fdb) -> Result<bool, DropReason> {
    if port.flags & Port::DIRECT == 0 || vni != port.vni() {
        return Ok(false);
    }
    Ok(stage::result(send(pkt.skb(), fdb.word()))? == SENT)
}

#[unsafe(export_name = "direct_send")]
#[inline(never)]
extern "C" fn send(skb: Skb, fdb: u64) -> Outcome {
    let ctx = TcContext::new(skb);
    let pkt = Packet::new(&ctx);
    match Fdb::from_word(fdb) {
        Some(fdb) if is_direct(&pkt, fdb) == Some(true) => {
            transmit(pkt, fdb.to()).unwrap_or_else(|reason| reason as Outcome)
        }
        _ => ENCAPSULATE,
    }
}

/// Whether the path carries direct packets now, and the receiver would rebuild this frame from its IP addresses.
#[inline(always)]
fn is_direct(pkt: &Packet<'_>, fdb: Fdb) -> Option<bool> {
    let (port, Addresses { src, dst, is_probe }) = (maps::port(pkt.ifindex()).ok()?, Addresses::of(pkt)?);
    let macs = pkt.at::<FrameV4>(0).ok()?.macs;
    if is_probe || fdb.flags() & Fdb::ENCRYPTED != 0 || !macs.is_from(&port.macs[0]) || !port.is_own(src) {
        return None;
    }
    // Link-local addresses name no network, and switches may act on neighbour discovery.
    if !src.is_v4() && (src.is_link_local() || dst.is_link_local() || pkt.at::<FrameV6>(0).ok()?.may_be_nd())
    {
        return None;
    }
    let key =
        DirectKey { vni: port.vni(), vtep_index: fdb.to() as u16, version: if src.is_v4() { 4 } else { 6 } };
    Some(
        maps::is_direct_path(&key)
            && maps::vtep(fdb.to()).ok()?.is_on_link()
            && is_owner(Network::of(port), dst, macs.dst(), fdb),
    )
}

/// Whether an IP address belongs to the destination of a frame. Otherwise the other host would take the packet as its own.
#[inline(always)]
fn is_owner(network: Network<'_>, ip: Ip16, mac: u64, fdb: Fdb) -> bool {
    if fdb.flags() & Fdb::HAS_IPV4 != 0 && MacAddr::from_mapped_ipv4(ip).is_some_and(|own| own.word() == mac)
    {
        return true;
    }
    match maps::neigh(network, ip) {
        Ok(owner) => owner.0.word() == mac,
        Err(_) => remote_pod(network, ip).is_some_and(|(owner, node)| owner == mac && node == fdb),
    }
}

/// Addresses the frame to the node. The MAC address is fresh, because a path expires without the agent.
#[inline(always)]
fn transmit(mut pkt: Packet<'_>, vtep_index: u32) -> Result<Outcome, DropReason> {
    let vtep = maps::vtep(vtep_index)?;
    vtep.write_macs(pkt.at_mut::<Eth>(0)?);
    pkt.set_mark(mark::to_vtep(vtep_index));
    let _accepted = helpers::redirect(pkt, vtep.via.ifindex)?;
    maps::count(Counter::ToDirect);
    Ok(SENT)
}

//! Sends a packet to another node without outer headers, if the packet and the path allow it.

use overlay_common::{
    Counter, DropReason, Ip16, MacAddr,
    direct::DirectKey,
    fast_path::{FrameV4, FrameV6},
    map::{Fdb, Port},
    mark,
};

use super::{Addresses, remote_pod, sample};
use crate::{
    maps::{self, Network},
    packet::Skb,
    stage::stage,
    verdict::Attempt,
};

/// Tries to send a frame from a port to the node of a remote FDB entry in the same, unencrypted network.
#[inline(always)]
pub(crate) fn try_send(pkt: &mut Skb, port: &Port, fdb: Fdb) -> Result<Attempt, DropReason> {
    if is_common(pkt, port, fdb) { send_common(pkt, fdb.to(), port.vni()) } else { send(pkt, fdb) }
}

/// Whether a frame passes the checks of `path` without a lookup: it is from the port's IPv4 address to an endpoint
/// whose MAC address follows from its own.
#[inline(always)]
fn is_common(pkt: &Skb, port: &Port, fdb: Fdb) -> bool {
    let Ok(frame) = pkt.at::<FrameV4>(0) else { return false };
    let Some(Addresses { src, dst, .. }) = Addresses::of_common(frame) else { return false };
    frame.macs.is_from(&port.macs[0]) && port.is_first(0, src) && is_derived(dst, frame.macs.dst(), fdb)
}

stage!(
    /// Like `send`, for a frame that has passed `is_common`.
    #[symbol(direct_send_common)]
    fn send_common(pkt: &mut Skb, vtep_index: u32, vni: u32) -> Result<Attempt, DropReason> {
        transmit(pkt, DirectKey { vni, vtep_index: vtep_index as u16, version: 4 })
    }
);

stage!(
    #[symbol(direct_send)]
    fn send(pkt: &mut Skb, fdb: Fdb) -> Result<Attempt, DropReason> {
        match path(pkt, fdb) {
            Some(key) => transmit(pkt, key),
            None => Ok(Attempt::Declined),
        }
    }
);

/// The direct path of a frame, if the receiver would rebuild the frame from its IP addresses.
#[inline(always)]
fn path(pkt: &Skb, fdb: Fdb) -> Option<DirectKey> {
    let (port, Addresses { src, dst, is_probe }) = (maps::port(pkt.ifindex()).ok()?, Addresses::of(pkt)?);
    let macs = pkt.at::<FrameV4>(0).ok()?.macs;
    if is_probe || !macs.is_from(&port.macs[0]) || !port.is_own(src) {
        return None;
    }
    // Link-local addresses name no network, and switches may act on neighbour discovery.
    if !src.is_v4() && (src.is_link_local() || dst.is_link_local() || pkt.at::<FrameV6>(0).ok()?.may_be_nd())
    {
        return None;
    }
    let key =
        DirectKey { vni: port.vni(), vtep_index: fdb.to() as u16, version: if src.is_v4() { 4 } else { 6 } };
    is_owner(Network::of(port), dst, macs.dst(), fdb).then_some(key)
}

/// Whether an IP address belongs to the destination of a frame. Otherwise the other host would take the packet as its own.
#[inline(always)]
fn is_owner(network: Network<'_>, ip: Ip16, mac: u64, fdb: Fdb) -> bool {
    if is_derived(ip, mac, fdb) {
        return true;
    }
    match maps::neigh(network, ip) {
        Ok(owner) => owner.0.word() == mac,
        Err(_) => remote_pod(network, ip).is_some_and(|(owner, node)| owner == mac && node == fdb),
    }
}

/// Whether an FDB entry confirms the IPv4 address that its MAC address is derived from.
#[inline(always)]
fn is_derived(ip: Ip16, mac: u64, fdb: Fdb) -> bool {
    fdb.flags() & Fdb::HAS_IPV4 != 0 && MacAddr::from_mapped_ipv4(ip).is_some_and(|own| own.word() == mac)
}

/// Sends the frame to the node if the path carries direct packets now. The node's MAC address is fresh, because a path
/// expires without the agent.
#[inline(always)]
fn transmit(pkt: &mut Skb, key: DirectKey) -> Result<Attempt, DropReason> {
    let vtep_index = u32::from(key.vtep_index);
    let Ok(vtep) = maps::vtep(vtep_index) else { return Ok(Attempt::Declined) };
    let now = maps::nanos();
    if !vtep.is_on_link() || !maps::is_direct_path(&key, now) {
        return Ok(Attempt::Declined);
    }
    let Some(kind) = sample::kind(pkt, key.version == 4) else { return Ok(Attempt::Declined) };
    let Ok(frame) = pkt.at_mut::<FrameV4>(0) else { return Ok(Attempt::Declined) };
    vtep.write_macs(&mut frame.macs);
    if maps::is_sample_due(kind, now) {
        sample::report(pkt, key.vni);
    }
    pkt.set_mark(mark::to_vtep(vtep_index));
    let _redirected = pkt.redirect(vtep.via.ifindex)?;
    maps::count(Counter::ToDirect);
    Ok(Attempt::Sent)
}

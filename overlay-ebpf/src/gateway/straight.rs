//! The straight way of plain packets to a joined network, as of those within one: see `plain`.
//!
//! It leaves a packet as it is where anything about it takes a closer look, and changes it only once nothing can fail.

use aya_ebpf::{bindings::__sk_buff, programs::TcContext};
use overlay_common::{
    MacAddr,
    map::{Fdb, Net},
};

use super::steps::{self, Addressed, Room};
use crate::{
    inner::Flow,
    maps::{self, Network},
    packet::{Family, Packet},
    service,
};

/// The packet is as it was.
const ROUND: u64 = u64::MAX;
/// Where the delivery and the VNI begin in what `onward` says, behind what `Fdb::to` has.
const VNI: u32 = 32;
const PEER: u32 = 56;

/// Set in what `onward` is given beside the protocol: a container here may be given the packet, and the network has
/// virtual addresses.
const LOCAL: u64 = 1 << 8;
const SERVED: u64 = 1 << 9;

/// Has a plain packet for the gateway, whose entry this is, go on: the network's VNI, and the entry of the station there.
#[inline(always)]
pub(crate) fn straight(
    pkt: &Packet<'_>,
    vni: u32,
    flow: &Flow,
    gateway: Fdb,
    local: bool,
) -> Option<(u32, Fdb)> {
    let is_served = gateway.flags() & Fdb::SERVICES != 0;
    let given = u64::from(flow.protocol) | if local { LOCAL } else { 0 } | if is_served { SERVED } else { 0 };
    let said = onward(pkt.skb(), u64::from(vni), given, flow.transport as u64);
    if said == ROUND {
        return None;
    }
    let (to, vni) = (said as u32, (said >> VNI) as u32 & 0xff_ffff);
    Some((vni, if said >> PEER == 0 { Fdb::remote(to, 0) } else { Fdb::local(to) }))
}

#[unsafe(export_name = "gateway_straight")]
#[inline(never)]
extern "C" fn onward(skb: *mut __sk_buff, vni: u64, given: u64, transport: u64) -> u64 {
    let ctx = TcContext::new(skb);
    let transport = transport as usize & steps::FURTHEST;
    let flow = |family| Flow { family, tos: 0, hash: 0, protocol: given as u8, transport };
    find(Packet::new(&ctx), vni as u32, flow, given).unwrap_or(ROUND)
}

#[inline(always)]
fn find(pkt: Packet<'_>, vni: u32, flow: impl Fn(Family) -> Flow, given: u64) -> Option<u64> {
    let Addressed { family, to, ttl } = Addressed::read(&pkt).ok()?;
    // The answer to a guest goes back the way that he came.
    if ttl <= 1 || given & SERVED != 0 && maps::net(vni)?.flags & Net::PUBLISHED != 0 {
        return None;
    }
    let route = maps::route(vni, to)?;
    if route.next.is_unicast() {
        return None;
    }
    let (mac, fdb) = maps::station(Network::behind(route), to)?;
    let is_peer = fdb.delivery() == Fdb::PEER;
    let special = if is_peer { Fdb::HOST | Fdb::PUBLISHED } else { Fdb::ENCRYPTED };
    if fdb.flags() & special != 0 || is_peer && (given & LOCAL == 0 || service::may_translate(fdb)) {
        return None;
    }
    let Ok(Room::Enough) = steps::room(&pkt, route.vni, fdb, &flow(family)) else { return None };
    steps::send_on(pkt, family, &route.gateway, &MacAddr::of_word(mac)).ok()?;
    Some(u64::from(is_peer) << PEER | u64::from(route.vni) << VNI | u64::from(fdb.to()))
}

//! The straight way of plain packets by the gateway: to a joined network, to another node's block, or out. See `plain`.
//!
//! It leaves a packet as it is where anything about it takes a closer look, and changes it only once nothing can fail.

use aya_ebpf::{bindings::__sk_buff, programs::TcContext};
use overlay_common::{
    MacAddr,
    map::{Fdb, Net, block_mac},
};

use super::{
    onward,
    steps::{self, Addressed, Room},
};
use crate::{
    inner::Flow,
    maps::{self, Network},
    packet::{Family, Packet},
    service,
};

/// The packet is as it was.
const ROUND: u64 = u64::MAX;

/// Set in what `send` is given beside the protocol: a container here may be given the packet, and the network has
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
    let said = send(pkt.skb(), u64::from(vni), given, flow.transport as u64);
    (said != ROUND).then(|| onward::read(said))
}

#[unsafe(export_name = "gateway_straight")]
#[inline(never)]
extern "C" fn send(skb: *mut __sk_buff, vni: u64, given: u64, transport: u64) -> u64 {
    let ctx = TcContext::new(skb);
    let transport = transport as usize & steps::FURTHEST;
    let flow = |family| Flow { family, tos: 0, hash: 0, protocol: given as u8, transport };
    find(Packet::new(&ctx), vni as u32, flow, given).unwrap_or(ROUND)
}

#[inline(always)]
fn find(pkt: Packet<'_>, vni: u32, flow: impl Fn(Family) -> Flow, given: u64) -> Option<u64> {
    let Addressed { family, to, ttl } = Addressed::read(&pkt).ok()?;
    let route = maps::route(vni, to).filter(|_| ttl > 1)?;
    let network = Network::behind(route);
    let (mac, fdb) = if route.next.is_unicast() {
        // A link-local address is a station's, though only the default route has it.
        if MacAddr::of_link_local(to).is_some() {
            return None;
        }
        (block_mac(route.next.word(), route.block, to), maps::fdb(network, route.next).ok()?)
    } else if given & SERVED != 0 && maps::net(vni)?.flags & Net::PUBLISHED != 0 {
        // It may answer a guest, and then goes back the way that he came.
        return None;
    } else {
        maps::station(network, to)?
    };
    // A host with published ports is no straight way out: the packet may be for a guest, or for a service behind the gateway.
    let is_special = if fdb.delivery() == Fdb::PEER {
        given & LOCAL == 0
            || fdb.flags() & Fdb::PUBLISHED != 0
            || fdb.to() == pkt.ifindex()
            || service::may_translate(fdb)
    } else {
        fdb.flags() & Fdb::ENCRYPTED != 0
    };
    if is_special {
        return None;
    }
    let Ok(Room::Enough) = steps::room(&pkt, route.vni, route.mtu, fdb, &flow(family)) else { return None };
    steps::send_on(pkt, family, (route.block == 0).then_some(&route.gateway), &MacAddr::of_word(mac)).ok()?;
    Some(onward::word(route.vni, fdb))
}

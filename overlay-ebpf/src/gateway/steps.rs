//! What the gateway does, each step a function of its own for the stack that it needs: see `service::steps`.

use aya_ebpf::{bindings::__sk_buff, programs::TcContext};
use network_types::ip::{Ipv4Hdr, Ipv6Hdr};
use overlay_common::{
    DropReason, Ip16, MacAddr, copy, fragment,
    header::{Eth, ethertype},
    hop, icmp,
    map::{Fdb, Net, block_mac},
    mark,
};

use super::{echo, onward, refuse};
use crate::{
    encap::{self, By},
    helpers,
    inner::Flow,
    maps::{self, Network},
    packet::{ETH, Family, Packet},
};

/// What a step says: `ANSWERED`, what `goes_on` reads, or the number of a `DropReason`, with what its sender is told.
pub(super) type Outcome = i64;
/// The packet has become an answer.
pub(super) const ANSWERED: Outcome = -1;
/// It is for somebody outside the network, who may be a guest: `route` is to be called again with the way back to him.
pub(super) const GUEST: Outcome = -2;
/// That a way back was asked for; the MAC address is in the bits below, zero for none.
pub(super) const ASKED: u64 = 1 << 48;
/// The bits of the number of a `DropReason`.
pub(super) const REASON: Outcome = 0xff;
/// The packet goes on, as the lower bits say (`onward`).
const ON: Outcome = 1 << 60;
/// The sender is told; the bits up to `MTU` say what.
const TOLD: Outcome = 1 << 41;
/// Where the number of an error begins, and where the MTU that it tells.
const ERROR: u32 = 8;
const MTU: u32 = 16;

/// No offset is greater: the verifier must see that there is an end.
pub(super) const FURTHEST: usize = 0x3fff;

/// The VNI of the network that a packet goes on in, and where to.
#[inline(always)]
pub(super) const fn goes_on(outcome: Outcome) -> Option<(u32, Fdb)> {
    if outcome > 0 && outcome & ON != 0 { Some(onward::read(outcome.cast_unsigned())) } else { None }
}

/// Whether the sender is to be told.
#[inline(always)]
pub(super) const fn is_told(outcome: Outcome) -> bool {
    outcome > 0 && outcome & TOLD != 0
}

/// A drop whose sender is told why.
#[inline(always)]
pub(super) fn told(reason: DropReason, error: icmp::Error) -> Outcome {
    let (number, mtu) = match error {
        icmp::Error::NoPort => (0, 0),
        icmp::Error::NoHost => (1, 0),
        icmp::Error::NoRoute => (2, 0),
        icmp::Error::TimeExceeded => (3, 0),
        icmp::Error::TooBig(mtu) => (4, Outcome::from(mtu)),
    };
    reason as Outcome | number << ERROR | mtu << MTU | TOLD
}

/// What the sender is told.
#[inline(always)]
fn error(outcome: Outcome) -> icmp::Error {
    match outcome >> ERROR & 0xff {
        0 => icmp::Error::NoPort,
        1 => icmp::Error::NoHost,
        2 => icmp::Error::NoRoute,
        3 => icmp::Error::TimeExceeded,
        _ => icmp::Error::TooBig((outcome >> MTU).cast_unsigned() as u16),
    }
}

/// Sends a packet of a network's container on, or answers it; `protocol` and `transport` are those of its `Flow`, `back` is
/// 0 or has `ASKED`.
#[unsafe(export_name = "gateway_route")]
#[inline(never)]
pub(super) extern "C" fn route(
    skb: *mut __sk_buff,
    vni: u64,
    protocol: u64,
    transport: u64,
    back: u64,
) -> Outcome {
    let ctx = TcContext::new(skb);
    let transport = transport as usize & FURTHEST;
    let flow = |family| Flow { family, tos: 0, hash: 0, protocol: protocol as u8, transport };
    step(Packet::new(&ctx), vni as u32, flow, back).unwrap_or_else(|reason| reason as Outcome)
}

/// Turns a packet into the error that an outcome says.
#[unsafe(export_name = "gateway_refuse")]
#[inline(never)]
pub(super) extern "C" fn refuse(skb: *mut __sk_buff, vni: u64, outcome: Outcome) -> Outcome {
    let ctx = TcContext::new(skb);
    let answered = refuse::answer(Packet::new(&ctx), vni as u32, error(outcome));
    answered.map_or_else(|reason| reason as Outcome, |_| ANSWERED)
}

/// What a router reads of a packet.
pub(super) struct Addressed {
    pub(super) family: Family,
    pub(super) to: Ip16,
    pub(super) ttl: u8,
}

impl Addressed {
    #[inline(always)]
    pub(super) fn read(pkt: &Packet<'_>) -> Result<Self, DropReason> {
        match pkt.at::<Eth>(0)?.ethertype {
            ethertype::IPV4 => {
                let ip = pkt.at::<Ipv4Hdr>(ETH)?;
                Ok(Self { family: Family::V4, to: Ip16::v4(ip.dst_addr), ttl: ip.ttl })
            }
            ethertype::IPV6 => {
                let ip = pkt.at::<Ipv6Hdr>(ETH)?;
                Ok(Self { family: Family::V6, to: Ip16::v6(ip.dst_addr), ttl: ip.hop_limit })
            }
            _ => Err(DropReason::ForGateway),
        }
    }
}

#[inline(always)]
fn step(pkt: Packet<'_>, vni: u32, flow: impl Fn(Family) -> Flow, back: u64) -> Result<Outcome, DropReason> {
    let eth = pkt.at::<Eth>(0)?;
    let mut gateway = MacAddr::ZERO;
    copy(&mut gateway, &eth.dst);
    let Addressed { family, to, ttl } = Addressed::read(&pkt)?;
    let flow = flow(family);
    let net = maps::net(vni).ok_or(DropReason::UnknownVni)?;
    let (mut vni, mut network) = (vni, Network { vni, slice: &net.slice });
    let (mut block, mut mtu) = (0, 0);
    let mac = match maps::neigh(network, to) {
        Ok(found) => found.0,
        Err(_) if back == 0 && net.flags & Net::PUBLISHED != 0 => return Ok(GUEST),
        Err(_) if back & !ASKED != 0 => MacAddr::of_word(back),
        Err(_) => {
            let Some(route) = maps::route(vni, to) else {
                return Ok(told(DropReason::NotRouted, icmp::Error::NoRoute));
            };
            (vni, gateway, block, mtu) = (route.vni, route.gateway, route.block, route.mtu);
            network = Network::behind(route);
            match maps::neigh(network, to) {
                _ if route.next.is_unicast() => route.next,
                Ok(found) => found.0,
                Err(_) => return Ok(told(DropReason::NotRouted, icmp::Error::NoHost)),
            }
        }
    };
    // A router answers at each of its addresses, so at that in a joined network too.
    if mac == gateway {
        return echo::answer(pkt, &flow);
    }
    if ttl <= 1 {
        return Ok(told(DropReason::TtlExceeded, icmp::Error::TimeExceeded));
    }
    // A guest's node may be gone.
    let fdb = maps::fdb(network, mac).unwrap_or(Fdb::NONE);
    match room(&pkt, vni, mtu, fdb, &flow)? {
        Room::Enough => {}
        Room::UpTo(mtu) => return Ok(told(DropReason::TooBig, icmp::Error::TooBig(mtu))),
        Room::Nowhere => return Ok(told(DropReason::NotRouted, icmp::Error::NoHost)),
    }
    // The receiver tells guests, and their way back, by the sender's MAC address (`service::guest`).
    let keeps_sender = block != 0 || pkt.mark() == mark::PUBLISHED;
    let mac = MacAddr::of_word(block_mac(mac.word(), block, to));
    send_on(pkt, family, (!keeps_sender).then_some(&gateway), &mac)?;
    Ok(ON | onward::word(vni, fdb).cast_signed())
}

/// Makes a packet one that a gateway sends to a station, from its own MAC address or the sender's.
#[inline(always)]
pub(super) fn send_on(
    pkt: Packet<'_>,
    family: Family,
    gateway: Option<&MacAddr>,
    mac: &MacAddr,
) -> Result<(), DropReason> {
    let mut pkt = lower_ttl(pkt, family)?;
    let eth = pkt.at_mut::<Eth>(0)?;
    copy(&mut eth.dst, mac);
    if let Some(gateway) = gateway {
        copy(&mut eth.src, gateway);
    }
    Ok(())
}

/// What a way has for a packet.
pub(super) enum Room {
    Enough,
    /// For packets of this length at most.
    UpTo(u16),
    /// There is no way: neither an endpoint here nor one on another node has the MAC address.
    Nowhere,
}

/// Whether the way to a station can carry a packet; `limit` is `Route::mtu`.
///
/// Programs cannot fragment. A packet that a router would fragment for the station's network arrives whole instead, as its
/// receiver would have put it together.
#[inline(always)]
pub(super) fn room(
    pkt: &Packet<'_>,
    vni: u32,
    limit: u16,
    fdb: Fdb,
    flow: &Flow,
) -> Result<Room, DropReason> {
    match fdb.delivery() {
        Fdb::PEER => Ok(match helpers::exceeded_mtu(pkt, fdb.to()) {
            Some(mtu) if !may_fragment(pkt, flow) => Room::UpTo(mtu),
            _ => Room::Enough,
        }),
        Fdb::UNDERLAY => {
            let vtep = maps::vtep(fdb.to())?;
            let (_, way) = By::to(vtep, vni, fdb)?;
            let mtu = if limit == 0 || may_fragment(pkt, flow) { way } else { way.min(limit) };
            Ok(if encap::fits(pkt, flow, mtu) { Room::Enough } else { Room::UpTo(mtu) })
        }
        _ => Ok(Room::Nowhere),
    }
}

#[inline(always)]
fn may_fragment(pkt: &Packet<'_>, flow: &Flow) -> bool {
    flow.family == Family::V4 && pkt.at::<Ipv4Hdr>(ETH).is_ok_and(|ip| fragment::is_allowed_v4(ip.frags))
}

#[inline(always)]
fn lower_ttl(pkt: Packet<'_>, family: Family) -> Result<Packet<'_>, DropReason> {
    const HOP_LIMIT: usize = 7;
    if family == Family::V4 {
        let mut pkt = pkt;
        hop::lower_ttl(pkt.at_mut::<Ipv4Hdr>(ETH)?);
        return Ok(pkt);
    }
    let [next, limit] = *pkt.at::<[u8; 2]>(ETH + HOP_LIMIT - 1)?;
    pkt.store(ETH + HOP_LIMIT - 1, [next, limit.wrapping_sub(1)])
}

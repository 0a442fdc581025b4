//! The straight way of plain packets, which most are: a few comparisons instead of a look at each header.
//!
//! It judges nobody. A packet goes round, untouched, where anything about it is not plain or not known: that way finds out
//! what it is. What goes straight would have come to the same place.

use overlay_common::{
    Counter, DropReason, Ip16, MacAddr, ecn, entropy,
    header::{Eth, Header, Ports, protocol},
    map::{Fdb, Member, Port},
    plain::{FrameV4, FrameV6, Tunnel},
    vxlan::Wrapped,
};

use crate::{
    Verdict,
    encap::{self, By, To, Way},
    from_container::{DHCP_V4, DHCP_V6, Dhcp},
    gateway, helpers,
    inner::Flow,
    maps,
    maps::Network,
    packet::{Family, Packet},
    service,
};

/// Sends what a container sends to another node, and, with `local`, to a container here.
#[inline(always)]
pub(crate) fn from_container<'a>(pkt: Packet<'a>, port: &Port, local: bool) -> Result<Way<'a>, DropReason> {
    let Some((mac, flow)) = sent(&pkt, port) else { return Ok(Way::Round(pkt)) };
    let Ok(fdb) = maps::fdb_of_word(Network::of(port), mac) else { return Ok(Way::Round(pkt)) };
    let (mut vni, mut fdb) = (port.vni(), fdb);
    if !fdb.is_plain_remote() {
        // No straight way ends at a virtual address, neither here nor behind the gateway.
        if fdb.flags() & Fdb::SERVICES != 0 && service::may_be_translated(&pkt, &flow) {
            return Ok(Way::Round(pkt));
        }
        if fdb.delivery() == Fdb::GATEWAY {
            let Some(on) = gateway::straight(&pkt, vni, &flow, fdb, local) else {
                return Ok(Way::Round(pkt));
            };
            (vni, fdb) = on;
            maps::count(Counter::Routed);
        }
        match fdb.delivery() {
            Fdb::UNDERLAY if fdb.flags() & Fdb::ENCRYPTED == 0 => {}
            Fdb::PEER
                if local
                    && fdb.flags() & Fdb::HOST == 0
                    && fdb.to() != pkt.ifindex()
                    && !service::may_translate(fdb) =>
            {
                let verdict = helpers::redirect_peer(pkt, fdb.to())?;
                maps::count(Counter::ToLocal);
                return Ok(Way::Straight(verdict));
            }
            _ => return Ok(Way::Round(pkt)),
        }
    }
    let Ok(vtep) = maps::vtep(fdb.to()) else { return Ok(Way::Round(pkt)) };
    if !(vtep.is_routed() && encap::fits(&pkt, &flow, vtep.inner_mtu)) {
        return Ok(Way::Round(pkt));
    }
    let to = To { vtep, vni, place: fdb.to(), mac: None, by: By::Underlay };
    encap::wrap(pkt, &to, &flow)
}

/// Destination and flow of a frame, if it is plain and its container may send it.
#[inline(always)]
fn sent(pkt: &Packet<'_>, port: &Port) -> Option<(u64, Flow)> {
    let frame = pkt.at::<FrameV4>(0).ok()?;
    if pkt.has_vlan_tag() || !frame.stations.is_from(&port.macs[0]) {
        return None;
    }
    let mac = frame.stations.dst();
    if let Some(protocol) = frame.protocol() {
        let ends = [Ip16::v4(frame.from), Ip16::v4(frame.to)];
        let is_own = port.is_first(0, ends[0]) && !may_be_dhcp(protocol, frame.ports, &DHCP_V4);
        return is_own.then(|| (mac, flow::<FrameV4>(Family::V4, ends, frame.tos(), protocol, frame.ports)));
    }
    let frame = pkt.at::<FrameV6>(0).ok()?;
    let protocol = frame.protocol()?;
    let ends = [Ip16::v6(frame.from), Ip16::v6(frame.to)];
    // Behind its IPv4 address, where it has one; a mapped address would pass for that.
    let is_own = !ends[0].is_v4()
        && (port.is_first(1, ends[0]) || port.is_first(0, ends[0]))
        && !may_be_dhcp(protocol, frame.ports, &DHCP_V6);
    is_own.then(|| (mac, flow::<FrameV6>(Family::V6, ends, frame.tos(), protocol, frame.ports)))
}

/// The flow of a packet whose headers up to its ports are `H`.
#[inline(always)]
fn flow<H: Header>(family: Family, [src, dst]: [Ip16; 2], tos: u8, protocol: u8, ports: [u8; 4]) -> Flow {
    let hash = entropy::flow(src, dst, protocol, u32::from_ne_bytes(ports));
    Flow { family, tos, hash, protocol, transport: H::LEN - Ports::LEN }
}

/// Whether a packet may be a DHCP server's.
#[inline(always)]
fn may_be_dhcp(protocol: u8, ports: [u8; 4], dhcp: &Dhcp) -> bool {
    protocol == protocol::UDP && dhcp.is_told(*Ports::of(&ports))
}

/// A plain packet of a VTEP for a container here.
pub(crate) struct Received {
    /// VNI in host order.
    pub(crate) vni: u32,
    /// Whether its tunnel is over IPv6.
    is_v6: bool,
    /// Its family, where the kernel must be told: it takes it for that of the tunnel.
    family: Family,
    fdb: Fdb,
}

/// What the underlay brings, in clear or `DECRYPTED`, if it is plain.
#[inline(always)]
pub(crate) fn received<const DECRYPTED: bool>(pkt: &Packet<'_>) -> Option<Received> {
    if !pkt.is_for_host() || pkt.has_vlan_tag() {
        return None;
    }
    let config = maps::config().ok()?;
    if let Some(tunnel) = Tunnel::v4(pkt.at(0).ok()?, pkt.len(), config) {
        return inside::<DECRYPTED>(pkt, &tunnel, Family::V4);
    }
    inside::<DECRYPTED>(pkt, &Tunnel::v6(pkt.at(0).ok()?, pkt.len(), config)?, Family::V6)
}

/// The plain packet inside a tunnel of this family.
#[inline(always)]
fn inside<const DECRYPTED: bool>(pkt: &Packet<'_>, tunnel: &Tunnel, outer: Family) -> Option<Received> {
    let frame = pkt.at::<FrameV4>(tunnel.inner).ok()?;
    let stations = frame.stations;
    let (family, tos, protocol) = if let Some(protocol) = frame.protocol() {
        (Family::V4, frame.tos(), protocol)
    } else {
        let frame = pkt.at::<FrameV6>(tunnel.inner).ok()?;
        (Family::V6, frame.tos(), frame.protocol()?)
    };
    // Congestion on the way is to be carried into the packet (RFC 6040).
    let is_marked = tunnel.tos & ecn::MASK != ecn::NOT_ECT && (tunnel.tos ^ tos) & ecn::MASK != 0;
    // Super-frames of UDP the host's stack takes out of their tunnel.
    let is_segmented = protocol != protocol::TCP && pkt.gso_size() != 0;
    if is_marked || is_segmented || !stations.is_from_one() || (family != outer && !Family::can_be_told()) {
        return None;
    }
    let member = maps::membership(tunnel.vni, tunnel.src)?;
    let network = Network { vni: tunnel.vni, slice: &member.slice };
    let fdb = maps::fdb_of_word(network, stations.dst()).ok()?;
    let is_plain = (DECRYPTED || member.flags & Member::ENCRYPTED == 0)
        && fdb.delivery() == Fdb::PEER
        && (fdb.flags() & (Fdb::FORWARDS | Fdb::HOST | Fdb::PUBLISHED) == 0
            || fdb.flags() & (Fdb::FORWARDS | Fdb::HOST) == 0 && is_from_station(pkt, tunnel.inner, network))
        && !service::may_translate(fdb);
    let told = if family == outer { Family::Other } else { family };
    is_plain.then_some(Received { vni: tunnel.vni, is_v6: outer == Family::V6, family: told, fdb })
}

/// Whether the packet of a frame at an offset is from the address of the station that sends it, so that it is no guest's. It
/// reads the frame again: what it keeps from before, all others would pay for.
#[inline(always)]
fn is_from_station(pkt: &Packet<'_>, inner: usize, network: Network<'_>) -> bool {
    if let Ok(frame) = pkt.at::<FrameV4>(inner)
        && frame.protocol().is_some()
    {
        return frame.stations.is_from(&MacAddr::from_ipv4(frame.from.into()));
    }
    let Ok(frame) = pkt.at::<FrameV6>(inner) else { return false };
    match maps::neigh(network, Ip16::v6(frame.from)) {
        Ok(found) => frame.stations.is_from(&found.0),
        // Guests come by hosts, which the FDB has. It has no other station of another node's block.
        Err(_) => pkt.at::<Eth>(inner).is_ok_and(|eth| maps::fdb(network, eth.src).is_err()),
    }
}

/// Gives a packet to its container.
#[inline(always)]
pub(crate) fn deliver(pkt: Packet<'_>, to: &Received) -> Result<Verdict, DropReason> {
    let pkt = if to.is_v6 { pop::<70>(pkt, to.family)? } else { pop::<50>(pkt, to.family)? };
    let verdict = helpers::redirect_peer(pkt, to.fdb.to())?;
    maps::count(Counter::FromUnderlay);
    Ok(verdict)
}

/// Takes an outer header of so many bytes off.
#[inline(always)]
fn pop<const OUTER: usize>(mut pkt: Packet<'_>, family: Family) -> Result<Packet<'_>, DropReason>
where
    Wrapped<OUTER>: Header,
{
    // The Ethernet header at the front stays.
    pkt.at_mut::<Wrapped<OUTER>>(0)?.put_before();
    pkt.shrink(OUTER, family)
}

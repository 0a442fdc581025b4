//! A frame from a local port: who sent it, may it, and where to.

use aya_ebpf::programs::TcContext;
use overlay_common::{
    Counter, DropReason, Ip16, MacAddr,
    header::{Eth, Ports, ethertype, protocol},
    map::{Fdb, Port},
    mark,
};

use crate::{
    Dropped, Verdict,
    encap::{self, Way},
    gateway::{self, Routed},
    groups, helpers, inner,
    inner::{Flow, Ip},
    maps,
    maps::Network,
    neigh,
    neigh::Next,
    packet::{ETH, Family, Packet},
    plain,
    service::{self, Served},
};

/// UDP ports of DHCP, big-endian.
pub(crate) struct Dhcp {
    /// Where servers send from, and relays.
    server: [u8; 2],
    /// Where clients listen, many of them whatever port a message is from.
    client: [u8; 2],
}

impl Dhcp {
    /// Whether a datagram between these ports may tell a client something.
    #[inline(always)]
    pub(crate) fn is_told(&self, ports: Ports) -> bool {
        ports.src == self.server || ports.dst == self.client
    }
}

/// RFC 2131 section 4.1.
pub(crate) const DHCP_V4: Dhcp = Dhcp { server: 67_u16.to_be_bytes(), client: 68_u16.to_be_bytes() };
/// RFC 8415 section 7.2.
pub(crate) const DHCP_V6: Dhcp = Dhcp { server: 547_u16.to_be_bytes(), client: 546_u16.to_be_bytes() };

#[inline(always)]
pub(crate) fn run(ctx: &TcContext) -> Result<Verdict, Dropped> {
    let pkt = Packet::new(ctx);
    // No container's: its mark is cleared on the way here (`skb_scrub_packet`).
    if let Some(sent) = mark::sent(pkt.mark()) {
        return encap::resend(pkt, sent);
    }
    let port = maps::port(pkt.ifindex()).map_err(Dropped::outside)?;
    frame(pkt, port).map_err(|reason| Dropped { vni: port.vni(), reason })
}

/// Sends on what is plain and for another node. No packet can be given to a container here by `bpf_redirect_peer`: nobody
/// is there to take it in again (`netkit_xmit`).
#[inline(always)]
pub(crate) fn run_netkit(ctx: &TcContext) -> Result<Verdict, Dropped> {
    let pkt = Packet::new(ctx);
    // Without a port it is dropped by `from_container`, which counts that.
    let Ok(port) = maps::port(pkt.ifindex()) else { return Ok(Verdict::Pass) };
    match plain::from_container(pkt, port, false) {
        Ok(Way::Straight(verdict)) => Ok(verdict),
        Ok(Way::Round(_)) => Ok(Verdict::Pass),
        Err(reason) => Err(Dropped { vni: port.vni(), reason }),
    }
}

#[inline(always)]
fn frame(pkt: Packet<'_>, port: &Port) -> Result<Verdict, DropReason> {
    let pkt = match plain::from_container(pkt, port, true)? {
        Way::Straight(verdict) => return Ok(verdict),
        Way::Round(pkt) => pkt,
    };
    let pkt = pkt.pull(ETH)?;
    let eth = *pkt.at::<Eth>(0)?;
    // What comes round was judged before, or is the agent's.
    let is_copy = mark::copied(pkt.mark()).is_some();
    if !is_copy && !port.has_mac(eth.src) {
        return Err(DropReason::SpoofedMac);
    }
    let next = match eth.ethertype {
        _ if pkt.has_vlan_tag() => return Err(DropReason::VlanTagged),
        ethertype::VLAN | ethertype::QINQ => return Err(DropReason::VlanTagged),
        ethertype::IPV4 => {
            let (pkt, ip) = inner::ipv4(pkt)?;
            if !is_copy {
                guard(port, &ip, &DHCP_V4, pkt.mark())?;
            }
            Next::Forward(pkt, ip.flow())
        }
        ethertype::IPV6 => {
            let (pkt, ip) = inner::ipv6(pkt)?;
            if is_copy {
                Next::Forward(pkt, ip.flow())
            } else {
                guard(port, &ip, &DHCP_V6, pkt.mark())?;
                if ip.protocol == protocol::ICMPV6 {
                    neigh::icmpv6(pkt, port, eth, &ip)?
                } else {
                    Next::Forward(pkt, ip.flow())
                }
            }
        }
        ethertype::ARP if !is_copy => neigh::arp(pkt, port, eth)?,
        _ => Next::Forward(pkt, Flow::other(&eth)),
    };
    match next {
        Next::Answered(verdict) => Ok(verdict),
        Next::Forward(pkt, flow) => forward(pkt, port, eth.dst, &flow),
    }
}

/// Checks that a port may send this packet, which has this mark.
#[inline(always)]
fn guard(port: &Port, ip: &Ip, dhcp: &Dhcp, mark: u32) -> Result<(), DropReason> {
    // `::` is the source of duplicate address detection and of multicast listener reports before an address is
    // assigned (RFC 4862 section 5.4.2, RFC 3590); both go to groups.
    let unspecified = ip.src == Ip16::ZERO && ip.dst.is_v6_multicast();
    // A mapped address in an IPv6 header would pass for the IPv4 address that it maps.
    let mapped = ip.family == Family::V6 && ip.src.is_v4();
    // Only what our rules let in has the mark: without them nobody from outside gets in.
    let is_let_in = || port.flags & (Port::GUESTS | Port::WAY_OUT) != 0 && mark::is_let_in(mark);
    if mapped || !(unspecified || port.has_ip(ip.src) || is_let_in()) {
        return Err(DropReason::SpoofedIp);
    }
    if ip.protocol == protocol::UDP && dhcp.is_told(ip.ports) && port.flags & Port::ALLOW_DHCP_SERVER == 0 {
        return Err(DropReason::RogueDhcp);
    }
    Ok(())
}

/// Sends a checked frame to where the endpoint with this MAC address is.
#[inline(always)]
fn forward(pkt: Packet<'_>, port: &Port, mac: MacAddr, flow: &Flow) -> Result<Verdict, DropReason> {
    let fdb = if mac.is_multicast() {
        let Some(to) = mark::copied(pkt.mark()) else { return groups::from_container(&pkt, port) };
        Fdb::remote(to.place, if to.encrypted { Fdb::ENCRYPTED } else { 0 })
    } else {
        maps::fdb(Network::of(port), mac)?
    };
    let (mut pkt, mut fdb, mut task) = (pkt, fdb, None);
    let mut vni = port.vni();
    if fdb.flags() & Fdb::SERVICES != 0 {
        match service::from_container(pkt, port, flow, fdb)? {
            Served::Plain(plain) => pkt = plain,
            Served::Translated(translated, of_task, found) => {
                (pkt, fdb, task) = (translated, of_task, Some(found.0));
            }
            Served::Sent(verdict) => return Ok(verdict),
        }
    }
    // Also what is to a task in a joined network by now.
    if fdb.delivery() == Fdb::GATEWAY {
        match gateway::from_container(pkt, port, flow)? {
            Routed::On(routed, into, next) => (pkt, vni, fdb) = (routed, into, next),
            Routed::Answered(verdict) => return Ok(verdict),
        }
    }
    match fdb.delivery() {
        Fdb::UNDERLAY => encap::send(pkt, vni, fdb, task, flow),
        Fdb::PEER if fdb.to() == pkt.ifindex() => Err(DropReason::Hairpin),
        Fdb::PEER => {
            let mut pkt = service::to_container(pkt, fdb)?;
            if mark::is_let_in(pkt.mark()) {
                // It is nothing to the container.
                pkt.set_mark(0);
            }
            let verdict = give(pkt, fdb, flow.family != Family::Other)?;
            maps::count(Counter::ToLocal);
            Ok(verdict)
        }
        _ => Err(DropReason::UnknownMac),
    }
}

/// Gives a frame to the container behind a local port, from the virtual address that it answers for; `typed`: the kernel
/// knows its type, which is IPv4 or IPv6.
#[inline(always)]
pub(crate) fn deliver(pkt: Packet<'_>, fdb: Fdb, typed: bool) -> Result<Verdict, DropReason> {
    give(service::to_container(pkt, fdb)?, fdb, typed)
}

/// The same for a frame that is translated already.
#[inline(always)]
pub(crate) fn give(pkt: Packet<'_>, fdb: Fdb, typed: bool) -> Result<Verdict, DropReason> {
    if fdb.flags() & Fdb::HOST != 0 {
        to_host(pkt, fdb.to())
    } else if typed {
        helpers::redirect_peer(pkt, fdb.to())
    } else {
        // Through the device, so that the kernel reads the frame's type again (`eth_type_trans`).
        helpers::redirect(pkt, fdb.to())
    }
}

/// Gives a frame to the host's interface behind a port.
///
/// `bpf_redirect_peer` refuses a peer in the same namespace. Sending by the port costs more, and Linux 7.3 drops a TCP
/// super-frame there whose transport header the vxlan device left stale (`qdisc_pkt_len_segs_init`).
#[inline(always)]
fn to_host(pkt: Packet<'_>, port: u32) -> Result<Verdict, DropReason> {
    match maps::port(port).map_or(0, |port| port.host_end) {
        // An earlier version wrote the port.
        0 => helpers::redirect(pkt, port),
        end => helpers::redirect_ingress(pkt, end),
    }
}

//! The slow path's parser and anti-spoofing checks for frames from an endpoint.

use overlay_common::{
    DropReason, Ip16,
    header::{Eth, ethertype, protocol},
    map::Port,
    mark,
};

use crate::{
    context::ContextCell,
    features::neigh::{self, local::Next},
    maps,
    packet::{
        ETH, Family, Skb,
        dhcp::{self, DHCP_V4, DHCP_V6, Dhcp},
        inner::{self, Flow, Ip},
    },
    stage::stage,
};

stage!(
    /// Parses and checks a frame, and describes it in `Context::flow`.
    #[symbol(check_frame)]
    pub(super) fn frame(pkt: &mut Skb, cx: &mut ContextCell) -> Result<Next, DropReason> {
        let flow = &mut cx.get()?.flow;
        check(pkt, maps::port(pkt.ifindex())?, flow)
    }
);

#[inline(always)]
fn check(pkt: &mut Skb, port: &Port, flow: &mut Flow) -> Result<Next, DropReason> {
    pkt.pull(ETH)?;
    let eth = *pkt.at::<Eth>(0)?;
    // A recirculated multicast copy was already checked, or comes from the agent.
    let is_copy = mark::parse_copy(pkt.mark()).is_some();
    if !is_copy && !port.has_mac(eth.src) {
        return Err(DropReason::SpoofedMac);
    }
    match eth.ethertype {
        _ if pkt.has_vlan_tag() => Err(DropReason::VlanTagged),
        ethertype::VLAN | ethertype::QINQ => Err(DropReason::VlanTagged),
        ethertype::IPV4 => {
            let ip = inner::ipv4(pkt)?;
            *flow = ip.flow();
            if !is_copy {
                check_source(port, &ip, &DHCP_V4, pkt.mark())?;
            }
            Ok(Next::Forward)
        }
        ethertype::IPV6 => {
            let ip = inner::ipv6(pkt)?;
            *flow = ip.flow();
            if is_copy {
                return Ok(Next::Forward);
            }
            check_source(port, &ip, &DHCP_V6, pkt.mark())?;
            if ip.protocol == protocol::ICMPV6 {
                neigh::local::icmpv6(pkt, port, eth, &ip)
            } else {
                Ok(Next::Forward)
            }
        }
        ethertype => {
            *flow = Flow::other(&eth);
            if ethertype == ethertype::ARP && !is_copy {
                neigh::local::arp(pkt, port, eth)
            } else {
                Ok(Next::Forward)
            }
        }
    }
}

/// Anti-spoofing: checks the source IP and blocks rogue DHCP servers. `mark` is the packet's skb mark.
#[inline(always)]
fn check_source(port: &Port, ip: &Ip, dhcp: &Dhcp, mark: u32) -> Result<(), DropReason> {
    // `::` is the source of duplicate address detection and of MLD reports before an address is assigned (RFC 4862
    // section 5.4.2, RFC 3590). Both are multicast.
    let unspecified = ip.src == Ip16::ZERO && ip.dst.is_v6_multicast() || dhcp::is_unconfigured_client(ip);
    // An IPv4-mapped source in an IPv6 header would be mistaken for that IPv4 address.
    let mapped = ip.family == Family::V6 && ip.src.is_v4();
    if mapped || !(unspecified || is_admitted(port, mark) || port.has_ip(ip.src)) {
        return Err(DropReason::SpoofedIp);
    }
    if ip.protocol == protocol::UDP
        && dhcp.is_server_message(ip.ports)
        && port.flags & Port::ALLOW_DHCP_SERVER == 0
    {
        return Err(DropReason::RogueDhcp);
    }
    Ok(())
}

/// Whether the host forwards a packet from outside. Only our firewall rules set such a mark, so without them no external traffic
/// gets in.
#[inline(always)]
pub(super) const fn is_admitted(port: &Port, mark: u32) -> bool {
    port.flags & (Port::INGRESS | Port::EGRESS) != 0 && mark::is_admitted(mark)
}

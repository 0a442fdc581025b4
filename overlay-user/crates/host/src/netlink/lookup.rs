//! Asks the kernel how it routes a packet, as `ip route get` does, in the calling thread's network namespace.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use netlink_packet_core::NLM_F_DUMP;
use netlink_packet_route::{
    AddressFamily, RouteNetlinkMessage,
    neighbour::{NeighbourAddress, NeighbourAttribute, NeighbourMessage, NeighbourState},
    route::{RouteAddress, RouteAttribute, RouteFlags, RouteMessage, RouteType},
    rule::{RuleAttribute, RuleMessage},
};
use netlink_sys::protocols::NETLINK_ROUTE;
use overlay_common::header::protocol;
use overlay_model::tables::Ifindex;

use super::{generic, routes::gateway, transit_rules};

const MAIN_TABLE: u32 = 254;
/// The tables `default`, `main` and `local`.
const BUILTIN_TABLES: [u32; 3] = [253, MAIN_TABLE, 255];

/// What a route lookup depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lookup {
    /// The IP protocol.
    pub protocol: u8,
    /// The source. Without an input device, it must be local or unspecified.
    pub source: SocketAddr,
    /// The destination.
    pub destination: SocketAddr,
    /// The input device; `None` for a packet of this namespace.
    pub input: Option<Ifindex>,
    /// The packet mark.
    pub mark: u32,
}

/// The result of a lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Selected {
    /// The output device; `None` for a local destination.
    pub device: Option<Ifindex>,
    /// The next hop, unless the destination is on the link.
    pub gateway: Option<IpAddr>,
    /// The table that has the route, unless it is a built-in one.
    pub table: Option<u32>,
}

/// A rule of policy routing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoutingRule {
    /// Its priority.
    pub priority: u32,
    /// The table that it selects; 0 if it has another action.
    pub table: u32,
}

impl Lookup {
    /// The route, or the error with which the kernel drops the packet.
    pub fn run(self) -> io::Result<Selected> {
        let mut message = RouteMessage::default();
        let length = if self.destination.is_ipv4() { 32 } else { 128 };
        (message.header.address_family, message.header.flags) =
            (family(self.destination.ip()), RouteFlags::LookupTable);
        (message.header.destination_prefix_length, message.header.source_prefix_length) = (length, length);
        message.attributes.extend([
            RouteAttribute::Destination(self.destination.ip().into()),
            RouteAttribute::Source(self.source.ip().into()),
            RouteAttribute::Mark(self.mark),
            RouteAttribute::IpProto(self.protocol),
        ]);
        if matches!(self.protocol, protocol::TCP | protocol::UDP) {
            let ports =
                [RouteAttribute::Sport(self.source.port()), RouteAttribute::Dport(self.destination.port())];
            message.attributes.extend(ports);
        }
        message.attributes.extend(self.input.map(|device| RouteAttribute::Iif(device.0)));
        let replies = generic::request_over(NETLINK_ROUTE, &RouteNetlinkMessage::GetRoute(message), 0)?;
        let Some(RouteNetlinkMessage::NewRoute(route)) = replies.first() else {
            return Err(io::ErrorKind::NetworkUnreachable.into());
        };
        let mut selected = Selected { device: None, gateway: gateway(&route.attributes), table: None };
        for attribute in &route.attributes {
            if let RouteAttribute::Oif(index) = attribute {
                selected.device = (route.header.kind != RouteType::Local).then_some(Ifindex(*index));
            } else if let RouteAttribute::Table(table) = attribute {
                selected.table = Some(*table).filter(|table| !BUILTIN_TABLES.contains(table));
            }
        }
        Ok(selected)
    }
}

/// The route of this host's packets to a destination.
fn route_to(destination: IpAddr) -> Option<RouteMessage> {
    let mut message = RouteMessage::default();
    message.header.address_family = family(destination);
    message.header.destination_prefix_length = if destination.is_ipv4() { 32 } else { 128 };
    message.attributes.push(RouteAttribute::Destination(destination.into()));
    let replies = generic::request_over(NETLINK_ROUTE, &RouteNetlinkMessage::GetRoute(message), 0).ok()?;
    let Some(RouteNetlinkMessage::NewRoute(route)) = replies.into_iter().next() else { return None };
    Some(route)
}

/// Whether an address is neither a multicast group nor a broadcast address of this host.
pub fn is_unicast(ip: IpAddr) -> bool {
    let is_broadcast = || {
        ip == Ipv4Addr::BROADCAST
            || route_to(ip).is_some_and(|route| route.header.kind == RouteType::Broadcast)
    };
    !ip.is_multicast() && !is_broadcast()
}

/// The source address of this host's packets to a destination; `None` without a route, or if it is link-local.
pub fn source_for(destination: IpAddr) -> Option<IpAddr> {
    route_to(destination)?.attributes.iter().find_map(|attribute| {
        if let RouteAttribute::PrefSource(RouteAddress::Inet(ip)) = attribute {
            Some((*ip).into())
        } else if let RouteAttribute::PrefSource(RouteAddress::Inet6(ip)) = attribute {
            (!ip.is_unicast_link_local()).then_some((*ip).into())
        } else {
            None
        }
    })
}

/// What the kernel knows of a next hop's MAC address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// Its requests get no reply.
    Unanswered,
    /// An administrator has set it.
    Permanent,
    /// It was learned, or none is needed.
    Ordinary,
}

/// The state of a neighbour entry.
pub fn resolution(device: Ifindex, ip: IpAddr) -> Resolution {
    let mut message = NeighbourMessage::default();
    (message.header.family, message.header.ifindex) = (family(ip), device.0);
    message.attributes.push(NeighbourAttribute::Destination(match ip {
        IpAddr::V4(ip) => NeighbourAddress::Inet(ip),
        IpAddr::V6(ip) => NeighbourAddress::Inet6(ip),
    }));
    let replies = generic::request_over(NETLINK_ROUTE, &RouteNetlinkMessage::GetNeighbour(message), 0);
    let Ok([RouteNetlinkMessage::NewNeighbour(entry)]) = replies.as_deref() else {
        return Resolution::Ordinary;
    };
    if matches!(entry.header.state, NeighbourState::Incomplete | NeighbourState::Failed) {
        Resolution::Unanswered
    } else if entry.header.state == NeighbourState::Permanent {
        Resolution::Permanent
    } else {
        Resolution::Ordinary
    }
}

/// The rules for the family of an address, except those that select a built-in table.
pub fn routing_rules(like: IpAddr) -> io::Result<Vec<RoutingRule>> {
    let mut rules = all_rules(like)?;
    rules.retain(|rule| !BUILTIN_TABLES.contains(&rule.table));
    Ok(rules)
}

/// Whether the rules for the family of an address never select the table `main`.
pub fn lacks_main_rule(like: IpAddr) -> bool {
    all_rules(like).is_ok_and(|rules| !rules.is_empty() && rules.iter().all(|rule| rule.table != MAIN_TABLE))
}

fn all_rules(like: IpAddr) -> io::Result<Vec<RoutingRule>> {
    let mut message = RuleMessage::default();
    message.header.family = family(like);
    let replies = generic::request_over(NETLINK_ROUTE, &RouteNetlinkMessage::GetRule(message), NLM_F_DUMP)?;
    let read = |reply: &RouteNetlinkMessage| {
        let RouteNetlinkMessage::NewRule(message) = reply else { return None };
        if transit_rules::is_ours(message) {
            return None;
        }
        let mut rule = RoutingRule { priority: 0, table: message.header.table.into() };
        for attribute in &message.attributes {
            if let RuleAttribute::Priority(priority) = attribute {
                rule.priority = *priority;
            } else if let RuleAttribute::Table(table) = attribute {
                rule.table = *table;
            }
        }
        Some(rule)
    };
    Ok(replies.iter().filter_map(read).collect())
}

const fn family(ip: IpAddr) -> AddressFamily {
    if ip.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 }
}

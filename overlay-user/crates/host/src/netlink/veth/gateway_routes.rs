//! A container's routes through the gateways of its networks.
//!
//! Each interface with a gateway has a default route in the main table, and a routing table of its own. A packet must
//! leave through the interface that has its source address, or it is dropped as spoofed. So each interface but that of
//! the preferred default route gets rules that select its table by source address. The routes are the only state, and
//! the kernel deletes them with their interface.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net};
use netlink_packet_route::{
    AddressFamily, RouteNetlinkMessage,
    address::AddressScope,
    route::{
        RouteAddress, RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteProtocol, RouteScope,
        RouteType,
    },
};
use overlay_model::tables::Ifindex;
use rustix::io::Errno;

use super::{
    super::{
        links::addresses,
        socket::{Rtnl, RtnlError, Verb},
    },
    routes::{address, message},
    rules,
    source_rules::SourceRule,
};

/// The lowest metric of our default routes, which networks with egress get. Any other default route is preferred,
/// whether it exists already or is added later.
const METRIC: u32 = 32_768;
/// The number of metrics for networks with egress. As many follow for those without.
const METRICS: u32 = 1024;
/// An interface's table is this number plus its index.
pub(super) const TABLE_BASE: u32 = 32_768;
const MAIN_TABLE: u32 = RouteHeader::RT_TABLE_MAIN as u32;
/// `RT_TABLE_DEFAULT`, which IPv4 looks up only if the main table has no route.
const DEFAULT_TABLE: u32 = 253;
/// IPv6 needs no such route: the kernel adds one for each interface.
pub(crate) const MULTICAST: IpNet = IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(224, 0, 0, 0), 4));

/// What a container reaches through an interface, beyond the subnets of its addresses.
#[derive(Clone, Debug)]
pub struct Routing {
    /// The network's gateways.
    pub gateways: Vec<IpAddr>,
    /// The subnets of the networks that are routed to it.
    pub routed: Vec<IpNet>,
    /// The default route to add to the main table, if any.
    pub default_route: Option<DefaultRoute>,
    /// Whether the network has multicast enabled.
    pub multicast: bool,
}

/// The kinds of default routes, in order of preference.
#[derive(Clone, Copy, Debug)]
pub enum DefaultRoute {
    /// Through a network with egress.
    Egress,
    /// Through a network whose gateway reaches only routed networks.
    Internal,
}

/// A route in a container.
#[derive(Clone, Copy, Debug)]
pub(in super::super) struct Route {
    pub(in super::super) destination: IpNet,
    pub(in super::super) gateway: Option<IpAddr>,
    /// `Ifindex(0)` for a multipath route.
    pub(in super::super) device: Ifindex,
    table: u32,
    metric: u32,
    /// Whether the gateway is outside the subnets of the device's addresses.
    is_onlink: bool,
    protocol: RouteProtocol,
    kind: RouteType,
}

/// Adds the routes of a new interface with these addresses, and updates the rules of all interfaces.
pub(super) async fn add(
    rtnl: &Rtnl,
    device: Ifindex,
    ips: &[IpNet],
    routing: &Routing,
) -> Result<(), RtnlError> {
    let own_table = |destination, gateway, is_onlink| Route {
        destination,
        gateway,
        device,
        table: table_of(device),
        metric: METRIC + 2 * METRICS,
        is_onlink,
        protocol: RouteProtocol::Static,
        kind: RouteType::Unicast,
    };
    for is_ipv4 in [true, false] {
        let own = || ips.iter().filter(|ip| ip.addr().is_ipv4() == is_ipv4);
        let in_subnet = own().find_map(|ip| routing.gateways.iter().find(|gateway| ip.contains(*gateway)));
        let first = || own().next().and(routing.gateways.iter().find(|ip| ip.is_ipv4() == is_ipv4));
        let Some(gateway) = in_subnet.or_else(first) else { continue };
        let default = own_table(any(is_ipv4), Some(*gateway), in_subnet.is_none());
        default.add(rtnl).await?;
        for subnet in routing.routed.iter().filter(|subnet| subnet.addr().is_ipv4() == is_ipv4) {
            Route { destination: *subnet, ..default }.add(rtnl).await?;
        }
        let lowest = match routing.default_route {
            Some(DefaultRoute::Egress) => METRIC,
            Some(DefaultRoute::Internal) => METRIC + METRICS,
            None => continue,
        };
        for metric in lowest..lowest + METRICS {
            let main = Route { table: MAIN_TABLE, metric, ..default };
            if main.add(rtnl).await? {
                break;
            }
        }
    }
    // Without a route, an application must name the interface to join a group or to send to one.
    if routing.multicast && ips.iter().any(|ip| ip.addr().is_ipv4()) {
        Route { table: DEFAULT_TABLE, metric: device.0, ..own_table(MULTICAST, None, false) }
            .add(rtnl)
            .await?;
    }
    if routing.gateways.is_empty() { Ok(()) } else { sync_rules(rtnl).await }
}

/// Gives rules to the interfaces whose default route is not the preferred one, and deletes our other rules.
pub(in super::super) async fn sync_rules(rtnl: &Rtnl) -> Result<(), RtnlError> {
    for is_ipv4 in [true, false] {
        // Read the rules first, so that the routes explain even those of an interface that is added concurrently.
        let Some(installed) = rules::installed(rtnl, is_ipv4).await? else { continue };
        let mut routes = routes(rtnl).await?;
        routes.retain(|route| route.destination.addr().is_ipv4() == is_ipv4);
        let mut desired = Vec::new();
        let defaults = secondary_defaults(rtnl, &routes).await?;
        let addresses = if defaults.is_empty() { Vec::new() } else { addresses(rtnl).await? };
        for default in defaults {
            let own = addresses.iter().filter(|found| {
                found.ifindex == default.device
                    && found.ip.is_ipv4() == is_ipv4
                    && found.message.header.scope != AddressScope::Link
            });
            desired.extend(own.flat_map(|found| SourceRule::all(found.ip, default.table)));
        }
        rules::replace(rtnl, &installed, &desired).await?;
    }
    Ok(())
}

/// Completes the routes of each of our interfaces that does not have the preferred default route. Returns the default
/// routes in their tables.
async fn secondary_defaults(rtnl: &Rtnl, routes: &[Route]) -> Result<Vec<Route>, RtnlError> {
    let defaults = || routes.iter().filter(|route| route.destination.prefix_len() == 0);
    let preferred = defaults().filter(|route| route.table == MAIN_TABLE).min_by_key(|route| route.metric);
    // A blackhole or the like is a kill switch, which our rules must not bypass.
    let Some(preferred) = preferred.filter(|route| route.kind == RouteType::Unicast) else {
        return Ok(Vec::new());
    };
    let routed = |device| {
        let own = routes.iter().filter(move |route| route.device == device && route.is_in_own_table());
        own.filter(|route| route.destination.prefix_len() != 0)
    };
    let mut secondary: Vec<Route> = Vec::new();
    for default in defaults().filter(|route| route.device != preferred.device && route.is_ours()) {
        if secondary.iter().any(|known| known.device == default.device) {
            continue;
        }
        // An interface from an earlier version has no table yet.
        let default = Route { table: table_of(default.device), metric: METRIC + 2 * METRICS, ..*default };
        default.add(rtnl).await?;
        for route in routed(default.device) {
            if !routed(preferred.device).any(|other| other.destination == route.destination) {
                Route { table: MAIN_TABLE, ..*route }.add(rtnl).await?;
            }
        }
        secondary.push(default);
    }
    Ok(secondary)
}

/// The IPv4 and IPv6 routes of all tables.
pub(in super::super) async fn routes(rtnl: &Rtnl) -> Result<Vec<Route>, RtnlError> {
    let replies = rtnl.request(RouteNetlinkMessage::GetRoute(RouteMessage::default()), Verb::Dump).await?;
    Ok(replies.iter().filter_map(Route::parse).collect())
}

impl Route {
    /// Whether it is in the table of its interface.
    pub(in super::super) const fn is_in_own_table(&self) -> bool {
        self.table == table_of(self.device)
    }

    fn is_ours(&self) -> bool {
        let has_our_metric =
            self.table == MAIN_TABLE && (METRIC..METRIC + 2 * METRICS).contains(&self.metric);
        self.protocol == RouteProtocol::Static
            && self.gateway.is_some()
            && (has_our_metric || self.is_in_own_table())
    }

    fn parse(reply: &RouteNetlinkMessage) -> Option<Self> {
        let RouteNetlinkMessage::NewRoute(RouteMessage { header, attributes, .. }) = reply else {
            return None;
        };
        if !matches!(header.address_family, AddressFamily::Inet | AddressFamily::Inet6) {
            return None;
        }
        let mut route = Self {
            destination: any(header.address_family == AddressFamily::Inet),
            gateway: None,
            device: Ifindex(0),
            table: header.table.into(),
            metric: 0,
            is_onlink: header.flags.contains(RouteFlags::Onlink),
            protocol: header.protocol,
            kind: header.kind,
        };
        for attribute in attributes {
            if let RouteAttribute::Destination(address) = attribute {
                route.destination = IpNet::new(ip(address)?, header.destination_prefix_length).ok()?;
            } else if let RouteAttribute::Gateway(address) = attribute {
                route.gateway = ip(address);
            } else if let RouteAttribute::Oif(index) = attribute {
                route.device = Ifindex(*index);
            } else if let RouteAttribute::Table(table) = attribute {
                route.table = *table;
            } else if let RouteAttribute::Priority(metric) = attribute {
                route.metric = *metric;
            }
        }
        Some(route)
    }

    /// Adds the route. Returns false if its table has one with that destination and metric.
    async fn add(&self, rtnl: &Rtnl) -> Result<bool, RtnlError> {
        let scope = if self.gateway.is_some() { RouteScope::Universe } else { RouteScope::Link };
        let mut message = message(self.device, self.destination, scope);
        if self.is_onlink {
            message.header.flags = RouteFlags::Onlink;
        }
        message.attributes.extend([RouteAttribute::Table(self.table), RouteAttribute::Priority(self.metric)]);
        message.attributes.extend(self.gateway.map(|gateway| RouteAttribute::Gateway(address(gateway))));
        match rtnl.request(RouteNetlinkMessage::NewRoute(message), Verb::Create).await {
            Err(error) if error.errno() == Some(Errno::EXIST) => Ok(false),
            result => result.map(|_| true),
        }
    }
}

pub(super) const fn table_of(device: Ifindex) -> u32 {
    TABLE_BASE + device.0
}

/// The destination of a default route.
fn any(is_ipv4: bool) -> IpNet {
    IpNet::new_assert(if is_ipv4 { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() }, 0)
}

fn ip(address: &RouteAddress) -> Option<IpAddr> {
    if let RouteAddress::Inet(ip) = address {
        return Some((*ip).into());
    }
    if let RouteAddress::Inet6(ip) = address { Some((*ip).into()) } else { None }
}

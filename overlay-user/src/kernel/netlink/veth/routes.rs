//! The routes that a container gets: the default one by the gateway of its network, and a host those to the network itself.

use super::{
    super::socket::{Rtnl, RtnlError, Verb},
    VethError, VethSpec,
    addresses::is_ipv6_off,
    error::{MIN_IPV6_MTU, failed},
};
use crate::tables::Ifindex;
use ipnet::IpNet;
use netlink_packet_route::{
    AddressFamily, RouteNetlinkMessage,
    route::{
        RouteAddress, RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteProtocol, RouteScope,
        RouteType,
    },
};
use rustix::io::Errno;
use std::net::IpAddr;

/// Any other default route is preferred, be it there already or set later by whoever runs the container.
const LAST_RESORT: u32 = 32_768;
/// The metric of the route that an IPv6 address brings (`IP6_RT_PRIO_ADDRCONF`).
const OF_IPV6_ADDRESS: u32 = 256;
const SUBNET_ROUTE: &str = "set the host's route to the network";

/// Sets a default route for each family that has a gateway and an address.
pub(super) async fn add_default_routes(
    rtnl: &Rtnl,
    ifindex: Ifindex,
    spec: &VethSpec,
) -> Result<(), VethError> {
    for is_ipv4 in [true, false] {
        let own = || spec.ips.iter().filter(|ip| ip.addr().is_ipv4() == is_ipv4);
        let near = own().find_map(|ip| spec.gateways.iter().find(|gateway| ip.contains(*gateway)));
        let first = || own().next().and(spec.gateways.iter().find(|ip| ip.is_ipv4() == is_ipv4));
        let Some(gateway) = near.or_else(first) else { continue };
        let mut message = message(ifindex, is_ipv4, RouteScope::Universe);
        if near.is_none() {
            // It is in another subnet of the same link.
            message.header.flags = RouteFlags::Onlink;
        }
        message
            .attributes
            .extend([RouteAttribute::Gateway(address(*gateway)), RouteAttribute::Priority(LAST_RESORT)]);
        match rtnl.request(RouteNetlinkMessage::NewRoute(message), Verb::Create).await {
            Err(error) if error.errno() == Some(Errno::EXIST) => {}
            result => _ = result.map_err(failed("set the container's default route"))?,
        }
    }
    Ok(())
}

/// Sets a route for each subnet that is behind the interface, as an address of the subnet would.
pub(super) async fn add_subnet_routes(
    rtnl: &Rtnl,
    ifindex: Ifindex,
    spec: &VethSpec,
) -> Result<(), VethError> {
    for subnet in &spec.subnets {
        add_subnet_route(rtnl, ifindex, *subnet, spec).await.map_err(failed(SUBNET_ROUTE))?;
    }
    Ok(())
}

/// Sets the missing ones among those routes and the routes of the addresses; tells which they were.
pub(super) async fn restore_subnet_routes(
    rtnl: &Rtnl,
    ifindex: Ifindex,
    spec: &VethSpec,
) -> Result<Vec<IpNet>, VethError> {
    let of_addresses = spec.ips.iter().filter(|ip| ip.prefix_len() < ip.max_prefix_len()).map(IpNet::trunc);
    let subnets: Vec<IpNet> = of_addresses.chain(spec.subnets.iter().copied()).collect();
    let mut missing = Vec::new();
    for subnet in subnets {
        match add_subnet_route(rtnl, ifindex, subnet, spec).await {
            Err(error) if error.errno() == Some(Errno::EXIST) => {}
            result => missing.extend(result.map_err(failed(SUBNET_ROUTE))?.then_some(subnet)),
        }
    }
    Ok(missing)
}

/// Sets the route to a subnet, unless the interface lacks its family; whether it did.
async fn add_subnet_route(
    rtnl: &Rtnl,
    ifindex: Ifindex,
    subnet: IpNet,
    spec: &VethSpec,
) -> Result<bool, RtnlError> {
    let is_ipv4 = matches!(subnet, IpNet::V4(_));
    let mut message = message(ifindex, is_ipv4, RouteScope::Link);
    message.header.destination_prefix_length = subnet.prefix_len();
    message.attributes.push(RouteAttribute::Destination(address(subnet.network())));
    if !is_ipv4 && !spec.subnets.contains(&subnet) {
        message.attributes.push(RouteAttribute::Priority(OF_IPV6_ADDRESS));
    }
    match rtnl.request(RouteNetlinkMessage::NewRoute(message), Verb::Create).await {
        // A host without IPv6 lets nobody out by it.
        Err(error) if !is_ipv4 && (error.errno().is_some_and(is_ipv6_off) || spec.mtu < MIN_IPV6_MTU) => {
            tracing::debug!(%subnet, %error, "the host has no route there");
            Ok(false)
        }
        result => result.map(|_| true),
    }
}

fn message(ifindex: Ifindex, is_ipv4: bool, scope: RouteScope) -> RouteMessage {
    let mut message = RouteMessage::default();
    message.header.address_family = if is_ipv4 { AddressFamily::Inet } else { AddressFamily::Inet6 };
    message.header.table = RouteHeader::RT_TABLE_MAIN;
    message.header.protocol = RouteProtocol::Static;
    message.header.scope = scope;
    message.header.kind = RouteType::Unicast;
    message.attributes = vec![RouteAttribute::Oif(ifindex.0)];
    message
}

fn address(ip: IpAddr) -> RouteAddress {
    match ip {
        IpAddr::V4(ip) => RouteAddress::Inet(ip),
        IpAddr::V6(ip) => RouteAddress::Inet6(ip),
    }
}

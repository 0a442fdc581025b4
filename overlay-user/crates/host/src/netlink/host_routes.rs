//! Our routes on the host: to other nodes' pod CIDRs and aliases, to VIPs and to containers.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use ipnet::IpNet;
use netlink_packet_route::{
    RouteNetlinkMessage,
    route::{RouteAttribute, RouteFlags, RouteMessage, RouteMetric, RouteScope},
};
use overlay_model::tables::Ifindex;
use rtnetlink::RouteMessageBuilder;
use rustix::io::Errno;

use super::{
    Host,
    routes::{OUR_PROTOCOL, ip_of, mtu_of},
    socket::{Rtnl, RtnlError, Verb},
};

/// One of our routes in the main table. The kernel deletes it with its device.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostRoute {
    /// The destination.
    pub to: IpNet,
    /// The gateway; for an on-link route, the address of `to`.
    pub via: IpAddr,
    /// The host's interface in the network, or the underlay device.
    pub device: Ifindex,
}

/// The further attributes of a `HostRoute`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RouteOptions {
    /// The route's own MTU, which may exceed the MTU of its device.
    pub mtu: Option<u16>,
    /// Whether an on-link IPv4 route has global scope. Its source is then never an address of host scope (`inet_select_addr`).
    pub is_global: bool,
}

/// Our routes.
pub type Routes = BTreeMap<HostRoute, RouteOptions>;

/// The bit of `RTAX_MTU` in `RTAX_LOCK`.
const LOCKED_MTU: u32 = 1 << 2;

/// Lists our routes in the calling thread's namespace. The kernel omits the other routes, which may be a full BGP table.
pub async fn own_routes() -> Result<Routes, RtnlError> {
    list(&Rtnl::open_filtering()?).await
}

async fn list(rtnl: &Rtnl) -> Result<Routes, RtnlError> {
    let mut filter = RouteMessage::default();
    filter.header.protocol = OUR_PROTOCOL;
    Ok(rtnl
        .request(RouteNetlinkMessage::GetRoute(filter), Verb::Dump)
        .await?
        .iter()
        .filter_map(HostRoute::read)
        .collect())
}

impl Host {
    /// Lists our routes.
    pub async fn host_routes(&self) -> Result<BTreeSet<HostRoute>, RtnlError> {
        Ok(list(&self.rtnl).await?.into_keys().collect())
    }

    /// Adds a route. Fails if another route to the same destination exists.
    pub async fn add_route(&self, route: HostRoute) -> Result<(), RtnlError> {
        self.put_route(route, RouteOptions::default(), Verb::Create).await
    }

    /// Creates or replaces a route.
    pub async fn put_route(
        &self,
        route: HostRoute,
        options: RouteOptions,
        verb: Verb,
    ) -> Result<(), RtnlError> {
        self.rtnl.request(RouteNetlinkMessage::NewRoute(route.message(options)), verb).await.map(drop)
    }

    /// Deletes a route if it exists.
    pub async fn delete_route(&self, route: HostRoute) -> Result<(), RtnlError> {
        let mut message = route.message(RouteOptions::default());
        // This scope matches any scope.
        message.header.scope = RouteScope::NoWhere;
        match self.rtnl.request(RouteNetlinkMessage::DelRoute(message), Verb::Plain).await {
            Err(error) if matches!(error.errno(), Some(Errno::SRCH | Errno::NODEV)) => Ok(()),
            result => result.map(drop),
        }
    }
}

impl HostRoute {
    /// A route without a gateway.
    pub fn on_link(to: IpNet, device: Ifindex) -> Self {
        Self { to, via: to.addr(), device }
    }

    fn message(self, options: RouteOptions) -> RouteMessage {
        let mut message = match self.to {
            IpNet::V4(to) => {
                RouteMessageBuilder::<Ipv4Addr>::new().destination_prefix(to.addr(), to.prefix_len()).build()
            }
            IpNet::V6(to) => {
                RouteMessageBuilder::<Ipv6Addr>::new().destination_prefix(to.addr(), to.prefix_len()).build()
            }
        };
        message.header.protocol = OUR_PROTOCOL;
        message.attributes.push(RouteAttribute::Oif(self.device.0));
        if self.via != self.to.addr() {
            message.attributes.push(RouteAttribute::Gateway(self.via.into()));
        } else if !options.is_global {
            message.header.scope = RouteScope::Link;
        }
        if let Some(mtu) = options.mtu {
            // IPv6 forwards by a route's MTU only if it is locked (`ip6_dst_mtu_maybe_forward`).
            let lock = self.to.addr().is_ipv6().then_some(RouteMetric::Lock(LOCKED_MTU));
            let metrics = lock.into_iter().chain([RouteMetric::Mtu(mtu.into())]);
            message.attributes.push(RouteAttribute::Metrics(metrics.collect()));
        }
        message
    }

    /// Parses a route message; `None` unless the route is ours.
    pub(super) fn read(message: &RouteNetlinkMessage) -> Option<(Self, RouteOptions)> {
        let (RouteNetlinkMessage::NewRoute(route) | RouteNetlinkMessage::DelRoute(route)) = message else {
            return None;
        };
        let (mut to, mut via, mut device, mut mtu) = (None, None, None, None);
        for attribute in &route.attributes {
            if let RouteAttribute::Destination(address) = attribute {
                to = IpNet::new(ip_of(address)?, route.header.destination_prefix_length).ok();
            } else if let RouteAttribute::Gateway(address) = attribute {
                via = ip_of(address);
            } else if let RouteAttribute::Oif(index) = attribute {
                device = Some(Ifindex(*index));
            } else if let RouteAttribute::Metrics(metrics) = attribute {
                mtu = metrics.iter().find_map(mtu_of);
            }
        }
        // The kernel dumps cached exceptions, such as a path MTU, as clones of their route.
        let is_ours =
            route.header.protocol == OUR_PROTOCOL && !route.header.flags.contains(RouteFlags::Cloned);
        let to = to.filter(|_| is_ours)?;
        let is_global = to.addr().is_ipv4() && via.is_none() && route.header.scope == RouteScope::Universe;
        Some((
            Self { to, via: via.unwrap_or_else(|| to.addr()), device: device? },
            RouteOptions { mtu, is_global },
        ))
    }
}

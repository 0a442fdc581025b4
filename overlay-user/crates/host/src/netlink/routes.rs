//! Looks up the kernel's route to a VTEP.

use std::net::IpAddr;

use netlink_packet_route::{
    AddressFamily, RouteNetlinkMessage,
    route::{
        RouteAddress, RouteAttribute, RouteFlags, RouteMessage, RouteMetric, RouteNextHop, RouteProtocol,
        RouteType, RouteVia,
    },
};
use overlay_common::header::protocol;
use overlay_model::{cluster::Vteps, tables::Ifindex};
use rustix::io::Errno;

use super::{
    Host,
    neighbours::NeighbourKey,
    socket::{RtnlError, Verb},
};

/// Marks the neighbours (`NDA_PROTOCOL`) and routes that we installed; nothing else uses this number.
pub(super) const OUR_PROTOCOL: RouteProtocol = RouteProtocol::Other(79);

/// The route that the kernel selects for one flow.
#[derive(Clone, Copy, Debug)]
pub(super) struct Route {
    pub(super) via: NeighbourKey,
    /// The route's MTU, as configured or learned by path MTU discovery.
    pub(super) mtu: Option<u16>,
    /// Whether the route expires, as a learned MTU does.
    pub(super) expires: bool,
}

/// One next hop of a multipath route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Weighted {
    pub(super) via: NeighbourKey,
    pub(super) weight: usize,
}

/// The VXLAN packets to one VTEP, as far as policy rules can match them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Flow {
    pub(super) own: Vteps,
    pub(super) vtep: IpAddr,
    pub(super) port: u16,
}

impl Host {
    /// The route of a flow; `None` if there is no route off this host.
    pub(super) async fn route(&self, flow: Flow) -> Result<Option<Route>, RtnlError> {
        let replies = self.look_up(flow, RouteFlags::empty()).await?;
        Ok(replies.into_iter().find_map(|reply| route_of_reply(reply, flow.vtep)))
    }

    /// All next hops of a flow's route, if it is a multipath route.
    pub(super) async fn multipath(&self, flow: Flow) -> Result<Vec<Weighted>, RtnlError> {
        let weighted = |hop: &RouteNextHop| Weighted {
            via: (Ifindex(hop.interface_index), gateway(&hop.attributes).unwrap_or(flow.vtep)),
            weight: usize::from(hop.hops) + 1,
        };
        let mut hops = Vec::new();
        for reply in self.look_up(flow, RouteFlags::FibMatch).await? {
            let RouteNetlinkMessage::NewRoute(message) = reply else { continue };
            for attribute in &message.attributes {
                if let RouteAttribute::MultiPath(all) = attribute {
                    hops.extend(all.iter().map(weighted));
                }
            }
        }
        // IPv6 lists the hop that it selected first.
        hops.sort_by_key(|hop| hop.via);
        Ok(hops)
    }

    async fn look_up(&self, flow: Flow, flags: RouteFlags) -> Result<Vec<RouteNetlinkMessage>, RtnlError> {
        let Flow { own, vtep, port } = flow;
        let mut message = RouteMessage::default();
        message.header.flags = flags;
        (message.header.address_family, message.header.destination_prefix_length) = match vtep {
            IpAddr::V4(_) => (AddressFamily::Inet, 32),
            IpAddr::V6(_) => (AddressFamily::Inet6, 128),
        };
        message.attributes.push(RouteAttribute::Destination(vtep.into()));
        if let Some(own) = own.iter().find(|own| own.is_ipv4() == vtep.is_ipv4()) {
            message.header.source_prefix_length = message.header.destination_prefix_length;
            message.attributes.push(RouteAttribute::Source(own.into()));
        }
        message.attributes.extend([RouteAttribute::IpProto(protocol::UDP), RouteAttribute::Dport(port)]);
        match self.rtnl.request(RouteNetlinkMessage::GetRoute(message), Verb::Plain).await {
            Err(error) if error.errno().is_some_and(is_unroutable) => Ok(Vec::new()),
            result => result,
        }
    }
}

fn is_unroutable(errno: Errno) -> bool {
    // Blackhole and prohibit routes return INVAL and ACCESS.
    matches!(errno, Errno::NETUNREACH | Errno::HOSTUNREACH | Errno::INVAL | Errno::ACCESS | Errno::NETDOWN)
}

pub(super) fn route_of_reply(reply: RouteNetlinkMessage, vtep: IpAddr) -> Option<Route> {
    let RouteNetlinkMessage::NewRoute(message) = reply else { return None };
    // A local route means that the VTEP is an address of this host.
    if message.header.kind != RouteType::Unicast {
        return None;
    }
    let mut ifindex = None;
    let (mut mtu, mut expires) = (None, false);
    for attribute in &message.attributes {
        if let RouteAttribute::Oif(index) = attribute {
            ifindex = Some(Ifindex(*index));
        } else if let RouteAttribute::Metrics(metrics) = attribute {
            mtu = metrics.iter().find_map(mtu_of);
        } else if let RouteAttribute::CacheInfo(info) = attribute {
            expires = info.expires != 0;
        }
    }
    Some(Route { via: (ifindex?, gateway(&message.attributes).unwrap_or(vtep)), mtu, expires })
}

/// The gateway of a route or next hop, which may be of the other family (RFC 8950).
pub(super) fn gateway(attributes: &[RouteAttribute]) -> Option<IpAddr> {
    attributes.iter().find_map(|attribute| {
        if let RouteAttribute::Gateway(gateway) = attribute {
            ip_of(gateway)
        } else if let RouteAttribute::Via(RouteVia::Inet6(ip)) = attribute {
            Some((*ip).into())
        } else {
            None
        }
    })
}

pub(super) fn mtu_of(metric: &RouteMetric) -> Option<u16> {
    let RouteMetric::Mtu(mtu) = metric else { return None };
    // Zero means unset.
    u16::try_from(*mtu).ok().filter(|mtu| *mtu > 0)
}

pub(super) fn ip_of(address: &RouteAddress) -> Option<IpAddr> {
    if let RouteAddress::Inet(ip) = address {
        Some((*ip).into())
    } else if let RouteAddress::Inet6(ip) = address {
        Some((*ip).into())
    } else {
        None
    }
}

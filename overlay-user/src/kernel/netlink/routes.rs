//! Resolves the next hop to each remote VTEP from the kernel's routes and neighbours.
//!
//! Each next hop's neighbour entry is installed as *managed*, so the kernel keeps it resolved. Frames that the programs
//! send would not keep it alive.

use super::{
    Host, UnderlayError, UnderlaySelect,
    links::{Link, UnderlayLink, mac_of},
    socket::{RtnlError, Verb},
    veth::is_host_ifname,
};
use crate::{
    cluster::Vteps,
    tables::{
        Anchors, Ifindex, WireguardDevices,
        event::{NextHop, Underlay},
    },
};
use netlink_packet_route::{
    AddressFamily, RouteNetlinkMessage,
    neighbour::{
        NeighbourAddress, NeighbourAttribute, NeighbourExtFlags, NeighbourFlags, NeighbourMessage,
        NeighbourState,
    },
    route::{RouteAddress, RouteAttribute, RouteMessage, RouteMetric, RouteProtocol, RouteType},
};
use overlay_common::{MacAddr, vxlan};
use rustix::io::Errno;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

/// Marks the neighbours (`NDA_PROTOCOL`) and routes that we installed; nothing else uses this number.
pub(super) const OUR_PROTOCOL: RouteProtocol = RouteProtocol::Other(79);

/// The default of `gc_thresh1`.
const GC_THRESHOLD: usize = 128;

/// Routes are cached above this many VTEPs. Every container start or stop rereads the underlay, and each route takes
/// one request.
const ROUTE_CACHE_THRESHOLD: usize = 512;

/// A neighbour's device and address.
pub(super) type NeighbourKey = (Ifindex, IpAddr);

/// A neighbour entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Neighbour {
    /// Its MAC address, while the entry is valid.
    pub(super) mac: Option<MacAddr>,
    permanent: bool,
    managed: bool,
    ours: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Route {
    ifindex: Ifindex,
    via: IpAddr,
    /// The route's MTU, as configured or learned by path MTU discovery.
    mtu: Option<u16>,
    /// Whether the route expires, as a learned MTU does.
    expires: bool,
}

impl Host {
    /// Reads the underlay, and installs managed neighbours for its next hops.
    ///
    /// An unroutable VTEP has no entry in `next_hops`. An unresolved next hop has an entry without a MAC address;
    /// `Watch` reports when the kernel has resolved it.
    ///
    /// `declared` has this node's addresses in the cluster. `remote` returns the VTEPs to send to, given the actual
    /// ones.
    pub async fn underlay(
        &mut self,
        select: &UnderlaySelect,
        declared: Option<Vteps>,
        remote: impl FnOnce(Vteps) -> BTreeSet<IpAddr>,
    ) -> Result<Underlay, UnderlayError> {
        // If this fails, the kernel may have flushed the neighbours, which must not count as drift.
        let managed = std::mem::take(&mut self.managed);
        let links = self.links().await?;
        let link = self.choose_link(&links, select, declared).await?;
        self.managed = managed;
        let next_hops = self.next_hops(&links, link.vteps, &remote(link.vteps)).await?;
        let UnderlayLink { ifindex, mac, vteps, mtu, mut nics, lans, local_ips, .. } = link;
        // Replies may arrive on any device that we send through.
        let devices = next_hops.values().filter_map(|hop| links.get(&hop.ifindex));
        nics.extend(devices.filter_map(|link| Some((link.ifindex, link.framing?))));
        Ok(Underlay {
            ifindex,
            mac,
            vteps,
            mtu,
            nics,
            lans,
            local_ips,
            next_hops,
            xdp: false,
            anchors: Anchors::default(),
            shared: false,
            wireguard: WireguardDevices::default(),
        })
    }

    /// Clears the route cache, so that the next read queries every route.
    pub fn clear_route_cache(&mut self) {
        self.routes.clear();
    }

    /// Removes the neighbours that we installed.
    pub async fn release_neighbours(&self) -> Result<(), RtnlError> {
        let ours = self.neighbours().await?;
        for (key, _) in ours.into_iter().filter(|(_, neighbour)| neighbour.ours) {
            self.delete_neighbour(key).await?;
        }
        Ok(())
    }

    async fn next_hops(
        &mut self,
        links: &BTreeMap<Ifindex, Link>,
        own: Vteps,
        remote: &BTreeSet<IpAddr>,
    ) -> Result<BTreeMap<IpAddr, NextHop>, RtnlError> {
        let mut next_hops = BTreeMap::new();
        let neighbours = self.neighbours().await?;
        let mut cached = std::mem::take(&mut self.routes);
        // The kernel does not announce the removal of IPv4 routes when a device goes down (`fib_disable_ip`).
        cached.retain(|_, route| links.get(&route.ifindex).is_some_and(|link| link.operational));
        let ports = links.values().filter(|link| is_host_ifname(&link.name));
        let network_mtus: BTreeSet<_> = ports.map(Link::mtu_u16).collect();
        for vtep in remote {
            let route = match cached.get(vtep) {
                Some(route) => Some(*route),
                None => self.route(*vtep, own).await?,
            };
            let Some(route) = route else { continue };
            self.routes.extend((remote.len() > ROUTE_CACHE_THRESHOLD).then_some((*vtep, route)));
            let Some(link) = links.get(&route.ifindex).filter(|link| link.framing.is_some()) else {
                continue;
            };
            let (source_mac, mtu) = (link.mac.unwrap_or(MacAddr::ZERO), link.mtu_u16());
            let mac = neighbours.get(&(route.ifindex, route.via)).and_then(|neighbour| neighbour.mac);
            // A peer reports a network's MTU when it forwards one of our packets to a published port, and the kernel
            // caches that for the peer's address. If the path really has that MTU, the probes find it.
            let route_mtu = route.mtu.filter(|mtu| !(route.expires && network_mtus.contains(mtu)));
            let inner_mtu = vxlan::inner_mtu(*vtep, route_mtu.map_or(mtu, |route| route.min(mtu)));
            let Route { ifindex, via, .. } = route;
            next_hops.insert(*vtep, NextHop { ifindex, via, mac, source_mac, inner_mtu });
        }
        self.manage_neighbours(&next_hops, &neighbours).await?;
        Ok(next_hops)
    }

    /// Looks up the route to `vtep` with this node's VTEP as source, so that policy rules apply. Returns `None` if
    /// there is no route off this host.
    async fn route(&self, vtep: IpAddr, own: Vteps) -> Result<Option<Route>, RtnlError> {
        let mut message = RouteMessage::default();
        (message.header.address_family, message.header.destination_prefix_length) = match vtep {
            IpAddr::V4(_) => (AddressFamily::Inet, 32),
            IpAddr::V6(_) => (AddressFamily::Inet6, 128),
        };
        message.attributes.push(RouteAttribute::Destination(vtep.into()));
        if let Some(own) = own.iter().find(|own| own.is_ipv4() == vtep.is_ipv4()) {
            message.header.source_prefix_length = message.header.destination_prefix_length;
            message.attributes.push(RouteAttribute::Source(own.into()));
        }
        match self.rtnl.request(RouteNetlinkMessage::GetRoute(message), Verb::Plain).await {
            Ok(replies) => Ok(replies.into_iter().find_map(|reply| route_of_reply(reply, vtep))),
            Err(error) if error.errno().is_some_and(is_unroutable) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn neighbours(&self) -> Result<BTreeMap<NeighbourKey, Neighbour>, RtnlError> {
        let dump = RouteNetlinkMessage::GetNeighbour(NeighbourMessage::default());
        let replies = self.rtnl.request(dump, Verb::Dump).await?;
        Ok(replies
            .into_iter()
            .filter_map(|reply| {
                if let RouteNetlinkMessage::NewNeighbour(message) = reply {
                    neighbour_of(&message)
                } else {
                    None
                }
            })
            .collect())
    }

    /// Installs the neighbours of `next_hops` as managed, and removes our unused ones.
    async fn manage_neighbours(
        &mut self,
        next_hops: &BTreeMap<IpAddr, NextHop>,
        neighbours: &BTreeMap<NeighbourKey, Neighbour>,
    ) -> Result<(), RtnlError> {
        // Devices without Ethernet headers have no neighbours.
        let resolved = next_hops.values().filter(|hop| hop.source_mac != MacAddr::ZERO);
        let desired: BTreeSet<NeighbourKey> = resolved.map(|hop| (hop.ifindex, hop.via)).collect();
        let lost = self.lost(neighbours);
        self.lost.extend(lost.into_iter().filter(|key| desired.contains(key)));
        for key in &desired {
            // A permanent entry already has its MAC address, and managing it would undo the administrator's setting.
            if neighbours.get(key).is_some_and(|neighbour| neighbour.permanent || neighbour.managed) {
                continue;
            }
            self.manage(*key).await?;
        }
        for (key, neighbour) in neighbours {
            if neighbour.ours && !desired.contains(key) {
                self.delete_neighbour(*key).await?;
            }
        }
        self.managed = desired;
        Ok(())
    }

    /// The neighbours that we installed and that are no longer managed.
    fn lost(&self, neighbours: &BTreeMap<NeighbourKey, Neighbour>) -> Vec<NeighbourKey> {
        let is_intact =
            |key| neighbours.get(key).is_some_and(|neighbour| neighbour.permanent || neighbour.managed);
        self.managed.iter().filter(|key| !is_intact(key)).copied().collect()
    }

    /// Restores managed neighbours that something else deleted or altered.
    pub async fn restore_neighbours(&mut self) -> Result<(), RtnlError> {
        let neighbours = self.neighbours().await?;
        for key in self.lost(&neighbours) {
            self.manage(key).await?;
            // Above this size the kernel itself evicts unused entries (`neigh_forced_gc`), which is not drift.
            if neighbours.len() < GC_THRESHOLD {
                self.lost.insert(key);
            }
        }
        Ok(())
    }

    /// Takes the neighbours that another process deleted or changed since the last call.
    pub fn take_lost_neighbours(&mut self) -> BTreeSet<(Ifindex, IpAddr)> {
        std::mem::take(&mut self.lost)
    }

    async fn manage(&self, key: NeighbourKey) -> Result<(), RtnlError> {
        match self.rtnl.request(RouteNetlinkMessage::NewNeighbour(managed(key)), Verb::Replace).await {
            // Either the device went down or was deleted, which `Watch` reports, or the kernel is older than 5.16 and
            // has no managed neighbours. It then resolves this one when the host itself sends to it.
            Err(error) if error.errno().is_some() => {
                tracing::debug!(via = %key.1, device = %key.0, %error, "cannot install a managed neighbour");
                Ok(())
            }
            result => result.map(|_| ()),
        }
    }

    async fn delete_neighbour(&self, key: NeighbourKey) -> Result<(), RtnlError> {
        match self.rtnl.request(RouteNetlinkMessage::DelNeighbour(message_for(key)), Verb::Plain).await {
            // The entry or its device is already gone.
            Err(error) if matches!(error.errno(), Some(Errno::NOENT | Errno::NODEV | Errno::NXIO)) => Ok(()),
            result => result.map(|_| ()),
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
    let mut via = vtep;
    let (mut mtu, mut expires) = (None, false);
    for attribute in message.attributes {
        if let RouteAttribute::Oif(index) = attribute {
            ifindex = Some(Ifindex(index));
        } else if let RouteAttribute::Gateway(gateway) = attribute {
            via = ip_of(&gateway).unwrap_or(via);
        } else if let RouteAttribute::Metrics(metrics) = attribute {
            mtu = metrics.iter().find_map(mtu_of);
        } else if let RouteAttribute::CacheInfo(info) = attribute {
            expires = info.expires != 0;
        } else if let RouteAttribute::Via(_) = attribute {
            // A gateway of the other family (RFC 8950) is unsupported: the template needs a next hop of its own family.
            return None;
        }
    }
    Some(Route { ifindex: ifindex?, via, mtu, expires })
}

fn mtu_of(metric: &RouteMetric) -> Option<u16> {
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

/// Reads a neighbour entry; `None` for those of bridges and proxies.
pub(super) fn neighbour_of(message: &NeighbourMessage) -> Option<(NeighbourKey, Neighbour)> {
    if message.header.flags.contains(NeighbourFlags::Proxy) {
        return None;
    }
    let mut ip = None;
    let mut mac = None;
    let mut ours = false;
    let mut managed = false;
    for attribute in &message.attributes {
        if let NeighbourAttribute::Destination(NeighbourAddress::Inet(destination)) = attribute {
            ip = Some(IpAddr::from(*destination));
        } else if let NeighbourAttribute::Destination(NeighbourAddress::Inet6(destination)) = attribute {
            ip = Some(IpAddr::from(*destination));
        } else if let NeighbourAttribute::LinkLayerAddress(address) = attribute {
            mac = mac_of(address);
        } else if let NeighbourAttribute::Protocol(protocol) = attribute {
            ours = *protocol == OUR_PROTOCOL;
        } else if let NeighbourAttribute::ExtFlags(flags) = attribute {
            managed = flags.contains(NeighbourExtFlags::Managed);
        }
    }
    let state = message.header.state;
    let valid = matches!(
        state,
        NeighbourState::Reachable
            | NeighbourState::Stale
            | NeighbourState::Delay
            | NeighbourState::Probe
            | NeighbourState::Permanent
            | NeighbourState::Noarp
    );
    let permanent = matches!(state, NeighbourState::Permanent | NeighbourState::Noarp);
    let key = (Ifindex(message.header.ifindex), ip?);
    Some((key, Neighbour { mac: mac.filter(|_| valid), permanent, managed, ours }))
}

fn managed(key: NeighbourKey) -> NeighbourMessage {
    let mut message = message_for(key);
    // With no state given, the kernel keeps the current one or starts resolving.
    message.header.state = NeighbourState::None;
    message.attributes.push(NeighbourAttribute::ExtFlags(NeighbourExtFlags::Managed));
    message.attributes.push(NeighbourAttribute::Protocol(OUR_PROTOCOL));
    message
}

fn message_for((ifindex, ip): NeighbourKey) -> NeighbourMessage {
    let mut message = NeighbourMessage::default();
    message.header.ifindex = ifindex.0;
    let (family, destination) = match ip {
        IpAddr::V4(ip) => (AddressFamily::Inet, NeighbourAddress::Inet(ip)),
        IpAddr::V6(ip) => (AddressFamily::Inet6, NeighbourAddress::Inet6(ip)),
    };
    message.header.family = family;
    message.attributes.push(NeighbourAttribute::Destination(destination));
    message
}

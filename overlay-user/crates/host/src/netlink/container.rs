//! A container's network configuration from inside its namespace, for the runtime plugins.

use std::{collections::BTreeMap, net::IpAddr};

use ipnet::IpNet;
use netlink_packet_route::{
    RouteNetlinkMessage,
    address::AddressScope,
    link::{LinkFlags, LinkMessage},
};
use overlay_common::MacAddr;

use super::{
    Host,
    links::{Link, addresses, link_by_name},
    socket::{RtnlError, Verb},
    veth::{ReplyRoute, dns_redirect, gateway_routes, host_replies},
};
use crate::netns::NamespaceFds;

/// A connection to a container's network namespace.
#[derive(Debug)]
pub struct Container(pub(super) Host);

/// An interface of a container.
#[derive(Debug)]
pub struct Interface {
    /// Its device.
    pub link: Link,
    /// Its addresses, except the link-local one.
    pub addresses: Vec<IpNet>,
    /// Its gateway routes as destination and next hop, in all tables but the one that our rules select.
    pub routes: Vec<(IpNet, IpAddr)>,
}

impl Container {
    /// Connects through the namespace's rtnetlink socket.
    pub fn connect(namespace: &NamespaceFds) -> Result<Self, RtnlError> {
        Ok(Self(Host::with_socket(namespace.connect()?)))
    }

    /// The device with this name.
    pub async fn link(&self, name: &str) -> Result<Option<Link>, RtnlError> {
        link_by_name(&self.0.rtnl, name).await
    }

    /// All devices.
    pub async fn links(&self) -> Result<Vec<Link>, RtnlError> {
        Ok(self.0.links().await?.into_values().collect())
    }

    /// The device with this name, with its addresses and routes.
    pub async fn interface(&self, name: &str) -> Result<Option<Interface>, RtnlError> {
        let Some(link) = self.link(name).await? else { return Ok(None) };
        let addresses = addresses(&self.0.rtnl)
            .await?
            .into_iter()
            .filter(|found| found.ifindex == link.ifindex && found.message.header.scope != AddressScope::Link)
            .filter_map(|found| IpNet::new(found.ip, found.message.header.prefix_len).ok())
            .collect();
        let routes = gateway_routes::routes(&self.0.rtnl).await?.into_iter();
        let routes = routes.filter(|route| route.device == link.ifindex && !route.is_in_own_table());
        let routes = routes.filter_map(|route| Some((route.destination, route.gateway?))).collect();
        Ok(Some(Interface { link, addresses, routes }))
    }

    /// Updates our routing rules after an interface was deleted.
    pub async fn sync_rules(&self) -> Result<(), RtnlError> {
        gateway_routes::sync_rules(&self.0.rtnl).await
    }

    /// Redirects the queries for exactly these DNS servers to ours, each through the interface with a MAC address. The queries for
    /// one without fail at once.
    pub async fn redirect_dns(&self, servers: &BTreeMap<IpAddr, Option<MacAddr>>) -> Result<(), RtnlError> {
        let links = self.links().await?;
        let device = |mac: MacAddr| Some(links.iter().find(|link| link.mac == Some(mac))?.ifindex);
        let servers = servers.iter().map(|(server, mac)| (*server, mac.and_then(device))).collect();
        dns_redirect::replace(&self.0.rtnl, &servers).await
    }

    /// Routes the packets for the host through exactly these paths.
    pub async fn route_replies(&self, paths: &[ReplyRoute]) -> Result<(), RtnlError> {
        host_replies::replace(&self.0.rtnl, paths).await
    }

    /// Brings the device with this MAC address up or down, if there is one.
    pub async fn set_up(&self, mac: MacAddr, is_up: bool) -> Result<(), RtnlError> {
        let Some(link) = self.links().await?.into_iter().find(|link| link.mac == Some(mac)) else {
            return Ok(());
        };
        self.set_link_up(&link, is_up).await
    }

    /// Brings a device up or down.
    pub async fn set_link_up(&self, link: &Link, is_up: bool) -> Result<(), RtnlError> {
        let mut message = LinkMessage::default();
        message.header.index = link.ifindex.0;
        message.header.change_mask = LinkFlags::Up;
        message.header.flags.set(LinkFlags::Up, is_up);
        self.0.rtnl.request(RouteNetlinkMessage::SetLink(message), Verb::Plain).await.map(drop)
    }

    /// Deletes a device if it exists.
    pub async fn delete(&self, name: &str) -> Result<(), RtnlError> {
        let Some(link) = self.link(name).await? else { return Ok(()) };
        self.0.delete_link(link.ifindex).await
    }
}

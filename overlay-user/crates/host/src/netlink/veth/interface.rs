//! Repairs the host's own interface in a network. Network managers remove addresses and routes that they do not know.

use std::net::IpAddr;

use netlink_packet_route::{
    RouteNetlinkMessage,
    address::AddressScope,
    link::{LinkAttribute, LinkMessage},
};
use overlay_model::tables::Ifindex;

use super::{
    super::{
        Host,
        links::Link,
        socket::{RtnlError, Verb},
    },
    VethError, VethSpec,
    addresses::{add_address, add_addresses},
    autoconf::ignore_advertisements,
    error::failed,
    link_up,
    routes::restore_subnet_routes,
};

impl Host {
    /// Gives the interface an address of host scope, unless it has that address.
    pub async fn add_host_address(&self, device: Ifindex, ip: IpAddr) -> Result<(), RtnlError> {
        add_address(&self.rtnl, device, ip.into(), AddressScope::Host).await.map(drop)
    }

    /// Restores the interface's original settings and returns those that had drifted. Foreign addresses and routes
    /// stay.
    pub async fn restore_interface(&self, link: &Link, spec: &VethSpec) -> Result<Vec<String>, VethError> {
        let mut drift = Vec::new();
        // The firewall rules match it by name.
        if link.name != spec.container_name {
            let mut message = LinkMessage::default();
            message.header.index = link.ifindex.0;
            message.attributes.push(LinkAttribute::IfName(spec.container_name.clone()));
            let renamed = self.rtnl.request(RouteNetlinkMessage::SetLink(message), Verb::Plain).await;
            renamed.map_err(failed("restore the name of the host's interface"))?;
            drift.push(format!("renamed to {}", link.name));
        }
        // Not counted as drift, because earlier versions left it on.
        ignore_advertisements(&spec.container_name);
        if link.mac != Some(spec.mac) {
            self.set_mac(link.ifindex, spec.mac).await?;
            drift.push("MAC address".to_owned());
        }
        if !link.up {
            link_up(&self.rtnl, link.ifindex, false).await.map_err(failed("set the host's interface up"))?;
            drift.push("down".to_owned());
        }
        let addresses = add_addresses(&self.rtnl, link.ifindex, spec).await?;
        drift.extend(addresses.iter().map(|ip| format!("address {ip} deleted")));
        let routes = restore_subnet_routes(&self.rtnl, link.ifindex, spec).await?;
        drift.extend(routes.iter().map(|subnet| format!("route to {subnet} deleted")));
        Ok(drift)
    }
}

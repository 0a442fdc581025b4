//! Audits the endpoints' devices, and repairs what other processes changed.

use std::{collections::BTreeMap, net::Ipv4Addr};

use ipnet::IpNet;
use overlay_host::{
    netlink::{
        headroom::{BRIDGE, VXLAN_DEVICE},
        links::Link,
        socket::RtnlError,
        veth::Pair,
        wireguard,
    },
    tap,
};
use overlay_model::{
    cluster::EndpointId,
    problem::ProblemCode,
    tables::{Anchors, Ifindex, state::State},
};

use super::{Binding, Endpoints, Mtus};
use crate::agent::{
    edge::HostNetwork,
    health::Health,
    large_datagrams::host_port_mtu,
    reconciler::{Conflict, Findings},
};

impl Endpoints {
    /// Repairs the host end of every device pair, and the host's own interfaces. Returns the first error.
    pub(in crate::agent) async fn audit_devices(
        &mut self,
        state: &State,
        host: &dyn HostNetwork,
        findings: &mut Findings,
    ) -> Result<(), String> {
        let links = host.links().await.map_err(|error: RtnlError| error.to_string())?;
        let migrated = self.bindings.take_migrated();
        let bound: Vec<_> = state.bindings().map(|(id, ifindex)| (id.clone(), ifindex)).collect();
        let bridge = headroom_bridge(&links, !bound.is_empty(), host, findings).await;
        let mut result = Ok(());
        for (id, ifindex) in &bound {
            let Some(link) = links.get(ifindex) else { continue };
            let mut altered = match host.restore_host_end(id, link).await {
                Ok(altered) => altered,
                Err(error) => {
                    result = result.and(Err(format!("the veth of endpoint {id}: {error}")));
                    continue;
                }
            };
            let lacks_headroom =
                |bridge: &Ifindex| link.pair() == Some(Pair::Veth) && link.controller != Some(*bridge);
            if let Some(bridge) = bridge.filter(lacks_headroom) {
                match host.give_headroom(*ifindex, bridge).await {
                    Ok(()) => altered.push("headroom".to_owned()),
                    // The reason was logged when the device was created.
                    Err(error) => tracing::debug!(device = link.name, %error, "no headroom"),
                }
            }
            // A device that an older version set up differently does not count as a repair.
            if !migrated {
                for what in altered {
                    findings.repaired_device("veth", Conflict::new(&link.name, what));
                }
            }
        }
        let anchors = state.underlay().map_or_else(Anchors::default, |underlay| underlay.anchors);
        let ours = |ifindex| {
            bound.iter().any(|(_, bound)| *bound == ifindex) || anchors.iter().any(|own| own == ifindex)
        };
        // Our other devices may have addresses, but the route of a link-local one would hide a metadata service.
        let is_other_device = |ifindex| {
            links.get(&ifindex).is_some_and(|link| {
                let is_named = [BRIDGE, VXLAN_DEVICE, tap::NAME]
                    .iter()
                    .chain(&wireguard::DEVICES)
                    .any(|name| link.name == *name);
                is_named || link.peer_among(&links).is_some_and(|port| ours(port.ifindex))
            })
        };
        let is_foreign =
            |ifindex, ip| ours(ifindex) || is_autoconfigured(ip, state) && is_other_device(ifindex);
        for (ifindex, ip) in
            host.remove_selected_addresses(&is_foreign).await.map_err(|error| error.to_string())?
        {
            let name = links.get(&ifindex).map_or("", |link| &link.name);
            let is_link_local = ip.parse::<Ipv4Addr>().is_ok_and(|ip| ip.is_link_local());
            findings.repaired_device(
                "veth",
                Conflict { is_link_local, ..Conflict::new(name, format!("address {ip}")) },
            );
        }
        result.and(self.audit_interfaces(&links, &bound, state, host, findings).await)
    }

    /// Repairs the host's own interfaces in networks. Returns the first error.
    async fn audit_interfaces(
        &self,
        links: &BTreeMap<Ifindex, Link>,
        bound: &[(EndpointId, Ifindex)],
        state: &State,
        host: &dyn HostNetwork,
        findings: &mut Findings,
    ) -> Result<(), String> {
        let mut result = Ok(());
        for (id, port) in bound {
            let Some(spec) = self.host_spec(id, state) else { continue };
            let Some(end) = links.get(port).and_then(|port| port.peer_among(links)) else { continue };
            let name = &spec.container_name;
            match host.restore_interface(end, &spec).await {
                Ok(altered) => {
                    for what in altered {
                        findings.repaired_device("veth", Conflict::new(name, what));
                    }
                }
                Err(error) => result = result.and(Err(format!("{name}: {error}"))),
            }
        }
        result
    }

    /// Whether the port of a host's interface lacks its larger MTU. A pair is created with one MTU for both ends.
    pub(in crate::agent) fn lacks_port_mtu(&self, state: &State) -> bool {
        self.bindings.of_host().any(|(id, binding)| {
            desired_mtus(id, binding, state)
                .is_some_and(|mtus| mtus.port != mtus.interface && self.mtus.get(id) != Some(&mtus))
        })
    }

    /// Gives both ends of each device pair the MTUs for its network's current MTU.
    pub(in crate::agent) async fn sync_mtus(
        &mut self,
        state: &State,
        host: &dyn HostNetwork,
        findings: &mut Findings,
        health: &mut Health,
    ) {
        let links = match host.links().await {
            Ok(links) => links,
            Err(error) => {
                return health
                    .set(ProblemCode::Mtu, Some(format!("cannot list the network devices: {error}")));
            }
        };
        let mut failed = None;
        for (id, binding) in self.bindings.iter() {
            let desired = desired_mtus(id, binding, state);
            let link = state.bound(id).and_then(|ifindex| links.get(&ifindex));
            let (Some(mtus), Some(port)) = (desired, link) else { continue };
            let mtu = mtus.interface;
            // A larger MTU of the port does not follow the network's MTU, so it says nothing about the interface.
            let interface = port.peer_among(&links).filter(|_| mtus.port != mtu).map(|end| (end, mtu));
            let mut ends = [(port, mtus.port)].into_iter().chain(interface);
            let Some((link, _)) = ends.find(|(end, mtu)| end.mtu != u32::from(*mtu)) else {
                self.mtus.insert(id.clone(), mtus);
                continue;
            };
            if binding.is_handed_over() {
                failed = Some(format!(
                    "the MTU of endpoint {id} stays {}, not {mtu}: its container engine configured the interface",
                    link.mtu
                ));
                continue;
            }
            match host.set_mtus(binding, port.ifindex, mtus).await {
                Ok(()) => {
                    if self.mtus.insert(id.clone(), mtus) == Some(mtus) {
                        findings
                            .repaired_device("veth", Conflict::new(&link.name, format!("mtu {}", link.mtu)));
                    } else if link.ifindex != port.ifindex || mtus.port == mtu {
                        tracing::info!(endpoint = %id, mtu, "follows the underlay's MTU");
                    }
                }
                Err(error) => {
                    failed = Some(format!("the MTU of endpoint {id} cannot be set to {mtu}: {error}"));
                }
            }
        }
        health.set(ProblemCode::Mtu, failed);
    }
}

fn desired_mtus(id: &EndpointId, binding: &Binding, state: &State) -> Option<Mtus> {
    let cluster = state.cluster()?;
    let network = cluster.networks.get(cluster.endpoints.get(id)?.network.as_str())?;
    let mtu = state.mtu(&network.name)?;
    Some(Mtus { interface: mtu, port: if binding.is_host() { host_port_mtu(network, mtu) } else { mtu } })
}

/// Whether this is an IPv4 link-local address as a DHCP client configures one (RFC 3927), and not one of a network.
fn is_autoconfigured(ip: IpNet, state: &State) -> bool {
    let mut networks = state.cluster().into_iter().flat_map(|cluster| cluster.networks.values());
    matches!(ip, IpNet::V4(ip) if ip.addr().is_link_local() && ip.prefix_len() == 16)
        && !networks.any(|network| network.subnets.contains(&ip.trunc()))
}

/// Returns the bridge that gives veths headroom, if it is needed and can be created. It and its vxlan device must stay down.
async fn headroom_bridge(
    links: &BTreeMap<Ifindex, Link>,
    needed: bool,
    host: &dyn HostNetwork,
    findings: &mut Findings,
) -> Option<Ifindex> {
    for link in links.values().filter(|link| link.up && [BRIDGE, VXLAN_DEVICE].contains(&link.name.as_str()))
    {
        if host.set_bridge_down(link.ifindex).await.is_ok() {
            findings.repaired_device("veth", Conflict::new(&link.name, "up"));
        }
    }
    if !needed {
        return None;
    }
    host.headroom_bridge().await.unwrap_or_else(|error| {
        tracing::debug!(%error, "no headroom");
        None
    })
}

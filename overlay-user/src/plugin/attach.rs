//! Attaches a container: interface, host ports and bandwidth limits, all or nothing.

use std::{net::IpAddr, path::Path};

use ipnet::IpNet;
use overlay_api::{
    client::{ATTACH_TIMEOUT, ClientError, segment},
    types::{Attachment, EndpointAdd, EndpointInfo, LabelledEndpoint, PortPublish, PortsPublish},
};
use overlay_host::{
    netlink::{
        Host,
        container::{Container, Interface},
        container_end::Limits,
        links::Link,
        shaping::{Limit, ifb_name},
        socket::RtnlError,
        veth::disable_autoconf,
    },
    netns::{self, NamespaceFds},
};
use overlay_model::cluster::{ComposeService, Identity, endpoint_name};
use overlay_util::words::quoted;
use serde::de::IgnoredAny;

use super::{Code, Result, agent::Agent};

/// A runtime's request to attach a container.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) attachment: Attachment,
    pub(super) network: String,
    pub(super) netns: String,
    /// The container's display name.
    pub(super) name: String,
    pub(super) aliases: Vec<String>,
    pub(super) resolvers: Vec<IpAddr>,
    pub(super) ips: Vec<String>,
    pub(super) allowed_ips: Vec<String>,
    pub(super) mac: Option<String>,
    pub(super) ports: Vec<PortPublish>,
    pub(super) ingress: Option<Limit>,
    pub(super) egress: Option<Limit>,
}

/// The result of attaching a container.
pub(super) struct Attached {
    pub(super) endpoint: EndpointInfo,
    pub(super) interface: Interface,
    gateways: Vec<IpAddr>,
    /// The addresses of the DNS server, if the network has one.
    pub(super) dns_servers: Vec<String>,
}

impl Attached {
    /// The first entry of the search list, so that the host's domains do not hide the network's names.
    pub(super) fn search_domains(&self) -> &[&str] {
        if self.dns_servers.is_empty() { &[] } else { &[overlay_common::dns::DOMAIN] }
    }

    /// Its addresses, each with the gateway of its subnet.
    pub(super) fn addresses(&self) -> impl Iterator<Item = (IpNet, Option<IpAddr>)> {
        let gateway = |address: &IpNet| self.gateways.iter().copied().find(|ip| address.contains(ip));
        self.interface.addresses.iter().map(move |address| (*address, gateway(address)))
    }
}

/// Converts a runtime's port mapping: an empty protocol means TCP, and an empty address means all addresses.
pub(super) fn host_port(protocol: &str, address: &str, port: u16, target: u16) -> PortPublish {
    let protocol = if protocol.is_empty() { "tcp".to_owned() } else { protocol.to_ascii_lowercase() };
    PortPublish {
        protocol,
        address: (!address.is_empty()).then(|| address.to_owned()),
        port,
        last: None,
        target,
    }
}

/// Connects to a container's namespace.
pub(super) fn enter(path: &str) -> Result<Container> {
    Ok(Container::connect(&netns::open(Path::new(path))?)?)
}

impl Request {
    /// Attaches the container, rolling back on error.
    pub(super) async fn attach(&self, agent: &Agent, container: &Container) -> Result<Attached> {
        if container.link(&self.attachment.ifname).await?.is_some() {
            return Err(Code::Conflict.error(format!(
                "the container has an interface {} already; detach that one, or choose another name",
                quoted(&self.attachment.ifname)
            )));
        }
        // The agent gets its own netlink socket: two readers would consume each other's replies.
        let namespace = netns::open(Path::new(&self.netns))?;
        let add = async || {
            let added = self.add_endpoint(agent, &namespace).await;
            // An agent that returns an error has rolled back. One that stopped mid-request has not.
            if matches!(
                added,
                Err(ClientError::Broken(_) | ClientError::TimedOut(_) | ClientError::BadResponse(_))
            ) {
                self.undo(agent, container).await;
            }
            added
        };
        let attached = self.complete(agent, container, agent.retry(add).await?).await;
        if attached.is_err() {
            self.undo(agent, container).await;
        }
        attached
    }

    async fn add_endpoint(
        &self,
        agent: &Agent,
        namespace: &NamespaceFds,
    ) -> Result<LabelledEndpoint, ClientError> {
        let add = EndpointAdd {
            network: self.network.clone(),
            ifname: self.attachment.ifname.clone(),
            ips: self.ips.clone(),
            allowed_ips: self.allowed_ips.clone(),
            mac: self.mac.clone(),
            name: Some(endpoint_name(&self.name)),
            netns: self.netns.clone(),
            attachment: Some(self.attachment.clone()),
            ..EndpointAdd::default()
        };
        let post = async |add: &EndpointAdd| {
            agent.client.post("/v1/endpoints", add, &namespace.as_fds(), ATTACH_TIMEOUT).await
        };
        match post(&EndpointAdd { identity: self.identity(), ..add.clone() }).await {
            Err(error) if agent.client.rejects_identity(&error).await => post(&add).await,
            result => result,
        }
    }

    /// The runtimes pass no labels, so the Compose service follows from the names.
    fn identity(&self) -> Option<Identity> {
        // The endpoint may have only the start of a long name.
        let full_name = Some(self.name.clone()).filter(|name| *name != endpoint_name(name));
        (!(self.aliases.is_empty() && self.resolvers.is_empty())).then(|| Identity {
            compose: ComposeService::guess(&self.name, &self.aliases),
            aliases: self.aliases.iter().cloned().chain(full_name).collect(),
            resolvers: self.resolvers.clone(),
            ..Identity::default()
        })
    }

    async fn complete(
        &self,
        agent: &Agent,
        container: &Container,
        LabelledEndpoint { info: endpoint, allowed_ips, .. }: LabelledEndpoint,
    ) -> Result<Attached> {
        disable_autoconf(Path::new(&self.netns), &self.attachment.ifname, &allowed_ips).await;
        let interface = container.interface(&self.attachment.ifname).await?;
        let interface = interface.ok_or_else(|| {
            Code::TryAgain.error("the new interface was deleted at once; start the container again")
        })?;
        self.limit(container, &interface.link).await.map_err(|error| {
            Code::Failed.error(format!(
                "cannot limit the bandwidth: {error}; the kernel needs sch_tbf, sch_ingress, cls_u32, act_mirred and ifb"
            ))
        })?;
        let network = agent.network(&endpoint.network).await?;
        // Call this even without ports: the response waits until egress works, which takes a moment on a new network.
        if network.host || network.egress || !self.ports.is_empty() {
            let path = format!("/v1/endpoints/{}/ports", segment(&endpoint.id));
            let ports = PortsPublish { ports: self.ports.clone(), wait_for_egress: true };
            let IgnoredAny =
                agent.retry(async || agent.client.post(&path, &ports, &[], ATTACH_TIMEOUT).await).await?;
        }
        let gateways = network.gateways.iter().filter_map(|ip| ip.parse().ok()).collect();
        let dns_servers = network.dns_servers(&endpoint).into_iter().map(str::to_owned).collect();
        Ok(Attached { endpoint, interface, gateways, dns_servers })
    }

    async fn limit(&self, container: &Container, link: &Link) -> Result<(), RtnlError> {
        let limits = Limits::new(self.egress, self.ingress, ifb_name(&self.attachment));
        // The record comes first, because the agent writes one for any qdisc that lacks it.
        if let (Some(port), Some(_)) = (link.peer, limits.egress.or(limits.ingress)) {
            Host::open()?.record_limits(port, &limits).await?;
        }
        if let Some(limit) = limits.egress {
            container.limit_egress(link, limit).await?;
        }
        if let Some(limit) = limits.ingress {
            container.limit_ingress(link, &limits.ifb, limit).await?;
        }
        Ok(())
    }

    /// Rolls back. Errors here only go to standard error, because the runtime needs the original error.
    async fn undo(&self, agent: &Agent, container: &Container) {
        if let Err(error) = agent.detach(&self.attachment).await {
            eprintln!("cannot undo {}: {error}", self.attachment);
        }
        for device in [&self.attachment.ifname, &ifb_name(&self.attachment)] {
            if let Err(error) = container.delete(device).await {
                eprintln!("cannot delete {device} in the container: {error}");
            }
        }
        if let Err(error) = container.sync_rules().await {
            eprintln!("cannot update the container's routing rules: {error}");
        }
    }
}

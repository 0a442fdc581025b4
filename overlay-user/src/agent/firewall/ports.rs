//! The host ports that are forwarded to containers and services. A socket reserves each one, so that no process can
//! listen on a port whose packets go elsewhere.
//!
//! The sockets close when the agent exits, but nftables keeps forwarding. A process that binds such a port before the
//! next agent starts gets no external traffic, and `overlay status` reports that.

mod endpoint;
mod request;
mod table;

use std::{
    collections::BTreeMap,
    io, mem,
    net::{Ipv4Addr, SocketAddr},
};

use overlay_host::{firewall::Translation, host_ports::Process};
use overlay_model::{
    cluster::{Cluster, EndpointId, NodePort, PUBLISH_LABEL, Protocol, PublishError, Published},
    problem::{Problem, ProblemCode},
    tables::state::State,
};
use overlay_util::words::quoted;
use rustix::io::Errno;

pub(in crate::agent) use self::endpoint::{local_endpoint, parse_request};
use self::table::{Conflict, PortTable};
pub(super) use self::{
    endpoint::endpoint_ports,
    table::{Destination, HostPort},
};
use crate::agent::{
    edge::{Netfilter, Reserve},
    endpoints::Bindings,
    health::Health,
};

/// The ports that the node itself needs, which cannot be published.
pub(in crate::agent) struct ReservedPorts {
    pub(in crate::agent) vxlan: u16,
    pub(in crate::agent) wireguard: [u16; 2],
    /// See [`Engine::listen_port`](crate::engine::Engine::listen_port).
    pub(in crate::agent) engine: Option<(u16, &'static str)>,
}

impl ReservedPorts {
    /// Each port with its purpose.
    fn all(&self) -> impl Iterator<Item = (NodePort, &'static str)> {
        let udp = |port| NodePort { port, protocol: Protocol::Udp };
        let engine = self.engine.into_iter().flat_map(|(port, user)| {
            [Protocol::Tcp, Protocol::Udp].map(|protocol| (NodePort { port, protocol }, user))
        });
        let wireguard = self.wireguard.map(|port| (udp(port), "WireGuard"));
        [(udp(self.vxlan), "VXLAN")].into_iter().chain(engine).chain(wireguard)
    }

    /// The purpose for which the node itself uses a port.
    fn user(&self, at: NodePort) -> Option<&'static str> {
        self.all().find(|(port, _)| *port == at).map(|(_, user)| user)
    }
}

/// A port that the last sync could not acquire.
struct Blocked {
    to: Destination,
    /// Whether nftables forwards the port anyway.
    is_forwarded: bool,
    conflict: Conflict,
    reason: PublishError,
}

/// Manages the published host ports.
pub(in crate::agent) struct HostPorts {
    table: PortTable,
    blocked: BTreeMap<NodePort, Blocked>,
    reserved: ReservedPorts,
}

impl HostPorts {
    pub(super) fn new(reserved: ReservedPorts, reserve: Reserve) -> Self {
        Self { table: PortTable::new(reserve), blocked: BTreeMap::new(), reserved }
    }

    pub(in crate::agent) fn reserve_for_engine(&mut self, port: Option<(u16, &'static str)>) {
        self.reserved.engine = port;
    }

    pub(super) fn reserved(&self) -> impl Iterator<Item = NodePort> {
        self.reserved.all().map(|(at, _)| at)
    }

    /// Whether a port is forwarded to its destination.
    pub(super) fn is_forwarded(&self, port: &HostPort) -> bool {
        self.table.is_forwarded(port)
    }

    /// Whether any port is forwarded to an endpoint.
    pub(in crate::agent) fn has_any(&self, id: &EndpointId) -> bool {
        self.table.has_any(id)
    }

    /// The ports that stay with another owner.
    pub(in crate::agent) fn taken(&self) -> Vec<NodePort> {
        self.blocked.iter().filter(|(_, blocked)| !blocked.is_forwarded).map(|(at, _)| *at).collect()
    }

    /// Why the last sync could not acquire a port.
    pub(super) fn conflict(&self, at: NodePort) -> Option<&PublishError> {
        self.blocked.get(&at).map(|blocked| &blocked.reason)
    }

    /// Whether a service has a published port that no sync has tried yet, or has given up a blocked one.
    pub(super) fn is_outdated(&self, state: &State) -> bool {
        let ports = state.cluster().map(service_ports).unwrap_or_default();
        ports.iter().any(|port| !self.is_forwarded(port) && self.conflict(port.at).is_none())
            || self.blocked.iter().any(|(at, blocked)| {
                matches!(blocked.to, Destination::Service(_)) && !ports.iter().any(|port| port.at == *at)
            })
    }

    /// Acquires the desired ports, releases the others and reports conflicts. A port that the `previous` table
    /// forwards stays forwarded even if a process has bound it since.
    pub(super) fn sync(
        &mut self,
        previous: Option<&dyn Netfilter>,
        state: &State,
        bindings: &Bindings,
        health: &mut Health,
    ) {
        let Some(cluster) = state.cluster() else { return };
        let (services, endpoints) = (service_ports(cluster), endpoint_ports(cluster, bindings));
        let all = || services.iter().flat_map(|port| port.translations.iter().copied()).collect::<Vec<_>>();
        let inherited =
            previous.and_then(|table| table.installed_translations(&all()).ok()).unwrap_or_default();
        // A container got its port while no service had it, so the container keeps it.
        self.table.retain(services.iter().chain(&endpoints));
        let before = mem::take(&mut self.blocked);
        for port in endpoints.iter().chain(&services) {
            let Err(conflict) = self.acquire(port, bindings) else { continue };
            let keep_forwarding = match (&port.to, &conflict) {
                (_, Conflict::Forwarded(_)) | (Destination::Service(_), Conflict::Reserved(_)) => false,
                (Destination::Endpoint(_), _) => true,
                (Destination::Service(_), _) => port.translations.iter().any(|one| inherited.contains(one)),
            };
            if keep_forwarding {
                self.table.keep(port);
            }
            // Finding the process behind a socket is slow, so reuse the last explanation.
            let known = before.get(&port.at).filter(|before| before.conflict == conflict);
            let reason =
                known.map_or_else(|| explain(port.at, &conflict, state), |known| known.reason.clone());
            let (to, is_forwarded) = (port.to.clone(), self.is_forwarded(port));
            self.blocked.insert(port.at, Blocked { to, is_forwarded, conflict, reason });
        }
        health.update(ProblemCode::PortTaken, self.problem(state));
    }

    /// Assigns a port to its destination, if the port is free.
    pub(super) fn acquire(&mut self, port: &HostPort, bindings: &Bindings) -> Result<(), Conflict> {
        // Podman binds its containers' ports itself, so the agent must not bind the ports of a runtime's attachment.
        let is_attachment = matches!(&port.to, Destination::Endpoint(id) if bindings.is_attachment(id));
        match self.reserved.user(port.at) {
            Some(user) => Err(Conflict::Reserved(user)),
            None if is_attachment || port.is_mesh => self.table.take_unbound(port),
            None => self.table.take(port),
        }
    }

    /// Describes the first blocked port.
    fn problem(&self, state: &State) -> Option<Problem> {
        let (at, Blocked { to, is_forwarded, reason, .. }) = self.blocked.first_key_value()?;
        let effect = if *is_forwarded { "though it is forwarded to" } else { "so it is not forwarded to" };
        let more = match self.blocked.len() {
            1 => String::new(),
            count => format!(" (and {} more)", count - 1),
        };
        let published = state.cluster().and_then(|cluster| cluster.published.get(at));
        let label =
            match published.filter(|published| published.managed && !published.is_mesh() && !is_forwarded) {
                Some(_) => format!(" as its label {PUBLISH_LABEL} requests"),
                None => String::new(),
            };
        let message = format!("{}, {effect} {}{label}{more}", reason.what, describe(to, state));
        Some(Problem::new(ProblemCode::PortTaken, message).with_fix(&reason.remedy))
    }
}

/// Explains a conflict to the user.
pub(super) fn explain(at: NodePort, conflict: &Conflict, state: &State) -> PublishError {
    let (port, other) = (format!("port {at} of this host"), "choose another port".to_owned());
    let (what, remedy) = match conflict {
        Conflict::Forwarded(to) => (format!("{port} is forwarded to {}", describe(to, state)), other),
        Conflict::Reserved(what) => (format!("{port} is taken by {what}"), other),
        Conflict::Listener(inode) => {
            let process = inode.and_then(Process::of).map(|process| process.to_string());
            let process = process.unwrap_or_else(|| {
                format!("another process (ss --all --processes 'sport = :{}' names it)", at.port)
            });
            (format!("{port} is taken by {process}"), format!("stop that, or {other}"))
        }
        Conflict::Bind(Errno::ADDRNOTAVAIL, ip) => (
            format!("{port} cannot be bound to {ip}: the host has no such address"),
            "choose one of the host's addresses, or none".to_owned(),
        ),
        Conflict::Bind(Errno::ACCESS, _) => (
            format!("no permission to take {port}"),
            "give the agent CAP_NET_BIND_SERVICE, or choose a port above 1023".to_owned(),
        ),
        Conflict::Bind(errno, _) => (format!("cannot take {port}: {}", io::Error::from(*errno)), other),
    };
    PublishError { what, remedy }
}

/// Names a destination as users know it.
fn describe(to: &Destination, state: &State) -> String {
    match to {
        Destination::Endpoint(id) => {
            let endpoint = state.cluster().and_then(|cluster| cluster.endpoints.get(id));
            let name = endpoint.and_then(|endpoint| endpoint.name.clone());
            format!("container {}", quoted(&name.unwrap_or_else(|| id.to_string())))
        }
        Destination::Service(id) => format!("service {id}"),
    }
}

/// Where a port is open on loopback. Debian and Ubuntu resolve the hostname to the second. Other addresses
/// stay with their listeners, such as systemd-resolved.
const LOOPBACK: [Ipv4Addr; 2] = [Ipv4Addr::LOCALHOST, Ipv4Addr::new(127, 0, 1, 1)];

/// The rules that open a port of all addresses on loopback too. IPv6 has no `route_localnet`.
pub(super) fn at_loopback(port: Translation) -> impl Iterator<Item = Translation> {
    LOOPBACK
        .into_iter()
        .filter(move |_| port.to.is_ipv4() && port.address.is_none())
        .map(move |ip| Translation { address: Some(ip.into()), ..port })
}

/// The host ports of all published services.
pub(super) fn service_ports(cluster: &Cluster) -> Vec<HostPort> {
    cluster.published.iter().filter_map(|(at, to)| service_port(cluster, *at, to)).collect()
}

/// The host port of a published service. `None` if no VIP of the service can reply to external clients.
pub(super) fn service_port(cluster: &Cluster, at: NodePort, to: &Published) -> Option<HostPort> {
    let network = cluster.networks.get(to.service.network())?;
    let vips = &cluster.services.get(&to.service)?.vips;
    let translations = vips.iter().filter(|vip| network.has_return_path(vip.is_ipv4())).map(|vip| {
        let to = SocketAddr::new(*vip, cluster.vip_port(at, to));
        Translation { protocol: at.protocol, address: None, port: at.port, to, from: None }
    });
    let mut translations: Vec<Translation> = translations.collect();
    if to.is_mesh() || network.forwarding {
        translations.extend(translations.clone().into_iter().flat_map(at_loopback));
    }
    (!translations.is_empty()).then(|| HostPort {
        at,
        to: Destination::Service(to.service.clone()),
        translations,
        is_mesh: to.is_mesh(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent::fixture;

    #[test]
    fn a_service_is_not_published_on_a_port_that_the_node_needs() {
        let dir = tempfile::tempdir().expect("a directory");
        let service = "[[service]]\nnetwork = \"blue\"\nname = \"web\"\nvip = \"10.1.0.100\"\npublish = [\"7946:80\"]\n";
        let (state, mut health) = (fixture::state_with(service), fixture::health());
        let engine = Some((7946, "the engine"));
        let mut ports =
            HostPorts::new(ReservedPorts { vxlan: 4789, wireguard: [51820, 51821], engine }, |_, _| Ok(None));
        assert!(ports.is_outdated(&state));
        ports.sync(None, &state, &Bindings::open(dir.path()), &mut health);
        assert!(!ports.is_outdated(&state));
        assert_eq!(
            health.problem(ProblemCode::PortTaken).expect("reported").message,
            "port 7946/tcp of this host is taken by the engine, so it is not forwarded to service blue.web"
        );
    }
}

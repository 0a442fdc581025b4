//! The host ports that are forwarded to containers and services. A socket reserves each one, so that no process can
//! listen on a port whose packets go elsewhere.
//!
//! The sockets close when the agent exits, but nftables keeps forwarding. A process that binds such a port before the
//! next agent starts gets no external traffic, and `overlay status` reports that.

mod endpoint;
mod request;
mod table;

use std::{collections::BTreeMap, io, mem};

use overlay_host::{firewall::Translation, host_ports::Process};
use overlay_model::{
    cluster::{
        Cluster, Destination, EndpointId, FrontendKind, NodeFrontend, NodePort, PUBLISH_LABEL, Protocol,
        PublishError,
    },
    problem::{Problem, ProblemCode},
    tables::state::State,
};
use overlay_util::words::quoted;
use rustix::io::Errno;

pub(in crate::agent) use self::endpoint::{local_endpoint, parse_request};
use self::table::{Conflict, PortTable};
use crate::agent::{
    broadcasts::{Broadcasts, Target, Unrelayed},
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
    pub(super) fn is_forwarded(&self, port: &NodeFrontend) -> bool {
        port.kind == FrontendKind::NodePort || self.table.is_forwarded(port)
    }

    /// The DNAT rules that a frontend gets on this host.
    pub(super) fn translations(&self, port: &NodeFrontend) -> Vec<Translation> {
        if !self.is_forwarded(port) {
            return Vec::new();
        }
        let loopback = port.loopback_translations().filter(|rule| !self.table.has_server(rule));
        port.translations.iter().copied().chain(loopback).collect()
    }

    /// Whether any port is forwarded to an endpoint.
    pub(in crate::agent) fn has_any(&self, id: &EndpointId) -> bool {
        self.table.has_any(id)
    }

    /// Relays the broadcasts for these UDP ports, and for no others. Returns the first port that gets no proxy.
    pub(in crate::agent) fn relay_broadcasts(
        &mut self,
        targets: &BTreeMap<u16, Target>,
        broadcasts: &Broadcasts,
    ) -> Option<Unrelayed> {
        self.table.relay_broadcasts(targets, broadcasts)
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
        let ports: Vec<_> = state.cluster().into_iter().flat_map(Cluster::published_frontends).collect();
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
        let ports = frontends(cluster, bindings);
        let all = || cluster.published_frontends().flat_map(|port| port.translations).collect::<Vec<_>>();
        let inherited =
            previous.and_then(|table| table.installed_translations(&all()).ok()).unwrap_or_default();
        self.table.retain(ports.iter().rev());
        let before = mem::take(&mut self.blocked);
        for port in &ports {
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
        self.table.forget_sockets();
        health.update(ProblemCode::PortTaken, self.problem(state));
        let mut limits = ports.iter().filter_map(|port| self.limit(port, state));
        health.set(ProblemCode::PortLimited, limits.next().map(|first| first + &and_more(limits.count())));
    }

    /// Assigns a port to its destination, unless it conflicts with another frontend or with a socket of the host.
    pub(super) fn acquire(&mut self, port: &NodeFrontend, bindings: &Bindings) -> Result<(), Conflict> {
        // Podman binds its containers' ports itself, so the agent must not bind the ports of a runtime's attachment.
        let is_attachment = matches!(&port.to, Destination::Endpoint(id) if bindings.is_attachment(id));
        match self.reserved.user(port.at) {
            // The API server allocates these, and kube-proxy reserves none either.
            _ if port.kind == FrontendKind::NodePort => Ok(()),
            Some(user) => Err(Conflict::Reserved(user)),
            None => self.table.take(port, !is_attachment && port.kind != FrontendKind::Mesh),
        }
    }

    /// Names the clients that a frontend does not serve, if there are any.
    fn limit(&self, port: &NodeFrontend, state: &State) -> Option<String> {
        let why = if let Some(rule) = port.loopback_translations().find(|rule| self.table.has_server(rule)) {
            format!("at {} it stays with the server that was listening there", rule.address?)
        } else if port.translations.is_empty() {
            "the container has no address in the family of its host IP".to_owned()
        } else if port.translations.iter().any(|rule| rule.is_loopback() && rule.to.is_ipv6()) {
            "at ::1 it serves only clients that are bound to another address".to_owned()
        } else {
            return None;
        };
        Some(format!(
            "port {} of this host is published for {}, but {why}",
            port.at,
            describe(&port.to, state)
        ))
    }

    /// Describes the first blocked port.
    fn problem(&self, state: &State) -> Option<Problem> {
        let (at, Blocked { to, is_forwarded, reason, .. }) = self.blocked.first_key_value()?;
        let effect = if *is_forwarded { "though it is forwarded to" } else { "so it is not forwarded to" };
        let more = and_more(self.blocked.len() - 1);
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

fn and_more(count: usize) -> String {
    if count == 0 { String::new() } else { format!(" (and {count} more)") }
}

/// All frontends of this node.
pub(super) fn frontends(cluster: &Cluster, bindings: &Bindings) -> Vec<NodeFrontend> {
    cluster.frontends(bindings.forwarded_ports().into_iter().flat_map(|(id, ports)| {
        ports
            .into_iter()
            .filter_map(move |port| cluster.host_port_frontend(id, port, bindings.is_attachment(id)))
    }))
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

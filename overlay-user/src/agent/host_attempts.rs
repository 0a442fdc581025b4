//! Notices that a program on the host connects to a Docker container on another node, which the host cannot reach.
//!
//! A host reaches all containers of a bridge. In a network with a subnet, it needs host access for the remote containers, and that
//! would also open the hosts to the containers. A host also reaches their ports at `localhost`, but a translation of those ports would
//! mislead the clients of a local server that is not running yet. So the agent only notes the connections.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::{Duration, Instant},
};

use overlay_host::firewall::Attempts;
use overlay_model::{
    cluster::NodePort,
    problem::{Problem, ProblemCode},
    tables::state::State,
};
use overlay_util::words::quoted;

use super::{edge::Netfilter, gateway_sources::GatewaySources, health::WatchedCounter};

/// How long a connection is noted.
const LIFETIME: Duration = Duration::from_mins(5);
/// Maximum number of watched ports. Each new connection of the host passes one rule for each.
const MAX_PORTS: usize = 256;

/// The addresses in each network.
type Addresses = BTreeMap<String, BTreeSet<IpAddr>>;

/// What the table counts.
#[derive(Default, PartialEq, Eq)]
struct Watched {
    addresses: Addresses,
    bridges: BTreeSet<String>,
    ports: BTreeSet<NodePort>,
}

#[derive(Default)]
pub(super) struct HostAttempts {
    watched: Watched,
    table: Option<Attempts>,
    networks: BTreeMap<String, WatchedCounter>,
    ports: BTreeMap<NodePort, WatchedCounter>,
}

impl HostAttempts {
    pub(super) fn sync(&mut self, state: &State, sources: &GatewaySources, kernel: &dyn Netfilter) {
        let (ports, first_unwatched) = watched_ports(state.remote_servers().into_keys());
        let desired = Watched {
            addresses: unreachable(state, sources),
            bridges: state.underlay().map_or_default(|underlay| underlay.container_bridges.clone()),
            ports,
        };
        if desired == self.watched {
            return;
        }
        if let Some(first) = first_unwatched.filter(|_| desired.ports != self.watched.ports) {
            tracing::warn!(%first, "status watches the host's connections to only {MAX_PORTS} ports of other hosts");
        }
        // The old table's counts would be lost.
        self.tried_networks();
        self.tried_ports(kernel);
        self.watched = desired;
        let (table, Watched { addresses, bridges, ports }) = (self.table.take(), &self.watched);
        restart(&mut self.networks, addresses.keys().cloned());
        restart(&mut self.ports, ports.iter().copied());
        if !addresses.is_empty() || !ports.is_empty() {
            let table = table.map_or_else(Attempts::open, Ok);
            let installed = table.and_then(|table| table.install(addresses, bridges, ports).map(|()| table));
            self.table = installed
                .inspect_err(|error| tracing::warn!(%error, "cannot count the host's connections"))
                .ok();
        }
    }

    pub(super) fn notes(&mut self, state: &State, kernel: &dyn Netfilter) -> Vec<Problem> {
        let mut notes: Vec<_> = self.tried_networks().iter().map(|network| network_note(network)).collect();
        let ports = self.tried_ports(kernel);
        if !ports.is_empty() {
            let servers = state.remote_servers();
            notes.extend(ports.into_iter().filter_map(|at| {
                let server = servers.get(&at)?;
                Some(port_note(at, &server.compose()?.to_string(), &server.node))
            }));
        }
        notes
    }

    /// Reads the counters, and returns the networks with a recent connection.
    fn tried_networks(&mut self) -> Vec<String> {
        let Some(table) = &self.table else { return Vec::new() };
        let tried = self.networks.iter_mut().filter_map(|(network, counter)| {
            counter.observe(table.count(network).ok()?, Instant::now(), LIFETIME).then(|| network.clone())
        });
        tried.collect()
    }

    /// Reads the counters, and returns the ports with a recent connection and without a server on this host.
    fn tried_ports(&mut self, kernel: &dyn Netfilter) -> Vec<NodePort> {
        let table = self.table.as_ref().filter(|_| !self.ports.is_empty());
        let counts = table.and_then(|table| table.port_counts().ok()).unwrap_or_default();
        let (mut tried, mut listening) = (Vec::new(), None);
        for ((at, counter), count) in self.ports.iter_mut().zip(counts) {
            if !counter.observe(count, Instant::now(), LIFETIME) {
                continue;
            }
            if listening.get_or_insert_with(|| kernel.listening_ports()).contains(at) {
                // That server has accepted the connections.
                *counter = WatchedCounter::default();
                counter.observe(count, Instant::now(), LIFETIME);
            } else {
                tried.push(*at);
            }
        }
        tried
    }
}

/// The ports that the table has room for, and the first of the others.
fn watched_ports(mut sorted: impl Iterator<Item = NodePort>) -> (BTreeSet<NodePort>, Option<NodePort>) {
    (sorted.by_ref().take(MAX_PORTS).collect(), sorted.next())
}

/// Keeps only the counters with these keys, and prepares them for a new table, which counts from 0.
fn restart<K: Ord>(counters: &mut BTreeMap<K, WatchedCounter>, keys: impl Iterator<Item = K>) {
    let kept = keys.map(|key| {
        let mut counter = counters.remove(&key).unwrap_or_default();
        counter.observe(0, Instant::now(), LIFETIME);
        (key, counter)
    });
    *counters = kept.collect();
}

fn network_note(network: &str) -> Problem {
    let message = format!(
        "a program on this host has tried to reach a container of network {} on another host; unlike on a bridge, this host has no access to that container",
        quoted(network)
    );
    let fix = format!("if the program needs that container, run: overlay network update {network} --host");
    Problem::new(ProblemCode::OptionIgnored, message).with_fix(fix)
}

fn port_note(at: NodePort, service: &str, node: &str) -> Problem {
    let message = format!(
        "a program on this host has tried port {at} of this host, but {} publishes that port on {node}",
        quoted(service)
    );
    let fix =
        format!("if the program needs that service, connect to {node}, or run the service on this host");
    Problem::new(ProblemCode::OptionIgnored, message).with_fix(fix)
}

/// The addresses of the remote containers that the host does not reach, in the networks of its Docker containers.
fn unreachable(state: &State, sources: &GatewaySources) -> Addresses {
    let Some(cluster) = state.cluster() else { return Addresses::new() };
    let local: Vec<_> = state.bindings().filter_map(|(id, _)| cluster.endpoints.get(id)).collect();
    let names: BTreeSet<_> =
        local.iter().filter(|it| it.is_dockers()).map(|it| it.network.as_str()).collect();
    // An address of a LAN or of a local container in an overlapping network leads somewhere.
    let own: BTreeSet<_> = local.iter().flat_map(|endpoint| &endpoint.ips).collect();
    let networks = names.into_iter().filter_map(|name| cluster.networks.get(name));
    let closed = networks.filter(|network| !network.host && state.overlapping_lan(network).is_none());
    let addresses = closed.map(|network| {
        let ips = cluster.endpoints_of(&network.name).flat_map(|(_, endpoint)| &endpoint.ips);
        let remote = ips.filter(|ip| !own.contains(ip) && !sources.contains(&network.name, **ip));
        (network.name.clone(), remote.copied().collect::<BTreeSet<_>>())
    });
    addresses.filter(|(_, ips)| !ips.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use overlay_model::cluster::Protocol;

    use super::*;

    #[test]
    fn the_first_port_beyond_the_limit_is_named() {
        let tcp = |port| NodePort { port, protocol: Protocol::Tcp };
        for (count, first_unwatched) in [(256, None), (257, Some(tcp(257)))] {
            let watched = (1..=256).map(tcp).collect();
            assert_eq!(watched_ports((1..=count).map(tcp)), (watched, first_unwatched));
        }
    }
}

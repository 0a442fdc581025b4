//! Notices that a program on the host connects to a Docker container on another node, which the host cannot reach.
//!
//! A host reaches all containers of a bridge. In a network with a subnet, it needs host access for the remote containers, and that
//! would also open the hosts to the containers. So the agent only notes the connections.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::{Duration, Instant},
};

use overlay_host::firewall::Attempts;
use overlay_model::{
    problem::{Problem, ProblemCode},
    tables::state::State,
};
use overlay_util::words::quoted;

use super::{gateway_sources::GatewaySources, health::WatchedCounter};

/// How long a connection is noted.
const LIFETIME: Duration = Duration::from_mins(5);

/// The addresses in each network.
type Addresses = BTreeMap<String, BTreeSet<IpAddr>>;

#[derive(Default)]
pub(super) struct HostAttempts {
    /// The addresses and the host's bridges of the last sync.
    watched: (Addresses, BTreeSet<String>),
    table: Option<Attempts>,
    counters: BTreeMap<String, WatchedCounter>,
}

impl HostAttempts {
    pub(super) fn sync(&mut self, state: &State, sources: &GatewaySources) {
        let bridges = state.underlay().map_or_default(|underlay| underlay.container_bridges.clone());
        let desired = (unreachable(state, sources), bridges);
        if desired == self.watched {
            return;
        }
        // A new table counts from 0.
        self.tried_networks();
        self.watched = desired;
        let table = self.table.take();
        let (addresses, bridges) = &self.watched;
        self.counters.retain(|network, _| addresses.contains_key(network));
        for network in addresses.keys() {
            self.counters.entry(network.clone()).or_default().observe(0, Instant::now(), LIFETIME);
        }
        if !addresses.is_empty() {
            let table = table.map_or_else(Attempts::open, Ok);
            let installed = table.and_then(|table| table.install(addresses, bridges).map(|()| table));
            self.table = installed
                .inspect_err(|error| tracing::warn!(%error, "cannot count the host's connections"))
                .ok();
        }
    }

    pub(super) fn notes(&mut self) -> Vec<Problem> {
        let note = |network: String| {
            let message = format!(
                "a program on this host has tried to reach a container of network {} on another host; unlike on a bridge, this host has no access to that container",
                quoted(&network)
            );
            let fix =
                format!("if the program needs that container, run: overlay network update {network} --host");
            Problem::new(ProblemCode::OptionIgnored, message).with_fix(fix)
        };
        self.tried_networks().into_iter().map(note).collect()
    }

    /// Reads the counters, and returns the networks with a recent connection.
    fn tried_networks(&mut self) -> Vec<String> {
        let Some(table) = &self.table else { return Vec::new() };
        let tried = self.counters.iter_mut().filter_map(|(network, counter)| {
            counter.observe(table.count(network).ok()?, Instant::now(), LIFETIME).then(|| network.clone())
        });
        tried.collect()
    }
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

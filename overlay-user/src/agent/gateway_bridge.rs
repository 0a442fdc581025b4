//! The containers whose egress and published ports use Docker's gateway bridge, because their network was given only a subnet.
//!
//! That traffic uses `eth1`, while software that was written for Docker's bridge expects it on `eth0`.

mod ipv6;
mod routes;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use ipnet::Ipv4Net;
use overlay_dns::Sandbox;
use overlay_host::{
    firewall::{BridgedGateway, BridgedMulticast, BridgedPaths, BridgedPorts, GATEWAY_BRIDGE, Unmasqueraded},
    netns,
};
use overlay_model::{
    cluster::{Cluster, Endpoint, EndpointId, Network, NodePort},
    problem::{Problem, ProblemCode},
    tables::state::State,
};
use overlay_util::words::quoted;

pub(super) use self::routes::{bridged_addresses, unrouted_note};
use super::{edge::HostNetwork, endpoints::Bindings, health::WatchedCounter, host_routes::HostRoutes};

/// How long a note stays after its counter was found to have risen.
const LIFETIME: Duration = Duration::from_mins(5);
/// Each new container takes a helper process, for which the agent waits.
const MAX_NEW_CONTAINERS: usize = 4;

struct Container {
    endpoint: EndpointId,
    ports: BridgedPorts,
    unanswered_queries: WatchedCounter,
    gateway: BridgedGateway,
    /// `None` until the table is installed.
    installed: Option<BridgedPaths>,
    forwarded: Unmasqueraded,
    unmasqueraded: WatchedCounter,
    multicast: BridgedMulticast,
    lost_multicast: WatchedCounter,
}

#[derive(Default)]
pub(super) struct GatewayBridge {
    /// By the paths of their namespaces. `None` stands for a container whose tables could not be installed.
    containers: BTreeMap<PathBuf, Option<Container>>,
    /// The published ports that are not installed yet. Docker may create the namespace and the bridge later.
    pending: BTreeMap<EndpointId, BTreeSet<NodePort>>,
    /// Why the published ports of a container could not be installed.
    failures: BTreeMap<EndpointId, String>,
    pub(super) ipv6_note: Option<String>,
}

impl GatewayBridge {
    pub(super) fn add_ports(&mut self, id: EndpointId, ports: BTreeSet<NodePort>) {
        self.pending.insert(id, ports);
    }

    pub(super) async fn sync(
        &mut self,
        mut sandboxes: BTreeMap<PathBuf, Sandbox>,
        bindings: &Bindings,
        state: &State,
        routes: &HostRoutes,
        host: &dyn HostNetwork,
    ) {
        self.ipv6_note = ipv6::note(state, host).await;
        self.containers.retain(|path, _| sandboxes.contains_key(path));
        self.pending.retain(|id, _| bindings.get(id).is_some());
        self.failures.retain(|id, _| bindings.get(id).is_some());
        sandboxes.retain(|path, sandbox| {
            let is_outdated = |it: &Container| it.installed != Some(paths(sandbox, state, routes));
            let is_due = self.containers.get(path).is_none_or(|it| it.as_ref().is_some_and(is_outdated))
                || endpoints(sandbox).any(|id| self.pending.contains_key(&id));
            // Docker creates an empty file, and then mounts the namespace on it.
            is_due && !sandbox.only_adding.is_empty() && netns::exists(path)
        });
        if sandboxes.is_empty() {
            return;
        }
        let Some(bridge) = bridge_address(host).await else { return };
        for (path, sandbox) in sandboxes.into_iter().take(MAX_NEW_CONTAINERS) {
            let pending: BTreeMap<_, _> =
                endpoints(&sandbox).filter_map(|id| self.pending.remove_entry(&id)).collect();
            let ports = pending.values().flatten().copied().collect();
            if let Err(error) = self.install(&path, &sandbox, bridge, &ports, state, routes).await {
                tracing::warn!(path = %path.display(), %error, "cannot install the tables in a container");
                self.failures.extend(pending.into_keys().map(|id| (id, error.to_string())));
            } else if !ports.is_empty() {
                endpoints(&sandbox).for_each(|id| _ = self.failures.remove(&id));
            }
        }
    }

    async fn install(
        &mut self,
        path: &Path,
        sandbox: &Sandbox,
        bridge: Ipv4Net,
        ports: &BTreeSet<NodePort>,
        state: &State,
        routes: &HostRoutes,
    ) -> anyhow::Result<()> {
        let container = self.containers.entry(path.to_owned()).or_default();
        if let (None, Some(endpoint)) = (&container, endpoints(sandbox).next()) {
            *container = Some(Container::open(endpoint, path, bridge).await?);
        }
        let Some(container) = container else { return Ok(()) };
        // A failure is not repeated. `status` then notes the packets that the gateway refuses.
        let installed = container.installed.insert(paths(sandbox, state, routes));
        if let Err(error) = container.gateway.install(installed, bridge.addr()) {
            tracing::warn!(path = %path.display(), %error, "the gateway of a container does not lead to the host");
        }
        if !ports.is_empty() {
            let known = endpoints(sandbox).filter_map(|id| state.cluster()?.endpoints.get(&id));
            let addresses: Vec<_> = known.flat_map(|endpoint| &endpoint.ips).filter_map(ipv4).collect();
            container.ports.install(bridge, ports, &addresses)?;
        }
        Ok(())
    }

    /// The containers whose published ports are not redirected to `eth0`.
    pub(super) fn port_notes(&self, state: &State) -> impl Iterator<Item = Problem> {
        self.failures.iter().filter_map(|(id, error)| {
            let message = format!(
                "the published ports of {} reach no server that listens only on eth0: cannot install an nftables table in the container: {error}",
                container_name(id, state)?
            );
            let fix = "load the kernel module nft_socket, and restart the container; or create its network again with `driver_opts: { publish: \"true\" }`";
            Some(Problem::new(ProblemCode::PortLimited, message).with_fix(fix))
        })
    }

    /// A VPN server masquerades on `eth0`, so no reply returns to its clients.
    pub(super) fn unmasqueraded_notes(&mut self, state: &State) -> Vec<String> {
        let names = self.names(state, |it| Some((it.forwarded.count().ok()?, &mut it.unmasqueraded)));
        let note = |name| {
            format!(
                "container {name} forwards connections to {GATEWAY_BRIDGE} without masquerading them: its default route does not use eth0"
            )
        };
        names.into_iter().map(note).collect()
    }

    pub(super) fn dns_notes(&mut self, state: &State) -> Vec<String> {
        let names =
            self.names(state, |it| Some((it.ports.unanswered_queries().ok()?, &mut it.unanswered_queries)));
        let note = |name| {
            format!(
                "container {name} has answered no query at its published DNS port: Docker forwards the port through {GATEWAY_BRIDGE}, and not to eth0"
            )
        };
        names.into_iter().map(note).collect()
    }

    /// A socket joins a group on the interface that has the route at that moment, and Docker adds the bridge's default route just
    /// before the container starts. So a route from the agent would come too late.
    pub(super) fn multicast_notes(&mut self, state: &State) -> impl Iterator<Item = Problem> + use<> {
        let names = self.names(state, |it| Some((it.multicast.count().ok()?, &mut it.lost_multicast)));
        names.into_iter().map(|name| {
            let message = format!(
                "container {name} uses multicast on {GATEWAY_BRIDGE}, where it reaches no other container: its default route does not use eth0"
            );
            let fix = "if containers must find each other by multicast, create their network again with `driver_opts: { publish: \"true\" }`";
            Problem::new(ProblemCode::OptionIgnored, message).with_fix(fix)
        })
    }

    /// The quoted names of the containers whose counter has risen recently.
    fn names(
        &mut self,
        state: &State,
        counter: fn(&mut Container) -> Option<(u64, &mut WatchedCounter)>,
    ) -> Vec<String> {
        let name = |container: &mut Container| {
            let (count, watched) = counter(container)?;
            if !watched.observe(count, Instant::now(), LIFETIME) || count == 0 {
                return None;
            }
            container_name(&container.endpoint, state)
        };
        self.containers.values_mut().flatten().filter_map(name).collect()
    }
}

impl Container {
    async fn open(endpoint: EndpointId, path: &Path, bridge: Ipv4Net) -> anyhow::Result<Self> {
        let socket = netns::netfilter_via_helper(path).await?;
        let from_zero = || {
            let mut counter = WatchedCounter::default();
            counter.observe(0, Instant::now(), LIFETIME);
            counter
        };
        Ok(Self {
            endpoint,
            ports: BridgedPorts::open(socket.try_clone()?),
            unanswered_queries: from_zero(),
            gateway: BridgedGateway::open(socket.try_clone()?),
            installed: None,
            multicast: BridgedMulticast::install(socket.try_clone()?, bridge)?,
            lost_multicast: from_zero(),
            forwarded: Unmasqueraded::install(socket, bridge.addr())?,
            unmasqueraded: from_zero(),
        })
    }
}

/// Whether Docker has attached the container of an endpoint to the bridge.
pub(super) fn uses_bridge(endpoint: &Endpoint) -> bool {
    endpoint.bypasses.iter().any(|bypass| bypass.network == GATEWAY_BRIDGE)
}

/// The quoted name of an endpoint's container.
pub(super) fn container_name(id: &EndpointId, state: &State) -> Option<String> {
    let name = state.cluster()?.endpoints.get(id)?.name.clone();
    Some(quoted(&name.unwrap_or_else(|| id.to_string())))
}

fn endpoints(sandbox: &Sandbox) -> impl Iterator<Item = EndpointId> {
    sandbox.endpoints.iter().filter_map(|id| id.parse().ok())
}

/// A container's endpoints in the networks that were given only a subnet. An internal network is closed to the host, and a
/// network with egress has its own interface on the host.
fn bridged_endpoints<'c>(
    sandbox: &Sandbox,
    cluster: &'c Cluster,
) -> impl Iterator<Item = (&'c Endpoint, &'c Network)> {
    let ids = endpoints(sandbox).filter(|id| sandbox.only_adding.contains(&id.to_string()));
    let known = ids.filter_map(|id| cluster.endpoints.get(&id).zip(cluster.networks.get(id.network())));
    known.filter(|(_, network)| !(network.internal || network.egress))
}

fn paths(sandbox: &Sandbox, state: &State, routes: &HostRoutes) -> BridgedPaths {
    let mut paths = BridgedPaths::default();
    for (endpoint, network) in state.cluster().into_iter().flat_map(|it| bridged_endpoints(sandbox, it)) {
        let gateways = || network.gateways.iter().filter_map(ipv4);
        paths.gateways.extend(gateways());
        paths.routed.extend(endpoint.ips.iter().filter(|ip| routes.is_bridged(**ip)).filter_map(ipv4));
        paths.gateway_of.extend(endpoint.ips.iter().filter_map(|ip| ipv4(ip).zip(gateways().next())));
        paths.is_dual_stack |= endpoint.ips.iter().any(IpAddr::is_ipv6);
    }
    paths
}

const fn ipv4(ip: &IpAddr) -> Option<Ipv4Addr> {
    if let IpAddr::V4(ip) = ip { Some(*ip) } else { None }
}

/// The host's address on the bridge, with the prefix length of the bridge's subnet.
async fn bridge_address(host: &dyn HostNetwork) -> Option<Ipv4Net> {
    host.ipv4_address(host.device_index(GATEWAY_BRIDGE)?).await.ok()?
}

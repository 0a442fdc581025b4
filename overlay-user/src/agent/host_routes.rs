//! The host's routes to remote pod CIDRs, to VIPs, to aliases and through Docker's gateway bridge, those of networks with
//! `endpoint_routes`, and those that `large_datagrams` and `redirects` need.
//!
//! The route to a deleted VIP is *retired*: it stays for as long as the host has TCP connections through it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    ops::ControlFlow,
    time::{Duration, Instant},
};

use ipnet::IpNet;
use overlay_bpf::ConnectionTable;
use overlay_common::header::protocol;
use overlay_host::{
    firewall::{GATEWAY_BRIDGE, Rerouting},
    netlink::{
        host_routes::{HostRoute, RouteOptions, Routes},
        socket::Verb,
    },
};
use overlay_model::{
    cluster::{Cluster, Network, PodCidrs},
    datapath::connections::State as ConnectionState,
    problem::ProblemCode,
    tables::{Ifindex, state::State},
};
use tokio::task::{JoinHandle, spawn_blocking};

use super::{
    edge::HostNetwork,
    endpoints::Bindings,
    health::Health,
    reconciler::{Conflict, Findings},
    underlay::tunnelled,
};

/// A shorter prefix is part of a default route, such as the 0.0.0.0/1 of a VPN.
pub(super) const MIN_PREFIX_LENGTH: u8 = 8;
/// The least time between two scans of the connection table.
const SCAN_INTERVAL: Duration = Duration::from_mins(1);

/// What other managers need of the routes through the host's interfaces.
pub(super) struct Needs {
    /// Routes with an MTU of their own. Traffic flows without them too, so a failure to add one is no problem.
    pub(super) mtus: Vec<(HostRoute, u16)>,
    /// The devices whose IPv4 routes must have global scope, by network.
    pub(super) global: BTreeMap<String, Ifindex>,
}

/// Manages the routes.
#[derive(Default)]
pub(super) struct HostRoutes {
    /// The routes assumed to be in the kernel. `None` while none is needed, or if they could not be read.
    installed: Option<Routes>,
    /// The remote pod CIDRs to which another network plugin has a route; `None` if they must be read again.
    contested: Option<BTreeSet<IpNet>>,
    /// The routes to the aliases of other nodes. Packets from those enter the host's stack on the underlay device, where
    /// `rp_filter` needs a route back.
    aliases: BTreeSet<HostRoute>,
    /// Whether the routes of a former agent have been replaced.
    has_listed: bool,
    /// The routes to containers through Docker's gateway bridge.
    bridged: BTreeSet<HostRoute>,
    /// The destinations of the retired routes.
    retired: BTreeSet<IpNet>,
    /// The scan that finds the retired routes without connections.
    scan: Option<JoinHandle<BTreeSet<IpNet>>>,
    last_scan: Option<Instant>,
}

impl HostRoutes {
    pub(super) fn is_synced(&self) -> bool {
        self.installed.is_some()
    }

    /// Updates the routes to the aliases for the next sync.
    pub(super) fn update_aliases(&mut self, state: &State) {
        let Some(underlay) = state.underlay() else { return };
        let aliases = state.nat_peers(underlay.vteps).filter_map(|node| tunnelled(underlay, state, node));
        self.aliases = aliases.map(|alias| HostRoute::on_link(alias.into(), underlay.ifindex)).collect();
    }

    /// Updates the routes through Docker's gateway bridge for the next sync. Such a route must not hide a node, nor an address
    /// to which the host already has a route.
    pub(super) async fn update_bridged(
        &mut self,
        mut ips: BTreeSet<IpAddr>,
        cluster: &Cluster,
        host: &dyn HostNetwork,
    ) {
        let bridge = ips.first().and_then(|_| host.device_index(GATEWAY_BRIDGE));
        let Some(bridge) = bridge else { return self.bridged.clear() };
        for node in cluster.nodes.values() {
            node.vteps.iter().chain(node.addresses.iter().copied()).for_each(|ip| _ = ips.remove(&ip));
        }
        let desired: BTreeSet<_> = ips.into_iter().map(|ip| HostRoute::on_link(ip.into(), bridge)).collect();
        self.bridged.retain(|route| desired.contains(route));
        let new = &desired - &self.bridged;
        if new.is_empty() {
            return;
        }
        // The next sync tries again.
        let Ok(mut routed) = host.routed_prefixes() else { return };
        routed.retain(|prefix| prefix.prefix_len() >= MIN_PREFIX_LENGTH);
        for route in new.into_iter().filter(|route| !routed.iter().any(|prefix| prefix.contains(&route.to))) {
            // An earlier container may have had the address, with another MAC address on the bridge.
            if let Err(error) = host.delete_neighbour(bridge, route.to.addr()).await {
                tracing::warn!(address = %route.to.addr(), %error, "cannot delete a stale neighbour entry");
            }
            self.bridged.insert(route);
        }
    }

    /// Whether the host has a route to a container's address through Docker's gateway bridge.
    pub(super) fn is_bridged(&self, ip: IpAddr) -> bool {
        self.bridged.iter().any(|route| route.to.addr() == ip)
    }

    /// Installs the routes of a node without pods if they changed.
    pub(super) async fn sync_endpoints(
        &mut self,
        needs: Needs,
        state: &State,
        bindings: &Bindings,
        host: &dyn HostNetwork,
        health: &mut Health,
    ) {
        let Some(cluster) = state.cluster() else { return };
        let networks = cluster.networks.values().filter(|network| network.endpoint_routes);
        let mut fixed = &self.aliases | &self.bridged;
        fixed.extend(needs.global.iter().flat_map(|(network, device)| halves(network, *device, cluster)));
        let is_idle = fixed.is_empty() && needs.mtus.is_empty() && networks.clone().next().is_none();
        // A host that needs no route does not list them. A former agent may have left some on Docker's bridge or on our interfaces.
        let may_have_stale = !self.has_listed
            && (bindings.of_host().next().is_some() || host.device_index(GATEWAY_BRIDGE).is_some());
        if self.installed.is_none() && is_idle && !may_have_stale {
            return health.clear(ProblemCode::HostRoute);
        }
        let routes = networks.filter_map(|network| {
            let device = interface(&network.name, bindings, host)?;
            Some(
                destinations(network, cluster, state)
                    .into_iter()
                    .map(move |to| HostRoute::on_link(to, device)),
            )
        });
        let required: BTreeSet<HostRoute> = routes.flatten().chain(fixed).collect();
        let mut desired = without_options(&required);
        for (route, mtu) in needs.mtus {
            desired.entry(route).or_default().mtu = Some(mtu);
        }
        for (route, options) in &mut desired {
            options.is_global =
                route.to.addr().is_ipv4() && needs.global.values().any(|device| *device == route.device);
        }
        let result = self.replace(&desired, &required, host).await;
        self.has_listed |= result.is_ok();
        self.installed.take_if(|_| is_idle && result.is_ok());
        health.set(ProblemCode::HostRoute, result.err());
    }

    /// Installs the routes of the pod network if they changed.
    pub(super) async fn sync_pods(
        &mut self,
        network: &str,
        state: &State,
        bindings: &Bindings,
        host: &dyn HostNetwork,
        health: &mut Health,
    ) {
        let Some(device) = interface(network, bindings, host) else { return };
        let Some(cluster) = state.cluster() else { return };
        let Some(cidrs) = cluster.pod_cidrs.get(network) else { return };
        let mut desired =
            desired(cluster, cidrs, self.contested.get_or_insert_with(|| contested(cidrs, host)), device);
        if self.installed.is_none() {
            self.installed = host.host_routes().await.ok();
        }
        let unused = match self.scan.take_if(|scan| scan.is_finished()) {
            Some(scan) => scan.await.unwrap_or_default(),
            None => BTreeSet::new(),
        };
        let current: BTreeSet<IpNet> = desired.iter().map(|route| route.to).collect();
        let is_retired = |route: &&HostRoute| {
            let is_vip = route.to.prefix_len() == route.to.max_prefix_len();
            is_vip && route.device == device && !current.contains(&route.to) && !unused.contains(&route.to)
        };
        let retired: Vec<HostRoute> =
            self.installed.iter().flat_map(Routes::keys).filter(is_retired).copied().collect();
        self.retired = retired.iter().map(|route| route.to).collect();
        desired.extend(retired);
        desired.extend(&self.aliases);
        let _rerouting = self.start_rerouting(&desired, host);
        health.set(
            ProblemCode::HostRoute,
            self.replace(&without_options(&desired), &desired, host).await.err(),
        );
    }

    /// Prepares the connections that new routes take from another network plugin's device.
    fn start_rerouting(&self, desired: &BTreeSet<HostRoute>, host: &dyn HostNetwork) -> Option<Rerouting> {
        let contested = self.contested.as_ref().filter(|contested| !contested.is_empty())?;
        let installed = self.installed.as_ref()?;
        let new = desired.iter().filter(|route| !installed.contains_key(route)).map(|route| route.to);
        let taken: Vec<IpNet> =
            new.filter(|half| half.supernet().is_some_and(|whole| contested.contains(&whole))).collect();
        let started = (!taken.is_empty()).then(|| host.start_rerouting(&taken))?;
        started.inspect_err(|error| tracing::warn!(%error, "cannot keep the masqueraded connections")).ok()
    }

    /// Starts to look for retired routes without connections, if that is due. A later `sync` deletes them.
    pub(super) fn scan_retired(&mut self, table: ConnectionTable) {
        if self.retired.is_empty() || self.last_scan.is_some_and(|last| last.elapsed() < SCAN_INTERVAL) {
            return;
        }
        let mut unused = self.retired.clone();
        self.last_scan = Some(Instant::now());
        self.scan = Some(spawn_blocking(move || {
            let scanned = table.for_each(|connection| {
                if connection.protocol == protocol::TCP && connection.state != ConnectionState::Closed {
                    unused.remove(&connection.original[1].ip().into());
                }
                if unused.is_empty() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            });
            scanned.map_or_else(|_| BTreeSet::new(), |()| unused)
        }));
    }

    /// Reads the routes back from the kernel, so that the next `sync` repairs them.
    pub(super) async fn audit(&mut self, host: &dyn HostNetwork, findings: &mut Findings, health: &Health) {
        self.contested = None;
        let Some(expected) = self.installed.take() else { return };
        self.installed = host.host_routes().await.ok();
        if health.problem(ProblemCode::HostRoute).is_none()
            && let Some(lost) = self
                .installed
                .as_ref()
                .and_then(|found| expected.keys().find(|route| !found.contains_key(route)))
        {
            findings.repaired_device("route", Conflict::new(&lost.to.to_string(), "deleted"));
        }
    }

    /// Adds routes before it deletes others, so that no address is ever without one. Returns the first error, except for a route
    /// that is not `required`.
    async fn replace(
        &mut self,
        desired: &Routes,
        required: &BTreeSet<HostRoute>,
        host: &dyn HostNetwork,
    ) -> Result<(), String> {
        let mut installed = match self.installed.take() {
            Some(known) => known,
            None => host.host_routes().await.map_err(|error| format!("cannot list the routes: {error}"))?,
        };
        let mut result = Ok(());
        for (&route, &options) in desired {
            let verb = match installed.get(&route) {
                Some(known) if *known == options => continue,
                Some(_) => Verb::Replace,
                None => Verb::Create,
            };
            match host.put_route(route, options, verb).await {
                Ok(()) => _ = installed.insert(route, options),
                Err(error) if !required.contains(&route) => {
                    tracing::debug!(to = %route.to, %error, "no route with an MTU");
                }
                Err(error) => {
                    result =
                        result.and(Err(format!("cannot add this host's route to {}: {error}", route.to)));
                }
            }
        }
        let stale: Vec<_> = installed.keys().copied().filter(|route| !desired.contains_key(route)).collect();
        for route in stale {
            match host.delete_route(route).await {
                Ok(()) => _ = installed.remove(&route),
                Err(error) => {
                    result = result.and(Err(format!("cannot delete the route to {}: {error}", route.to)));
                }
            }
        }
        self.installed = Some(installed);
        result
    }
}

/// The host's interface in a network.
pub(super) fn interface(network: &str, bindings: &Bindings, host: &dyn HostNetwork) -> Option<Ifindex> {
    let (_, binding) = bindings.of_host().find(|(id, _)| id.network() == network)?;
    host.device_index(&binding.ifname)
}

fn without_options(routes: &BTreeSet<HostRoute>) -> Routes {
    routes.iter().map(|route| (*route, RouteOptions::default())).collect()
}

/// A route for each half of a network's IPv4 subnets. They win over the subnets' own routes, which must keep their link scope: the
/// kernel accepts only such a route to the gateway of another route.
fn halves(network: &str, device: Ifindex, cluster: &Cluster) -> impl Iterator<Item = HostRoute> {
    let subnets =
        cluster.networks.get(network).filter(|it| !it.endpoint_routes).into_iter().flat_map(|it| &it.subnets);
    let halves = subnets.filter(|subnet| subnet.addr().is_ipv4()).flat_map(halves_of);
    halves.map(move |half| HostRoute::on_link(half, device))
}

fn halves_of(subnet: &IpNet) -> impl Iterator<Item = IpNet> + use<> {
    subnet.subnets(subnet.prefix_len() + 1).into_iter().flatten()
}

/// What the host must reach in a network with `endpoint_routes`.
fn destinations(network: &Network, cluster: &Cluster, state: &State) -> Vec<IpNet> {
    if network.host {
        return network.subnets.clone();
    }
    let endpoints = cluster.endpoints_of(&network.name).map(|(_, endpoint)| endpoint);
    let local = endpoints.filter(|endpoint| endpoint.node == state.node_name() && !endpoint.is_host());
    let containers = local.flat_map(|endpoint| {
        let is_inside = |prefix: &IpNet| network.subnets.iter().any(|subnet| subnet.contains(prefix));
        let floating = endpoint.allowed_ips.iter().copied().filter(is_inside);
        endpoint.ips.iter().copied().map(IpNet::from).chain(floating)
    });
    let published = cluster.published.values().filter(|to| to.service.network() == network.name);
    let vips = published.filter_map(|to| cluster.services.get(&to.service)).flat_map(|service| &service.vips);
    containers.chain(vips.copied().map(IpNet::from)).collect()
}

fn contested(cidrs: &PodCidrs, host: &dyn HostNetwork) -> BTreeSet<IpNet> {
    let remote: BTreeSet<IpNet> =
        cidrs.others().map(|(subnet, ..)| subnet).chain(cidrs.unmigrated.clone()).collect();
    let routes = host.foreign_routes().inspect_err(|error| tracing::warn!(%error, "cannot list the routes"));
    routes.into_iter().flatten().map(|route| route.to).filter(|to| remote.contains(to)).collect()
}

/// The desired routes. Adjacent pod CIDRs are aggregated, so even a large cluster needs few.
///
/// A contested one gets a route for each half. These win over the other plugin's route, which stays for the way back.
fn desired(
    cluster: &Cluster,
    cidrs: &PodCidrs,
    contested: &BTreeSet<IpNet>,
    device: Ifindex,
) -> BTreeSet<HostRoute> {
    let (split, whole): (Vec<_>, Vec<_>) =
        cidrs.others().map(|(subnet, ..)| subnet).partition(|subnet| contested.contains(subnet));
    let mut all = IpNet::aggregate(&whole);
    all.extend(split.iter().flat_map(halves_of));
    all.extend(cluster.services.values().flat_map(|service| &service.vips).map(|vip| IpNet::from(*vip)));
    let gateways = cidrs.own().gateways();
    let via = |to: IpNet| gateways.iter().copied().find(|ip| ip.is_ipv4() == to.addr().is_ipv4());
    all.into_iter().filter_map(|to| Some(HostRoute { to, via: via(to)?, device })).collect()
}

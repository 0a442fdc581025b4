//! The host firewall: the nftables table for host access, egress and published ports.
//!
//! The datapath allows egress through the host only while this table is installed.
//!
//! `Cluster::frontends` lists a node's frontends of all kinds. `agent/firewall/ports.rs` decides their conflicts, and
//! the nftables rules and the map `PUBLISHED` are derived from them. `host/src/firewall/index.rs` turns similar rules
//! into sets and maps, so that no chain grows.
//!
//! 1. Our nftables table (`host/src/firewall`) translates the port to the service's VIP and marks the packet. The
//!    ingress host forwards it to its own interface in the network, `ov-VNI`.
//! 2. `from_container` on that interface accepts an external source address only with the mark (`spoofed_ip`), and
//!    balances the flow like any other. The mark also says which kind of client it is, which selects the backend set.
//! 3. On delivery, the backend's node tracks the connection with the MAC address of the ingress host. If another
//!    ingress host has brought the same tuple, it changes the source port.
//! 4. The backend replies through its gateway, which finds that connection and sends the reply to the ingress host.
//!    There the table and then netfilter reverse the translations.
//!
//! A container's connection to a published port or a host port is translated at its own port instead
//! (`service/published.rs`), so that policies see both ends.

mod blocked;
mod drops;
mod forwarding;
mod install;
mod missed;
pub(super) mod ports;
mod rules;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use overlay_api::server::{ApiError, ApiResult};
use overlay_common::DropReason;
use overlay_host::firewall::{self, ConnectionCounters, GatewaySource, NoTransit, Rules, Translation};
use overlay_model::{
    cluster::{Cluster, Network, NodeKind, NodePort, Published},
    config::{Config, EgressSection, FirewallSection},
    problem::ProblemCode,
    tables::{PublishedPorts, state::State},
};
use overlay_util::words::quoted;

pub(super) use self::forwarding::check_forwarding;
use self::{
    blocked::{ForwardMonitor, is_intended},
    ports::{HostPorts, ReservedPorts},
};
use super::{edge::Netfilter, endpoints::Bindings, health::Health, ipv6_ports::Ipv6Ports};

/// Manages the table `inet overlay`.
pub(super) struct Firewall {
    config: FirewallSection,
    egress_config: EgressSection,
    vxlan_port: u16,
    metrics_port: Option<u16>,
    /// Whether the programs balance published ports, in XDP or in TC.
    is_bypassed: bool,
    /// The rules of the last attempt to install the table. `None` before the first.
    applied: Option<Rules>,
    /// Their DNAT rules, for lookups.
    translations: BTreeSet<Translation>,
    /// The entries that the programs get for them.
    balanced: PublishedPorts,
    gateway_sources: Vec<GatewaySource>,
    /// See `Table::has_redirect_address`.
    has_redirect_address: bool,
    /// Whether one of those two has changed since the last attempt to install the table.
    has_new_extras: bool,
    /// The nftables generation at which the table was last found to match `applied`.
    verified_generation: Option<u32>,
    /// Whether `ensure` must run although the desired rules may be the same.
    is_invalid: bool,
    /// The families that the host forwards only for us, as of the last `ensure`.
    no_transit: Vec<NoTransit>,
    pub(super) kernel: Box<dyn Netfilter>,
    monitor: ForwardMonitor,
    /// The nftables generation at the last `check_forwarded`.
    monitored_generation: Option<u32>,
    ports: HostPorts,
    /// Whether the kernel has the modules for logging drops, as far as is known.
    logs_drops: bool,
    drops: drops::DropTotals,
    missed: missed::MissedMonitor,
}

impl Firewall {
    pub(super) fn new(config: &Config, reserved: ReservedPorts, kernel: Box<dyn Netfilter>) -> Self {
        Self {
            config: config.firewall,
            egress_config: config.egress.clone(),
            vxlan_port: reserved.vxlan,
            metrics_port: config.metrics.listen.map(|address| address.port()),
            is_bypassed: config.node.xdp_load_balancing || config.node.tc_load_balancing,
            applied: None,
            balanced: PublishedPorts::new(),
            translations: BTreeSet::new(),
            gateway_sources: Vec::new(),
            has_redirect_address: false,
            has_new_extras: false,
            verified_generation: None,
            is_invalid: false,
            no_transit: Vec::new(),

            monitor: ForwardMonitor::default(),
            monitored_generation: None,
            ports: HostPorts::new(reserved, kernel.reserve()),
            kernel,
            logs_drops: true,
            drops: drops::DropTotals::default(),
            missed: missed::MissedMonitor::default(),
        }
    }

    pub(super) fn ports_mut(&mut self) -> &mut HostPorts {
        &mut self.ports
    }

    /// Whether `ensure` has run with a known cluster.
    pub(super) fn is_applied(&self) -> bool {
        self.applied.is_some()
    }

    /// Makes the rules count as outdated, so that they are compared with the kernel.
    pub(super) const fn invalidate(&mut self) {
        self.is_invalid = true;
    }

    /// Keeps egress and the ports of XDP open if the previous agent left its table. The first sync would otherwise close
    /// them until `ensure`.
    pub(super) fn restore(&self, state: &mut State, xdp_ports: &PublishedPorts) {
        if matches!(self.kernel.installed(), Ok(Some(_))) {
            state.set_egress_families(forwarding::enabled(&*self.kernel));
            if self.is_bypassed {
                state.set_xdp_ports(xdp_ports.clone());
            }
        }
    }

    /// Whether there are rules, and the ruleset has changed since they were last verified.
    pub(super) fn needs_check(&self) -> bool {
        self.applied.as_ref().is_some_and(|rules| *rules != Rules::default())
            && self
                .verified_generation
                .is_some_and(|verified| self.kernel.generation().ok() != Some(Some(verified)))
    }

    /// Reads the counters, and returns the packets that our rules have dropped.
    pub(super) fn drops(&mut self) -> &BTreeMap<DropReason, u64> {
        let has_table = self.applied.as_ref().is_some_and(|rules| !rules.interfaces.is_empty());
        // `ensure` reports a table that cannot be read.
        if let Some(Ok(counts)) = has_table.then(|| self.kernel.drop_counts()) {
            self.drops.update(counts);
        }
        self.drops.totals()
    }

    /// Reports the connections that another firewall on this host drops, or should drop.
    pub(super) fn check_forwarded(
        &mut self,
        state: &State,
        underlay: &str,
        ipv6: &Ipv6Ports,
        health: &mut Health,
    ) {
        let rules = self.applied.as_ref().filter(|rules| !rules.interfaces.is_empty());
        // `ensure` reports a table that cannot be read.
        let (counters, missed) = rules
            .map_or_else(|| Ok(ConnectionCounters::default()), |rules| self.kernel.connection_counters(rules))
            .map_or((Vec::new(), None), |it| (it.forwarded, Some(it.missed)));
        let generation = rules.and_then(|_| self.kernel.generation().ok().flatten());
        self.monitor
            .update(counters, std::mem::replace(&mut self.monitored_generation, generation) != generation);
        self.monitor.excuse(|traffic| rules.is_some_and(|rules| is_intended(traffic, rules, &*self.kernel)));
        let blocked = self.monitor.problem(firewall::other_firewalls);
        let nat = rules.map(|rules| self.kernel.check_nat_rules(rules, underlay, &other_nodes(state)));
        let found = [Vec::from_iter(blocked), self.kernel.ignored_rules(), nat.unwrap_or_default()].concat();
        for code in [ProblemCode::EgressBlocked, ProblemCode::RestrictionIgnored, ProblemCode::OptionIgnored]
        {
            health.update(code, found.iter().filter(|problem| problem.code == code).cloned());
        }
        if let Some(mut missed) = missed {
            // The counter also has the clients that a proxy has served.
            let mut everywhere =
                rules.iter().flat_map(|rules| &rules.translations).filter(|it| it.address.is_none());
            if everywhere.all(|port| ipv6.serves(port.protocol, port.port)) {
                missed.at_ipv6_loopback = 0;
            }
            self.missed.report(missed, health);
        }
    }

    /// Fails if a network needs a host interface, and that interface or its rules are not in place yet.
    pub(super) fn check_host_access(
        &self,
        network: &Network,
        state: &State,
        bindings: &Bindings,
        health: &Health,
    ) -> ApiResult<()> {
        if !state.cluster().is_some_and(|cluster| cluster.has_hosts(network)) {
            return Ok(());
        }
        let own =
            bindings.of_host().find(|(id, _)| id.network() == network.name && state.bound(id).is_some());
        // Only this interface's rules count: the port rules change constantly in a busy cluster.
        let mut interfaces = self.applied.iter().flat_map(|rules| &rules.interfaces);
        let has_rules =
            own.is_some_and(|(_, binding)| interfaces.any(|interface| interface.device == binding.ifname));
        if has_rules && health.problem(ProblemCode::Firewall).is_none() {
            return Ok(());
        }
        let cause = health.problem(ProblemCode::Host).or_else(|| health.problem(ProblemCode::Firewall));
        let reason = cause.map_or("see `overlay status`", |problem| &problem.message);
        let network = quoted(network.display_name());
        Err(ApiError::unavailable(format!(
            "containers of {network} have no egress through this host: {reason}"
        )))
    }

    /// Checks that this host could publish a service on these ports.
    pub(super) fn check_ports(
        &mut self,
        ports: &[(NodePort, Published)],
        state: &State,
        bindings: &Bindings,
        health: &mut Health,
    ) -> ApiResult<()> {
        let Some(cluster) = state.cluster() else { return Ok(()) };
        let new = ports.iter().filter(|(at, _)| !cluster.published.contains_key(at));
        let frontends: Vec<_> = new.filter_map(|(at, to)| cluster.published_frontend(*at, to)).collect();
        if frontends.is_empty() {
            return Ok(());
        }
        let acquired = frontends.iter().try_for_each(|port| {
            self.ports.acquire(port, bindings).map_err(|conflict| ports::explain(port.at, &conflict, state))
        });
        // This is only a check, so the ports are released again.
        self.ports.sync(self.applied.is_none().then_some(&*self.kernel), state, bindings, health);
        acquired.map_err(|reason| ApiError::conflict(reason.to_string()))
    }

    /// Why a published port does not work on this node. `None` if it works.
    pub(super) fn port_error(
        &self,
        at: NodePort,
        to: &Published,
        cluster: &Cluster,
        health: &Health,
    ) -> Option<String> {
        if !cluster.services.contains_key(&to.service) {
            return Some("its service is gone".to_owned());
        }
        let port = cluster.published_frontend(at, to);
        if !port.as_ref().is_some_and(|port| self.ports.is_forwarded(port))
            && let Some(reason) = self.ports.conflict(at)
        {
            return Some(reason.what.clone());
        }
        if let Some(problem) = health.problem(ProblemCode::Firewall) {
            return Some(problem.message.clone());
        }
        let has_rules =
            port.is_some_and(|port| port.translations.iter().all(|one| self.translations.contains(one)));
        (!has_rules).then(|| "this host has no interface in the network yet; see `overlay status`".to_owned())
    }
}

/// The VTEP addresses of the other nodes that run an agent.
fn other_nodes(state: &State) -> Vec<IpAddr> {
    let nodes = state.cluster().into_iter().flat_map(|cluster| cluster.nodes.values());
    let others = nodes.filter(|node| node.kind == NodeKind::Agent && node.name != state.node_name());
    others.flat_map(|node| node.vteps.iter()).collect()
}

//! The host firewall: the nftables table for host access, egress and published ports.
//!
//! The datapath allows egress through the host only while this table is installed.

mod blocked;
mod drops;
mod forwarding;
pub(super) mod ports;
mod rules;
mod xdp;

use std::collections::{BTreeMap, BTreeSet};

use overlay_api::server::{ApiError, ApiResult};
use overlay_common::DropReason;
use overlay_host::{
    firewall::{
        self, FirewallError, FirewallPrograms, Interface, NoTransit, RuleChange, Rules, Standby, Translation,
    },
    forwarding::Family,
    netlink::sysctl,
};
use overlay_model::{
    cluster::{Cluster, Network, NodePort, Published},
    config::{Config, EgressSection, FirewallSection},
    problem::ProblemCode,
    tables::{
        PublishedPorts,
        state::{EgressFamilies, State},
    },
};
use overlay_util::words::quoted;

pub(super) use self::forwarding::check_forwarding;
use self::{
    blocked::{ForwardMonitor, is_intended},
    ports::{HostPorts, ReservedPorts, service_port},
};
use super::{endpoints::Bindings, health::Health, reconciler::Findings};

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
    /// The nftables generation at which the table was last found to match `applied`.
    verified_generation: Option<u32>,
    standby: Standby,
    /// The families that the host forwards only for us, as of the last `ensure`.
    no_transit: Vec<NoTransit>,
    programs: FirewallPrograms,
    monitor: ForwardMonitor,
    /// The nftables generation at the last `check_forwarded`.
    monitored_generation: Option<u32>,
    ports: HostPorts,
    /// Whether the kernel has the modules for logging drops, as far as is known.
    logs_drops: bool,
    drops: drops::DropTotals,
}

impl Firewall {
    pub(super) fn new(config: &Config, reserved: ReservedPorts) -> Self {
        Self {
            config: config.firewall,
            egress_config: config.egress.clone(),
            vxlan_port: reserved.vxlan,
            metrics_port: config.metrics.listen.map(|address| address.port()),
            is_bypassed: config.node.xdp_load_balancing || config.node.tc_load_balancing,
            applied: None,
            translations: BTreeSet::new(),
            verified_generation: None,
            standby: Standby::default(),
            no_transit: Vec::new(),
            programs: FirewallPrograms::default(),
            monitor: ForwardMonitor::default(),
            monitored_generation: None,
            ports: HostPorts::new(reserved),
            logs_drops: true,
            drops: drops::DropTotals::default(),
        }
    }

    pub(super) fn ports_mut(&mut self) -> &mut HostPorts {
        &mut self.ports
    }

    /// Whether `ensure` has run with a known cluster.
    pub(super) fn is_applied(&self) -> bool {
        self.applied.is_some()
    }

    /// Whether the rules depend on which containers a deny rule names.
    pub(super) fn has_deny_rules(&self) -> bool {
        self.applied.iter().flat_map(|rules| &rules.interfaces).any(|iface| iface.deny_exemptions.is_some())
    }

    /// Keeps egress and the ports of XDP open if the previous agent left its table. The first sync would otherwise close
    /// them until `ensure`.
    pub(super) fn restore(&self, state: &mut State, xdp_ports: &PublishedPorts) {
        if matches!(firewall::installed(), Ok(Some(_))) {
            state.set_egress_families(forwarding::enabled());
            if self.is_bypassed {
                state.set_xdp_ports(xdp_ports.clone());
            }
        }
    }

    /// Whether the desired rules or ports changed since the last `ensure`.
    pub(super) fn is_outdated(&self, state: &State, bindings: &Bindings) -> bool {
        self.ports.has_new(state)
            || !self.no_transit.iter().map(|guard| guard.family).eq(forwarding::own_families(state, bindings))
            || self.applied.as_ref() != Some(&self.desired_rules(state, bindings))
    }

    /// Whether there are rules, and the ruleset has changed since they were last verified.
    pub(super) fn needs_check(&self) -> bool {
        self.applied.as_ref().is_some_and(|rules| *rules != Rules::default())
            && self
                .verified_generation
                .is_some_and(|verified| firewall::generation().ok() != Some(Some(verified)))
    }

    /// Reserves the published ports and installs or repairs the table. Returns whether egress or the ports of XDP
    /// changed, in which case the caller must sync the datapath.
    #[must_use]
    pub(super) fn ensure(
        &mut self,
        state: &mut State,
        bindings: &Bindings,
        findings: &mut Findings,
        health: &mut Health,
    ) -> bool {
        // Without a cluster, the previous agent's rules stay, like its maps.
        if state.cluster().is_none() {
            return false;
        }
        self.ports.sync(self.applied.is_none(), state, bindings, health);
        // Our forwarding is on only while the table restricts it.
        let own = forwarding::own_families(state, bindings);
        forwarding::switch(Family::ALL.into_iter().filter(|family| !own.contains(family)), false);
        match own.iter().copied().map(NoTransit::read).collect() {
            Ok(no_transit) => self.no_transit = no_transit,
            Err(error) => {
                health.set(ProblemCode::Firewall, Some(format!("cannot list the bridges: {error}")));
                return false;
            }
        }
        let rules = self.desired_rules(state, bindings);
        let is_unchanged = self.applied.as_ref() == Some(&rules);
        if is_unchanged && rules == Rules::default() {
            return false;
        }
        // `route_localnet` is on only while the table has the rule against martians.
        set_route_localnet(&rules, false);
        let result = self.install(&rules, is_unchanged);
        if matches!(result, Err(FirewallError::Incomplete)) && std::mem::take(&mut self.logs_drops) {
            tracing::warn!(
                "the kernel may lack nft_log; `overlay flows` will not list what the firewall drops"
            );
            return self.ensure(state, bindings, findings, health);
        }
        if matches!(result, Ok(true)) {
            findings.repaired("filter", "table inet overlay: altered".to_owned());
        }
        let is_installed = result.is_ok();
        let unrestricted = firewall::sync_transit_rules(&rules).err();
        let unrestricted = unrestricted.map(|error| format!("cannot change the routing rules: {error}"));
        forwarding::switch(own, is_installed);
        if is_installed {
            set_route_localnet(&rules, true);
        }
        health.set(ProblemCode::Firewall, result.err().map(|error| error.to_string()).or(unrestricted));
        health.set(
            ProblemCode::ForwardRules,
            self.sync_forward_rules(&rules).err().map(|error| error.to_string()),
        );
        self.flush_udp_conntrack(&rules, state);
        for interface in rules.interfaces.iter().filter(|interface| interface.published && !is_unchanged) {
            if let Err(error) = sysctl::set_arp_announce(&interface.device) {
                tracing::warn!(%error, "this host may be unable to reach its own published ports");
            }
        }
        let families = if is_installed { forwarding::enabled() } else { EgressFamilies::default() };
        let problem = if is_installed { forwarding::problem(families, state, &rules) } else { None };
        health.update(ProblemCode::NotForwarding, problem);
        let translations = if is_installed && self.is_bypassed { &rules.translations[..] } else { &[] };
        let xdp_ports = if translations.is_empty() {
            PublishedPorts::new()
        } else {
            xdp::ports(translations, state, bindings)
        };
        self.translations = rules.translations.iter().copied().collect();
        self.applied = Some(rules);
        state.set_egress_families(families) | state.set_xdp_ports(xdp_ports)
    }

    /// Installs the table unless it already matches. Returns whether that repaired a change by another process.
    ///
    /// Reading a table with thousands of ports is slow, so it is read only after the nftables generation changed.
    fn install(&mut self, rules: &Rules, is_unchanged: bool) -> Result<bool, FirewallError> {
        let (verified, current) = (self.verified_generation.take(), firewall::generation()?);
        let is_verified = is_unchanged && current.is_some() && verified == current;
        let is_outdated = !is_verified && firewall::installed()? != rules.fingerprint();
        if is_outdated {
            self.drops();
            firewall::install(rules)?;
            self.drops.restart();
        }
        let writes_standby = !is_unchanged || is_outdated;
        let wrote_standby = writes_standby
            && self.standby.sync(rules).unwrap_or_else(|error| {
                tracing::warn!(%error, "a firewall reload will break open egress and published connections");
                false
            });
        // Each of our own batches takes one generation.
        let writes = u32::from(is_outdated) + u32::from(wrote_standby);
        self.verified_generation = current.map(|generation| generation.wrapping_add(writes));
        Ok(is_outdated && is_unchanged)
    }

    /// Reads the counters, and returns the packets that our rules have dropped.
    pub(super) fn drops(&mut self) -> &BTreeMap<DropReason, u64> {
        let has_table = self.applied.as_ref().is_some_and(|rules| !rules.interfaces.is_empty());
        // `ensure` reports a table that cannot be read.
        if let Some(Ok(counts)) = has_table.then(firewall::drop_counts) {
            self.drops.update(counts);
        }
        self.drops.totals()
    }

    /// Keeps our rules in the other firewalls. If no network needs any, removes those that may be left.
    fn sync_forward_rules(&mut self, rules: &Rules) -> Result<(), FirewallError> {
        let has_none = self.applied.as_ref().is_some_and(|applied| !applied.needs_forward_rules());
        if has_none && !rules.needs_forward_rules() {
            return Ok(());
        }
        self.programs.sync(rules);
        rules.sync_forward_rules()
    }

    /// Deletes the conntrack entries of UDP ports whose target changed, so that existing clients reach the new one.
    fn flush_udp_conntrack(&self, rules: &Rules, state: &State) {
        let (Some(applied), Some(underlay)) = (&self.applied, state.underlay()) else { return };
        let [before, after] = [applied, rules].map(|rules| rules.all_translations().collect::<BTreeSet<_>>());
        let added = after.difference(&before).map(|rule| RuleChange::Added(**rule));
        let changed: Vec<_> =
            added.chain(before.difference(&after).map(|rule| RuleChange::Removed(**rule))).collect();
        if let Err(error) = firewall::flush_udp_conntrack(&changed, &underlay.local_ips) {
            tracing::warn!(%error, "cannot flush conntrack; UDP clients of a changed port must be idle for 30 s");
        }
    }

    /// Reports the connections that another firewall on this host drops.
    pub(super) fn check_forwarded(&mut self, health: &mut Health) {
        let rules = self.applied.as_ref().filter(|rules| !rules.interfaces.is_empty());
        // `ensure` reports a table that cannot be read.
        let mut counters = rules.and_then(|rules| firewall::forward_stats(rules).ok()).unwrap_or_default();
        counters.retain(|stats| !rules.is_some_and(|rules| is_intended(stats, rules, &self.programs)));
        let generation = rules.and_then(|_| firewall::generation().ok().flatten());
        self.monitor
            .update(counters, std::mem::replace(&mut self.monitored_generation, generation) != generation);
        health.update(ProblemCode::EgressBlocked, self.monitor.problem(firewall::other_firewalls));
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
        let network = quoted(network.label.as_ref().unwrap_or(&network.name));
        Err(ApiError::unavailable(format!(
            "containers of {network} have no egress through this host: {reason}"
        )))
    }

    /// Checks that this host could publish a service on a new port.
    pub(super) fn check_port(
        &mut self,
        at: NodePort,
        to: &Published,
        state: &State,
        bindings: &Bindings,
        health: &mut Health,
    ) -> ApiResult<()> {
        let cluster = state.cluster().filter(|cluster| !cluster.published.contains_key(&at));
        let Some(port) = cluster.and_then(|cluster| service_port(cluster, at, to)) else { return Ok(()) };
        let acquired =
            self.ports.acquire(&port, bindings).map_err(|conflict| ports::explain(at, &conflict, state));
        // This is only a check, so the port is released again.
        self.ports.sync(self.applied.is_none(), state, bindings, health);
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
        let port = service_port(cluster, at, to);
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

/// Turns `route_localnet` on for the interfaces that need it, or off for the others.
fn set_route_localnet(rules: &Rules, is_on: bool) {
    let is_needed = |interface: &Interface| rules.loopback_interfaces().any(|other| other == interface);
    for interface in rules.interfaces.iter().filter(|interface| is_needed(interface) == is_on) {
        if let Err(error) = sysctl::set_route_localnet(&interface.device, is_on)
            && is_on
        {
            tracing::warn!(%error, "host ports on 127.0.0.1 do not work");
        }
    }
}

//! Installs the desired rules, and the settings that depend on them, in an order that is safe at every step.

use std::collections::BTreeSet;

use anyhow::Context as _;
use overlay_host::{
    firewall::{FirewallError, GatewaySource, RuleChange, Rules, Table},
    forwarding::Family,
};
use overlay_model::{
    cluster::{Protocol, Translation},
    problem::ProblemCode,
    tables::{
        PublishedPorts,
        state::{EgressFamilies, State},
    },
};

use super::{Firewall, forwarding};
use crate::agent::{edge::Netfilter, endpoints::Bindings, health::Health, reconciler::Findings};

/// The problems that `ensure` reports and clears.
const PROBLEMS: [ProblemCode; 3] =
    [ProblemCode::Firewall, ProblemCode::ForwardRules, ProblemCode::NotForwarding];

impl Firewall {
    /// Sets what the next `ensure` installs besides the `Rules`.
    pub(in crate::agent) fn set_extras(&mut self, sources: Vec<GatewaySource>, has_redirect_address: bool) {
        self.has_new_extras |=
            sources != self.gateway_sources || has_redirect_address != self.has_redirect_address;
        (self.gateway_sources, self.has_redirect_address) = (sources, has_redirect_address);
    }

    /// Whether the table needs the rule that guards `REDIRECT_ADDRESS`, and that rule may not be installed yet.
    pub(in crate::agent) const fn lacks_redirect_guard(&self) -> bool {
        self.has_redirect_address && self.has_new_extras
    }

    /// Whether the desired rules or ports changed since the last `ensure`.
    pub(in crate::agent) fn is_outdated(&self, state: &State, bindings: &Bindings) -> bool {
        self.is_invalid
            || self.has_new_extras
            || self.ports.is_outdated(state)
            || !self.no_transit.iter().map(|guard| guard.family).eq(forwarding::own_families(
                &*self.kernel,
                state,
                bindings,
            ))
            || self.applied.as_ref().is_none_or(|rules| {
                *rules != self.desired_rules(state, bindings)
                    || self.balanced != self.balanced_ports(rules, state)
            })
    }

    /// Reserves the published ports and installs or repairs the table. Returns whether egress or the ports of XDP
    /// changed, in which case the caller must sync the datapath.
    #[must_use]
    pub(in crate::agent) fn ensure(
        &mut self,
        state: &mut State,
        bindings: &Bindings,
        findings: &mut Findings,
        health: &mut Health,
    ) -> bool {
        self.is_invalid = false;
        // Without a cluster, the previous agent's rules stay, like its maps.
        if state.cluster().is_none() {
            return false;
        }
        self.ports.sync(self.applied.is_none().then_some(&*self.kernel), state, bindings, health);
        if let Err(error) = self.release_forwarding(state, bindings) {
            health.set(ProblemCode::Firewall, Some(format!("{error:#}")));
            return false;
        }
        let rules = self.desired_rules(state, bindings);
        let has_new_extras = std::mem::take(&mut self.has_new_extras);
        let is_unchanged = self.applied.as_ref() == Some(&rules) && !has_new_extras;
        let has_problem = PROBLEMS.into_iter().any(|code| health.problem(code).is_some());
        if is_unchanged && rules == Rules::default() && !has_problem {
            return false;
        }
        self.end_loopback_flows(&rules, state);
        // `route_localnet` is on only while the table has the rule against martians.
        let closed = set_route_localnet(&*self.kernel, &rules, false);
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
        let completed = self.set_sysctls(&rules, is_installed).and(closed);
        let error =
            result.err().map(|error| error.to_string()).or(completed.err().map(|error| format!("{error:#}")));
        health.set(ProblemCode::Firewall, error);
        // If no network needs rules in the other firewalls, those that may be left are removed once.
        if has_problem
            || rules.concerns_other_firewalls()
            || self.applied.as_ref().is_none_or(Rules::concerns_other_firewalls)
        {
            health.set(
                ProblemCode::ForwardRules,
                self.kernel.sync_forward_rules(&rules).err().map(|error| error.to_string()),
            );
        }
        self.flush_udp_conntrack(&rules, state);
        for interface in rules.interfaces.iter().filter(|interface| interface.published && !is_unchanged) {
            if let Err(error) = self.kernel.set_arp_announce(&interface.device) {
                tracing::warn!(%error, "this host may be unable to reach its own published ports");
            }
        }
        let families =
            if is_installed { forwarding::enabled(&*self.kernel) } else { EgressFamilies::default() };
        let problem =
            if is_installed { forwarding::problem(&*self.kernel, families, state, &rules) } else { None };
        health.update(ProblemCode::NotForwarding, problem);
        self.balanced = self.balanced_ports(&rules, state);
        let xdp_ports = if is_installed { self.balanced.clone() } else { PublishedPorts::new() };
        self.translations = rules.translations.iter().copied().collect();
        self.applied = Some(rules);
        state.set_egress_families(families) | state.set_xdp_ports(xdp_ports)
    }

    /// Installs the table unless it already matches. Returns whether that repaired a change by another process.
    ///
    /// Reading a table with thousands of ports is slow, so it is read only after the nftables generation changed.
    fn install(&mut self, rules: &Rules, is_unchanged: bool) -> Result<bool, FirewallError> {
        let (verified, current) = (self.verified_generation.take(), self.kernel.generation()?);
        let is_verified = is_unchanged && current.is_some() && verified == current;
        let sources = self.gateway_sources.clone();
        let mut table = Table::new(rules, &sources);
        table.has_redirect_address = self.has_redirect_address;
        let is_outdated = !is_verified && self.kernel.installed()? != table.fingerprint();
        if is_outdated {
            self.drops();
            self.kernel.install(table)?;
            self.drops.restart();
        }
        let writes_standby = !is_unchanged || is_outdated;
        let wrote_standby = writes_standby
            && self.kernel.sync_standby(rules).unwrap_or_else(|error| {
                tracing::warn!(%error, "a firewall reload will break open egress and published connections");
                false
            });
        // Each of our own batches takes one generation.
        let writes = u32::from(is_outdated) + u32::from(wrote_standby);
        self.verified_generation = current.map(|generation| generation.wrapping_add(writes));
        Ok(is_outdated && is_unchanged)
    }

    /// Ends the UDP flows of an interface's last loopback port while `route_localnet` is on. Without that, their clients'
    /// `sendto` would fail with EINVAL.
    fn end_loopback_flows(&mut self, rules: &Rules, state: &State) {
        let is_udp = |port: &Translation| port.is_loopback() && port.protocol == Protocol::Udp;
        let Some(applied) = self.applied.as_ref().filter(|it| it.translations.iter().any(is_udp)) else {
            return;
        };
        let closing = &loopback_devices(applied) - &loopback_devices(rules);
        if closing.is_empty() {
            return;
        }
        let mut interim = rules.clone();
        for interface in &mut interim.interfaces {
            interface.has_loopback_flows |= closing.contains(&interface.device);
        }
        // The next `install` reports a failure.
        if self.install(&interim, false).is_ok() {
            self.flush_udp_conntrack(&interim, state);
        }
    }

    /// Turns our forwarding off where no network needs it, before the rules stop restricting it.
    fn release_forwarding(&mut self, state: &State, bindings: &Bindings) -> anyhow::Result<()> {
        let own = forwarding::own_families(&*self.kernel, state, bindings);
        for family in Family::ALL.into_iter().filter(|family| !own.contains(family)) {
            self.kernel.set_forwarding(family, false)?;
        }
        let guards = own.into_iter().map(|family| self.kernel.no_transit(family));
        self.no_transit = guards.collect::<Result<_, _>>().context("cannot list the bridges")?;
        Ok(())
    }

    /// Turns on what is safe only while the table is installed.
    fn set_sysctls(&self, rules: &Rules, is_installed: bool) -> anyhow::Result<()> {
        let mut result = self.kernel.sync_transit_rules(rules).context("cannot change the routing rules");
        for guard in &self.no_transit {
            result = result.and(self.kernel.set_forwarding(guard.family, is_installed));
        }
        if is_installed { result.and(set_route_localnet(&*self.kernel, rules, true)) } else { result }
    }

    /// The ports that the programs balance while these rules are installed.
    fn balanced_ports(&self, rules: &Rules, state: &State) -> PublishedPorts {
        if self.is_bypassed && !rules.translations.is_empty() {
            state.balanced_ports(&rules.translations)
        } else {
            PublishedPorts::new()
        }
    }

    /// Deletes the conntrack entries of UDP ports whose target changed, so that existing clients reach the new one.
    fn flush_udp_conntrack(&self, rules: &Rules, state: &State) {
        let (Some(applied), Some(underlay)) = (&self.applied, state.underlay()) else { return };
        let [before, after] = [applied, rules].map(|rules| rules.all_translations().collect::<BTreeSet<_>>());
        let added = after.difference(&before).map(|rule| RuleChange::Added(**rule));
        let changed: Vec<_> =
            added.chain(before.difference(&after).map(|rule| RuleChange::Removed(**rule))).collect();
        if let Err(error) = self.kernel.flush_udp_conntrack(&changed, &underlay.local_ips) {
            tracing::warn!(%error, "cannot flush conntrack; UDP clients of a changed port must be idle for 30 s");
        }
    }
}

fn loopback_devices(rules: &Rules) -> BTreeSet<&String> {
    rules.loopback_interfaces().map(|interface| &interface.device).collect()
}

/// Turns `route_localnet` on for the interfaces that need it, or off for the others. Returns the first error.
fn set_route_localnet(kernel: &dyn Netfilter, rules: &Rules, is_on: bool) -> anyhow::Result<()> {
    let needed = loopback_devices(rules);
    let mut result = Ok(());
    for interface in rules.interfaces.iter().filter(|interface| needed.contains(&interface.device) == is_on) {
        result = result.and(kernel.set_route_localnet(&interface.device, is_on));
    }
    result
}

//! Asks the sources that compute their findings on demand. The other sources report to `Health` when they check.

use overlay_model::{
    paths::state::losses,
    problem::{ExtendedCode, Finding, Problem, ProblemCode},
};
use overlay_util::words::list;

use super::Agent;
use crate::agent::{direct, gateway_bridge::unrouted_note, health::Source, report};

/// Gives each message a code and the code's remedy.
fn extended(code: ExtendedCode, messages: impl IntoIterator<Item = String>) -> impl Iterator<Item = Finding> {
    messages.into_iter().map(move |message| Finding::new(code, message))
}

impl Agent {
    /// The current problems.
    pub(super) fn problems(&mut self) -> Vec<Finding> {
        let findings = &mut self.health.findings;
        findings.replace(Source::State, self.state.problems());
        let released = self.engine.problems().into_iter().chain(self.engine.note());
        findings.replace(Source::Engine, released.map(Finding::from).chain(self.engine.findings()));
        findings.replace(Source::StateFiles, losses(&self.state_dir));
        findings.replace(
            Source::Datapath,
            self.reconciler.error().map(|error| Problem::new(ProblemCode::Datapath, error)),
        );
        findings.replace(
            Source::Tasks,
            self.health.tasks.failures().map(|message| Problem::new(ProblemCode::TaskFailed, message)),
        );
        let waiting = self.schedule.oldest().map(|(part, waited)| {
            let message = format!("a change of {part} has waited for {} s", waited.as_secs());
            let mut finding = Finding::from(Problem::new(ProblemCode::FallingBehind, message));
            finding.age = waited;
            finding
        });
        findings.replace(Source::Schedule, waiting);
        findings.problems(self.state.setup())
    }

    /// Repeats the checks whose results an operator expects to be current, and asks the sources of notes.
    pub(super) fn refresh_findings(&mut self) {
        self.observe_encryption();
        self.encryption.recheck_unreachable(&self.state, &mut self.health);
        self.check_docker_drops();

        let state = &self.state;
        let multicast = self.gateway_bridge.multicast_notes(state);
        let down = &self.health.down_nodes;
        let down = (!down.is_empty()).then(|| format!("these nodes are down: {}", list(down)));
        let paths = self
            .underlay
            .nat_note(state)
            .into_iter()
            .chain(self.underlay.silent_nodes.clone())
            .chain(direct::unverified_nodes(state, self.underlay.probes()));
        let ports =
            self.label_ports.iter().cloned().chain(self.unannounced_ports()).chain(self.ports_without_ipv6());
        let services: Vec<_> = ports
            .chain(multicast)
            .chain(self.remote_ports.notes())
            .chain(self.host_attempts.notes(state, &*self.firewall.kernel))
            .chain(self.gateway_bridge.port_notes(state))
            .chain(unrouted_note(state, &self.dns.sandboxes.all(), &self.host_routes))
            .chain(self.reply_routes.failure.clone())
            .map(Finding::from)
            .chain(extended(ExtendedCode::AmbiguousBackend, report::ambiguous_backends(state)))
            .collect();
        let flows = extended(ExtendedCode::FlowsEvicted, self.recent_evictions())
            .chain(extended(ExtendedCode::StaleAddress, self.stale_addresses()))
            .chain(extended(ExtendedCode::NotMasqueraded, self.gateway_bridge.unmasqueraded_notes(state)))
            .chain(extended(ExtendedCode::DnsPortUnanswered, self.gateway_bridge.dns_notes(state)))
            .chain(extended(ExtendedCode::BridgeWithoutIpv6, self.gateway_bridge.ipv6_note.clone()));

        let findings = &mut self.health.findings;
        findings
            .replace(Source::Nodes, paths.map(Finding::from).chain(extended(ExtendedCode::NodeDown, down)));
        findings.replace(Source::Networks, report::subnet_notes(state).chain(state.direct_notes()));
        findings.replace(Source::Policies, state.policy_notes());
        findings.replace(Source::Dns, self.dns.notes(state, self.endpoints.bindings()));
        findings.replace(Source::Services, services);
        findings.replace(Source::Flows, flows);
    }
}

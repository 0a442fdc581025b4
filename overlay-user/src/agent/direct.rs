//! Direct routing: tells the probes which paths to test, and renews the deadlines of those that pass.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    time::{Duration, Instant},
};

use overlay_bpf::Bpf;
use overlay_model::{
    problem::{Problem, ProblemCode},
    tables::state::{Revision, State, Subnets},
};
use overlay_probe::Probes;
use overlay_util::words::list;

use super::health::Health;

/// How often the deadlines are renewed, and how often a change of the state is looked for while there are none.
const RENEW_INTERVAL: Duration = Duration::from_millis(100);
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// The paths are recomputed at most once in this many renewals, because that takes a pass over the endpoints.
const RENEWALS_PER_UPDATE: u8 = 3;

/// Keeps the directly routed paths in the datapath.
#[derive(Debug, Default)]
pub(super) struct DirectRouting {
    /// The revision of the state that the probed paths were computed from.
    revision: Option<Revision>,
    renewals_until_update: u8,
    /// The nodes with a direct path, for the log.
    direct: BTreeSet<IpAddr>,
    /// The subnets that are draining, and until when.
    draining: Option<(Subnets, Instant)>,
}

impl DirectRouting {
    /// Whether the draining subnets have waited for long enough. Call it before `renew`, which forgets their paths.
    pub(super) fn is_drained(&mut self, state: &State, probes: &Probes) -> bool {
        let (subnets, now) = (state.draining_subnets(), Instant::now());
        match &self.draining {
            _ if subnets.is_empty() => self.draining = None,
            Some((known, until)) if known == subnets => return now >= *until,
            _ => self.draining = Some((subnets.clone(), now + probes.direct_drain_time())),
        }
        false
    }

    /// Takes one step, and returns the time until the next.
    pub(super) fn renew(
        &mut self,
        state: &State,
        probes: &Probes,
        datapath: &mut Bpf,
        health: &mut Health,
    ) -> Duration {
        self.renewals_until_update = self.renewals_until_update.saturating_sub(1);
        if self.revision != Some(state.revision()) && self.renewals_until_update == 0 {
            probes.set_direct_paths(state.direct_paths());
            probes.set_direct_sources(state.direct_sources());
            (self.revision, self.renewals_until_update) = (Some(state.revision()), RENEWALS_PER_UPDATE);
        }
        let deadlines = probes.direct_deadlines();
        let written = datapath.set_direct_paths(&deadlines);
        health.set(ProblemCode::DirectPaths, written.err().map(|error| error.to_string()));
        let direct: BTreeSet<IpAddr> = deadlines.keys().map(|path| path.vtep).collect();
        for vtep in direct.difference(&self.direct) {
            tracing::info!(%vtep, "routing directly");
        }
        for vtep in self.direct.difference(&direct) {
            tracing::info!(%vtep, "no longer routing directly; using VXLAN");
        }
        self.direct = direct;
        if state.has_direct() { RENEW_INTERVAL } else { IDLE_INTERVAL }
    }
}

/// A note on the directly routed nodes that do not answer imitations of the containers' packets.
pub(super) fn unverified_nodes(state: &State, probes: &Probes) -> Option<Problem> {
    let vteps = probes.direct_unverified();
    let nodes =
        state.cluster()?.nodes.values().filter(|node| node.vteps.iter().any(|vtep| vteps.contains(&vtep)));
    let names: Vec<_> = nodes.map(|node| &node.name).collect();
    let message = format!(
        "a switch that filters a port breaks its directly routed connections with {}, whose version cannot fall back",
        list(&names)
    );
    (!names.is_empty()).then(|| Problem::new(ProblemCode::DirectUnverified, message))
}

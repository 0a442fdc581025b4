//! Notices Docker containers that take their gateway for the host or for a default route, in a network where it is neither.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use overlay_common::{DropReason, Vni};
use overlay_model::{
    cluster::Endpoint,
    datapath::DropCount,
    problem::{Problem, ProblemCode, Setup},
    tables::state::State,
};
use overlay_util::words::{list, quoted};

use super::gateway_bridge::uses_bridge;

/// How long a note stays after a counter was found to have risen.
const LIFETIME: Duration = Duration::from_mins(5);

/// A network, and the name of a drop reason.
type Counter = (Vni, &'static str);

/// A use of the gateway that works on Docker's bridge.
struct Misuse {
    reason: DropReason,
    applies_to: fn(&Endpoint) -> bool,
    cause: &'static str,
}

const MISUSES: [Misuse; 2] = [
    Misuse { reason: DropReason::ForGateway, applies_to: |_| true, cause: "does not stand for the host" },
    // An internal network is meant to refuse these packets.
    Misuse { reason: DropReason::NotRouted, applies_to: uses_bridge, cause: "has no egress" },
];

#[derive(Debug, Default)]
pub(super) struct GatewayDrops {
    /// The counters survive restarts, so their first values say nothing about the present.
    counts: Option<BTreeMap<Counter, u64>>,
    risen_at: BTreeMap<Counter, Instant>,
}

impl GatewayDrops {
    /// After the first call, the counters are read only while the node has Docker containers.
    pub(super) fn notes(
        &mut self,
        state: &State,
        read: impl FnOnce() -> Option<Vec<DropCount>>,
    ) -> Vec<Problem> {
        let Some(cluster) = state.cluster() else { return Vec::new() };
        let local = state.bindings().filter_map(|(id, _)| cluster.endpoints.get(id));
        let dockers: Vec<_> = local.filter(|it| it.is_dockers() || state.setup() == Setup::Swarm).collect();
        if (!dockers.is_empty() || self.counts.is_none())
            && let Some(drops) = read()
        {
            self.update(&drops, Instant::now());
        }
        let note = |Misuse { reason, applies_to, cause }: &Misuse| {
            let names: BTreeSet<_> = dockers
                .iter()
                .filter(|endpoint| applies_to(endpoint))
                .filter_map(|endpoint| cluster.networks.get(endpoint.network.as_str()))
                .filter(|network| self.risen_at.contains_key(&(network.vni, reason.name())))
                .map(|network| quoted(network.display_name()))
                .collect();
            let message = format!(
                "the gateway of network {} has refused packets: in that network, it {cause}",
                list(&names)
            );
            (!names.is_empty()).then(|| Problem::new(ProblemCode::GatewayAddressed, message))
        };
        MISUSES.iter().filter_map(note).collect()
    }

    fn update(&mut self, drops: &[DropCount], now: Instant) {
        let own =
            drops.iter().filter(|drop| MISUSES.iter().any(|misuse| misuse.reason.name() == drop.reason));
        let counts: BTreeMap<_, _> = own
            .filter(|drop| drop.count > 0)
            .filter_map(|drop| Some(((drop.vni?, drop.reason), drop.count)))
            .collect();
        if let Some(before) = &self.counts {
            let risen = counts.iter().filter(|(counter, count)| before.get(counter) != Some(count));
            self.risen_at.extend(risen.map(|(counter, _)| (*counter, now)));
        }
        // The counters are deleted with their network, and a later network may have the same VNI.
        self.risen_at.retain(|counter, at| counts.contains_key(counter) && now < *at + LIFETIME);
        self.counts = Some(counts);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_is_named_only_for_a_while_after_a_drop() {
        let (mut drops, start) = (GatewayDrops::default(), Instant::now());
        let mut is_named = |reason: DropReason, count, seconds| {
            let counter = DropCount { reason: reason.name(), vni: Some(Vni::FIRST), count };
            drops.update(&[counter], start + Duration::from_secs(seconds));
            !drops.risen_at.is_empty()
        };
        assert!(!is_named(DropReason::ForGateway, 7, 0), "drops before the agent started");
        assert!(!is_named(DropReason::NoSourcePort, 1, 0));
        let steps = [(0, 0), (1, 0), (1, 299), (1, 300), (2, 301), (1, 601), (0, 602)];
        let named = steps.map(|(count, seconds)| is_named(DropReason::ForGateway, count, seconds));
        assert_eq!(named, [false, true, true, false, true, true, false]);
    }
}

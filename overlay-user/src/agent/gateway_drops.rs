//! Notices Docker containers that take their gateway for the host, in a network that has no host gateway.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use overlay_common::{DropReason, Vni};
use overlay_model::{
    datapath::DropCount,
    problem::{Problem, ProblemCode, Setup},
    tables::state::State,
};
use overlay_util::words::{list, quoted};

/// How long the note stays after a counter was found to have risen.
const LIFETIME: Duration = Duration::from_mins(5);

#[derive(Debug, Default)]
pub(super) struct GatewayDrops {
    /// Each network's `for_gateway` counter. It survives restarts, so its first value says nothing about the present.
    counts: Option<BTreeMap<Vni, u64>>,
    risen_at: BTreeMap<Vni, Instant>,
}

impl GatewayDrops {
    /// After the first call, the counters are read only while the node has Docker containers.
    pub(super) fn note(
        &mut self,
        state: &State,
        read: impl FnOnce() -> Option<Vec<DropCount>>,
    ) -> Option<Problem> {
        let cluster = state.cluster()?;
        let local = state.bindings().filter_map(|(id, _)| cluster.endpoints.get(id));
        let mut networks = local
            .filter(|endpoint| endpoint.is_dockers() || state.setup() == Setup::Swarm)
            .filter_map(|endpoint| cluster.networks.get(endpoint.network.as_str()))
            .peekable();
        if networks.peek().is_some() || self.counts.is_none() {
            self.update(&read()?, Instant::now());
        }
        let names: BTreeSet<_> = networks
            .filter(|network| self.risen_at.contains_key(&network.vni))
            .map(|network| quoted(network.display_name()))
            .collect();
        let message = format!(
            "the gateway of network {} has refused packets: in that network, it does not stand for the host",
            list(&names)
        );
        (!names.is_empty()).then(|| Problem::new(ProblemCode::GatewayAddressed, message))
    }

    fn update(&mut self, drops: &[DropCount], now: Instant) {
        let own = drops.iter().filter(|drop| drop.reason == DropReason::ForGateway.name());
        let counts: BTreeMap<_, _> = own.filter_map(|drop| Some((drop.vni?, drop.count))).collect();
        if let Some(before) = &self.counts {
            let risen = counts.iter().filter(|(vni, count)| *count > before.get(vni).unwrap_or(&0));
            self.risen_at.extend(risen.map(|(vni, _)| (*vni, now)));
        }
        self.risen_at.retain(|_, at| now < *at + LIFETIME);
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
        assert!(!is_named(DropReason::NotRouted, 1, 0));
        let steps = [(0, 0), (1, 0), (1, 299), (1, 300), (2, 301)];
        let named = steps.map(|(count, seconds)| is_named(DropReason::ForGateway, count, seconds));
        assert_eq!(named, [false, true, true, false, true]);
    }
}

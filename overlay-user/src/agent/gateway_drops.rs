//! Notices Docker containers that take their gateway for the host, as it is on a bridge.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use overlay_common::{DropReason, Vni};
use overlay_model::{
    datapath::DropCount,
    problem::{Problem, ProblemCode},
    tables::state::State,
};
use overlay_util::words::{list, quoted};

/// How long the note stays after a counter was found to have risen.
const LIFETIME: Duration = Duration::from_mins(5);

/// Each network's `for_gateway` counter, and when that value was first read.
#[derive(Debug, Default)]
pub(super) struct GatewayDrops(BTreeMap<Vni, (u64, Instant)>);

impl GatewayDrops {
    pub(super) fn note(&mut self, state: &State, drops: &[DropCount]) -> Option<Problem> {
        let (recent, cluster) = (self.update(drops, Instant::now()), state.cluster()?);
        let local = state.bindings().filter_map(|(id, _)| cluster.endpoints.get(id));
        let names: BTreeSet<_> = local
            .filter(|endpoint| endpoint.is_dockers())
            .filter_map(|endpoint| cluster.networks.get(endpoint.network.as_str()))
            .filter(|network| recent.contains(&network.vni))
            .map(|network| quoted(network.label.as_ref().unwrap_or(&network.name)))
            .collect();
        let message = format!(
            "the gateway of network {} has refused packets: unlike a bridge's, it is not the host",
            list(&names)
        );
        (!names.is_empty()).then(|| Problem::new(ProblemCode::GatewayAddressed, message))
    }

    /// Records the counters, and returns the networks whose counter has risen lately.
    fn update(&mut self, drops: &[DropCount], now: Instant) -> BTreeSet<Vni> {
        let before = std::mem::take(&mut self.0);
        for drop in
            drops.iter().filter(|drop| drop.reason == DropReason::ForGateway.name() && drop.count != 0)
        {
            let Some(vni) = drop.vni else { continue };
            let unchanged = before.get(&vni).filter(|(count, _)| *count == drop.count);
            self.0.insert(vni, unchanged.copied().unwrap_or((drop.count, now)));
        }
        self.0.iter().filter(|(_, (_, since))| now < *since + LIFETIME).map(|(vni, _)| *vni).collect()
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
            !drops.update(&[counter], start + Duration::from_secs(seconds)).is_empty()
        };
        assert!(!is_named(DropReason::NotRouted, 1, 0));
        let steps = [(0, 0), (1, 0), (1, 299), (1, 300), (2, 301)];
        let named = steps.map(|(count, seconds)| is_named(DropReason::ForGateway, count, seconds));
        assert_eq!(named, [false, true, true, false, true]);
    }
}

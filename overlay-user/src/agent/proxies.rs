//! What the proxies of published ports have in common, whether they relay IPv6 clients or broadcasts.

use std::time::{Duration, Instant};

use overlay_host::proxy::Capacity;
use overlay_model::cluster::{Cluster, Endpoint};

use super::health::WatchedCounter;

/// The capacity that a group of proxies shares, and its refusals.
#[derive(Default)]
pub(super) struct WatchedCapacity {
    pub(super) capacity: Capacity,
    refused: WatchedCounter,
}

impl WatchedCapacity {
    /// Whether a proxy has refused a client in this time.
    pub(super) fn has_refused(&mut self, within: Duration) -> bool {
        self.refused.observe(self.capacity.refused(), Instant::now(), within)
    }
}

/// Whether a policy may deny some clients. It would take every client of a proxy for the host.
pub(super) fn needs_client_address(cluster: &Cluster, server: &Endpoint) -> bool {
    let mut enforced = cluster.policies.values().filter(|policy| !policy.audit);
    cluster.has_ingress_rules(server)
        || enforced.any(|policy| policy.denies() && !policy.egress.deny.is_empty())
}

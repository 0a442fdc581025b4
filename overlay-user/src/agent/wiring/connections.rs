//! Connects the connection table to the cluster state and to `status`.

use std::time::Duration;

use overlay_model::{
    datapath::{DatapathError, connections::ConnectionUsage},
    problem::ProblemCode,
};
use overlay_util::words::quoted;

use super::{Agent, Update};
use crate::agent::{flows::Names, presence::Presences};

/// How long `status` reports an eviction.
const EVICTION_REPORT_TIME: Duration = Duration::from_mins(5);

impl Agent {
    /// Records whether the connection table is full, and which peers of its connections are gone.
    pub(super) fn check_connections(&mut self) {
        match self.reconciler.datapath.usage() {
            Ok(usage) => self.check_usage(usage),
            Err(error) => tracing::warn!(%error, "cannot read the fill of the connection table"),
        }
        if let Some((cluster, bpf)) = self.state.cluster().zip(self.reconciler.datapath.bpf()) {
            let presences = Presences::new(Names::new(cluster, self.reconciler.installed()));
            bpf.update_peers(|vni, ip| presences.at(vni, ip));
        }
    }

    /// Renews the deadlines of the directly routed paths, ends idle host connections, and runs the programs that the networks
    /// need. Returns the time until the next call.
    pub(in crate::agent) async fn renew_paths(&mut self) -> Option<Duration> {
        if self.direct.is_drained(&self.state, self.underlay.probes()) {
            self.state.finish_draining();
            self.update(Update::Node).await;
        }
        let bpf = self.reconciler.datapath.bpf_mut()?;
        let vxlan_rtt = |vtep| self.underlay.probes().quality(vtep).rtt;
        let is_isolated = |vtep| self.underlay.probes().status(vtep).is_blocked;
        if self.state.cluster().is_some()
            && let Some(result) =
                bpf.maintain_host_connections(|| self.state.has_translated(), vxlan_rtt, is_isolated)
            && !matches!(result, Err(DatapathError::Loading))
        {
            self.health.set(ProblemCode::Translation, result.err().map(|error| error.to_string()));
        }
        Some(self.direct.renew(&self.state, self.underlay.probes(), bpf, &mut self.health))
    }

    /// The message about live flows that the connection table has lately evicted.
    pub(super) fn recent_evictions(&self) -> Option<String> {
        let table = self.reconciler.datapath.connections()?;
        (table.since_eviction()? < EVICTION_REPORT_TIME).then(|| {
            format!(
                "the connection table has evicted {} handshakes or UDP flows since the agent started",
                table.evicted()
            )
        })
    }

    pub(super) fn check_usage(&mut self, usage: Option<ConnectionUsage>) {
        let Some(usage) = usage else { return };
        self.health.check_connections(usage, || {
            let installed = self.reconciler.installed();
            let busiest = self.reconciler.datapath.bpf()?.busiest_client(installed.ports.keys().copied());
            let (port, _) = busiest.filter(|(_, count)| *count > usage.external)?;
            let (id, endpoint) = Names::new(self.state.cluster()?, installed).endpoint_behind(port)?;
            Some(endpoint.name.as_deref().map_or_else(|| id.to_string(), quoted))
        });
    }
}

//! Who has the ports of this host. The other nodes need to know, because they translate their containers' connections.

use overlay_model::{
    cluster::{Endpoint, PortRanges},
    problem::Problem,
};

use super::Agent;

impl Agent {
    /// The local endpoints that have host ports or have announced some, with their current ones.
    fn host_ports(&self) -> impl Iterator<Item = (&Endpoint, PortRanges)> {
        let mut forwarded = self.endpoints.bindings().forwarded_ports();
        self.endpoints.bindings().iter().filter_map(move |(id, _)| {
            let endpoint = self.state.cluster()?.endpoints.get(id)?;
            let ports = PortRanges::of(&forwarded.remove(id).unwrap_or_default());
            (!(ports.is_empty() && endpoint.host_ports.is_empty())).then_some((endpoint, ports))
        })
    }

    pub(super) async fn announce_host_ports(&self) {
        let Some(membership) = self.engine.membership() else { return };
        for (endpoint, ports) in self.host_ports().collect::<Vec<_>>() {
            if !endpoint.host_ports.is_empty() || self.state.is_reached_by_egress(&endpoint.network) {
                membership.announce_host_ports(&endpoint.id(), ports).await;
            }
        }
    }

    /// A note on what the other nodes do not know.
    pub(super) fn unannounced_ports(&self) -> Option<Problem> {
        let local: Vec<_> = self.host_ports().map(|(endpoint, ports)| (endpoint, ports.len())).collect();
        self.state.unannounced(&local)
    }
}

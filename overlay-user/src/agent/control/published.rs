//! Lists the published ports, with their state on this host.

use std::collections::BTreeMap;

use overlay_api::types::PublishedInfo;
use overlay_common::Vni;
use overlay_model::cluster::{NodePort, Published};

use super::Handle;

impl Handle {
    pub(super) async fn published_ports(
        &self,
        is_listed: impl Fn(NodePort) -> bool + Sync,
    ) -> Vec<PublishedInfo> {
        let rejected = self.rejected().await.ports;
        let rejected = rejected
            .into_iter()
            .filter(|port| is_listed(port.key))
            .map(|port| (port.key, (port.value, Some(port.reason))));
        let agent = &*self.agent.lock().await;
        let active = agent.state.cluster().into_iter().flat_map(|cluster| {
            let error = |at, to| agent.firewall.port_error(at, to, cluster, &agent.health);
            let listed = cluster.published.iter().filter(|(at, _)| is_listed(**at));
            listed.map(move |(at, to)| (*at, (to.clone(), error(*at, to))))
        });
        let all: BTreeMap<_, _> = rejected.chain(active).collect();
        let restricted = agent.state.restricted_mesh_services();
        let info = |(at, (to, why)): (NodePort, (Published, _))| PublishedInfo {
            id: at.to_string(),
            port: at.port,
            protocol: at.protocol.to_string(),
            service: to.service.to_string(),
            target: to.port,
            managed: to.managed,
            mesh_vni: to.mesh_vni.map(Vni::get),
            foreign_subnets: to.foreign_subnets.clone(),
            restricted: to.is_mesh() && restricted.contains(&to.service),
            why,
        };
        all.into_iter().map(info).collect()
    }
}

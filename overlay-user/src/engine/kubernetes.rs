//! The `kubernetes` engine: adapts [`overlay_kubernetes`], which watches the API server.

use std::sync::Arc;

use async_trait::async_trait;
use overlay_api::server::{ApiError, ApiResult};
use overlay_host::netlink::{veth, wireguard};
use overlay_kubernetes::{Announcement, Changes, Kubernetes, NETWORK, PodError};
use overlay_model::{
    cluster::{EndpointId, EndpointRequest},
    config::{self, Config},
    paths::Paths,
    problem::Problem,
    tables::event::Event,
};
use overlay_util::{tasks::Tasks, words::quoted};

use super::{
    Capabilities, EndpointSource, Engine, Events, Feature, Launcher, LocalAllocator, LocalNode, NodeStatus,
    Started, source_failed,
};

const CAPABILITIES: Capabilities = Capabilities {
    announces_nodes: true,
    rotates_keys: false,
    stores_endpoints: false,
    pod_network: Some(NETWORK),
};

pub(super) struct KubernetesLauncher;

#[async_trait(?Send)]
impl Launcher for KubernetesLauncher {
    fn capabilities(&self) -> Capabilities {
        CAPABILITIES
    }

    async fn start(&mut self, paths: &Paths, config: &Config, node: LocalNode) -> anyhow::Result<Started> {
        let devices = node.devices;
        // 0.2.0 does not announce that it encrypts, but its device shows it.
        let mut config = config.clone();
        let settings = &mut config.cluster.kubernetes;
        settings.encrypted |=
            settings.keeps_encryption && wireguard::DEVICES.iter().any(|name| devices.contains(*name));
        let is_attached = move |id: &EndpointId| devices.contains(&veth::host_ifname(id));
        let client = Kubernetes::start(paths, &config, announcement(&node.status), is_attached).await?;
        let events = Box::new(client.changes());
        Ok((Arc::new(KubernetesEngine(client)), events))
    }

    async fn snapshot(&self, _paths: &Paths, _config: &Config) -> anyhow::Result<Event> {
        Ok(source_failed("engine \"kubernetes\" is upgraded by its agent; start the new one"))
    }
}

#[async_trait]
impl Events for Changes {
    async fn next(&mut self) -> Option<Event> {
        Changes::next(self).await;
        None
    }
}

struct KubernetesEngine(Kubernetes);

#[async_trait]
impl Engine for KubernetesEngine {
    fn name(&self) -> &'static str {
        config::Engine::Kubernetes.name()
    }

    fn capabilities(&self) -> Capabilities {
        CAPABILITIES
    }

    async fn changes(&self) -> Vec<Event> {
        self.0.take_events()
    }

    fn announce_status(&self, status: &NodeStatus) {
        self.0.announce(announcement(status));
    }

    fn tasks(&self) -> Tasks {
        self.0.tasks().clone()
    }

    fn problems(&self) -> Vec<Problem> {
        self.0.problems()
    }

    fn report_overflow(&self, problem: Option<Problem>) {
        self.0.report_overflow(problem);
    }

    fn note(&self) -> Option<Problem> {
        self.0.note()
    }

    fn endpoint_source(&self) -> EndpointSource<'_> {
        EndpointSource::Local(self)
    }

    async fn own_endpoints(&self) -> Vec<EndpointId> {
        self.0.pods()
    }

    async fn publishes(&self, id: &EndpointId) -> bool {
        self.0.is_stranded(id)
    }

    async fn release_endpoint(&self, id: &EndpointId) {
        self.0.delete_endpoint(id);
    }

    fn refuse_query(&self, node: &str) -> ApiError {
        let node = quoted(node);
        ApiError::conflict(format!(
            "node {node} can be asked only through the API server; run the command with --kubernetes where you run kubectl"
        ))
    }

    fn unsupported(&self, _feature: Feature) -> ApiError {
        ApiError::conflict("engine \"kubernetes\" reads the cluster from the API server; use kubectl")
    }
}

#[async_trait]
impl LocalAllocator for KubernetesEngine {
    async fn prepare(&self, name: Option<&str>) {
        self.0.wait_for_rules(name).await;
    }

    fn allocate(&self, requested: &EndpointRequest) -> ApiResult<EndpointId> {
        self.0.add_endpoint(requested).map_err(|error| match error {
            PodError::NoPodCidr(reason) | PodError::ForeignDevice(reason) => ApiError::unavailable(reason),
            PodError::PoliciesUnreadable(_) | PodError::PoliciesPending | PodError::UnknownPod(_) => {
                ApiError::unavailable(error.to_string())
            }
            PodError::Full(_) | PodError::NotFree(_) => ApiError::conflict(error.to_string()),
            PodError::AllowedIpsDisabled | PodError::TooManyAllowedIps => {
                ApiError::invalid(error.to_string())
            }
        })
    }
}

fn announcement(status: &NodeStatus) -> Announcement {
    Announcement {
        vteps: status.vteps,
        port: status.vxlan_port,
        key: status.keys.first().copied(),
        is_up: status.is_up,
    }
}

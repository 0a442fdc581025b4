//! The `kubernetes` engine: adapts [`overlay_kubernetes`], which watches the API server.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use anyhow::Context as _;
use async_trait::async_trait;
use overlay_api::server::{ApiError, ApiResult};
use overlay_gossip::bootstrap;
use overlay_host::netlink::{veth, wireguard};
use overlay_kubernetes::{Announcement, Changes, Kubernetes, NETWORK, PodError};
use overlay_model::{
    cluster::{EndpointId, EndpointRequest},
    config::{self, Config},
    paths::Paths,
    problem::{Finding, Problem},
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

#[derive(Default)]
pub(super) struct KubernetesLauncher {
    /// The address in `NODE_IP`.
    given_vtep: Option<IpAddr>,
    /// Whether neither the configuration nor `NODE_IP` names the VTEP address.
    follows_node: bool,
}

#[async_trait(?Send)]
impl Launcher for KubernetesLauncher {
    fn capabilities(&self) -> Capabilities {
        CAPABILITIES
    }

    async fn choose_vtep(
        &mut self,
        paths: &Paths,
        config: &mut Config,
        last: Option<IpAddr>,
    ) -> anyhow::Result<()> {
        if !config.node.vtep_is_detected {
            return Ok(());
        }
        self.given_vtep = config.node.vteps.map(|vteps| vteps.first());
        self.follows_node = self.given_vtep.is_none();
        if self.follows_node {
            // A cloud controller may need the pod network before it can give the Node an address.
            let known = overlay_kubernetes::node_address(paths, config).await.or(last);
            let vtep = known.or_else(|| bootstrap::default_address().ok()).context(
                "the Node has no known address, and the host has no default route; give the kubelet --node-ip, or set node.underlay",
            )?;
            config.node.vteps = Some(vtep.into());
        }
        Ok(())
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
        let (given_vtep, follows_node) = (self.given_vtep, self.follows_node.into());
        Ok((Arc::new(KubernetesEngine { client, given_vtep, follows_node }), events))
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

struct KubernetesEngine {
    client: Kubernetes,
    given_vtep: Option<IpAddr>,
    /// Becomes true once `NODE_IP` turns out to be the Node's address, and so no choice of the administrator.
    follows_node: AtomicBool,
}

#[async_trait]
impl Engine for KubernetesEngine {
    fn name(&self) -> &'static str {
        config::Engine::Kubernetes.name()
    }

    fn capabilities(&self) -> Capabilities {
        CAPABILITIES
    }

    async fn changes(&self) -> Vec<Event> {
        self.client.take_events()
    }

    fn announce_status(&self, status: &NodeStatus) {
        self.client.announce(announcement(status));
    }

    fn tasks(&self) -> Tasks {
        self.client.tasks().clone()
    }

    fn problems(&self) -> Vec<Problem> {
        self.client.problems()
    }

    fn findings(&self) -> Vec<Finding> {
        self.client.findings()
    }

    fn not_ready_nodes(&self) -> BTreeSet<String> {
        self.client.not_ready_nodes()
    }

    fn assigned_vtep(&self) -> Option<IpAddr> {
        let address = self.client.node_address()?;
        let is_given = self.given_vtep == Some(address);
        (self.follows_node.fetch_or(is_given, Ordering::Relaxed) || is_given).then_some(address)
    }

    fn report_overflow(&self, problem: Option<Problem>) {
        self.client.report_overflow(problem);
    }

    fn note(&self) -> Option<Problem> {
        self.client.note()
    }

    fn endpoint_source(&self) -> EndpointSource<'_> {
        EndpointSource::Local(self)
    }

    async fn own_endpoints(&self) -> Vec<EndpointId> {
        self.client.pods()
    }

    async fn publishes(&self, id: &EndpointId) -> bool {
        self.client.is_stranded(id)
    }

    async fn release_endpoint(&self, id: &EndpointId) {
        self.client.delete_endpoint(id);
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
        self.client.wait_for_rules(name).await;
    }

    async fn wait_announced(&self, id: &EndpointId) {
        self.client.wait_for_claim(id).await;
    }

    fn allocate(&self, requested: &EndpointRequest) -> ApiResult<EndpointId> {
        self.client.add_endpoint(requested).map_err(|error| match error {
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

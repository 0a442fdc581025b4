//! Cluster engines: where the desired state comes from, and where this node's changes go.
//!
//! The agent sees only the traits in this module. To add an engine, implement [`Launcher`] and [`Engine`] in a
//! new folder and add an arm to [`select`]. Everything optional has a default that does nothing or refuses.

mod capability;
mod file;
mod gossip;
mod kubernetes;
mod membership;
pub(crate) mod request;
mod types;

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use async_trait::async_trait;
use overlay_api::server::{ApiError, ApiResult, Edit, EditOptions};
use overlay_model::{
    cluster::{Cluster, EndpointId, SourceError},
    config::{self, Config},
    paths::Paths,
    problem::{Finding, Problem},
    tables::event::Event,
};
use overlay_util::{tasks::Tasks, words::quoted};

pub(crate) use self::{
    capability::{
        Capabilities, ClusterAllocator, EndpointSource, Feature, Ipam, Keyring, LocalAllocator, Store,
    },
    gossip::{StoreToken, load_config},
    membership::{Membership, members},
    types::{LocalNode, Member, NodeStatus, Rejected, RejectedEndpoint, Rejection},
};

/// Returns the launcher of the configured engine. No other code depends on which engine is configured.
pub(crate) fn select(config: &Config) -> Box<dyn Launcher> {
    match config.cluster.engine {
        config::Engine::File => Box::<file::FileLauncher>::default(),
        config::Engine::Gossip => Box::<gossip::GossipLauncher>::default(),
        config::Engine::Kubernetes => Box::<kubernetes::KubernetesLauncher>::default(),
    }
}

/// A running engine and its event stream.
pub(crate) type Started = (Arc<dyn Engine>, Box<dyn Events>);

/// An engine that has not started yet.
#[async_trait(?Send)]
pub(crate) trait Launcher {
    /// The capabilities that the engine will have.
    fn capabilities(&self) -> Capabilities;

    /// Sets a detected VTEP address that only the cluster can tell. `last` is that of the previous run.
    async fn choose_vtep(
        &mut self,
        _paths: &Paths,
        _config: &mut Config,
        _last: Option<IpAddr>,
    ) -> anyhow::Result<()> {
        Ok(())
    }

    /// Runs before anything is installed in the kernel, so a failure here leaves the host unchanged.
    fn prepare(&mut self, _paths: &Paths, _config: &Config) -> anyhow::Result<()> {
        Ok(())
    }

    /// Joins the cluster.
    async fn start(&mut self, paths: &Paths, config: &Config, node: LocalNode) -> anyhow::Result<Started>;

    /// Reads the cluster once without joining it, for `overlay upgrade`.
    async fn snapshot(&self, paths: &Paths, config: &Config) -> anyhow::Result<Event>;
}

/// Wakes the agent's loop when the cluster changes.
#[async_trait]
pub(crate) trait Events: Send {
    /// Waits for the next change. `None` means that the agent must fetch it with [`Engine::changes`], as API
    /// handlers do after a write. The first call returns at once. Cancel-safe.
    async fn next(&mut self) -> Option<Event>;
}

/// A running cluster engine.
#[async_trait]
pub(crate) trait Engine: Send + Sync {
    /// The value of `cluster.engine`.
    fn name(&self) -> &'static str;

    fn capabilities(&self) -> Capabilities {
        Capabilities::default()
    }

    /// Returns the changes since the last call. The caller holds the agent's lock, which keeps them in order.
    async fn changes(&self) -> Vec<Event> {
        Vec::new()
    }

    /// Announces whether this node is ready for pods. Called only with [`Capabilities::pod_network`].
    fn announce_status(&self, _status: &NodeStatus) {}

    /// The address that the cluster assigns to this node's VTEP, unless the configuration names one.
    fn assigned_vtep(&self) -> Option<IpAddr> {
        None
    }

    // Health.

    /// The supervisor of the engine's background tasks. The agent's own join them.
    fn tasks(&self) -> Tasks {
        Tasks::default()
    }

    /// The problems that the engine tracks by itself.
    fn problems(&self) -> Vec<Problem> {
        Vec::new()
    }

    /// The same, for the problems that have no released code.
    fn findings(&self) -> Vec<Finding> {
        Vec::new()
    }

    /// The nodes that the cluster does not expect to work.
    fn not_ready_nodes(&self) -> BTreeSet<String> {
        BTreeSet::new()
    }

    /// Tells the authors of policies that some of them do not fit on this node.
    fn report_overflow(&self, _problem: Option<Problem>) {}

    /// A warning that leaves the node healthy.
    fn note(&self) -> Option<Problem> {
        None
    }

    /// Whether it started without a record of the services' former backends, as it also does on a new node.
    fn lacks_former_backends(&self) -> bool {
        false
    }

    // Endpoints.

    /// How a new container gets its endpoint.
    fn endpoint_source(&self) -> EndpointSource<'_> {
        EndpointSource::Declared
    }

    /// The endpoints that the engine created for this node's containers.
    async fn own_endpoints(&self) -> Vec<EndpointId> {
        Vec::new()
    }

    /// Whether this node publishes the endpoint, even if it lost a conflict and is not in effect.
    async fn publishes(&self, _id: &EndpointId) -> bool {
        false
    }

    /// Deletes an endpoint that was created for a container which is now gone.
    async fn release_endpoint(&self, _id: &EndpointId) {}

    // Optional interfaces.

    fn membership(&self) -> Option<&dyn Membership> {
        None
    }

    /// The writable store. Without one, every edit fails with [`Engine::refuse_edit`].
    fn store(&self) -> Option<&dyn Store> {
        None
    }

    fn ipam(&self) -> ApiResult<&dyn Ipam> {
        Err(self.unsupported(Feature::Ipam))
    }

    fn keyring(&self) -> ApiResult<&dyn Keyring> {
        Err(self.unsupported(Feature::Keyring))
    }

    /// Explains how to make an edit by other means.
    fn refuse_edit(&self, _edit: Edit, _options: EditOptions, _cluster: Option<&Cluster>) -> ApiError {
        self.unsupported(Feature::Store)
    }

    /// Explains how to query another node without a [`Membership`].
    fn refuse_query(&self, node: &str) -> ApiError {
        let (engine, node) = (self.name(), quoted(node));
        ApiError::conflict(format!(
            "engine {engine:?} cannot ask other nodes; run the command on node {node}"
        ))
    }

    /// The error for a feature that the engine lacks.
    fn unsupported(&self, feature: Feature) -> ApiError {
        ApiError::conflict(format!("engine {:?} does not support {}", self.name(), feature.description()))
    }
}

/// The engine of an agent that has not joined a cluster: during startup, and in `overlay upgrade`.
pub(crate) struct Offline;

impl Engine for Offline {
    fn name(&self) -> &'static str {
        "offline"
    }
}

/// The event for a cluster that cannot be read.
fn source_failed(message: &str) -> Event {
    Event::SourceFailed(SourceError { message: message.to_owned(), line: None, column: None })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_engine_without_capabilities_refuses_in_its_own_name() {
        assert!(Offline.membership().is_none());
        let refusals = [
            Offline.ipam().err(),
            Offline.keyring().err(),
            Some(Offline.unsupported(Feature::Leave)),
            Some(Offline.unsupported(Feature::AcceptDeletions)),
            Some(Offline.refuse_edit(Edit::DeleteNetwork("blue".to_owned()), EditOptions::default(), None)),
        ];
        for refusal in refusals {
            let ApiError { status, message } = refusal.expect("refused");
            assert_eq!(status, 409);
            assert!(message.starts_with("engine \"offline\" does not support "), "{message}");
        }
    }
}

//! The `gossip` engine: adapts [`overlay_gossip`], in which the nodes replicate the cluster among themselves.

mod configure;
mod ipam;
mod keyring;
mod lost;
mod membership;
mod problems;
mod store;

use std::{net::SocketAddr, sync::Arc};

use async_trait::async_trait;
use overlay_api::server::ApiResult;
use overlay_gossip::{
    Gossip, GossipSource, Options,
    bootstrap::{self, BootstrapError},
    transport::{Counters, EncryptedTransport, Queries, Security, SharedRing},
};
use overlay_host::netlink::{device_index, veth::host_ifname};
use overlay_model::{
    cluster::EndpointId,
    config::{self, Config, PublicAddress},
    paths::Paths,
    tables::event::Event,
    wireguard::{PrivateKeyError, PrivateKeys},
};
use overlay_util::{files, tasks::Tasks};
use tokio::sync::Mutex;

pub(crate) use self::configure::{StoreToken, load_config};
use super::{
    Capabilities, EndpointSource, Engine, Events, Ipam, Keyring, Launcher, LocalNode, Membership, Started,
    Store, source_failed,
};

const CAPABILITIES: Capabilities =
    Capabilities { announces_nodes: true, rotates_keys: true, stores_endpoints: true, pod_network: None };

#[derive(Default)]
pub(super) struct GossipLauncher {
    /// `None` with `cluster.gossip.insecure`.
    ring: Option<SharedRing>,
}

#[async_trait(?Send)]
impl Launcher for GossipLauncher {
    fn capabilities(&self) -> Capabilities {
        CAPABILITIES
    }

    /// Loads the keyring, so that a node without keys installs nothing.
    fn prepare(&mut self, paths: &Paths, config: &Config) -> anyhow::Result<()> {
        if !config.cluster.gossip.insecure {
            self.ring = Some(bootstrap::open_ring(&paths.state_dir)?);
        }
        // A node announces its own WireGuard key, so a new one works as well.
        if let Err(PrivateKeyError::Invalid(path)) = PrivateKeys::open(&paths.state_dir) {
            let aside = files::set_aside(&path)?;
            tracing::warn!(file = %aside.display(), "the WireGuard key is corrupt and was set aside");
        }
        Ok(())
    }

    async fn start(&mut self, paths: &Paths, config: &Config, node: LocalNode) -> anyhow::Result<Started> {
        let section = &config.cluster.gossip;
        let ring = self.ring.take();
        // Never fall back to unencrypted gossip because `prepare` was skipped.
        anyhow::ensure!(ring.is_some() || section.insecure, BootstrapError::None);
        let security = ring.clone().map_or(Security::Insecure, Security::Ring);
        let counters: Arc<Counters> = Arc::default();
        let transport = EncryptedTransport::new(security, Arc::clone(&counters));
        let (vteps, queries) = (node.status.vteps, transport.queries());
        let address = SocketAddr::new(section.address.unwrap_or_else(|| vteps.first()), section.port);
        let public_address = config.node.public_address.and_then(PublicAddress::address);
        // A seed at this node's public address is this node.
        let seed = |seed: &SocketAddr| if Some(seed.ip()) == public_address { address } else { *seed };
        let options = Options {
            public_address,
            node: config.node.name.clone(),
            vteps: vteps.iter().collect(),
            vxlan_port: config.vxlan.port,
            address,
            keys: node.status.keys,
            seeds: section.seeds.iter().map(seed).collect(),
            state_dir: paths.state_dir.clone(),
            transport: Arc::new(transport.clone()),
            ring,
            counters,
            rtts: Arc::new(move || transport.rtts()),
            probes: node.probes,
            has_device: |id| device_index(&host_ifname(id)).is_some(),
        };
        let gossip = Gossip::join_as(node.id, options).await?;
        let input = (gossip.clone(), queries.clone());
        gossip
            .tasks()
            .spawn_infallible("NAT traversal", &input, |(gossip, queries)| gossip.traverse_nat(queries));
        let events = Box::new(GossipSource::new(gossip.clone()));
        Ok((Arc::new(GossipEngine { gossip, queries, port: section.port, serial: Mutex::new(0) }), events))
    }

    async fn snapshot(&self, paths: &Paths, config: &Config) -> anyhow::Result<Event> {
        Ok(match overlay_gossip::load_saved_cluster(&config.node.name, &paths.state_dir)? {
            Some(cluster) => Event::Cluster(cluster),
            None => {
                source_failed("no agent has joined the cluster on this node yet; start one: overlay agent")
            }
        })
    }
}

#[async_trait]
impl Events for GossipSource {
    async fn next(&mut self) -> Option<Event> {
        GossipSource::next(self).await;
        None
    }
}

struct GossipEngine {
    gossip: Gossip,
    queries: Queries,
    /// The gossip port, which is the same on all nodes.
    port: u16,
    /// The serial number of the last change that `changes` returned.
    serial: Mutex<u64>,
}

#[async_trait]
impl Engine for GossipEngine {
    fn name(&self) -> &'static str {
        config::Engine::Gossip.name()
    }

    fn capabilities(&self) -> Capabilities {
        CAPABILITIES
    }

    async fn changes(&self) -> Vec<Event> {
        self.gossip.events_since(&mut *self.serial.lock().await).await
    }

    fn tasks(&self) -> Tasks {
        self.gossip.tasks().clone()
    }

    fn endpoint_source(&self) -> EndpointSource<'_> {
        EndpointSource::Cluster(self)
    }

    async fn own_endpoints(&self) -> Vec<EndpointId> {
        self.gossip.own_endpoints().await
    }

    async fn publishes(&self, id: &EndpointId) -> bool {
        self.gossip.owns(id).await
    }

    async fn release_endpoint(&self, id: &EndpointId) {
        // Fails if the endpoint is already deleted.
        let _deleted = self.gossip.delete_endpoint(id).await;
    }

    fn membership(&self) -> Option<&dyn Membership> {
        Some(self)
    }

    fn store(&self) -> Option<&dyn Store> {
        Some(self)
    }

    fn ipam(&self) -> ApiResult<&dyn Ipam> {
        Ok(self)
    }

    fn keyring(&self) -> ApiResult<&dyn Keyring> {
        Ok(self)
    }
}

//! The engine that the configuration names, opened.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc};

use super::core::Agent;
use crate::{
    cluster::{EndpointId, FileChange, FileSource, SourceError},
    config::{self, Config},
    gossip::{
        self, Gossip, GossipSource, Options,
        joined::{self, JoinedError},
        transport::{Counters, SealedTransport, Security, SharedRing},
    },
    kernel::netlink::veth,
    kubernetes::{Changes, Kubernetes},
    paths::Paths,
    tables::event::Event,
};

/// Where the cluster comes from.
pub(super) enum Source {
    /// A file that is watched.
    File(FileSource),
    /// The other nodes.
    Gossip(GossipSource),
    /// An API server.
    Kubernetes(Changes),
}

impl Source {
    /// Waits for the next change: what it is, or nothing where the agent asks the engine itself (`Gossip::news`), as the
    /// commands that change something do. The first call answers at once.
    ///
    /// A future that is dropped loses no change.
    pub(super) async fn next(&mut self) -> Option<Event> {
        match self {
            Self::File(source) => Some(event(source.next().await)),
            Self::Gossip(source) => {
                source.next().await;
                None
            }
            Self::Kubernetes(changes) => {
                changes.next().await;
                None
            }
        }
    }
}

/// What a reading of the file means for the agent.
fn event(read: Result<FileChange, SourceError>) -> Event {
    match read {
        Ok(FileChange::Cluster(cluster)) => Event::Cluster(cluster),
        Ok(FileChange::Endpoints(changes)) => Event::Endpoints(changes),
        Err(error) => Event::SourceFailed(error),
    }
}

/// What an engine needs before anything is installed.
pub(super) enum Ready {
    /// The file is being read, while the kernel checks the programs.
    File(Box<FileSource>),
    /// The keys, where it has any: without them nothing is installed.
    Gossip(Option<SharedRing>),
    /// Nothing.
    Kubernetes,
}

/// Makes the engine ready.
pub(super) fn prepare(paths: &Paths, config: &Config) -> anyhow::Result<Ready> {
    match config.cluster.engine {
        config::Engine::File => Ok(Ready::File(Box::new(FileSource::new(config.cluster.file.path.clone())))),
        config::Engine::Kubernetes => Ok(Ready::Kubernetes),
        config::Engine::Gossip if config.cluster.gossip.insecure => Ok(Ready::Gossip(None)),
        config::Engine::Gossip => {
            let path = joined::ring_path(&paths.state_dir);
            if !path.exists() {
                return Err(JoinedError::None.into());
            }
            Ok(Ready::Gossip(Some(SharedRing::open(&path)?)))
        }
    }
}

/// Opens the engine; one that this node tells something is the agent's from now on.
pub(super) async fn open(
    paths: &Paths,
    config: &Config,
    ready: Ready,
    agent: &mut Agent,
) -> anyhow::Result<Source> {
    match ready {
        Ready::File(source) => Ok(Source::File(*source)),
        Ready::Kubernetes => {
            let devices: BTreeSet<_> =
                agent.host.links().await?.into_values().map(|link| link.name).collect();
            let is_attached = move |id: &EndpointId| devices.contains(&veth::host_ifname(id));
            let engine = Kubernetes::start(paths, config, agent.announcement(), is_attached).await?;
            Ok(Source::Kubernetes(agent.kubernetes.insert(engine).changes()))
        }
        Ready::Gossip(ring) => {
            let gossip = Gossip::join(options(paths, config, ring, agent)).await?;
            agent.gossip = Some(gossip.clone());
            Ok(Source::Gossip(GossipSource::new(gossip)))
        }
    }
}

fn options(paths: &Paths, config: &Config, ring: Option<SharedRing>, agent: &Agent) -> Options {
    let section = &config.cluster.gossip;
    let security = ring.clone().map_or(Security::Insecure, Security::Ring);
    let counters: Arc<Counters> = Arc::default();
    let transport = SealedTransport::new(security, Arc::clone(&counters));
    let address = SocketAddr::new(section.address.unwrap_or_else(|| agent.vteps.first()), section.port);
    Options {
        node: config.node.name.clone(),
        vteps: agent.vteps.iter().collect(),
        address,
        keys: agent.encryption.keys.public(),
        seeds: section.seeds.clone(),
        state_dir: paths.state_dir.clone(),
        transport: Arc::new(transport.clone()),
        ring,
        counters,
        rtts: Arc::new(move || transport.rtts()),
        probes: agent.probes.clone(),
    }
}

/// The cluster as the engine has it now, for who does not take part in it.
pub(super) async fn once(paths: &Paths, config: &Config) -> anyhow::Result<Event> {
    match config.cluster.engine {
        config::Engine::File => Ok(event(FileSource::new(config.cluster.file.path.clone()).next().await)),
        config::Engine::Kubernetes => Ok(Event::SourceFailed(SourceError {
            message: "engine \"kubernetes\" is upgraded by its agent; start the new one".to_owned(),
            line: None,
            column: None,
        })),
        config::Engine::Gossip => {
            let cluster = gossip::recalled(&config.node.name, &paths.state_dir)?;
            Ok(event(cluster.map(FileChange::Cluster).ok_or_else(|| SourceError {
                message:
                    "no agent has joined the cluster on this node yet; start one: overlay agent".to_owned(),
                line: None,
                column: None,
            })))
        }
    }
}

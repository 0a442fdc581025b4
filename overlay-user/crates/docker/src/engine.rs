//! The client for the local Docker engine's API. The engine holds locks during a driver call, and then serves only lists.

mod allocator;
mod containers;
mod daemon;
mod inspect;
mod locks;
mod membership;
mod networks;
mod plugins;
mod specs;
mod swarm;
mod tasks;
mod updates;

use std::{
    collections::{BTreeSet, HashMap},
    ffi::OsString,
    fs, io,
    os::unix::{
        ffi::{OsStrExt as _, OsStringExt as _},
        fs::MetadataExt as _,
    },
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::UNIX_EPOCH,
};

use bollard::{API_DEFAULT_VERSION, Docker, models::EventMessageTypeEnum, query_parameters::EventsOptions};
use futures_util::{Stream, StreamExt as _};
use overlay_api::client::{Client, ClientError};
use overlay_model::paths::ENGINE_FILE;
use overlay_util::files;
use serde::de::DeserializeOwned;

pub(super) use self::{
    containers::{AllowIps, Container},
    daemon::DaemonConfig,
    inspect::Settings,
    networks::{NetworkSpec, Networks, builtin_vnis, gateway_rank},
    plugins::{ENTRYPOINT, SwarmNode},
    specs::ServiceSpec,
    swarm::{Member, Swarm},
    tasks::{MeshPort, Requested, Services, SwarmService},
    updates::Updates,
};
use super::find_engine;

/// The events to subscribe to. This excludes `docker exec` events, of which each health check emits three.
const EVENTS: [&str; 12] = [
    "start",
    "health_status",
    "pause",
    "unpause",
    "die",
    "destroy",
    "rename",
    "connect",
    "disconnect",
    "create",
    "update",
    "remove",
];
/// The container label that lists additional source prefixes.
pub(super) const ALLOW_IPS_LABEL: &str = "overlay.allow-ips";
/// Timeout for engine requests, in seconds.
const TIMEOUT: u64 = 10;

/// Swarm secrets, available only on managers.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Secrets {
    /// The identifier of the swarm.
    pub(super) cluster_id: String,
    /// The manager join token.
    pub(super) manager_token: String,
}

/// Why a request to the engine failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum EngineError {
    /// The engine is unreachable or returned an error.
    #[error("the Docker engine does not respond: {0}")]
    Api(#[from] bollard::errors::Error),
    /// No matching engine is running.
    #[error("the Docker engine does not respond: it is not running")]
    None,
    /// The response lacks a field.
    #[error("the Docker engine's response has no {0}")]
    MissingField(&'static str),
    /// A list cannot be fetched.
    #[error("cannot list the Docker engine's {0}: {1}")]
    ListFailed(&'static str, ClientError),
}

/// The engine's API.
#[derive(Clone, Debug, Default)]
pub(super) struct Dockerd {
    /// Its data root, which distinguishes it from other engines.
    data_root: Option<PathBuf>,
    /// The cached connection.
    found: Arc<Mutex<Option<Found>>>,
    /// The cached swarm membership.
    observed: Arc<Mutex<Option<membership::Observed>>>,
}

/// A connection to an engine.
#[derive(Clone, Debug)]
struct Found {
    socket: PathBuf,
    /// An engine that restarts has a new inode.
    inode: u64,
    docker: Docker,
}

impl Found {
    /// Whether that socket is still the same one.
    fn is_at(&self, socket: &Path) -> bool {
        self.socket == socket && self.inode == inode(socket)
    }
}

fn inode(socket: &Path) -> u64 {
    fs::metadata(socket).map_or(0, |socket| socket.ino())
}

impl Dockerd {
    /// The engine with that data root.
    pub(super) fn of(data_root: &Path) -> Self {
        Self { data_root: Some(data_root.to_owned()), ..Self::default() }
    }

    /// Records in an agent's run directory which engine the agent belongs to.
    pub(super) fn record(&self, run_dir: &Path) -> io::Result<()> {
        let Some(data_root) = &self.data_root else { return Ok(()) };
        files::replace(&run_dir.join(ENGINE_FILE), data_root.as_os_str().as_bytes())
    }

    /// The engine recorded for an agent, or any local engine if there is no record.
    pub(super) fn recorded(run_dir: &Path) -> Self {
        let recorded = fs::read(run_dir.join(ENGINE_FILE)).ok();
        Self { data_root: recorded.map(|text| OsString::from_vec(text).into()), ..Self::default() }
    }

    /// Where it keeps the certificates of its swarm.
    pub(super) fn certificates(&self) -> PathBuf {
        self.swarm_dir().join("certificates")
    }

    fn swarm_dir(&self) -> PathBuf {
        self.data_root.as_deref().unwrap_or(Path::new(find_engine::DEFAULT_ROOT)).join("swarm")
    }

    /// Drops the connection after the engine has gone away. It may return as another version, on the same socket.
    pub(super) fn disconnect(&self) {
        *self.found() = None;
    }

    /// Fetches a list without bollard, to parse only the fields needed.
    async fn list<T: DeserializeOwned>(&self, what: &'static str, path: &str) -> Result<Vec<T>, EngineError> {
        self.connect().await?;
        let client = Client::new(self.found().clone().ok_or(EngineError::None)?.socket);
        client.get(path).await.map_err(|error| EngineError::ListFailed(what, error))
    }

    /// Returns a connection, reconnecting if the socket has changed.
    async fn connect(&self) -> Result<Docker, EngineError> {
        let sockets = find_engine::sockets();
        let known = self.found().clone().filter(|found| sockets.iter().any(|socket| found.is_at(socket)));
        if let Some(found) = known {
            return Ok(found.docker);
        }
        let mut last_error = EngineError::None;
        for socket in sockets {
            let docker = match connect_to(&socket).await {
                Ok(docker) => docker,
                Err(error) => {
                    last_error = error.into();
                    continue;
                }
            };
            if self.is(&docker).await? {
                let found = Found { inode: inode(&socket), socket, docker };
                let docker = found.docker.clone();
                *self.found() = Some(found);
                return Ok(docker);
            }
        }
        Err(last_error)
    }

    fn found(&self) -> MutexGuard<'_, Option<Found>> {
        self.found.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a connection is to this engine.
    async fn is(&self, docker: &Docker) -> Result<bool, EngineError> {
        let Some(data_root) = &self.data_root else { return Ok(true) };
        // Compare inodes, since the paths may differ.
        let directory = |path: &Path| fs::metadata(path).map(|found| (found.dev(), found.ino())).ok();
        let theirs = docker.info().await?.docker_root_dir;
        Ok(theirs.is_some_and(|root| directory(Path::new(&root)) == directory(data_root)))
    }

    /// The swarm's secrets; fails unless this is a manager.
    pub(super) async fn secrets(&self) -> Result<Secrets, EngineError> {
        let swarm = self.connect().await?.inspect_swarm().await?;
        let manager_token = swarm.join_tokens.and_then(|tokens| tokens.manager);
        Ok(Secrets {
            cluster_id: swarm.id.ok_or(EngineError::MissingField("identifier of the swarm"))?,
            manager_token: manager_token.ok_or(EngineError::MissingField("manager join token"))?,
        })
    }

    /// Whether the managers' certificates are encrypted on disk. Managers only.
    pub(super) async fn is_autolocked(&self) -> Result<bool, EngineError> {
        let spec = self.connect().await?.inspect_swarm().await?.spec;
        Ok(spec.and_then(|spec| spec.encryption_config?.auto_lock_managers).unwrap_or_default())
    }

    /// The cluster name of a swarm node; `None` if it has left the swarm. Managers only.
    pub(super) async fn name_of(&self, node_id: &str) -> Result<Option<String>, EngineError> {
        let nodes = self.connect().await?.list_nodes(None).await?;
        Ok(swarm::name_among(node_id, &nodes))
    }
}

impl Dockerd {
    /// Streams the object types of the events that can change names or tasks.
    pub(super) async fn events(
        &self,
    ) -> Result<impl Stream<Item = Result<EventMessageTypeEnum, EngineError>> + use<>, EngineError> {
        let filters = [("type", &["container", "network", "service", "node"][..]), ("event", &EVENTS[..])];
        let filters = filters.map(|(key, values)| {
            (key.to_owned(), values.iter().map(|value| (*value).to_owned()).collect::<Vec<_>>())
        });
        let filters = HashMap::from(filters);
        // The request is sent only when the stream is polled, and a listing may be faster.
        let since = UNIX_EPOCH.elapsed().ok().map(|now| now.as_secs().to_string());
        let options = EventsOptions { filters: Some(filters), since, ..EventsOptions::default() };
        let events = self.connect().await?.events(Some(options));
        Ok(events.map(|event| Ok(event?.typ.unwrap_or(EventMessageTypeEnum::EMPTY))))
    }

    /// The identifiers of all swarm networks; `None` unless this is a manager, since only managers see them all.
    pub(super) async fn swarm_networks(&self) -> Result<Option<BTreeSet<String>>, EngineError> {
        match self.swarm().await? {
            Swarm::Member(member) if member.is_manager => {
                Ok(Some(self.networks().await?.into_keys().collect()))
            }
            Swarm::None | Swarm::Unready(_) | Swarm::Member(_) => Ok(None),
        }
    }
}

async fn connect_to(socket: &Path) -> Result<Docker, bollard::errors::Error> {
    let docker = Docker::connect_with_unix(&socket.to_string_lossy(), TIMEOUT, API_DEFAULT_VERSION)?;
    docker.negotiate_version().await
}

//! Obtains the cluster key on a swarm node: from the plugin's settings, from a manager, or on a manager by derivation.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use overlay_gossip::{
    bootstrap::{self, BootstrapError},
    transport::{JoinToken, MAX_SEEDS, TokenError},
};
use overlay_util::text_file;
use tokio::{net::TcpListener, task::JoinHandle};

use super::{
    engine::{Dockerd, EngineError, Member},
    key::{self, DeriveError, FetchError, Grant, Grants, Identity, IdentityError, KEY_PORT, Manager},
    saved_node::SavedNode,
};

/// Timeout for fetching the key from one manager.
const FETCH_TIMEOUT: Duration = Duration::from_secs(3);

/// Why there is no key.
#[derive(Debug, thiserror::Error)]
pub(super) enum KeyError {
    /// The configured token is invalid.
    #[error("KEY: {0}; set it as `overlay cluster token` prints it on a node that has the key")]
    Set(TokenError),
    /// The configured file cannot be read.
    #[error("KEY: {path}: {message}")]
    File { path: String, message: String },
    /// This node cannot authenticate itself.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// No manager provided the key; the last manager's error.
    #[error(transparent)]
    Fetch(#[from] FetchError),
    /// There is no manager to ask.
    #[error("the engine knows no manager of its swarm; see `docker info`")]
    NoManager,
    /// This manager's engine did not return the swarm's secrets.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// No key can be derived from the secrets.
    #[error(transparent)]
    Derive(#[from] DeriveError),
    /// No join token can be built from the key.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The key cannot be saved.
    #[error(transparent)]
    Save(#[from] BootstrapError),
}

/// Settings that a manager sends along with the key.
#[derive(Debug, Default)]
pub(super) struct NodeSettings {
    /// Its name in the cluster.
    pub(super) name: Option<String>,
    /// The UDP port of VXLAN.
    pub(super) port: Option<u16>,
}

/// Obtains the key and saves it in the state directory.
pub(super) async fn obtain(
    engine: &Dockerd,
    member: &Member,
    configured: Option<&str>,
    gossip_port: u16,
    state_dir: &Path,
) -> Result<NodeSettings, KeyError> {
    let (token, settings) = match configured {
        Some(configured) => (configured_token(configured)?, NodeSettings::default()),
        None => {
            let Grant { token, name, port } = from_swarm(engine, member, gossip_port).await?;
            (token, NodeSettings { name: Some(name), port })
        }
    };
    bootstrap::accept_swarm_token(state_dir, &token)?;
    bootstrap::follow_configured_key(state_dir, configured.and(Some(&token)))?;
    Ok(settings)
}

/// Applies the setting `KEY` to an existing key ring, if it has changed.
pub(super) fn follow_setting(configured: Option<&str>, state_dir: &Path) -> Result<(), KeyError> {
    let token = configured.map(configured_token).transpose()?;
    bootstrap::follow_configured_key(state_dir, token.as_ref())?;
    if token.is_some_and(|token| bootstrap::lacks_key(state_dir, &token)) {
        tracing::warn!(
            "the key in KEY is not in the key ring, and is ignored because a rotation may have removed it"
        );
    }
    Ok(())
}

/// The setting `KEY` is the path of a file with the token, or the token itself.
fn configured_token(setting: &str) -> Result<JoinToken, KeyError> {
    if !setting.starts_with('/') {
        tracing::warn!(
            "`docker plugin inspect` shows the token in KEY; set KEY to the path of a file with it"
        );
        return setting.parse().map_err(KeyError::Set);
    }
    let text = text_file::read(Path::new(setting), JoinToken::MAX_FILE_BYTES);
    let text = text.map_err(|message| KeyError::File { path: setting.to_owned(), message })?;
    text.trim().parse().map_err(KeyError::Set)
}

/// Gets the key from the swarm's managers.
async fn from_swarm(engine: &Dockerd, member: &Member, gossip_port: u16) -> Result<Grant, KeyError> {
    // Ask the other managers first: only they know the current key if it has been rotated.
    let mut last_error = KeyError::NoManager;
    let others = || member.managers.iter().filter(|manager| manager.node_id != member.node_id);
    for manager in others() {
        match fetch(&engine.certificates(), manager).await {
            Ok(grant) => return Ok(grant),
            Err(error) => last_error = error,
        }
    }
    if !member.is_manager {
        return Err(last_error);
    }
    let secrets = engine.secrets().await?;
    let key = key::derive(&secrets.manager_token, &secrets.cluster_id)?;
    // Workers may already form a cluster, whose managers have since been replaced. They would never contact this one.
    let mut workers = engine.nodes_with_plugin(&member.node_id).await?;
    workers.retain(|ip| member.managers.iter().all(|manager| manager.addr.ip() != *ip));
    let others = others().map(|manager| manager.addr.ip()).chain(workers);
    let seeds = std::iter::once(member.addr).chain(others).take(MAX_SEEDS).map(|ip| (ip, gossip_port).into());
    let token = JoinToken::new(key, seeds.collect())?;
    let name = engine.name_of(&member.node_id).await?.unwrap_or_else(|| member.name.clone());
    Ok(Grant { token, name, port: member.port })
}

async fn fetch(certificates: &Path, manager: &Manager) -> Result<Grant, KeyError> {
    let identity = Identity::load(certificates)?;
    Ok(key::fetch(&identity, manager, FETCH_TIMEOUT).await?)
}

/// The server on a manager that provides the key to other nodes.
pub(super) struct KeyServer {
    addr: IpAddr,
    work: JoinHandle<()>,
}

impl KeyServer {
    /// Starts the server on an address of this host.
    pub(super) async fn start(addr: IpAddr, engine: Dockerd, state_dir: &Path) -> std::io::Result<Self> {
        let listener = TcpListener::bind((addr, KEY_PORT)).await?;
        let certificates = engine.certificates();
        let grants = Granter { engine, state_dir: state_dir.to_owned() };
        let work = tokio::spawn(key::serve(listener, certificates, grants));
        Ok(Self { addr, work })
    }

    /// The address that it listens on.
    pub(super) const fn addr(&self) -> IpAddr {
        self.addr
    }
}

impl Drop for KeyServer {
    fn drop(&mut self) {
        self.work.abort();
    }
}

/// Authorises key requests by asking the engine.
struct Granter {
    engine: Dockerd,
    state_dir: PathBuf,
}

impl Grants for Granter {
    async fn grant(&self, node_id: &str) -> Result<Grant, String> {
        match self.engine.name_of(node_id).await {
            Ok(Some(name)) => {
                let token = bootstrap::token(&self.state_dir).map_err(|error| error.to_string())?;
                let port = SavedNode::read(&self.state_dir).and_then(|own| own.port);
                Ok(Grant { token, name, port })
            }
            Ok(None) => Err(format!("node {node_id} is no longer in the swarm; join it to the swarm again")),
            Err(error) => Err(error.to_string()),
        }
    }
}

//! The saved bootstrap state of a host's cluster: the gossip key ring and the seeds.

use std::{
    collections::BTreeSet,
    fs, io,
    net::{IpAddr, SocketAddr, UdpSocket},
    path::{Path, PathBuf},
};

use overlay_model::paths::state::{KEYRING, SEEDS};
use overlay_util::state_file::Loaded;
use serde::{Deserialize, Serialize};

use crate::transport::{JoinToken, Key, KeyRing, RingError, SharedRing, TokenError};

/// Maximum number of saved seeds.
const MAX_SEEDS: usize = 64;
/// Number of seeds in a token: this host, plus fallbacks in case it leaves.
const SEEDS_PER_TOKEN: usize = 3;
/// A documentation address (RFC 5737), used to look up the source address of the default route.
const EXTERNAL_ADDRESS: &str = "192.0.2.1:9";

/// An error from creating or joining a cluster.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    /// The host already has a key ring.
    #[error(
        "this host belongs to a cluster already ({}); print its token with `overlay cluster token`, or leave it with `overlay uninstall`",
        path.display()
    )]
    AlreadyJoined {
        /// The ring.
        path: PathBuf,
    },
    /// The host belongs to a different cluster.
    #[error(
        "this host belongs to another cluster: {} lacks the token's key; leave that cluster with `overlay uninstall`, or start the agent without this token",
        path.display()
    )]
    OtherCluster {
        /// The ring.
        path: PathBuf,
    },
    /// The host belongs to no cluster.
    #[error(
        "this host belongs to no cluster; create one with `overlay cluster init`, or join one with `overlay cluster join`"
    )]
    None,
    /// The host has joined a cluster, but its key ring is gone.
    #[error(
        "{} is missing, so this host has no key for its cluster; run `overlay cluster join` with the output of `overlay cluster token` on another node, or run `overlay cluster init` if this is the only node",
        path.display()
    )]
    LostRing {
        /// The ring.
        path: PathBuf,
    },
    /// The ring cannot be used.
    #[error(transparent)]
    Ring(#[from] RingError),
    /// The token cannot be created.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// A file cannot be used.
    #[error("{}: {error}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        error: io::Error,
    },
    /// The file of the seeds is unusable, and has no backup.
    #[error(
        "{} is empty or corrupt, so the addresses of the other nodes are unknown; run `overlay cluster join` with the output of `overlay cluster token` on another node, or remove the file if this is the only node",
        path.display()
    )]
    CorruptSeeds {
        /// The file.
        path: PathBuf,
    },
    /// The kernel's random number generator failed.
    #[error("cannot generate a key: {0}")]
    Key(io::Error),
    /// The address of this host cannot be detected.
    #[error(
        "there is no default route to detect this host's address from; specify the address: overlay cluster init --seed ADDRESS"
    )]
    NoAddress,
    /// There is no route to a seed.
    #[error("there is no route to {seed}, a seed in the token; fix this host's network first")]
    NoRoute {
        /// The seed.
        seed: SocketAddr,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Seeds {
    seeds: Vec<SocketAddr>,
    /// Whether the join token listed only this host's own address. That happens when all hosts have the same address on
    /// their first NIC, as VMs behind NAT do.
    #[serde(default, rename = "leads_home", skip_serializing_if = "std::ops::Not::not")]
    seeds_are_local: bool,
}

/// The path of the key ring.
pub fn ring_path(state_dir: &Path) -> PathBuf {
    state_dir.join(KEYRING.name)
}

/// Opens the key ring for an agent, restoring it if it is missing or corrupt.
pub fn open_ring(state_dir: &Path) -> Result<SharedRing, BootstrapError> {
    let path = ring_path(state_dir);
    KeyRing::restore(&path);
    match (path.exists(), state_dir.join(SEEDS.name).exists()) {
        (true, _) => Ok(SharedRing::open(&path)?),
        (false, true) => Err(BootstrapError::LostRing { path }),
        (false, false) => Err(BootstrapError::None),
    }
}

/// Creates a cluster: a key ring with a new key, and this host as the seed.
pub fn init(state_dir: &Path, seed: SocketAddr) -> Result<JoinToken, BootstrapError> {
    init_with_seeds(state_dir, vec![seed])
}

/// Like `init`, for a host that has several addresses.
pub fn init_with_seeds(state_dir: &Path, seeds: Vec<SocketAddr>) -> Result<JoinToken, BootstrapError> {
    let path = ring_path(state_dir);
    if path.exists() {
        return Err(BootstrapError::AlreadyJoined { path });
    }
    let key = Key::generate().map_err(BootstrapError::Key)?;
    let token = JoinToken::new(key.clone(), seeds.clone())?;
    match KeyRing::create(&path, key) {
        Ok(_) => {}
        Err(RingError::Exists { path }) => return Err(BootstrapError::AlreadyJoined { path }),
        Err(error) => return Err(error.into()),
    }
    if let Err(error) = save(state_dir, &Seeds { seeds, seeds_are_local: false }) {
        // A key ring without seeds is unusable.
        let _gone = fs::remove_file(&path);
        return Err(error);
    }
    Ok(token)
}

/// Joins the cluster of a token. If the host is already a member, only adds the token's seeds.
pub fn accept(state_dir: &Path, token: &JoinToken) -> Result<(), BootstrapError> {
    store_token(state_dir, token, token.seeds().iter().all(|seed| is_local(seed.ip())))
}

/// Like `accept`, for the token that all hosts of a swarm share, which may list only the first host.
pub fn accept_swarm_token(state_dir: &Path, token: &JoinToken) -> Result<(), BootstrapError> {
    store_token(state_dir, token, false)
}

fn store_token(state_dir: &Path, token: &JoinToken, seeds_are_local: bool) -> Result<(), BootstrapError> {
    let path = ring_path(state_dir);
    let mut seeds = Seeds::default();
    if path.exists() {
        KeyRing::restore(&path);
        let ring = KeyRing::open(&path)?;
        if ring.key(token.key().id()) != Some(token.key()) {
            return Err(BootstrapError::OtherCluster { path });
        }
        seeds = load_or_reset(state_dir)?;
    } else {
        KeyRing::create(&path, token.key().clone())?;
        seeds.seeds_are_local = seeds_are_local;
    }
    let known = seeds.seeds.clone();
    seeds.seeds.extend(token.seeds().iter().filter(|seed| !known.contains(seed)));
    save(state_dir, &seeds)
}

/// Returns a join token for this host's cluster.
pub fn token(state_dir: &Path) -> Result<JoinToken, BootstrapError> {
    let path = ring_path(state_dir);
    if !path.exists() {
        return Err(BootstrapError::None);
    }
    let key = KeyRing::open(&path)?.in_use().cloned().ok_or(BootstrapError::None)?;
    Ok(JoinToken::new(key, seeds(state_dir)?.into_iter().take(SEEDS_PER_TOKEN).collect())?)
}

/// Saves the seeds for restarts and tokens: current members first, then earlier seeds, except those that have left.
pub(super) fn update_seeds(
    state_dir: &Path,
    members: &[SocketAddr],
    left: &BTreeSet<SocketAddr>,
) -> Result<(), BootstrapError> {
    let before = load_or_reset(state_dir)?;
    let others = before.seeds.iter().filter(|seed| !members.contains(seed) && !left.contains(seed));
    let seeds = members.iter().chain(others).copied().take(MAX_SEEDS).collect();
    let now = Seeds { seeds, seeds_are_local: before.seeds_are_local && members.len() < 2 };
    if now == before { Ok(()) } else { save(state_dir, &now) }
}

/// Whether the join token listed only this host, and no peer has been seen since.
pub fn seeds_are_local(state_dir: &Path) -> Result<bool, BootstrapError> {
    Ok(load(state_dir)?.seeds_are_local)
}

/// The saved seeds; empty if the host has not joined a cluster with a token.
pub fn seeds(state_dir: &Path) -> Result<Vec<SocketAddr>, BootstrapError> {
    Ok(load(state_dir)?.seeds)
}

fn load(state_dir: &Path) -> Result<Seeds, BootstrapError> {
    let path = state_dir.join(SEEDS.name);
    match SEEDS.at(state_dir).load(|text| serde_json::from_slice(text).ok()) {
        Ok(Loaded::Found(seeds)) => Ok(seeds),
        Ok(Loaded::Missing) => Ok(Seeds::default()),
        Ok(Loaded::Corrupt) => Err(BootstrapError::CorruptSeeds { path }),
        Err(error) => Err(BootstrapError::File { path, error }),
    }
}

/// Like `load`, for a caller that has seeds to replace corrupt ones with.
fn load_or_reset(state_dir: &Path) -> Result<Seeds, BootstrapError> {
    match load(state_dir) {
        Err(BootstrapError::CorruptSeeds { .. }) => Ok(Seeds::default()),
        result => result,
    }
}

fn save(state_dir: &Path, seeds: &Seeds) -> Result<(), BootstrapError> {
    let path = state_dir.join(SEEDS.name);
    let file_error = |error| BootstrapError::File { path: path.clone(), error };
    let text = serde_json::to_vec(seeds).map_err(|error| file_error(error.into()))?;
    SEEDS.at(state_dir).write(&text).map_err(file_error)
}

/// Whether an address is local to this host.
pub fn is_local(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}

/// The source address of the route to the first reachable seed.
pub fn own_address(seeds: &[SocketAddr]) -> Result<IpAddr, BootstrapError> {
    let found = seeds.iter().find_map(|seed| source_to(*seed));
    match (found, seeds.first()) {
        (Some(ip), _) => Ok(ip),
        (None, Some(seed)) => Err(BootstrapError::NoRoute { seed: *seed }),
        (None, None) => Err(BootstrapError::None),
    }
}

/// The source address of the default route.
pub fn default_address() -> Result<IpAddr, BootstrapError> {
    let elsewhere = EXTERNAL_ADDRESS.parse().ok().and_then(source_to);
    elsewhere.ok_or(BootstrapError::NoAddress)
}

/// The address that the kernel would send from. Connecting a UDP socket sends nothing.
fn source_to(to: SocketAddr) -> Option<IpAddr> {
    let any: SocketAddr = if to.is_ipv4() { ([0; 4], 0).into() } else { ([0_u16; 8], 0).into() };
    let socket = UdpSocket::bind(any).ok()?;
    socket.connect(to).ok()?;
    socket.local_addr().ok().map(|address| address.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seed(text: &str) -> SocketAddr {
        text.parse().expect("an address")
    }

    #[test]
    fn init_runs_once_and_join_is_idempotent() {
        let (one, two) =
            (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("a directory"));
        assert!(matches!(token(one.path()), Err(BootstrapError::None)));
        let created = init(one.path(), seed("10.88.0.1:7950")).expect("created");
        assert!(matches!(
            init(one.path(), seed("10.88.0.1:7950")),
            Err(BootstrapError::AlreadyJoined { .. })
        ));
        assert_eq!(token(one.path()).expect("kept").to_string(), created.to_string());
        accept(two.path(), &created).expect("joined");
        accept(two.path(), &created).expect("again");
        assert_eq!(seeds(two.path()).expect("kept"), [seed("10.88.0.1:7950")]);
        assert!(!seeds_are_local(two.path()).expect("kept"));
        let other = tempfile::tempdir().expect("a directory");
        let other = init(other.path(), seed("10.88.0.9:7950")).expect("created");
        assert!(matches!(accept(two.path(), &other), Err(BootstrapError::OtherCluster { .. })));
        assert_eq!(token(two.path()).expect("kept").to_string(), created.to_string(), "as it was");
    }

    #[test]
    fn seeds_include_members_but_not_departed_nodes() {
        let dir = tempfile::tempdir().expect("a directory");
        let [one, two, three] = ["10.88.0.1:7950", "10.88.0.2:7950", "10.88.0.3:7950"].map(seed);
        init(dir.path(), one).expect("created");
        update_seeds(dir.path(), &[one, two], &BTreeSet::new()).expect("kept");
        update_seeds(dir.path(), &[one, three], &BTreeSet::new()).expect("kept");
        assert_eq!(seeds(dir.path()).expect("kept"), [one, three, two], "a silent peer may return");
        assert_eq!(token(dir.path()).expect("kept").seeds(), [one, three, two]);
        update_seeds(dir.path(), &[one, three], &[two].into()).expect("kept");
        assert_eq!(seeds(dir.path()).expect("kept"), [one, three]);
    }

    #[test]
    fn token_with_only_local_seeds_is_flagged_until_a_peer_is_seen() {
        let (one, two) =
            (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("a directory"));
        let created = init(one.path(), seed("127.0.0.1:7950")).expect("created");
        accept(one.path(), &created).expect("its own");
        assert!(!seeds_are_local(one.path()).expect("kept"), "control: this host created the cluster");
        let first = tempfile::tempdir().expect("a directory");
        accept_swarm_token(first.path(), &created).expect("joined");
        assert!(!seeds_are_local(first.path()).expect("kept"), "the first host of a swarm");
        accept(two.path(), &created).expect("joined");
        assert!(seeds_are_local(two.path()).expect("kept"));
        let members = ["127.0.0.1:7950", "10.88.0.1:7950"].map(seed);
        update_seeds(two.path(), &members, &BTreeSet::new()).expect("kept");
        assert!(!seeds_are_local(two.path()).expect("kept"));
    }

    #[test]
    fn corrupt_seeds_are_restored_from_the_backup_or_a_token() {
        let dir = tempfile::tempdir().expect("a directory");
        let (path, own) = (dir.path().join(SEEDS.name), seed("10.88.0.1:7950"));
        let created = init(dir.path(), own).expect("created");
        fs::write(&path, "").expect("written");
        assert_eq!(seeds(dir.path()).expect("restored"), [own]);
        fs::write(&path, "").expect("written");
        fs::remove_file(overlay_util::state_file::backup_path(&path)).expect("it is there");
        let message = seeds(dir.path()).expect_err("there is no backup").to_string();
        assert!(
            message.contains("join.json is empty or corrupt") && message.contains("cluster join"),
            "{message}"
        );
        accept(dir.path(), &created).expect("joined again");
        assert_eq!(seeds(dir.path()).expect("restored"), [own]);
    }

    #[test]
    fn a_lost_ring_is_restored_but_not_into_another_cluster() {
        let dir = tempfile::tempdir().expect("a directory");
        let (path, own) = (ring_path(dir.path()), seed("10.88.0.1:7950"));
        let key = || open_ring(dir.path()).map(|ring| ring.in_use().expect("a key").id());
        init(dir.path(), own).expect("created");
        let first = key().expect("opened");
        fs::remove_file(&path).expect("it is there");
        assert_eq!(key().expect("restored"), first);
        fs::remove_file(&path).expect("it is there");
        init(dir.path(), own).expect("another cluster");
        fs::remove_file(&path).expect("it is there");
        assert!(matches!(key(), Err(BootstrapError::LostRing { .. })));
    }

    #[test]
    fn loopback_is_reached_from_loopback() {
        assert_eq!(own_address(&[seed("127.0.0.1:7950")]).expect("a route").to_string(), "127.0.0.1");
        assert!(matches!(own_address(&[]), Err(BootstrapError::None)));
    }
}

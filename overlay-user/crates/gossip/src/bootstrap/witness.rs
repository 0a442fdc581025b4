//! Asks the seeds of a token whether a member that this host knows has switched to the token's key.
//!
//! A member proves its identity by its WireGuard public key, which outlasts a reboot but not `overlay uninstall`. This host
//! only reads the other cluster's state, and never appears in it.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::Path,
    sync::Arc,
    thread,
    time::Duration,
};

use async_trait::async_trait;
use chitchat::{
    ChitchatMessage, Deserializable,
    transport::{Socket, Transport},
};
use futures_util::future::select_ok;
use tokio::time::{sleep, timeout};

use crate::{
    engine::{self, ListenConfig},
    membership::record::{self, NodeRecord, Record},
    store::Store,
    transport::{EncryptedTransport, JoinToken, Key, KeyRing, Security},
};

/// How long the seeds have to reply.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between requests. Each reply has the records of as many nodes as fit into one message.
const INTERVAL: Duration = Duration::from_millis(100);

/// Whether this host's last agent announced keys, and this key was not among them.
pub(super) fn had_other_keys(state_dir: &Path, key: &Key) -> bool {
    let own = Store::open(state_dir).ok().and_then(|store| store.own_node());
    own.is_some_and(|own| !own.keys.is_empty() && !own.keys.contains(&key.id().to_string()))
}

/// Whether a member that lacked the token's key, when this host last saw it, encrypts with that key now.
pub(super) fn confirms(state_dir: &Path, token: &JoinToken) -> bool {
    let id = token.key().id().to_string();
    let peers = Store::open(state_dir).and_then(|store| store.peers()).unwrap_or_default();
    let mut members: Vec<NodeRecord> = peers
        .into_iter()
        .filter_map(|mut peer| node_record(peer.records.remove(&record::Key::Node)?))
        .collect();
    members.retain(|member| !member.keys.contains(&id) && !member.wireguard.is_empty());
    if members.is_empty() {
        return false;
    }
    let is_witness = |node: &NodeRecord| {
        let mut known = members.iter().flat_map(|member| &member.wireguard);
        node.keys.first() == Some(&id)
            && known.any(|known| node.wireguard.iter().any(|own| own.key == known.key))
    };
    let ask_all = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let requests = token.seeds().iter().map(|seed| Box::pin(find(*seed, token.key(), &is_witness)));
        runtime.block_on(async { timeout(TIMEOUT, select_ok(requests)).await?.map(drop) })
    };
    // The caller's thread may have a runtime already.
    thread::scope(|scope| matches!(scope.spawn(ask_all).join(), Ok(Ok(()))))
}

/// Reads the cluster state of a seed until it has a witness.
async fn find(seed: SocketAddr, key: &Key, is_witness: &impl Fn(&NodeRecord) -> bool) -> anyhow::Result<()> {
    let security = Security::Ring(KeyRing::in_memory(key.clone()).into());
    let transport = &ReadOnly(EncryptedTransport::new(security, Arc::default()));
    let any: IpAddr =
        if seed.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let listen = ListenConfig { address: SocketAddr::new(any, 0), seeds: Vec::new(), transport };
    let reader = engine::spawn("", 0, &listen).await?;
    let (chitchat, node_key) = (reader.chitchat(), record::Key::Node);
    loop {
        reader.gossip(seed)?;
        sleep(INTERVAL).await;
        let chitchat = chitchat.lock().await;
        let texts = chitchat.node_states().values().filter_map(|state| state.get(&node_key.to_string()));
        let mut nodes = texts.filter_map(|text| node_record(Record::parse(&node_key, text).ok()?));
        if nodes.any(|node| is_witness(&node)) {
            return Ok(());
        }
    }
}

fn node_record(record: Record) -> Option<NodeRecord> {
    if let Record::Node(node) = record { Some(node) } else { None }
}

/// A transport or a socket that sends only requests with an empty digest. A peer would add each node of a digest to its state.
struct ReadOnly<T>(T);

#[async_trait]
impl Transport for ReadOnly<EncryptedTransport> {
    async fn open(&self, address: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(ReadOnly(self.0.open(address).await?)))
    }
}

#[async_trait]
impl Socket for ReadOnly<Box<dyn Socket>> {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        let ChitchatMessage::Syn { cluster_id, .. } = message else { return Ok(()) };
        // chitchat does not export the type of a digest, which begins with its number of nodes.
        let digest = Deserializable::deserialize(&mut &0_u16.to_le_bytes()[..])?;
        self.0.send(to, ChitchatMessage::Syn { cluster_id, digest }).await
    }

    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        self.0.recv().await
    }
}

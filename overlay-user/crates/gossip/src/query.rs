//! Read-only queries on the `Gossip` handle.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use overlay_model::{
    cluster::{Cluster, EndpointId, Node, ServiceId},
    tables::event::Event,
};

use super::{
    bootstrap,
    engine::{Gossiper, Ignored},
    handle::{Gossip, Peer},
    membership::{
        ipam::{Ipam, IpamProblem},
        record::{Key, LostEdit, Record, StoredPolicy},
        resolve::{self, Conflict, View},
    },
    transport::{SharedRing, Snapshot},
};

impl Gossip {
    /// This node's view of the cluster, including the records that are not in effect.
    pub async fn view(&self) -> View {
        let mut engine = self.engine.lock().await;
        let current = engine.current();
        View { cluster: current.cluster().clone(), conflicts: current.conflicts().to_vec() }
    }

    /// Calls a function with the effective cluster.
    pub async fn with_cluster<T>(&self, read: impl FnOnce(&Cluster) -> T) -> T {
        read(self.engine.lock().await.current().cluster())
    }

    /// Returns the events since `serial` and advances it. Serial 0 yields a full snapshot.
    pub async fn events_since(&self, serial: &mut u64) -> Vec<Event> {
        let (now, events) = self.engine.lock().await.current().since(*serial);
        *serial = now;
        events
    }

    /// The networks whose gateway may stand for the host.
    #[doc(hidden)]
    pub async fn with_host_gateway(&self) -> BTreeSet<String> {
        self.engine.lock().await.machine.with_host_gateway()
    }

    /// A counter that changes whenever the effective cluster does.
    pub async fn serial(&self) -> u64 {
        self.engine.lock().await.current().serial()
    }

    /// Number of endpoints that the mass-deletion guard retains although no node publishes them.
    pub async fn held(&self) -> usize {
        self.engine.lock().await.current().held()
    }

    /// Confirms a mass deletion, which drops the retained endpoints.
    pub async fn accept(&self) {
        self.engine.lock().await.current().accept();
        self.changed.notify_one();
    }

    /// The address usage of a network.
    pub async fn ipam(&self, network: &str) -> Option<Ipam> {
        self.with_engine(|engine| engine.machine.ipam(network)).await
    }

    /// Checks all address allocations for inconsistencies.
    pub async fn ipam_check(&self) -> Vec<IpamProblem> {
        self.with_engine(|engine| engine.machine.ipam_check()).await
    }

    /// Whether this node publishes an endpoint, in effect or not.
    pub async fn owns(&self, id: &EndpointId) -> bool {
        self.with_engine(|engine| engine.machine.publishes(&Key::Endpoint(id.clone()))).await
    }

    /// Whether a node has announced that the interface of its endpoint is down.
    pub async fn lacks_carrier(&self, node: &str, id: &EndpointId) -> bool {
        self.with_engine(|engine| engine.machine.endpoint_record(node, id).is_some_and(|record| record.down))
            .await
    }

    /// The endpoints that this node publishes.
    pub async fn own_endpoints(&self) -> Vec<EndpointId> {
        self.with_engine(|engine| {
            engine.machine.own().filter_map(|(key, _)| key.endpoint().cloned()).collect()
        })
        .await
    }

    /// The external store revision of each service; 0 for services that come from no such store.
    pub async fn service_revs(&self) -> BTreeMap<ServiceId, u64> {
        self.engine.lock().await.machine.service_revs()
    }

    /// All policies, whether or not they are in effect.
    pub async fn policies(&self) -> BTreeMap<String, StoredPolicy> {
        let engine = self.engine.lock().await;
        engine.machine.policies().map(|(name, stored)| (name.clone(), stored.clone())).collect()
    }

    /// The nodes whose version enforces no policy.
    pub async fn not_enforcing(&self) -> Vec<String> {
        self.engine.lock().await.machine.not_enforcing().map(str::to_owned).collect()
    }

    /// Published records that are not in effect.
    pub async fn conflicts(&self) -> Vec<(Conflict, Record)> {
        let mut engine = self.engine.lock().await;
        let refused = engine.current().conflicts().to_vec();
        let machine = &engine.machine;
        let record = |refused: Conflict| {
            let record = match &refused.key {
                // Use any replica: the creator may be offline.
                Key::Service(id) => Record::Service(machine.latest_service(id)?.clone()),
                Key::Route(route) => Record::Route(machine.latest_route(route)?.clone()),
                Key::Published(at) => Record::Published(machine.latest_published(at)?.clone()),
                Key::Policy(name) => Record::Policy(machine.latest_policy(name)?.clone()),
                key @ (Key::Node
                | Key::Network(_)
                | Key::Endpoint(_)
                | Key::Block(..)
                | Key::Hold(_)
                | Key::Meta(_)
                | Key::Revocation(_)) => {
                    machine.known().record_set(&refused.node)?.records().get(key)?.clone()
                }
            };
            Some((refused, record))
        };
        refused.into_iter().filter_map(record).collect()
    }

    /// The accepted edits that have lost a conflict, with their objects, earliest first.
    pub async fn lost_edits(&self) -> Vec<(Key, LostEdit)> {
        self.with_engine(|engine| engine.machine.lost_edits()).await
    }

    /// The least number of lost edits that exceed the limit of `lost_edits`.
    pub async fn unlisted_lost_edits(&self) -> usize {
        self.with_engine(|engine| engine.machine.unlisted_lost_edits()).await
    }

    /// Whether this node has left the cluster.
    pub async fn has_left(&self) -> bool {
        self.with_engine(|engine| engine.machine.has_left(engine.machine.name())).await
    }

    /// Whether an address is that of a seed, or of a current or former member.
    pub async fn knows_host(&self, ip: IpAddr) -> bool {
        let engine = self.engine.lock().await;
        let former = self.seeds.iter().chain(&engine.saved_seeds).chain(engine.left()).copied();
        let current =
            engine.targets().flat_map(|peer| [Some(peer.listens), peer.public(), engine.address(peer.name)]);
        former.chain(current.flatten()).any(|address| address.ip() == ip)
    }

    /// The time since each peer's last heartbeat.
    pub async fn silences(&self) -> BTreeMap<String, Duration> {
        self.with_engine(Gossiper::silences).await
    }

    /// The members that a cluster lacks, as it does the dead ones.
    pub async fn absent_from(&self, cluster: &Cluster) -> Vec<Node> {
        self.with_engine(|engine| resolve::absent_nodes(engine.machine.known(), cluster)).await
    }

    /// All nodes, including this one and those that are down.
    pub async fn peers(&self) -> Vec<Peer> {
        let rtts = (self.rtts)();
        let engine = self.engine.lock().await;
        let machine = &engine.machine;
        let peer = |name: &str| {
            Some(Peer {
                has_just_returned: machine.has_just_returned(name),
                name: name.to_owned(),
                record: machine.known().node(name)?.clone(),
                alive: machine.alive(name),
                address: engine.address(name),
                rtt: engine.address(name).and_then(|address| rtts.get(&address).copied()),
            })
        };
        machine.known().record_sets().filter_map(|(name, _)| peer(name)).collect()
    }

    /// Source addresses of gossip that match no current or former address of a node.
    pub async fn unknown_peers(&self) -> Vec<IpAddr> {
        let left = self.with_engine(|engine| engine.left().clone()).await;
        let current = self.peers().await.into_iter().filter_map(|peer| peer.address);
        let known: Vec<IpAddr> = current.chain(left).map(|address| address.ip()).collect();
        let mut sources: Vec<IpAddr> = (self.rtts)().into_keys().map(|address| address.ip()).collect();
        sources.retain(|ip| !known.contains(ip));
        sources.dedup();
        sources
    }

    /// The gossip key ring; `None` if gossip is unencrypted.
    pub fn ring(&self) -> Option<&SharedRing> {
        self.ring.as_ref()
    }

    /// The seed addresses.
    pub fn seeds(&self) -> &[SocketAddr] {
        &self.seeds
    }

    /// This node's gossip address as hosts beyond its 1:1 NAT know it.
    pub fn public_seed(&self) -> Option<SocketAddr> {
        let options = self.options.borrow();
        options.public_address.map(|ip| SocketAddr::new(ip, options.address.port()))
    }

    /// This node's gossip address.
    pub fn address(&self) -> SocketAddr {
        self.options.borrow().address
    }

    /// The transport's counters.
    pub fn counters(&self) -> Snapshot {
        self.counters.snapshot()
    }

    /// Calls a function with the locked engine.
    async fn with_engine<T>(&self, with_engine: impl FnOnce(&Gossiper) -> T) -> T {
        with_engine(&*self.engine.lock().await)
    }

    /// The address of another node that has this node's name.
    pub async fn duplicate(&self) -> Option<SocketAddr> {
        self.with_engine(Gossiper::duplicate).await
    }

    /// Number of peers seen since the agent started.
    pub async fn peers_seen(&self) -> usize {
        self.with_engine(Gossiper::peers).await
    }

    /// Whether the join token listed only this host, and no peer has been seen.
    pub async fn seeds_are_local(&self) -> bool {
        let dir = self.options.borrow().state_dir.clone();
        self.peers_seen().await == 0 && bootstrap::seeds_are_local(&dir).unwrap_or(false)
    }

    /// Counts of ignored records by peer.
    pub async fn ignored(&self) -> Vec<(String, Ignored)> {
        self.with_engine(|engine| {
            engine.ignored().map(|(name, ignored)| (name.to_owned(), ignored)).collect()
        })
        .await
    }

    /// The error from saving this node's records, while it persists.
    pub async fn fault(&self) -> Option<String> {
        self.with_engine(|engine| engine.save_error().map(str::to_owned)).await
    }
}

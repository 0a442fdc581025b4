//! Real chitchat under paused time, over channels instead of sockets.

mod identity;
mod life;
mod many;
mod throttle;

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use chitchat::transport::ChannelTransport;
use overlay_common::Vni;
use overlay_model::{
    cluster::{EndpointRequest, Route, Service, ServiceId, error::MembershipError},
    tables::event::Event,
    wireguard::PublicKey,
};
use overlay_probe::Probes;
use tokio::time::{Instant, sleep};

use super::{
    handle::SAVE_INTERVAL,
    membership::{
        liveness::{Alive, SILENCE},
        record::NodeRecord,
    },
    *,
};

/// A cluster whose nodes keep their state under one directory.
struct World {
    transport: ChannelTransport,
    dir: tempfile::TempDir,
}

impl World {
    fn new() -> Self {
        let transport = ChannelTransport::with_mtu(65_507);
        Self { transport, dir: tempfile::tempdir().expect("a directory") }
    }

    fn options(&self, number: u8) -> Options {
        let name = format!("h{number}");
        Options {
            public_address: None,
            state_dir: self.dir.path().join(&name),
            node: name,
            vteps: vec![address(number).ip()],
            vxlan_port: 4789,
            address: address(number),
            seeds: vec![address(1)],
            transport: Arc::new(self.transport.clone()),
            ring: None,
            keys: vec![PublicKey::new([number; 32]).into()],
            counters: Arc::default(),
            rtts: Arc::new(BTreeMap::new),
            probes: Probes::default(),
            has_device: |_| false,
        }
    }

    async fn start(&self, number: u8) -> Gossip {
        Gossip::join(self.options(number)).await.expect("joins")
    }

    async fn start_nodes(&self, count: u8) -> Vec<Gossip> {
        let mut nodes = Vec::new();
        for number in 1..=count {
            nodes.push(self.start(number).await);
        }
        nodes
    }
}

/// A loopback address with a closed port, so the host always replies to probes.
fn address(number: u8) -> SocketAddr {
    SocketAddr::from(([127, 88, 0, number], 7950))
}

fn blue() -> Definition {
    definition(vec!["10.1.0.0/16".parse().expect("a prefix")], Vec::new(), None)
}

fn request(ips: &[&str]) -> EndpointRequest {
    let ips = ips.iter().map(|ip| ip.parse().expect("an address")).collect();
    EndpointRequest { network: "blue".to_owned(), ips, ..EndpointRequest::default() }
}

/// Waits until all views agree and have the given number of endpoints.
async fn agree(nodes: &[Gossip], endpoints: usize) -> Duration {
    let began = Instant::now();
    for _ in 0..600 {
        let mut views = Vec::new();
        for node in nodes {
            views.push(node.view().await);
        }
        if views.iter().all(|view| *view == views[0] && view.cluster.endpoints.len() == endpoints) {
            return began.elapsed();
        }
        sleep(Duration::from_millis(50)).await;
    }
    let mut found = BTreeMap::new();
    for node in nodes {
        let view = node.view().await;
        found.insert(node.engine.lock().await.machine.name().to_owned(), view);
    }
    panic!("they do not agree on {endpoints} endpoints: {found:#?}");
}

#[tokio::test(start_paused = true)]
async fn creations_and_deletions_reach_all_nodes() {
    let world = World::new();
    let nodes = world.start_nodes(4).await;
    let vni = nodes[0].create_network("blue", None, blue()).await.expect("created");
    agree(&nodes, 0).await;
    assert_eq!(nodes[3].view().await.cluster.networks["blue"].vni, vni);
    let mut ids = Vec::new();
    for node in &nodes {
        ids.push(node.add_endpoint(&request(&[])).await.expect("added"));
    }
    agree(&nodes, 4).await;
    nodes[1].delete_endpoint(&ids[1]).await.expect("deleted");
    assert!(matches!(nodes[1].delete_endpoint(&ids[2]).await, Err(MembershipError::RemoteEndpoint { .. })));
    agree(&nodes, 3).await;
    assert!(matches!(nodes[0].delete_network("blue").await, Err(MembershipError::NetworkInUse { .. })));
}

#[tokio::test(start_paused = true)]
async fn largest_service_reaches_all_nodes_as_an_incremental_event() {
    let world = World::new();
    let mut nodes = world.start_nodes(3).await;
    let definition = definition(
        vec!["10.1.0.0/16".parse().expect("a prefix"), "fd00::/8".parse().expect("a prefix")],
        vec![],
        None,
    );
    nodes[0].create_network("blue", None, definition).await.expect("created");
    agree(&nodes, 0).await;
    let mut serial = 0;
    nodes[2].events_since(&mut serial).await;
    let spread = |number: u128| IpAddr::from(((0xfd << 120) + number * ((1 << 120) / 512)).to_be_bytes());
    let service = Service { endpoints: (1..=512).map(spread).collect(), ..Service::default() };
    let id = ServiceId::new("blue", "web").expect("names");
    nodes[0].create_service(&id, &service).await.expect("its addresses are leased");
    agree(&nodes, 0).await;
    let found = nodes[2].view().await.cluster.services.remove(&id).expect("it is there");
    assert_eq!((found.vips.len(), &found.endpoints), (2, &service.endpoints));
    assert_eq!(
        nodes[2].events_since(&mut serial).await,
        [Event::Services([(id.clone(), Some(found))].into())]
    );
    // The service is also persisted.
    for node in nodes.drain(..) {
        node.stop().await;
    }
    let again = world.start(1).await;
    assert!(again.view().await.cluster.services.contains_key(&id));
}

#[tokio::test(start_paused = true)]
async fn route_reaches_all_nodes_and_is_persisted() {
    let world = World::new();
    let mut nodes = world.start_nodes(3).await;
    for (name, subnet, gateway) in [("blue", "10.1.0.0/16", "10.1.0.1"), ("red", "10.2.0.0/16", "10.2.0.1")] {
        let subnets = vec![subnet.parse().expect("a prefix")];
        let gateways = vec![gateway.parse().expect("an address")];
        nodes[0].create_network(name, None, definition(subnets, gateways, None)).await.expect("created");
    }
    agree(&nodes, 0).await;
    let mut serial = 0;
    nodes[2].events_since(&mut serial).await;
    let route = Route::new("blue", "red");
    nodes[0].change(|machine| machine.create_route(&route)).await.expect("they fit");
    agree(&nodes, 0).await;
    let events = nodes[2].events_since(&mut serial).await;
    assert!(
        matches!(events.as_slice(), [Event::Cluster(cluster)] if cluster.routes == [route.clone()].into())
    );
    for node in nodes.drain(..) {
        node.stop().await;
    }
    let again = world.start(1).await;
    assert_eq!(again.view().await.cluster.routes, [route].into());
}

#[tokio::test(start_paused = true)]
async fn restart_preserves_state_on_the_node_and_its_peers() {
    let world = World::new();
    let mut nodes = world.start_nodes(3).await;
    nodes[0].create_network("blue", Some(Vni::new(42).expect("a VNI")), blue()).await.expect("created");
    agree(&nodes, 0).await;
    nodes[2].add_endpoint(&request(&["10.1.0.3"])).await.expect("added");
    agree(&nodes, 1).await;
    let stopped = nodes.pop().expect("three");
    stopped.pause().await;
    stopped.stop().await;
    sleep(SILENCE * 2).await;
    let alive = |peers: Vec<Peer>| peers.into_iter().find(|peer| peer.name == "h3").map(|peer| peer.alive);
    assert_eq!(alive(nodes[0].peers().await), Some(Alive::Upgrading));
    assert_eq!(agree(&nodes, 1).await, Duration::ZERO, "its endpoint is still there");
    let known = load_saved_cluster("h3", &world.dir.path().join("h3")).expect("read").expect("was there");
    assert_eq!(known, nodes[0].view().await.cluster);
    nodes.push(world.start(3).await);
    assert_eq!(nodes[2].view().await.cluster.endpoints.len(), 1);
    agree(&nodes, 1).await;
    assert_eq!(alive(nodes[0].peers().await), Some(Alive::Up));
}

#[tokio::test(start_paused = true)]
async fn the_saved_cluster_has_the_hosts_endpoint_of_an_egress_network() {
    let world = World::new();
    let node = world.start(1).await;
    let routed = definition(blue().subnets, vec![[10, 1, 0, 254].into()], None);
    node.create_network("blue", None, Definition { egress: true, ..routed }).await.expect("created");
    let events = node.events_since(&mut 0).await;
    node.stop().await;
    let saved = load_saved_cluster("h1", &world.dir.path().join("h1")).expect("read").expect("was there");
    assert_eq!(saved.endpoints.len(), 1);
    assert!(matches!(events.as_slice(), [Event::Cluster(live)] if live.endpoints == saved.endpoints));
}

#[tokio::test(start_paused = true)]
async fn restarted_node_forwards_to_a_peer_whose_agent_is_down() {
    let world = World::new();
    let nodes = world.start_nodes(2).await;
    nodes[0].create_network("blue", None, blue()).await.expect("created");
    agree(&nodes, 0).await;
    nodes[1].add_endpoint(&request(&["10.1.0.3"])).await.expect("added");
    agree(&nodes, 1).await;
    sleep(2 * SAVE_INTERVAL).await;
    for node in nodes {
        node.stop().await;
    }
    let again = world.start(1).await;
    sleep(4 * SILENCE).await;
    let alive: Vec<Alive> = again.peers().await.into_iter().map(|peer| peer.alive).collect();
    assert!(alive.contains(&Alive::AgentDown), "{alive:?}");
    assert_eq!(again.view().await.cluster.endpoints.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn node_without_state_advances_past_its_known_generation() {
    let world = World::new();
    let mut nodes = world.start_nodes(2).await;
    nodes[0].create_network("blue", None, blue()).await.expect("created");
    agree(&nodes, 0).await;
    nodes[1].add_endpoint(&request(&["10.1.0.3"])).await.expect("added");
    agree(&nodes, 1).await;
    // Simulate a clock that was years ahead.
    let ahead = {
        let lost = nodes.pop().expect("two");
        lost.stop().await;
        std::fs::remove_dir_all(world.dir.path().join("h2")).expect("removed");
        let mut options = world.options(2);
        options.state_dir = world.dir.path().join("ahead");
        let mut store = store::Store::open(&options.state_dir).expect("opened");
        store.save(9_000_000_000, std::iter::empty()).expect("kept");
        let ahead = Gossip::join(options).await.expect("joins");
        agree(&[nodes[0].clone(), ahead.clone()], 0).await;
        ahead
    };
    ahead.stop().await;
    nodes.push(world.start(2).await);
    nodes[1].add_endpoint(&request(&["10.1.0.9"])).await.expect("added");
    agree(&nodes, 1).await;
    let start = nodes[1].engine.lock().await.generation();
    assert!(start > 9_000_000_000, "{start}");
}

#[tokio::test(start_paused = true)]
async fn peer_that_lost_its_state_is_accepted_at_a_lower_generation() {
    let world = World::new();
    let mut nodes = world.start_nodes(1).await;
    nodes[0].create_network("blue", None, blue()).await.expect("created");
    let mut options = world.options(2);
    let mut store = store::Store::open(&options.state_dir).expect("opened");
    store.save(9_000_000_000, std::iter::empty()).expect("kept");
    let ahead = Gossip::join(options).await.expect("joins");
    agree(&[nodes[0].clone(), ahead.clone()], 0).await;
    // Both stop. The second returns without its state, and only the first remembers its earlier generation.
    nodes[0].pause().await;
    nodes[0].stop().await;
    ahead.stop().await;
    options = world.options(2);
    options.state_dir = world.dir.path().join("empty");
    let lower = Gossip::join(options).await.expect("joins");
    assert!(lower.engine.lock().await.generation() < 9_000_000_000);
    nodes[0] = world.start(1).await;
    nodes.push(lower);
    agree(&nodes, 0).await;
    nodes[1].add_endpoint(&request(&["10.1.0.9"])).await.expect("added");
    agree(&nodes, 1).await;
}

#[tokio::test(start_paused = true)]
async fn duplicate_name_is_rejected_without_affecting_its_owner() {
    let world = World::new();
    let nodes = world.start_nodes(2).await;
    sleep(Duration::from_secs(2)).await;
    let mut options = world.options(2);
    options.address = address(3);
    options.state_dir = world.dir.path().join("h3");
    match Gossip::join(options).await {
        Err(JoinError::NameTaken { name, address: at }) => {
            assert_eq!((name.as_str(), at), ("h2", address(2)));
        }
        Err(error) => panic!("{error}"),
        Ok(_) => panic!("a duplicate name was accepted"),
    }
    assert_eq!(
        nodes[1].duplicate().await,
        Some(address(3)),
        "the owner of the name detects the duplicate too"
    );
    sleep(SILENCE * 2).await;
    assert_eq!(nodes[1].duplicate().await, None, "until it is gone");
    nodes[0].create_network("blue", None, blue()).await.expect("created");
    agree(&nodes, 0).await;
    world.start(3).await;
}

#[tokio::test(start_paused = true)]
async fn stopped_engine_is_restarted() {
    let world = World::new();
    let nodes = world.start_nodes(2).await;
    nodes[0].create_network("blue", None, blue()).await.expect("created");
    nodes[1].engine.lock().await.shutdown().await;
    sleep(Duration::from_secs(2)).await;
    nodes[1].add_endpoint(&request(&["10.1.0.3"])).await.expect("added");
    agree(&nodes, 1).await;
}

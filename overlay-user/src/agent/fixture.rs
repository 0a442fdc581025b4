//! Inputs for the unit tests of single parts.

use std::path::Path;

use overlay_model::{
    cluster::{Cluster, EndpointId},
    tables::{
        Anchors, Ifindex, WireguardDevices,
        event::{Event, Underlay},
        state::State,
    },
};

use super::health::Health;

pub(super) const CLUSTER: &str = r#"
[[node]]
name = "h1"
vtep = "10.88.0.1"
[[network]]
name = "blue"
vni = 1
subnets = ["10.1.0.0/24"]
gateways = ["10.1.0.254"]
[[endpoint]]
network = "blue"
node = "h1"
ips = ["10.1.0.1"]
"#;

/// The only endpoint of the cluster.
pub(super) fn endpoint() -> EndpointId {
    "blue.02420a010001".parse().expect("an ID")
}

/// The state of node `h1`, with an underlay and one unbound endpoint.
pub(super) fn state() -> State {
    state_with("")
}

/// Like `state`, with more text in the cluster file.
pub(super) fn state_with(more: &str) -> State {
    let mut state = State::new("h1".to_owned(), 4789);
    state.apply(Event::Cluster(Cluster::parse(&format!("{CLUSTER}{more}")).expect("valid")));
    state.apply(Event::Underlay(underlay()));
    state
}

/// No problems, and a history that cannot be saved.
pub(super) fn health() -> Health {
    Health::open(Path::new("/dev/null"))
}

/// The underlay of node `h1`.
pub(super) fn underlay() -> Underlay {
    Underlay {
        ifindex: Ifindex(2),
        mac: overlay_common::MacAddr::new([2, 0, 0, 0, 0, 1]),
        vteps: std::net::IpAddr::from([10, 88, 0, 1]).into(),
        mtu: 1500,
        nics: [].into(),
        lans: Vec::new(),
        nat_paths: std::collections::BTreeMap::new(),
        container_bridges: [].into(),
        other_ips: Vec::new(),
        local_ips: [].into(),
        next_hops: [].into(),
        xdp: false,
        anchors: Anchors::default(),
        shared: false,
        foreign_vnis: [].into(),
        wireguard: WireguardDevices::default(),
    }
}

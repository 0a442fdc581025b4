//! The objects that the fake agent returns.

use std::collections::BTreeMap;

use crate::types::{
    Audit, BackendInfo, BackendState, BlockInfo, Change, ChangeKind, Counts, DropInfo, EndpointInfo,
    EndpointState, FdbRow, FloodRow, GossipStatus, Health, IpamInfo, KeyInfo, LabelledEndpoint, NeighRow,
    NetworkInfo, NodeInfo, NodeKey, NodeState, PortInfo, PortRow, Problem, Program, PublishedInfo,
    PublishedPort, RouteInfo, Row, ServiceInfo, SourceStatus, Status, StatusNode, SubnetInfo, Table, VtepRow,
};

pub(super) fn blue() -> NetworkInfo {
    let subnets = vec!["10.1.0.0/24".to_owned()];
    let gateways = vec!["10.1.0.254".into()];
    NetworkInfo {
        publish: false,
        name: "blue".into(),
        vni: 42,
        subnets,
        gateways,
        mtu: Some(1450),
        encrypted: false,
        routing: overlay_model::cluster::Routing::Auto,
        internal: false,
        host: false,
        egress: false,
        multicast: true,
        label: None,
        note: None,
        container_labels: false,
        dns: false,
    }
}

pub(super) fn web() -> LabelledEndpoint {
    let info = EndpointInfo {
        id: "blue.02420a010001".into(),
        network: "blue".into(),
        node: "h1".into(),
        ifname: Some("eth0".into()),
        mac: "02:42:0a:01:00:01".into(),
        ips: vec!["10.1.0.1/24".into()],
        name: None,
        local: true,
        state: EndpointState::Ready,
        netns: Some("/run/netns/c1".into()),
        host_ifname: Some("ovabc".into()),
        why: None,
        service: None,
        aliases: Vec::new(),
    };
    let port = PublishedPort { protocol: "tcp".into(), address: None, port: 8080, target: 80 };
    LabelledEndpoint { info, labels: vec!["www".into()], allowed_ips: vec!["::/0".into()], ports: vec![port] }
}

pub(super) fn www() -> ServiceInfo {
    let backend = BackendInfo {
        ip: "10.1.0.1".into(),
        endpoint: Some(web().info.id),
        node: Some("h1".into()),
        state: BackendState::Ready,
        flows: 3,
    };
    ServiceInfo {
        id: "blue.www".into(),
        network: "blue".into(),
        name: "www".into(),
        vips: vec!["10.1.0.100".into()],
        ports: vec![PortInfo { protocol: "tcp".into(), port: 80, target: 8080 }],
        label: Some("www".into()),
        backends: vec![backend],
        rev: 0,
        why: None,
        selectors: Vec::new(),
    }
}

pub(super) fn route() -> RouteInfo {
    RouteInfo { id: "blue.red".into(), networks: ["blue".into(), "red".into()], why: None }
}

pub(super) fn published() -> PublishedInfo {
    PublishedInfo {
        id: "8080/tcp".into(),
        port: 8080,
        protocol: "tcp".into(),
        service: "blue.www".into(),
        target: 80,
        managed: false,
        mesh_vni: None,
        foreign_subnets: Vec::new(),
        restricted: false,
        why: None,
    }
}

pub(super) fn drops() -> Vec<DropInfo> {
    vec![DropInfo { reason: "spoofed_ip".into(), alias: None, network: Some("blue".into()), count: 3 }]
}

pub(super) fn node() -> NodeInfo {
    NodeInfo {
        silent_ms: Some(40),
        name: "h1".into(),
        vtep: "10.88.0.1".into(),
        vteps: vec!["10.88.0.1".into()],
        kind: "agent".into(),
        state: NodeState::This,
        version: Some("0.1.0".into()),
        gossip: None,
        rtt_us: Some(250),
        loss_percent: Some(0),
        mtu: Some(1450),
        endpoints: 1,
        changed: Some(1),
        routing: Some(crate::types::NodeRouting::Vxlan),
        public_address: Some("203.0.113.1".into()),
        observed_address: Some("203.0.113.2".into()),
        path: Some(crate::types::NatPath::Public),
        routing_reason: Some("probing".into()),
    }
}

pub(super) fn ipam() -> IpamInfo {
    let block = BlockInfo {
        block: "10.1.0.64/26".into(),
        node: "h1".into(),
        state: "held".into(),
        used: 1,
        size: 64,
    };
    let subnet = SubnetInfo {
        subnet: "10.1.0.0/24".into(),
        size: 256,
        reserved: vec!["10.1.0.240/28".into()],
        gateways: vec!["10.1.0.254".into()],
        blocks: vec![block],
        used_outside_blocks: 0,
    };
    IpamInfo { network: "blue".into(), subnets: vec![subnet] }
}

pub(super) fn node_key() -> NodeKey {
    NodeKey { node: "h1".into(), key: None, other: None, last_handshake: Some(1_700_000_000), revoked: false }
}

pub(super) fn key() -> KeyInfo {
    KeyInfo { id: "1a2b3c4d".into(), in_use: true, nodes: vec!["h1".into()], missing: Vec::new() }
}

pub(super) fn change() -> Change {
    Change { at: 1, kind: ChangeKind::Node, name: "h2".into(), what: "dead".into(), detail: String::new() }
}

pub(super) fn status() -> Status {
    Status {
        state: Health::Healthy,
        node: StatusNode { name: "h1".into(), vtep: None, vteps: Vec::new(), underlay: None, mtu: None },
        notes: Vec::new(),
        problems: vec![Problem { code: "x".into(), alias: None, message: "wrong".into(), fix: "do".into() }],
        programs: vec![Program { name: "p".into(), id: 1, device: "eth0".into(), hook: "h".into() }],
        forwarded: BTreeMap::from([("to_local".to_owned(), 3)]),
        audit: Audit::default(),
        source: SourceStatus {
            engine: "file".into(),
            is_plugin: false,
            ok: true,
            error: None,
            line: None,
            column: None,
        },
        gossip: Some(GossipStatus {
            address: "10.88.0.1:7950".into(),
            seeds: Vec::new(),
            encrypted: true,
            peers: 2,
            quarantined: 0,
            held: 0,
            limits: BTreeMap::from([("nodes".to_owned(), 512)]),
            counters: BTreeMap::from([("received".to_owned(), 9)]),
        }),
        waiting_ms: 0,
        connections: Some(super::connections::USAGE),
        counts: Counts::default(),
        version: "0".into(),
        abi: 1,
    }
}

pub(super) fn rows(table: Table) -> Vec<Row> {
    let (network, vni) = (Some("blue".to_owned()), 42);
    let mac = "02:42:0a:01:00:01".to_owned();
    let row = match table {
        Table::Fdb => Row::Fdb(FdbRow { network, vni, mac, to: "local".into(), vtep: None, ifname: None }),
        Table::Neigh => Row::Neigh(NeighRow { network, vni, ip: "10.1.0.1".into(), mac }),
        Table::Vteps => Row::Vtep(VtepRow {
            vtep: "10.88.0.1".into(),
            node: None,
            next_hop: None,
            mac: Some(mac),
            device: None,
            mtu: None,
            networks: Vec::new(),
        }),
        Table::Ports => Row::Port(PortRow {
            ifname: "ovabc".into(),
            ifindex: 7,
            network,
            vni,
            macs: vec![mac],
            allowed: Vec::new(),
        }),
        Table::Flood => Row::Flood(FloodRow {
            network,
            vni,
            group: "239.1.2.3".into(),
            to: "remote".into(),
            vtep: Some("10.88.0.2".into()),
            ifname: None,
        }),
    };
    vec![row]
}

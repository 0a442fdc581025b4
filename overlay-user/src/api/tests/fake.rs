//! A fake agent for the server tests.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use crate::{
    api::{
        server::{ApiError, ApiResult, Control},
        types::{
            Accepted, Audit, BackendInfo, BackendState, BlockInfo, Change, ChangeKind, ConnectionList,
            ConnectionQuery, Counts, DropInfo, EndpointAdd, EndpointInfo, EndpointLabels, EndpointState,
            FdbRow, FloodRow, GossipStatus, Health, IpamFault, IpamInfo, KeyInfo, KeyInstall, KeyInstalled,
            LabelledEndpoint, Lease, Leased, NeighRow, NetworkCreate, NetworkInfo, NetworkLabel, NodeInfo,
            NodeKey, NodeState, Notes, Ping, PortInfo, PortRow, PortsPublish, Problem, Program,
            PublishedCreate, PublishedInfo, PublishedPort, Reserve, RouteCreate, RouteInfo, Row,
            ServiceCreate, ServiceInfo, ServicePut, SourceStatus, Status, StatusNode, SubnetInfo, Table,
            VtepRow,
        },
    },
    kernel::netns::NamespaceFds,
};

/// A fake agent that counts mutating calls.
#[derive(Clone, Default)]
pub(super) struct Fake(Arc<AtomicUsize>);

impl Fake {
    /// The number of mutating calls so far.
    pub(super) fn changes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    fn change(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

pub(super) fn blue() -> NetworkInfo {
    let subnets = vec!["10.1.0.0/24".to_owned()];
    let gateways = vec!["10.1.0.254".into()];
    NetworkInfo {
        name: "blue".into(),
        vni: 42,
        subnets,
        gateways,
        mtu: Some(1450),
        encrypted: false,
        internal: false,
        host: false,
        egress: false,
        multicast: true,
        label: None,
        note: None,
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
        why: None,
    }
}

pub(super) fn drops() -> Vec<DropInfo> {
    vec![DropInfo { reason: "spoofed_ip".into(), alias: None, network: Some("blue".into()), count: 3 }]
}

pub(super) fn node() -> NodeInfo {
    NodeInfo {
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
        source: SourceStatus { engine: "file".into(), ok: true, error: None, line: None, column: None },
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

impl Control for Fake {
    async fn status(&self) -> ApiResult<Status> {
        Ok(status())
    }
    async fn networks(&self) -> ApiResult<Vec<NetworkInfo>> {
        Ok(vec![blue()])
    }
    async fn network(&self, name: String) -> ApiResult<NetworkInfo> {
        if name == "blue" {
            Ok(blue())
        } else {
            Err(ApiError::not_found(format!("network {name:?} does not exist")))
        }
    }
    async fn network_create(&self, create: NetworkCreate) -> ApiResult<NetworkInfo> {
        self.change();
        Err(ApiError::conflict(format!("paste {} into cluster.toml", create.name)))
    }
    async fn network_delete(&self, _name: String) -> ApiResult<()> {
        self.change();
        Ok(())
    }
    async fn endpoints(&self) -> ApiResult<Vec<LabelledEndpoint>> {
        Ok(vec![web()])
    }
    async fn endpoint(&self, id: String) -> ApiResult<LabelledEndpoint> {
        if id == web().info.id { Ok(web()) } else { Err(ApiError::not_found(id)) }
    }
    async fn endpoint_add(&self, _add: EndpointAdd, _namespace: NamespaceFds) -> ApiResult<LabelledEndpoint> {
        self.change();
        Ok(web())
    }
    async fn endpoint_delete(&self, _id: String) -> ApiResult<()> {
        self.change();
        Err(ApiError::failed("the kernel refused"))
    }
    async fn services(&self) -> ApiResult<Vec<ServiceInfo>> {
        Ok(vec![www()])
    }
    async fn service(&self, id: String) -> ApiResult<ServiceInfo> {
        // The OpenAPI tests use an endpoint ID for every `{id}`.
        if id == www().id || id == web().info.id { Ok(www()) } else { Err(ApiError::not_found(id)) }
    }
    async fn service_create(&self, _: ServiceCreate) -> ApiResult<ServiceInfo> {
        self.change();
        Ok(www())
    }
    async fn service_put(&self, _: String, _: ServicePut) -> ApiResult<ServiceInfo> {
        self.change();
        Ok(www())
    }
    async fn service_delete(&self, _: String) -> ApiResult<()> {
        self.change();
        Ok(())
    }
    async fn routes(&self) -> ApiResult<Vec<RouteInfo>> {
        Ok(vec![route()])
    }
    async fn route_create(&self, create: RouteCreate) -> ApiResult<RouteInfo> {
        self.change();
        if create.networks == route().networks { Ok(route()) } else { Err(ApiError::conflict("no")) }
    }
    async fn route_delete(&self, id: String) -> ApiResult<()> {
        self.change();
        if id == "red.green" { Err(ApiError::not_found(id)) } else { Ok(()) }
    }
    async fn published(&self) -> ApiResult<Vec<PublishedInfo>> {
        Ok(vec![published()])
    }
    async fn published_create(&self, create: PublishedCreate) -> ApiResult<PublishedInfo> {
        self.change();
        if create.service == published().service { Ok(published()) } else { Err(ApiError::conflict("no")) }
    }
    async fn published_delete(&self, id: String) -> ApiResult<()> {
        self.change();
        if id == published().id { Ok(()) } else { Err(ApiError::not_found(id)) }
    }
    async fn node_keys_rotate(&self) -> ApiResult<Vec<NodeKey>> {
        self.node_keys().await
    }
    async fn node_key_revoke(&self, node: String, revoked: bool) -> ApiResult<()> {
        match (node.as_str(), revoked) {
            ("h2", _) => Ok(()),
            (_, true) => Err(ApiError::not_found(format!("there is no node {node:?}"))),
            (_, false) => Err(ApiError::conflict(format!("the keys of node {node:?} are not revoked"))),
        }
    }
    async fn node_forget(&self, name: String) -> ApiResult<()> {
        if name == "h2" { Ok(()) } else { Err(ApiError::not_found(format!("there is no node {name:?}"))) }
    }
    async fn ping(&self, to: String) -> ApiResult<Ping> {
        let vtep = "10.88.0.2".to_owned();
        Ok(Ping { node: to, vtep, rtt_us: Some(310), mtu: Some(1450), problem: None })
    }
    async fn nodes(&self) -> ApiResult<Vec<NodeInfo>> {
        Ok(vec![node()])
    }
    async fn events(&self) -> ApiResult<Vec<Change>> {
        Ok(vec![change()])
    }
    async fn ipam(&self) -> ApiResult<Vec<IpamInfo>> {
        Ok(vec![ipam()])
    }
    async fn ipam_check(&self) -> ApiResult<Vec<IpamFault>> {
        Ok(vec![IpamFault { code: "mac_twice".into(), message: "delete one".into() }])
    }
    async fn ipam_reserve(&self, _network: String, _reserve: Reserve) -> ApiResult<IpamInfo> {
        self.change();
        Ok(ipam())
    }
    async fn lease(&self, _: String, _: Lease) -> ApiResult<Leased> {
        self.change();
        Ok(Leased { ip: "10.1.0.9".into() })
    }
    async fn endpoint_labels(&self, _: String, _: EndpointLabels) -> ApiResult<LabelledEndpoint> {
        self.change();
        Ok(web())
    }
    async fn ports_publish(&self, _: String, _: PortsPublish) -> ApiResult<LabelledEndpoint> {
        self.change();
        Ok(web())
    }
    async fn network_label(&self, _: String, _: NetworkLabel) -> ApiResult<NetworkInfo> {
        self.change();
        Ok(blue())
    }
    async fn notes(&self, _: Notes) -> ApiResult<()> {
        self.change();
        Ok(())
    }
    async fn leave(&self) -> ApiResult<()> {
        self.change();
        Ok(())
    }
    async fn accept(&self) -> ApiResult<Accepted> {
        self.change();
        Ok(Accepted { endpoints: 3 })
    }
    async fn node_keys(&self) -> ApiResult<Vec<NodeKey>> {
        Ok(vec![node_key()])
    }
    async fn keys(&self) -> ApiResult<Vec<KeyInfo>> {
        Ok(vec![key()])
    }
    async fn key_install(&self, _install: KeyInstall) -> ApiResult<KeyInstalled> {
        self.change();
        Ok(KeyInstalled { id: "1a2b3c4d".into(), token: "overlay1.x".into() })
    }
    async fn key_use(&self, _id: String) -> ApiResult<Vec<KeyInfo>> {
        self.change();
        Ok(vec![key()])
    }
    async fn key_remove(&self, _id: String) -> ApiResult<()> {
        self.change();
        Err(ApiError::conflict("in use"))
    }
    async fn drops(&self) -> ApiResult<Vec<DropInfo>> {
        Ok(drops())
    }
    async fn connections(&self, query: ConnectionQuery) -> ApiResult<ConnectionList> {
        Ok(super::connections::list(query))
    }
    async fn dump(&self, table: Table) -> ApiResult<Vec<Row>> {
        Ok(rows(table))
    }
}

//! The properties of a generated Service, and its objects.

use overlay_lab::kubernetes::{Addresses, Endpoint, Readiness, Service, addresses};
use serde_json::{Value, json};

use super::site::{NODES, Place};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    ClusterIp,
    /// Type ClusterIP, with `externalIPs`.
    ExternalIp,
    NodePort,
    LoadBalancer,
    /// With `loadBalancerSourceRanges` that contain only this client.
    Restricted(Place),
}

impl Kind {
    pub(super) fn has_node_port(self) -> bool {
        !matches!(self, Self::ClusterIp | Self::ExternalIp)
    }

    pub(super) fn has_external_ip(self) -> bool {
        !matches!(self, Self::ClusterIp | Self::NodePort)
    }
}

/// The topology hints of the endpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hints {
    None,
    /// `trafficDistribution: PreferSameZone`.
    SameZone,
    /// `trafficDistribution: PreferSameNode`.
    SameNode,
    /// `topology-mode: Auto`, which may assign an endpoint to another zone.
    Auto,
    /// As `SameZone`, but the first endpoint has no hint yet.
    Incomplete,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Spec {
    pub(super) kind: Kind,
    /// Whether the internal and the external traffic policy are `Local`.
    pub(super) internal_local: bool,
    pub(super) external_local: bool,
    pub(super) affinity: bool,
    pub(super) hints: Hints,
    pub(super) target_port: u16,
    pub(super) endpoints: Vec<(Place, Readiness)>,
    /// If its external addresses are those of a node: that node, and the port. Its endpoints may listen there too.
    pub(super) at_node: Option<(usize, u16)>,
}

/// The addresses and ports of a Service.
#[derive(Clone, Copy, Debug)]
pub(super) struct Allocation {
    pub(super) cluster_ips: Addresses,
    pub(super) external_ips: Addresses,
    pub(super) port: u16,
    pub(super) node_port: u16,
    pub(super) health_check_port: u16,
}

impl Spec {
    /// The endpoints that are serving.
    pub(super) fn serving(&self) -> impl Iterator<Item = Place> {
        let serving = self
            .endpoints
            .iter()
            .filter(|(_, state)| matches!(state, Readiness::Ready | Readiness::Draining));
        serving.map(|(place, _)| *place)
    }

    /// The node at which an endpoint listens on the Service's own external address and port.
    pub(super) fn coinciding_node(&self) -> Option<usize> {
        let (node, port) = self.at_node?;
        (port == self.target_port && self.serving().any(|place| place == Place::Node(node))).then_some(node)
    }

    pub(super) fn is_served(&self) -> bool {
        self.serving().next().is_some()
    }

    pub(super) fn service(&self, at: &Allocation) -> Service {
        let endpoints = self.endpoints.iter().enumerate().map(|(index, (place, readiness))| Endpoint {
            ips: place.ips(),
            node: place.node(),
            readiness: *readiness,
            hints: place.node().map_or(Value::Null, |node| self.hint(index, node)),
        });
        let policy = |is_local| if is_local { "Local" } else { "Cluster" };
        let name = format!("s{}", at.node_port);
        let mut service = Service::new(&name, at.cluster_ips, self.target_port, endpoints.collect())
            .with("internalTrafficPolicy", policy(self.internal_local));
        service.ports().for_each(|port| port["port"] = at.port.into());
        service = match self.kind {
            Kind::ClusterIp => service,
            Kind::ExternalIp => service.with("externalIPs", json!(at.external_ips.both())),
            Kind::NodePort => service.with_node_port(at.node_port),
            Kind::LoadBalancer | Kind::Restricted(_) => service
                .with_node_port(at.node_port)
                .with_load_balancer(at.external_ips)
                .with("healthCheckNodePort", if self.external_local { at.health_check_port } else { 0 }),
        };
        if let Kind::Restricted(client) = self.kind {
            let Addresses { v4, v6 } = client.ips();
            service =
                service.with("loadBalancerSourceRanges", json!([format!("{v4}/32"), format!("{v6}/128")]));
        }
        if self.kind != Kind::ClusterIp {
            service = service.with("externalTrafficPolicy", policy(self.external_local));
        }
        if self.affinity {
            let config = json!({ "clientIP": { "timeoutSeconds": 10800 } });
            service = service.with("sessionAffinity", "ClientIP").with("sessionAffinityConfig", config);
        }
        match self.hints {
            Hints::None => service,
            Hints::SameZone | Hints::Incomplete => service.with("trafficDistribution", "PreferSameZone"),
            Hints::SameNode => service.with("trafficDistribution", "PreferSameNode"),
            Hints::Auto => {
                service.object["metadata"]["annotations"]["service.kubernetes.io/topology-mode"] =
                    "Auto".into();
                service
            }
        }
    }

    /// The hints that the EndpointSlice controller would give the `index`th endpoint.
    fn hint(&self, index: usize, node: usize) -> Value {
        let zones = |node| json!([{ "name": Endpoint::zone(node) }]);
        match self.hints {
            Hints::None => Value::Null,
            Hints::Incomplete if index == 0 => Value::Null,
            Hints::SameZone | Hints::Incomplete => json!({ "forZones": zones(node) }),
            Hints::SameNode => {
                json!({ "forZones": zones(node), "forNodes": [{ "name": format!("h{}", node + 1) }] })
            }
            Hints::Auto => json!({ "forZones": zones((node + index) % NODES) }),
        }
    }
}

impl Allocation {
    /// The Services that a block has room for.
    const BLOCK_SIZE: u16 = 40;

    /// The addresses of the `index`th Service in a block. Blocks do not overlap, so no batch meets the flows of the one
    /// before. `outside` routes the external IPs to the node `entry`.
    pub(super) fn new(block: u16, index: usize, kind: Kind, entry: usize) -> Self {
        let number = block * Self::BLOCK_SIZE + index as u16;
        Self {
            cluster_ips: addresses::cluster_ip(number + 1),
            external_ips: addresses::external(entry, index as u8 + 1),
            port: if kind.has_external_ip() { 1000 + block } else { Service::PORT },
            node_port: 30000 + number,
            health_check_port: 32200 + number % 400,
        }
    }
}

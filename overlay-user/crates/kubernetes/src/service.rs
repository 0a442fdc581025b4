//! Services: their frontends on this node.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use kube::api::Object;
use overlay_model::cluster::{Frontend, Protocol, Service};
use overlay_util::words::quoted;
use serde::Deserialize;
use serde_json::Value;

use super::{
    node::unicast,
    objects::{Facts, Kind},
    slice::SliceFacts,
    topology::{Candidates, Location},
    watch::Watched,
};

/// The default `sessionAffinity: ClientIP` timeout, in seconds.
const DEFAULT_AFFINITY_SECONDS: u64 = 3 * 60 * 60;

/// The annotation that masquerades the clients of a Service's node ports and external addresses.
const MASQUERADE: &str = "overlay/masquerade";

pub(super) type ServiceObject = Object<Spec, Value>;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Spec {
    #[serde(rename = "clusterIP")]
    cluster_ip: Option<String>,
    #[serde(rename = "clusterIPs")]
    cluster_ips: Vec<String>,
    #[serde(rename = "externalIPs")]
    external_ips: Vec<String>,
    ports: Vec<Port>,
    session_affinity: String,
    session_affinity_config: Value,
    internal_traffic_policy: String,
    external_traffic_policy: String,
    health_check_node_port: i32,
    load_balancer_source_ranges: Vec<String>,
}

/// A port of a service or of a slice. The name ties the two together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Port {
    name: String,
    protocol: Option<String>,
    // Not `u16`: the server does not validate a slice's port, and one bad object must not fail the whole list.
    port: i32,
    node_port: i32,
}

impl Port {
    fn protocol(&self) -> Option<Protocol> {
        self.protocol.as_ref().map_or(Some(Protocol::Tcp), |name| name.to_lowercase().parse().ok())
    }
}

fn port(number: i32) -> Option<u16> {
    u16::try_from(number).ok().filter(|port| *port != 0)
}

/// The relevant fields of a Service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ServiceFacts {
    /// Empty for headless and `ExternalName` services.
    vips: Vec<IpAddr>,
    ports: Box<[Port]>,
    external: Vec<(IpAddr, Option<IpNet>)>,
    affinity: u32,
    /// Whether the internal and the external traffic policy are `Local`.
    internal_is_local: bool,
    external_is_local: bool,
    pub(super) health_check_port: Option<u16>,
    masquerades: bool,
    pub(super) fault: Option<Box<Fault>>,
}

/// What a Service asks for and does not get.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Fault {
    pub(super) uid: String,
    pub(super) message: String,
}

impl Watched for ServiceObject {
    const KIND: Kind = Kind::Service;
    /// kube-proxy ignores a service with either label. The first assigns it to another proxy.
    const LABELS: &str = "!service.kubernetes.io/service-proxy-name,!service.kubernetes.io/headless";

    fn facts(self) -> Facts {
        let spec = self.spec;
        let vips = if spec.cluster_ips.is_empty() { spec.cluster_ip.as_slice() } else { &spec.cluster_ips };
        let seconds = spec.session_affinity_config["clientIP"]["timeoutSeconds"]
            .as_u64()
            .unwrap_or(DEFAULT_AFFINITY_SECONDS);
        let masquerade = self.metadata.annotations.unwrap_or_default().remove(MASQUERADE);
        let status = self.status.unwrap_or_default();
        let (external, uid) = (external(&spec, &status), self.metadata.uid.unwrap_or_default());
        let closed = balancer_ips(&status).find(|ip| external.iter().all(|(open, _)| open != ip));
        let fault = match masquerade.as_deref() {
            None | Some("true" | "false") => closed.map(|ip| {
                format!("{ip} admits no client, because loadBalancerSourceRanges has no range of its family; add one")
            }),
            Some(other) => Some(format!("the annotation {MASQUERADE} is {}; write true or false", quoted(other))),
        };
        Facts::Service(ServiceFacts {
            masquerades: masquerade.is_some_and(|value| value == "true"),
            fault: fault.map(|message| Box::new(Fault { uid, message })),
            vips: vips.iter().filter_map(|text| unicast(text)).collect(),
            external,
            affinity: if spec.session_affinity == "ClientIP" { seconds as u32 } else { 0 },
            internal_is_local: spec.internal_traffic_policy == "Local",
            external_is_local: spec.external_traffic_policy == "Local",
            health_check_port: port(spec.health_check_node_port),
            ports: spec.ports.into(),
        })
    }
}

fn balancer_ips(status: &Value) -> impl Iterator<Item = IpAddr> {
    let balancers = status["loadBalancer"]["ingress"].as_array().into_iter().flatten();
    // With `ipMode: Proxy` the load balancer sends to node ports, and traffic to its address must reach it.
    let direct = balancers.filter(|balancer| balancer["ipMode"] != "Proxy");
    direct.filter_map(|balancer| unicast(balancer["ip"].as_str()?))
}

/// The external IPs and load balancer IPs of a service, each with its allowed source range.
fn external(spec: &Spec, status: &Value) -> Vec<(IpAddr, Option<IpNet>)> {
    let mut all: Vec<_> = spec.external_ips.iter().filter_map(|text| Some((unicast(text)?, None))).collect();
    for ip in balancer_ips(status) {
        if spec.load_balancer_source_ranges.is_empty() {
            all.push((ip, None));
        }
        let ranges =
            spec.load_balancer_source_ranges.iter().filter_map(|text| text.trim().parse::<IpNet>().ok());
        let ranges = ranges.filter(|range| range.addr().is_ipv4() == ip.is_ipv4());
        all.extend(ranges.map(|range| (ip, (range.prefix_len() > 0).then(|| range.trunc()))));
    }
    all
}

impl ServiceFacts {
    /// The service as implemented on a node, or `None` if it has no VIP.
    pub(super) fn for_node(&self, node: Location<'_>, slices: &[&SliceFacts]) -> Option<Service> {
        let ports = self.vips.iter().flat_map(|vip| self.ports.iter().map(move |port| (*vip, port)));
        // A frontend is large, and most Services have one.
        let mut frontends = Vec::with_capacity(self.vips.len() * self.ports.len());
        frontends.extend(ports.filter_map(|(vip, port)| self.frontend(vip, port, node, slices)));
        (!self.vips.is_empty()).then(|| Service {
            vips: self.vips.clone(),
            frontends,
            masquerades: self.masquerades,
            ..Service::default()
        })
    }

    /// The internal traffic policy governs only the `ClusterIP`, and the external one only clients outside the cluster.
    fn frontend(
        &self,
        vip: IpAddr,
        service_port: &Port,
        node: Location<'_>,
        slices: &[&SliceFacts],
    ) -> Option<Frontend> {
        let (protocol, vip) = (service_port.protocol()?, SocketAddr::new(vip, port(service_port.port)?));
        let candidates = candidates(slices, service_port, vip.ip());
        let backends = |is_local| candidates.select(node, is_local, protocol);
        let (node_port, external_ips) = (port(service_port.node_port), self.external_ips(vip.ip(), node));
        let is_exposed = node_port.is_some() || !external_ips.is_empty();
        // Through the host a pod would get the node's address, which every policy admits.
        let is_short_circuited = is_exposed && (self.external_is_local || node.enforces_policies);
        // Only the firewall checks source ranges.
        let unrestricted = external_ips.iter().filter(|(_, range)| range.is_none());
        let own_ips = node.ips.iter().filter(|ip| ip.is_ipv4() == vip.is_ipv4());
        let direct = unrestricted
            .map(|(ip, _)| SocketAddr::new(*ip, vip.port()))
            .chain(own_ips.filter_map(|ip| Some(SocketAddr::new(*ip, node_port?))));
        Some(Frontend {
            protocol,
            vip,
            internal: backends(self.internal_is_local),
            external: (is_exposed && self.external_is_local != self.internal_is_local)
                .then(|| backends(self.external_is_local)),
            from_node: is_short_circuited.then(|| backends(false)),
            direct: direct.filter(|_| is_short_circuited).collect(),
            affinity: self.affinity,
            node_port,
            external_ips,
        })
    }

    /// The external IPs in the family of `vip`, each with an allowed source range.
    fn external_ips(&self, vip: IpAddr, node: Location<'_>) -> Vec<(IpAddr, Option<IpNet>)> {
        let mut all: Vec<_> =
            self.external.iter().copied().filter(|(ip, _)| ip.is_ipv4() == vip.is_ipv4()).collect();
        // A node that has the load balancer's address connects from that address.
        let has_node = |range: IpNet| node.ips.iter().any(|own| range.contains(own));
        let own = all.iter().filter(|(_, range)| range.is_some_and(has_node));
        let own: Vec<_> = own.map(|(ip, _)| (*ip, Some(IpNet::from(*ip)))).collect();
        all.extend(own);
        all
    }
}

/// The endpoints of a service port in the family of `vip`.
fn candidates<'s>(slices: &[&'s SliceFacts], service_port: &Port, vip: IpAddr) -> Candidates<'s> {
    let mut found = Vec::new();
    for slice in slices {
        let same = slice
            .ports
            .iter()
            .find(|port| port.name == service_port.name && port.protocol() == service_port.protocol());
        if let Some(target) = same.and_then(|same| port(same.port)) {
            let backends = slice.backends.iter().filter(|backend| backend.ip.is_ipv4() == vip.is_ipv4());
            found.extend(backends.map(|backend| (SocketAddr::new(backend.ip, target), backend)));
        }
    }
    Candidates(found)
}

//! Generates a batch from a seed: Services, a change to each, and probes. Pure.

use std::net::SocketAddr;

use overlay_lab::{
    Family, Random,
    kubernetes::{
        Protocol, Readiness, addresses,
        client::{Ending, SMALL},
    },
};

use super::{
    site::{BOUND_PORT, NODES, Place, ROUTER, WILDCARD_PORT},
    spec::{Allocation, Hints, Kind, Spec},
};

const PROBES: usize = 100;
const PROBES_PER_SERVICE: usize = 5;
/// The number of address blocks that batches take turns with.
const BLOCKS: u16 = 50;
/// Each Service at the address of a node has a port of its own.
const FIRST_NODE_ADDRESS_PORT: u16 = 2000;
pub(super) const MAX_ENDPOINTS: usize = 3;
/// Request sizes in bytes.
const SIZES: [usize; 6] = [SMALL, SMALL, SMALL, FITS_MTU, BETWEEN_MTUS, FRAGMENTED];
pub(super) const FITS_MTU: usize = 1300;
/// Exceeds the MTU of a pod, but not that of the underlay.
const BETWEEN_MTUS: usize = 1440;
const FRAGMENTED: usize = 4000;

pub(super) struct Batch {
    block: u16,
    pub(super) services: Vec<Generated>,
    pub(super) probes: Vec<Probe>,
}

/// A Service before and after its change.
#[derive(Clone, Debug)]
pub(super) struct Generated {
    pub(super) before: Spec,
    /// `None` if it is deleted.
    pub(super) after: Option<Spec>,
    /// The node to which `outside` routes its external IPs.
    entry: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Frontend {
    ClusterIp,
    NodePort(usize),
    /// An external IP or a load balancer's address.
    ExternalIp,
}

/// One client's use of one frontend.
#[derive(Clone, Copy, Debug)]
pub(super) struct Probe {
    pub(super) service: usize,
    pub(super) client: Place,
    pub(super) frontend: Frontend,
    pub(super) protocol: Protocol,
    pub(super) family: Family,
    pub(super) size: usize,
    pub(super) ending: Ending,
    /// With session affinity: the same probe of a copy of the Service without it, which shows the eligible backends.
    pub(super) twin: Option<usize>,
}

impl Batch {
    pub(super) fn generate(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let mut batch =
            Self { block: (seed % u64::from(BLOCKS)) as u16, services: Vec::new(), probes: Vec::new() };
        while batch.probes.len() < PROBES {
            let before = spec(&mut random);
            batch.add_service(&mut random, before);
        }
        for node in 0..NODES {
            let before = at_node(
                &mut random,
                node,
                FIRST_NODE_ADDRESS_PORT + batch.block * NODES as u16 + node as u16,
            );
            batch.add_service(&mut random, before);
        }
        batch
    }

    pub(super) fn move_to_spare_addresses(&mut self) {
        self.block = BLOCKS;
    }

    pub(super) fn allocation(&self, service: usize) -> Allocation {
        let Generated { before, entry, .. } = &self.services[service];
        let own = Allocation::new(self.block, service, before.kind, *entry);
        before.at_node.map_or(own, |(node, port)| Allocation {
            external_ips: addresses::node(node),
            port,
            ..own
        })
    }

    pub(super) fn destination(&self, probe: &Probe) -> SocketAddr {
        let at = self.allocation(probe.service);
        let (ips, port) = match probe.frontend {
            Frontend::ClusterIp => (at.cluster_ips, at.port),
            Frontend::NodePort(node) => (addresses::node(node), at.node_port),
            Frontend::ExternalIp => (at.external_ips, at.port),
        };
        (ips.of(probe.family), port).into()
    }

    /// The node that selects the backend of a probe.
    pub(super) fn entry(&self, probe: &Probe) -> usize {
        match probe.frontend {
            Frontend::ClusterIp => probe.client.node().unwrap_or(ROUTER),
            Frontend::NodePort(node) => node,
            Frontend::ExternalIp => probe.client.node().unwrap_or(self.services[probe.service].entry),
        }
    }

    fn add_service(&mut self, random: &mut Random, before: Spec) {
        let (after, entry) = (change(random, before.clone()), index(random, NODES));
        let generated = Generated { after, entry: before.at_node.map_or(entry, |(node, _)| node), before };
        let service = self.services.len();
        let mut probes: Vec<_> =
            (0..PROBES_PER_SERVICE).map(|_| probe(random, service, &generated.before)).collect();
        self.services.push(generated.clone());
        if generated.before.affinity {
            // Masquerading can give the clients on a node one address, and so one affinity entry.
            probes.sort_by_key(|probe| probe.client.node());
            probes.dedup_by_key(|probe| probe.client.node());
            let plain = |spec| Spec { affinity: false, ..spec };
            self.services.push(Generated {
                before: plain(generated.before),
                after: generated.after.map(plain),
                ..generated
            });
            for probe in &mut probes {
                self.probes.push(Probe { service: service + 1, ..*probe });
                probe.twin = Some(self.probes.len() - 1);
            }
        }
        self.probes.extend(probes);
    }
}

fn index(random: &mut Random, end: usize) -> usize {
    random.below(end as u64) as usize
}

fn pick<T: Copy>(random: &mut Random, items: &[T]) -> T {
    items[index(random, items.len())]
}

fn one_in(random: &mut Random, count: u64) -> bool {
    random.below(count) == 0
}

fn spec(random: &mut Random) -> Spec {
    let restricted = Kind::Restricted(client(random, &[]));
    let kinds =
        [Kind::ClusterIp, Kind::ExternalIp, Kind::NodePort, Kind::NodePort, Kind::LoadBalancer, restricted];
    let kind = pick(random, &kinds);
    let hints = [Hints::SameZone, Hints::SameNode, Hints::Auto, Hints::Incomplete];
    Spec {
        kind,
        internal_local: one_in(random, 4),
        external_local: kind != Kind::ClusterIp && one_in(random, 3),
        affinity: one_in(random, 6),
        hints: if one_in(random, 3) { pick(random, &hints) } else { Hints::None },
        target_port: pick(random, &[BOUND_PORT, WILDCARD_PORT]),
        endpoints: endpoints(random),
        at_node: None,
    }
}

/// A Service whose external address is a node's. Mostly, that node is also an endpoint, on the same port.
fn at_node(random: &mut Random, node: usize, port: u16) -> Spec {
    let kind = pick(random, &[Kind::ExternalIp, Kind::LoadBalancer]);
    let mut spec = Spec { kind, affinity: false, at_node: Some((node, port)), ..spec(random) };
    if !one_in(random, 4) {
        spec.target_port = port;
        spec.endpoints.retain(|(place, _)| *place != Place::Node(node));
        spec.endpoints.insert(0, (Place::Node(node), Readiness::Ready));
        spec.endpoints.truncate(MAX_ENDPOINTS);
    }
    spec
}

fn endpoints(random: &mut Random) -> Vec<(Place, Readiness)> {
    let count = if one_in(random, 15) { 0 } else { pick(random, &[1, 2, 2, MAX_ENDPOINTS, MAX_ENDPOINTS]) };
    let places = random.choose(Place::backends().collect(), count);
    let readiness = |random: &mut Random| if one_in(random, 4) { unready(random) } else { Readiness::Ready };
    places.into_iter().map(|place| (place, readiness(random))).collect()
}

fn unready(random: &mut Random) -> Readiness {
    pick(random, &[Readiness::NotReady, Readiness::Draining, Readiness::Draining, Readiness::Stopped])
}

/// Changes a Service while it has open connections.
fn change(random: &mut Random, mut spec: Spec) -> Option<Spec> {
    match random.below(12) {
        0 => return None,
        1 => spec.internal_local ^= true,
        2 if spec.kind != Kind::ClusterIp => spec.external_local ^= true,
        3 => spec.target_port = if spec.target_port == BOUND_PORT { WILDCARD_PORT } else { BOUND_PORT },
        4 | 5 => spec.endpoints = endpoints(random),
        6 | 7 => drop(spec.endpoints.pop()),
        8..=10 => {
            if let Some((_, readiness)) = spec.endpoints.first_mut() {
                *readiness = if *readiness == Readiness::Ready { unready(random) } else { Readiness::Ready };
            }
        }
        _ => {}
    }
    Some(spec)
}

/// Picks a client, often one that is also a backend.
fn client(random: &mut Random, endpoints: &[(Place, Readiness)]) -> Place {
    let node = index(random, NODES);
    match (random.below(7), endpoints.first()) {
        (0, Some((backend, _))) if *backend != Place::Server => *backend,
        (0..=2, _) => Place::Pod(node, index(random, 2)),
        (3 | 4, _) => Place::Node(node),
        _ => Place::Outside,
    }
}

fn probe(random: &mut Random, service: usize, spec: &Spec) -> Probe {
    let client = match spec.kind {
        Kind::Restricted(allowed) if one_in(random, 3) => allowed,
        Kind::ClusterIp | Kind::ExternalIp | Kind::NodePort | Kind::LoadBalancer | Kind::Restricted(_) => {
            client(random, &spec.endpoints)
        }
    };
    let mut frontends = vec![Frontend::ClusterIp];
    if spec.kind.has_node_port() {
        let other = index(random, NODES);
        frontends.extend([other, client.node().unwrap_or(other)].map(Frontend::NodePort));
    }
    if spec.kind.has_external_ip() {
        frontends.extend([Frontend::ExternalIp; 2]);
    }
    let endings = [Ending::ClientCloses, Ending::ClientResets, Ending::ServerCloses, Ending::ServerResets];
    let frontend = pick(random, &frontends);
    let (protocol, family) = (pick(random, &[Protocol::Tcp, Protocol::Udp]), pick(random, &Family::ALL));
    let size = match (pick(random, &SIZES), client, family) {
        // Netfilter reassembles a pod's fragments and forwards them as one packet, which fits no pod on the next node.
        (BETWEEN_MTUS, Place::Pod(..), Family::V6) if frontend != Frontend::ClusterIp => FRAGMENTED,
        (size, ..) => size,
    };
    Probe { service, client, frontend, protocol, family, size, ending: pick(random, &endings), twin: None }
}

//! Tells the other nodes which Pod has a new address, so that their policies admit its first packet. Pure.
//!
//! The kubelet writes `status.podIP` only after the pod's containers and their postStart hooks have started. Until then, the
//! agent claims the address in an annotation of its own Node, which needs no permission to write Pods.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    time::{Duration, Instant},
};

use overlay_model::cluster::{Endpoint, PodCidr};

use super::{node::unicast, objects::Key, policy::Stage, view::View};

/// Its value is a list such as `10.244.1.5=shop/web,fd00::5=shop/web`.
pub(super) const ANNOTATION: &str = "overlay/pod-addresses";
/// The maximum number of a node's claims.
const MAX_CLAIMS: usize = 512;
/// How long a claim outlasts the Pod's status update. A peer gets the two from different watches, in any order.
const LINGER: Duration = Duration::from_secs(10);

/// The Pod of each claimed address.
pub(super) type Claims = BTreeMap<IpAddr, Key>;

/// Reads a Node's annotation. A node may claim only the addresses of its own pod CIDR.
pub(super) fn parse(text: &str, cidr: &PodCidr) -> Claims {
    let claim = |entry: &str| {
        let (ip, pod) = entry.split_once('=')?;
        let ip = unicast(ip).filter(|ip| cidr.subnets().iter().any(|subnet| subnet.contains(ip)))?;
        let (namespace, name) = pod.split_once('/')?;
        Some((ip, Key { namespace: namespace.to_owned(), name: name.to_owned() }))
    };
    text.split(',').take(MAX_CLAIMS).filter_map(claim).collect()
}

/// The annotation's value; `None` without claims.
pub(super) fn format(claims: &Claims) -> Option<String> {
    let entries: Vec<_> = claims.iter().map(|(ip, pod)| format!("{ip}={pod}")).collect();
    (!entries.is_empty()).then(|| entries.join(","))
}

/// The claims that this node maintains.
#[derive(Default)]
pub(super) struct Held {
    /// When a Pod's status last lacked each address.
    needed_at: BTreeMap<IpAddr, Instant>,
}

impl Held {
    /// The claims that the Node should have; `None` while the Pods are being listed.
    pub(super) fn update(&mut self, view: &View, now: Instant) -> Option<Claims> {
        if view.stage() == Stage::Listing {
            return None;
        }
        let (before, mut claims) = (std::mem::take(&mut self.needed_at), Claims::new());
        for endpoint in view.needs_pods().then(|| view.pods.endpoints()).into_iter().flatten() {
            let Some((key, reported)) = view.pod_to_claim(&endpoint) else { continue };
            for ip in endpoint.ips.iter().take(MAX_CLAIMS - claims.len()) {
                let needed_at = if reported.contains(ip) { before.get(ip).copied() } else { Some(now) };
                if let Some(needed_at) = needed_at.filter(|needed_at| now < *needed_at + LINGER) {
                    self.needed_at.insert(*ip, needed_at);
                    claims.insert(*ip, key.clone());
                }
            }
        }
        Some(claims)
    }
}

impl View {
    /// The Pod of a local endpoint, and the addresses in its status.
    fn pod_to_claim(&self, endpoint: &Endpoint) -> Option<(&Key, &[IpAddr])> {
        let key = self.objects.pod_index().of_endpoint(endpoint.name.as_ref()?)?;
        Some((key, &self.objects.pod(key)?.ips))
    }

    /// The claims of this node's Node.
    pub(super) fn own_claims(&self) -> Option<&Claims> {
        Some(&self.objects.node(&self.name)?.claims)
    }

    /// Whether the other nodes cannot know the Pod of a local endpoint yet, but soon will.
    pub(super) fn awaits_claim(&self, endpoint: &Endpoint) -> bool {
        let (Some((key, reported)), Some(claims)) = (self.pod_to_claim(endpoint), self.own_claims()) else {
            return false;
        };
        let is_known = |ip| reported.contains(ip) || claims.get(ip) == Some(key);
        self.claim_error.is_none() && self.failure().is_none() && !endpoint.ips.iter().all(is_known)
    }
}

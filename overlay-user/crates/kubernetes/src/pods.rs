//! IPAM for this node's pods: assigns each a number in the node's pod CIDR. Pure.

use std::{collections::BTreeMap, mem};

use arcstr::ArcStr;
use ipnet::IpNet;
use overlay_model::cluster::{Endpoint, EndpointChanges, EndpointId, EndpointRequest, MAX_IPS, PodCidr};
use overlay_util::words::list;
use serde::{Deserialize, Serialize};

use super::NETWORK;

/// Why no address can be allocated for a pod.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PodError {
    /// The node has no pod CIDR, for this reason.
    #[error("{0}")]
    NoPodCidr(String),
    /// Another network plugin's device is in the pod CIDR, so its pods may have any address.
    #[error("{0}")]
    ForeignDevice(String),
    /// The pod CIDR is exhausted.
    #[error(
        "all addresses of this node's podCIDR {0} are taken; run fewer pods here, or give nodes larger podCIDRs"
    )]
    Full(String),
    /// The requested address is not available.
    #[error(
        "the requested address is taken, or is not a pod address in this node's podCIDR {0}; omit it to get a free one"
    )]
    NotFree(String),
    /// The pod requests additional source prefixes, which the administrator has not enabled.
    #[error(
        "pods may not use additional addresses in this cluster; remove the request, or set cluster.kubernetes.allow_ips_annotation"
    )]
    AllowedIpsDisabled,
    /// The pod requests too many additional source prefixes.
    #[error(
        "a pod has at most {MAX_IPS} addresses and allowed prefixes together; use fewer, shorter prefixes"
    )]
    TooManyAllowedIps,
    /// The pod's rules may be out of date, for this reason.
    #[error("pods do not start while their NetworkPolicies cannot be read: {0}")]
    PoliciesUnreadable(String),
    /// The lists that the pod's rules depend on are incomplete.
    #[error("the API server has not sent all NetworkPolicies, Pods and Namespaces yet; try again")]
    PoliciesPending,
    /// No Pod on this node has the endpoint's name, so its rules are unknown.
    #[error(
        "the API server has sent no Pod {0:?} for this node, so its NetworkPolicies are unknown; check the Pod and the connection to the API server"
    )]
    UnknownPod(String),
}

/// The content of `PODS_FILE`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct SavedPods {
    /// The last allocated number. Allocation continues after it, because peers may still send to a released address.
    last: u16,
    /// Pod names by number.
    pods: BTreeMap<u16, Option<String>>,
    /// The additional source prefixes of the pods that have any, by number.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    allowed_ips: BTreeMap<u16, Vec<IpNet>>,
    /// The pod CIDR that the numbers refer to.
    #[serde(default)]
    pub(super) cidr: Vec<IpNet>,
    /// The names of the pods from previous pod CIDRs. They keep their devices until the runtime deletes them.
    #[serde(default)]
    stranded: BTreeMap<EndpointId, Option<String>>,
    /// Whether the agent enforces policies, so that the next one must not start without them.
    #[serde(default)]
    pub(super) has_policies: bool,
}

pub(super) struct Pods {
    node: ArcStr,
    block: Option<PodCidr>,
    kept: SavedPods,
    /// Whether an endpoint still has a device from a previous agent.
    is_attached: Box<dyn Fn(&EndpointId) -> bool + Send>,
    changes: EndpointChanges,
    /// Whether pods were adopted although none was ever saved.
    is_file_lost: bool,
}

impl Pods {
    pub(super) fn new(
        node: &str,
        saved: SavedPods,
        is_attached: impl Fn(&EndpointId) -> bool + Send + 'static,
    ) -> Self {
        let is_attached = Box::new(is_attached);
        Self {
            node: node.into(),
            block: None,
            kept: saved,
            is_attached,
            changes: EndpointChanges::new(),
            is_file_lost: false,
        }
    }

    pub(super) fn saved(&self) -> &SavedPods {
        &self.kept
    }

    /// The pod CIDR; `None` until the pods of a previous agent have been adopted.
    pub(super) const fn cidr(&self) -> Option<&PodCidr> {
        self.block.as_ref()
    }

    /// Returns true once if running pods show that `PODS_FILE` was lost.
    pub(super) fn take_file_lost(&mut self) -> bool {
        mem::take(&mut self.is_file_lost)
    }

    pub(super) fn set_has_policies(&mut self, has_policies: bool) {
        self.kept.has_policies = has_policies;
    }

    /// Revokes the additional source prefixes of all pods.
    pub(super) fn clear_allowed_ips(&mut self) {
        self.kept.allowed_ips.clear();
    }

    pub(super) fn stranded(&self) -> &BTreeMap<EndpointId, Option<String>> {
        &self.kept.stranded
    }

    /// Sets the node's pod CIDR. The first call adopts the pods of a previous agent. A change strands all pods.
    pub(super) fn set_cidr(&mut self, cidr: &PodCidr) {
        if self.block.as_ref() == Some(cidr) {
            return;
        }
        let mut names = mem::take(&mut self.kept.pods);
        if let Some(previous) = PodCidr::new(&self.kept.cidr).ok().filter(|previous| previous != cidr) {
            let pods = mem::take(&mut names).into_iter();
            self.kept.stranded.extend(pods.map(|(number, name)| (id_of(&previous, number), name)));
        }
        if self.block.is_none() {
            let is_blank = self.kept.last == 0 && self.kept.cidr.is_empty();
            let is_adopted = |id: &EndpointId| (self.is_attached)(id) && !self.kept.stranded.contains_key(id);
            let attached = cidr.pods().filter(|number| is_adopted(&id_of(cidr, *number)));
            self.kept.pods = attached.map(|number| (number, names.remove(&number).flatten())).collect();
            self.is_file_lost = is_blank && !self.kept.pods.is_empty();
        }
        self.kept.allowed_ips.retain(|number, _| self.kept.pods.contains_key(number));
        self.kept.cidr = cidr.subnets().to_vec();
        self.block = Some(cidr.clone());
    }

    /// Allocates the next free number that matches the request.
    pub(super) fn add(&mut self, cidr: &PodCidr, request: &EndpointRequest) -> Result<EndpointId, PodError> {
        self.set_cidr(cidr);
        let fits = |number: &u16| {
            !self.kept.pods.contains_key(number)
                && !self.kept.stranded.contains_key(&id_of(cidr, *number))
                && request.ips.iter().all(|ip| cidr.ips(*number).contains(ip))
                && request.mac.is_none_or(|mac| mac == cidr.mac(*number))
        };
        let later = cidr.pods().filter(|number| *number > self.kept.last);
        let Some(number) = later.chain(cidr.pods()).find(fits) else {
            let error = if request.ips.is_empty() && request.mac.is_none() {
                PodError::Full
            } else {
                PodError::NotFree
            };
            return Err(error(list(cidr.subnets())));
        };
        if cidr.ips(number).len() + request.allowed_ips.len() > MAX_IPS {
            return Err(PodError::TooManyAllowedIps);
        }
        if !request.allowed_ips.is_empty() {
            self.kept.allowed_ips.insert(number, request.allowed_ips.clone());
        }
        self.kept.last = number;
        self.kept.pods.insert(number, request.name.clone());
        self.changes.insert(id_of(cidr, number), Some(self.endpoint(cidr, number)));
        Ok(id_of(cidr, number))
    }

    pub(super) fn delete(&mut self, id: &EndpointId) {
        self.kept.stranded.remove(id);
        let Some(cidr) = &self.block else { return };
        if let Some(number) = self.kept.pods.keys().copied().find(|number| cidr.mac(*number) == id.mac()) {
            self.kept.pods.remove(&number);
            self.kept.allowed_ips.remove(&number);
            self.changes.insert(id.clone(), None);
        }
    }

    /// The pods added or deleted since the last call.
    pub(super) fn take_changes(&mut self) -> EndpointChanges {
        mem::take(&mut self.changes)
    }

    pub(super) fn get(&self, id: &EndpointId) -> Option<Endpoint> {
        let cidr = self.block.as_ref()?;
        let number = self.kept.pods.keys().find(|number| cidr.mac(**number) == id.mac())?;
        Some(self.endpoint(cidr, *number))
    }

    pub(super) fn endpoints(&self) -> impl Iterator<Item = Endpoint> {
        self.block.iter().flat_map(|cidr| self.kept.pods.keys().map(|number| self.endpoint(cidr, *number)))
    }

    fn endpoint(&self, cidr: &PodCidr, number: u16) -> Endpoint {
        Endpoint {
            network: NETWORK.into(),
            node: self.node.clone(),
            ips: cidr.ips(number),
            mac: cidr.mac(number),
            name: self.kept.pods.get(&number).cloned().flatten(),
            allowed_ips: self.kept.allowed_ips.get(&number).cloned().unwrap_or_default(),
            ..Endpoint::default()
        }
    }
}

fn id_of(cidr: &PodCidr, number: u16) -> EndpointId {
    EndpointId::new(NETWORK, cidr.mac(number))
}

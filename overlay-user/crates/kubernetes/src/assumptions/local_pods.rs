//! Finds the Pods of this node that run without an endpoint, such as those that another network plugin has started.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::{Duration, Instant},
};

use kube::api::Object;
use overlay_model::problem::{ExtendedCode, Finding};
use overlay_util::words::list;
use serde::{Deserialize, de::IgnoredAny};

use crate::{
    objects::{Facts, Key, Kind},
    policy::PodStatus,
    view::View,
    watch::Watched,
};

/// How long a Pod's status may keep the address of a sandbox that is gone.
const STATUS_LAG: Duration = Duration::from_secs(15);

pub(crate) type LocalPodObject = Object<Option<Spec>, Status>;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Spec {
    host_network: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Status {
    #[serde(flatten)]
    pod: PodStatus,
    container_statuses: Option<Vec<ContainerStatus>>,
    init_container_statuses: Option<Vec<ContainerStatus>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct ContainerStatus {
    state: ContainerState,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct ContainerState {
    running: Option<IgnoredAny>,
}

/// What creates a Pod again after its deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Owner {
    Nothing,
    Controller,
    /// The kubelet runs the pod from a file, and the Pod only mirrors it.
    Kubelet,
}

/// A Pod of this node that has an address and is not being deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LocalPod {
    pub(crate) uid: String,
    ips: Vec<IpAddr>,
    owner: Owner,
    /// False if its status shows no running container, as after a reboot.
    may_run: bool,
}

impl Watched for LocalPodObject {
    const KIND: Kind = Kind::LocalPod;

    fn fields(node: &str) -> String {
        format!("spec.nodeName={node}")
    }

    fn facts(self) -> Facts {
        let (spec, status) = (self.spec.unwrap_or_default(), self.status.unwrap_or_default());
        let ips = status.pod.ips();
        let is_over = status.pod.is_finished() || self.metadata.deletion_timestamp.is_some();
        if spec.host_network || is_over || ips.is_empty() {
            return Facts::Ignored;
        }
        let containers: Vec<_> =
            status.container_statuses.iter().chain(&status.init_container_statuses).flatten().collect();
        let controller =
            self.metadata.owner_references.iter().flatten().find(|it| it.controller == Some(true));
        Facts::LocalPod(LocalPod {
            uid: self.metadata.uid.unwrap_or_default(),
            ips,
            owner: match controller {
                None => Owner::Nothing,
                Some(controller) if controller.kind == "Node" => Owner::Kubelet,
                Some(_) => Owner::Controller,
            },
            may_run: containers.is_empty() || containers.iter().any(|it| it.state.running.is_some()),
        })
    }
}

impl LocalPod {
    pub(crate) fn finding(&self, key: &Key) -> Finding {
        let Key { namespace, name } = key;
        let message = format!(
            "pod {key} at {} is not attached to the pod network, so other nodes do not reach it, and no NetworkPolicy protects it",
            list(&self.ips)
        );
        let kubectl = format!("kubectl -n {namespace}");
        Finding::new(ExtendedCode::ForeignPod, message).with_fix(match self.owner {
            Owner::Controller => format!("to replace it, run: {kubectl} delete pod {name}"),
            Owner::Nothing => {
                format!("to replace it, run: {kubectl} get pod {name} -o json | kubectl replace --force -f -")
            }
            Owner::Kubelet => {
                "move its manifest out of the kubelet's directory of static pods, and then back".into()
            }
        })
    }
}

/// When the addresses of the pod CIDR have lost their endpoints.
pub(crate) struct Detached {
    /// Any address may have lost its endpoint just before the agent's start.
    started: Instant,
    recent: BTreeMap<IpAddr, Instant>,
}

impl Detached {
    pub(crate) const fn new(started: Instant) -> Self {
        Self { started, recent: BTreeMap::new() }
    }

    pub(crate) fn record(&mut self, ips: impl IntoIterator<Item = IpAddr>, now: Instant) {
        self.recent.retain(|_, since| now < *since + STATUS_LAG);
        self.recent.extend(ips.into_iter().map(|ip| (ip, now)));
    }

    fn is_recent(&self, ip: IpAddr, now: Instant) -> bool {
        now < *self.recent.get(&ip).unwrap_or(&self.started) + STATUS_LAG
    }
}

impl View {
    /// The Pods of this node that have neither an endpoint nor a status that may still describe a former one.
    pub(crate) fn foreign_pods(&self, now: Instant) -> impl Iterator<Item = (&Key, &LocalPod)> {
        let mut names: BTreeSet<_> = self.pods.stranded().values().flatten().cloned().collect();
        let mut unnamed = BTreeSet::new();
        for endpoint in self.pods.endpoints() {
            match endpoint.name {
                Some(name) => _ = names.insert(name),
                None => unnamed.extend(endpoint.ips),
            }
        }
        let cidr = self.pods.cidr().filter(|_| self.is_current(Kind::LocalPod));
        self.objects.local_pods().filter(move |(key, pod)| {
            let Some(cidr) = cidr else { return false };
            let is_ours = |ip: &IpAddr| {
                let is_in_cidr = cidr.subnets().iter().any(|subnet| subnet.contains(ip));
                unnamed.contains(ip) || is_in_cidr && self.detached.is_recent(*ip, now)
            };
            pod.may_run && !names.contains(&key.endpoint_name()) && !pod.ips.iter().any(is_ours)
        })
    }
}

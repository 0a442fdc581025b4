//! Another network plugin's devices in this node's pod CIDR.
//!
//! Their routes would win over ours, and their pods have addresses that we would give away. So no pod starts while there
//! is one, and a node that has not joined yet stays with the other plugin.

use std::{collections::BTreeMap, time::Duration};

use arcstr::ArcStr;
use ipnet::IpNet;
use overlay_host::{
    firewall::OWN_DEVICES,
    netlink::{Host, device_name, foreign_routes::foreign_routes},
};
use overlay_model::{
    cluster::PodCidr,
    problem::{Problem, ProblemCode},
};
use tokio::time::sleep;

use super::{Kubernetes, node::NodeFacts, view::View};

/// The bridge of flannel's pods.
const FLANNEL_BRIDGE: &str = "cni0";
/// How often the routes are read: normally, and while pods wait for a device to go.
const INTERVAL: Duration = Duration::from_secs(5);
const WAITING_INTERVAL: Duration = Duration::from_millis(250);

/// A route's destination, and the name of its device.
pub(super) type DeviceRoute = (IpNet, ArcStr);

pub(super) async fn run(engine: Kubernetes) {
    let is_migrating = engine.view().settings.migrate_from_flannel;
    loop {
        let is_waiting = !engine.view().is_synced() || engine.view().foreign_device().is_some();
        sleep(if is_waiting { WAITING_INTERVAL } else { INTERVAL }).await;
        if is_migrating && engine.view().foreign_device().is_some() {
            let removed = async { Host::open()?.remove_empty_bridge(FLANNEL_BRIDGE).await };
            if let Err(error) = removed.await {
                tracing::warn!(%error, "cannot delete {FLANNEL_BRIDGE}");
            }
        }
        if engine.view().is_synced() {
            read_routes(&engine);
        }
    }
}

/// Updates the view's routes: those in the pod CIDR, or all while that is unknown.
pub(super) fn read_routes(engine: &Kubernetes) {
    let Ok(routes) = foreign_routes().inspect_err(|error| tracing::warn!(%error, "cannot list the routes"))
    else {
        return;
    };
    let (cidr, mut names) = (engine.view().own_cidr().cloned(), BTreeMap::new());
    let routes = routes.into_iter().filter(|route| cidr.as_ref().is_none_or(|cidr| covers(cidr, route.to)));
    let routes: Vec<DeviceRoute> = routes
        .filter_map(|route| {
            let device = route.device?;
            let name =
                names.entry(device).or_insert_with(|| device_name(device).map(ArcStr::from)).clone()?;
            (!name.starts_with(OWN_DEVICES)).then_some((route.to, name))
        })
        .collect();
    if engine.view().foreign_routes != routes {
        engine.change(|view| view.foreign_routes = routes);
    }
}

/// Whether a route takes addresses that we use. flannel's VXLAN device has the first one, which we do not.
fn covers(cidr: &PodCidr, to: IpNet) -> bool {
    cidr.subnets().iter().any(|subnet| subnet.contains(&to) && to != IpNet::from(subnet.network()))
}

impl View {
    fn own_cidr(&self) -> Option<&PodCidr> {
        self.objects.node(&self.name)?.pod_cidr.as_ref().ok()
    }

    fn is_announced(&self) -> bool {
        self.objects.node(&self.name).is_some_and(NodeFacts::is_announced)
    }

    /// Whether flannel carries the traffic with another node. Both decide alike, because each drops our packets from a node
    /// that is not announced.
    pub(super) fn reaches_through_flannel(&self, other: &NodeFacts) -> bool {
        self.settings.migrate_from_flannel
            && !self.protection().encrypts
            && !(self.is_announced() && other.is_announced())
    }

    /// The problem, while a foreign device has a route in the pod CIDR.
    pub(super) fn foreign_device(&self) -> Option<Problem> {
        let cidr = self.own_cidr()?;
        let (to, device) = self.foreign_routes.iter().find(|(to, _)| covers(cidr, *to))?;
        let message =
            format!("{device} has the route {to} in the podCIDR of node {}, so no pod starts", self.name);
        let fix = if self.settings.migrate_from_flannel && device == FLANNEL_BRIDGE {
            "delete the pods that are still attached to it, such as those of DaemonSets".to_owned()
        } else {
            format!("delete the pods of the previous network plugin, then run `ip link delete {device}`")
        };
        Some(Problem::new(ProblemCode::ForeignDevice, message).with_fix(fix))
    }

    /// Whether the node's pods are still the other plugin's.
    pub(super) fn waits_for_foreign_device(&self) -> bool {
        !self.is_announced() && self.foreign_device().is_some()
    }

    /// Whether the other nodes may send us the pod CIDR's traffic. In a migration, flannel carries it until we can.
    pub(super) fn may_announce(&self) -> bool {
        let is_early = self.settings.migrate_from_flannel && !self.own.is_up && !self.is_announced();
        !is_early && !self.waits_for_foreign_device()
    }
}

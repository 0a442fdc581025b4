//! The devices that have a route in this node's pod CIDR: those of another network plugin, or the host's own.
//!
//! Their routes would win over ours, and their neighbours have addresses that we would give away. So no pod starts while
//! there is one, and a node that has not joined yet stays with the other plugin.

use std::{collections::BTreeMap, time::Duration};

use arcstr::ArcStr;
use ipnet::IpNet;
use overlay_host::{
    firewall::OWN_DEVICES,
    netlink::{Host, device_name, foreign_routes::foreign_routes},
};
use overlay_model::{
    cluster::{PodCidr, Vteps},
    problem::{ExtendedCode, Problem, ProblemCode},
};
use tokio::time::sleep;

use super::{Kubernetes, view::View};

/// The bridge of flannel's pods.
const FLANNEL_BRIDGE: &str = "cni0";
/// How the names of the devices of network plugins begin. The remedy deletes no other device.
const PLUGIN_DEVICES: [&str; 11] = [
    "antrea-",
    "cali",
    "cbr",
    "cilium_",
    "cni",
    "flannel",
    "kube-bridge",
    "lxc",
    "veth",
    "vxlan.calico",
    "weave",
];
/// How often the routes are read: normally, and while pods wait for a device to go.
const INTERVAL: Duration = Duration::from_secs(5);
const WAITING_INTERVAL: Duration = Duration::from_millis(250);

/// A route that we did not add.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DeviceRoute {
    to: IpNet,
    device: ArcStr,
    /// Whether the device is that of a network plugin, and is not the host's uplink.
    is_plugins: bool,
}

pub(super) async fn run(engine: Kubernetes) {
    let is_migrating = engine.view().settings.migrate_from_flannel;
    loop {
        let is_waiting = !engine.view().is_synced() || engine.view().foreign_device().is_some();
        sleep(if is_waiting { WAITING_INTERVAL } else { INTERVAL }).await;
        let may_move = is_migrating && engine.view().refused_migration().is_none();
        if may_move && engine.view().foreign_device().is_some() {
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

/// Updates the view's routes.
pub(super) fn read_routes(engine: &Kubernetes) {
    let Ok(routes) = foreign_routes().inspect_err(|error| tracing::warn!(%error, "cannot list the routes"))
    else {
        return;
    };
    let (cidr, vteps) = {
        let view = engine.view();
        (view.own_cidr().cloned(), view.own.vteps)
    };
    let mut names = BTreeMap::new();
    let named =
        routes.into_iter().filter(|route| is_relevant(route.to, cidr.as_ref(), vteps)).filter_map(|route| {
            let device = route.device?;
            Some((
                route.to,
                names.entry(device).or_insert_with(|| device_name(device).map(ArcStr::from)).clone()?,
            ))
        });
    let routes = classify(&named.collect::<Vec<_>>(), vteps);
    if engine.view().foreign_routes != routes {
        engine.change(|view| view.foreign_routes = routes);
    }
}

/// Whether a route is in the pod CIDR, as any may be while that is unknown, or leads to the host's own network.
fn is_relevant(to: IpNet, cidr: Option<&PodCidr>, vteps: Vteps) -> bool {
    cidr.is_none_or(|cidr| covers(cidr, to)) || vteps.iter().any(|ip| to.contains(&ip))
}

/// Decides whose device each route has, and leaves out ours.
pub(super) fn classify(routes: &[(IpNet, ArcStr)], vteps: Vteps) -> Vec<DeviceRoute> {
    let to_own_network = routes.iter().filter(|(to, _)| vteps.iter().any(|ip| to.contains(&ip)));
    let uplinks: Vec<_> = to_own_network.map(|(_, device)| device).collect();
    let foreign = routes.iter().filter(|(_, device)| !device.starts_with(OWN_DEVICES));
    let classified = foreign.map(|(to, device)| DeviceRoute {
        to: *to,
        device: device.clone(),
        is_plugins: PLUGIN_DEVICES.iter().any(|start| device.starts_with(start))
            && !uplinks.contains(&device),
    });
    classified.collect()
}

/// Whether a route takes addresses that we use. flannel's VXLAN device has the first one, which we do not.
fn covers(cidr: &PodCidr, to: IpNet) -> bool {
    cidr.subnets().iter().any(|subnet| subnet.contains(&to) && to != IpNet::from(subnet.network()))
}

impl View {
    fn own_cidr(&self) -> Option<&PodCidr> {
        self.objects.node(&self.name)?.pod_cidr.as_ref().ok()
    }

    /// The problem, while a foreign device has a route in the pod CIDR.
    pub(super) fn foreign_device(&self) -> Option<Problem> {
        let (cidr, node) = (self.own_cidr()?, &self.name);
        let inside = self.foreign_routes.iter().filter(|route| covers(cidr, route.to));
        let DeviceRoute { to, device, is_plugins } = inside.min_by_key(|route| route.is_plugins)?;
        if !is_plugins {
            let message = format!(
                "the podCIDR of node {node} overlaps {to}, which the host reaches through {device}, so no pod starts"
            );
            let fix = format!("unless that route is obsolete, {}", ExtendedCode::PodCidrOverlap.remedy());
            return Some(Problem::new(ProblemCode::ForeignDevice, message).with_fix(fix));
        }
        let message = format!("{device} has the route {to} in the podCIDR of node {node}, so no pod starts");
        let fix = if self.settings.migrate_from_flannel && device == FLANNEL_BRIDGE {
            "delete the pods that are still attached to it, such as those of DaemonSets".to_owned()
        } else {
            format!("delete the pods of the previous network plugin, then run `ip link delete {device}`")
        };
        Some(Problem::new(ProblemCode::ForeignDevice, message).with_fix(fix))
    }
}

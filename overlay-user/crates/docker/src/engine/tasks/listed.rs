//! Services and tasks as the engine lists them.
//!
//! Only the fields needed, and without bollard: its task type has no addresses, and it fails on a service that is being
//! updated.

use std::collections::{BTreeMap, BTreeSet};

use overlay_model::cluster::ServiceId;
use serde::Deserialize;

use super::MeshPort;
use crate::{
    engine::{gateway_rank, specs::Spec},
    options::Options,
};

/// The states of a task between its assignment to a node and `running`.
const STARTING: [&str; 5] = ["assigned", "accepted", "preparing", "ready", "starting"];
/// The states of a service whose tasks have all been replaced.
const COMPLETE: [&str; 2] = ["completed", "rollback_completed"];

#[derive(Debug, Deserialize)]
pub(super) struct Service {
    #[serde(rename = "ID")]
    pub(super) id: String,
    #[serde(rename = "Spec")]
    pub(super) spec: Spec,
    #[serde(rename = "Endpoint", default)]
    pub(super) endpoint: Endpoint,
    #[serde(rename = "UpdateStatus", default)]
    update: Option<Status>,
}

#[derive(Debug, Default, Deserialize)]
pub(super) struct Endpoint {
    #[serde(rename = "VirtualIPs", default)]
    vips: Option<Vec<VirtualIp>>,
    #[serde(rename = "Ports", default)]
    pub(super) ports: Option<Vec<MeshPort>>,
}

#[derive(Debug, Deserialize)]
struct VirtualIp {
    #[serde(rename = "NetworkID", default)]
    network: String,
    /// The address with its prefix length; empty on networks without a subnet.
    #[serde(rename = "Addr", default)]
    address: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Task {
    #[serde(rename = "ID", default)]
    pub(super) id: String,
    #[serde(rename = "ServiceID", default)]
    pub(super) service_id: String,
    #[serde(default)]
    pub(super) desired_state: String,
    status: Status,
    #[serde(default)]
    networks_attachments: Option<Vec<Attachment>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Status {
    #[serde(default)]
    state: String,
    #[serde(rename = "ContainerStatus", default)]
    container: Option<Container>,
}

#[derive(Debug, Deserialize)]
struct Container {
    #[serde(rename = "PID", default)]
    pid: i64,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Attachment {
    pub(super) network: Network,
    #[serde(default)]
    addresses: Option<Vec<String>>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Network {
    #[serde(rename = "ID", default)]
    pub(super) id: String,
    #[serde(rename = "DriverState", default)]
    driver: Driver,
    #[serde(rename = "Spec", default)]
    spec: NetworkSpec,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct NetworkSpec {
    #[serde(rename = "Name")]
    name: String,
    #[serde(rename = "IPv6Enabled")]
    has_ipv6: bool,
}

#[derive(Debug, Default, Deserialize)]
struct Driver {
    #[serde(rename = "Options", default)]
    options: Option<BTreeMap<String, String>>,
}

impl Service {
    /// Its VIPs by `NETWORK.NAME`.
    pub(super) fn vips(&self) -> BTreeMap<String, String> {
        let vips = self.endpoint.vips.iter().flatten().filter(|vip| !vip.address.is_empty());
        let id = |vip: &VirtualIp| ServiceId::new(&vip.network, &self.spec.name).ok();
        vips.filter_map(|vip| Some((id(vip)?.to_string(), bare(&vip.address)))).collect()
    }

    /// Whether all its tasks have the allocated ports. A rollback that replaces no task may complete before the swarm's
    /// allocator has restored them.
    pub(super) fn is_complete(&self) -> bool {
        let ports = self.endpoint.ports.iter().flatten();
        let allocated: BTreeSet<_> =
            ports.flat_map(|port| [(port.published_port, port.target_port), (0, port.target_port)]).collect();
        COMPLETE.contains(&self.update_state())
            && self.spec.ports().all(|port| allocated.contains(&(port.published_port, port.target_port)))
    }

    pub(super) fn update_state(&self) -> &str {
        self.update.as_ref().map_or("", |update| &update.state)
    }
}

impl Task {
    pub(super) fn is_starting(&self) -> bool {
        STARTING.contains(&self.status.state.as_str())
    }

    pub(super) fn is_running(&self) -> bool {
        self.status.state == "running"
    }

    /// Docker briefly lists a task as running if its container exits with 0 before it is healthy.
    pub(super) fn has_process(&self) -> bool {
        self.status.container.as_ref().is_some_and(|container| container.pid != 0)
    }

    pub(super) fn attachments(&self) -> impl Iterator<Item = &Attachment> {
        self.networks_attachments.iter().flatten()
    }

    /// The one of our networks that has its default route.
    pub(super) fn default_route(&self) -> Option<&str> {
        let egress = self.attachments().map(|it| &it.network).filter(|network| network.options().egress);
        egress
            .min_by_key(|network| gateway_rank(0, network.spec.has_ipv6, &network.spec.name))
            .map(|network| network.id.as_str())
    }
}

impl Attachment {
    pub(super) fn address(&self) -> Option<String> {
        self.addresses.iter().flatten().next().map(|address| bare(address))
    }

    /// The `NETWORK.NAME` of a service in this network.
    pub(super) fn service(&self, name: &str) -> String {
        format!("{}.{name}", self.network.id)
    }
}

impl Network {
    pub(super) fn options(&self) -> Options {
        let texts = self.driver.options.iter().flatten().map(|(key, value)| (key.as_str(), value.as_str()));
        Options::read(texts).unwrap_or_default()
    }
}

/// Strips the prefix length from an address.
fn bare(address: &str) -> String {
    address.split('/').next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_rollback_is_complete_once_its_ports_are_allocated() {
        for (state, published, allocated_target, expected) in [
            ("rollback_completed", 8080, 80, true),
            ("rollback_completed", 0, 80, true),
            ("rollback_completed", 8080, 81, false),
            ("rollback_started", 8080, 80, false),
        ] {
            let ports = |published, target| json!({ "Ports": [{ "PublishedPort": published, "TargetPort": target }] });
            let listed = json!({
                "ID": "1",
                "Spec": { "Name": "web", "EndpointSpec": ports(published, 80) },
                "Endpoint": ports(8080, allocated_target),
                "UpdateStatus": { "State": state },
            });
            assert_eq!(Service::deserialize(&listed).expect("a service").is_complete(), expected, "{listed}");
        }
    }
}

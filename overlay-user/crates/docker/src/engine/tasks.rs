//! Lists a swarm's services and tasks on a manager.
//!
//! Parses only the fields needed, and without bollard: its task type has no addresses, and it fails on a service that
//! is being updated.

use std::collections::{BTreeMap, BTreeSet};

use overlay_model::cluster::{PUBLISH_LABEL, ServiceId};
use serde::Deserialize;

use super::{
    Dockerd, EngineError,
    specs::{ServiceSpec, Spec},
    targets::TaskPorts,
};
use crate::options::Options;

/// The tasks whose desired state is running: `{"desired-state":["running"]}`.
const RUNNING_TASKS: &str = "/tasks?filters=%7B%22desired-state%22%3A%5B%22running%22%5D%7D";
/// The states of a task between its assignment to a node and `running`.
const STARTING: [&str; 5] = ["assigned", "accepted", "preparing", "ready", "starting"];
/// The states of a service whose tasks are being replaced.
const UPDATING: [&str; 2] = ["updating", "rollback_started"];
/// The states of a service whose tasks have all been replaced.
const COMPLETE: [&str; 2] = ["completed", "rollback_completed"];

/// A service on a network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SwarmService {
    /// Its VIP on that network.
    pub(crate) vip: String,
    /// The addresses of its running tasks on that network.
    pub(crate) tasks: BTreeSet<String>,
}

/// The services of a swarm.
#[derive(Clone, Debug, Default)]
pub(crate) struct Services {
    /// The services that have a VIP, by `NETWORK.NAME`.
    pub(crate) served: BTreeMap<String, SwarmService>,
    /// The services that request published ports, by name.
    pub(crate) requested: BTreeMap<String, Requested>,
    /// What policies need to know of each service, by name.
    pub(crate) specs: BTreeMap<String, ServiceSpec>,
    /// Whether a task is starting or an update is in progress, so that backends will change without an event.
    pub(crate) is_converging: bool,
}

/// The published ports that a service requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Requested {
    /// The value of its label `PUBLISH_LABEL`.
    pub(crate) label: Option<String>,
    /// Its ports in Docker's routing mesh.
    pub(crate) mesh: Vec<MeshPort>,
    /// The service's `NETWORK.NAME` on each network where it has a VIP.
    pub(crate) ids: BTreeSet<String>,
}

/// A port as the swarm has allocated it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct MeshPort {
    pub(crate) protocol: String,
    pub(crate) published_port: u16,
    pub(crate) target_port: u16,
    pub(crate) publish_mode: String,
}

#[derive(Debug, Deserialize)]
struct Service {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Spec")]
    spec: Spec,
    #[serde(rename = "Endpoint", default)]
    endpoint: Endpoint,
    #[serde(rename = "UpdateStatus", default)]
    update: Option<Status>,
}

#[derive(Debug, Default, Deserialize)]
struct Endpoint {
    #[serde(rename = "VirtualIPs", default)]
    vips: Option<Vec<VirtualIp>>,
    #[serde(rename = "Ports", default)]
    ports: Option<Vec<MeshPort>>,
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
struct Task {
    #[serde(rename = "ID", default)]
    id: String,
    #[serde(rename = "ServiceID", default)]
    service_id: String,
    status: Status,
    #[serde(default)]
    networks_attachments: Option<Vec<Attachment>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Status {
    #[serde(default)]
    state: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Attachment {
    network: Network,
    #[serde(default)]
    addresses: Option<Vec<String>>,
}

#[derive(Debug, Deserialize)]
struct Network {
    #[serde(rename = "ID", default)]
    id: String,
    #[serde(rename = "DriverState", default)]
    driver: Driver,
}

#[derive(Debug, Default, Deserialize)]
struct Driver {
    #[serde(rename = "Options", default)]
    options: Option<BTreeMap<String, String>>,
}

impl Dockerd {
    /// The services of the swarm; `None` if this is not a manager. `ports` carries over from one listing to the next.
    pub(crate) async fn services(&self, ports: &mut TaskPorts) -> Result<Option<Services>, EngineError> {
        if self.manager().is_none() {
            return Ok(None);
        }
        let services: Vec<Service> = self.list("services", "/services").await?;
        let mut all = Services::default();
        for service in &services {
            all.add(service);
        }
        if all.served.is_empty() {
            return Ok(Some(all));
        }
        let tasks: Vec<Task> = self.list("tasks", RUNNING_TASKS).await?;
        all.is_converging = services.iter().any(|service| UPDATING.contains(&service.update_state()))
            || tasks.iter().any(Task::is_starting);
        let mut by_service = BTreeMap::<_, Vec<_>>::new();
        for task in &tasks {
            by_service.entry(&task.service_id).or_default().push(task);
        }
        ports.begin();
        for service in &services {
            all.add_backends(service, &by_service.remove(&service.id).unwrap_or_default(), ports);
        }
        Ok(Some(all))
    }
}

impl Services {
    fn add(&mut self, service: &Service) {
        let name = &service.spec.name;
        self.specs.insert(name.clone(), ServiceSpec::from(&service.spec));
        let mut ids = BTreeSet::new();
        for vip in service.endpoint.vips.iter().flatten().filter(|vip| !vip.address.is_empty()) {
            let Ok(id) = ServiceId::new(&vip.network, name) else { continue };
            ids.insert(id.to_string());
            self.served
                .insert(id.to_string(), SwarmService { vip: bare(&vip.address), tasks: BTreeSet::new() });
        }
        let label = service.spec.labels.as_ref().and_then(|labels| labels.get(PUBLISH_LABEL)).cloned();
        let ports = service.endpoint.ports.iter().flatten();
        let mesh: Vec<_> =
            ports.filter(|port| port.publish_mode != "host" && port.published_port != 0).cloned().collect();
        if label.is_some() || !mesh.is_empty() {
            self.requested.insert(name.clone(), Requested { label, mesh, ids });
        }
    }

    fn add_backends(&mut self, service: &Service, tasks: &[&Task], ports: &mut TaskPorts) {
        let running = || tasks.iter().filter(|task| task.is_running());
        let mut left_out = Vec::new();
        if let Some(requested) = self.requested.get_mut(&service.spec.name)
            && tasks.iter().any(|task| task.attachments().any(|attachment| attachment.network.publishes()))
        {
            for task in tasks.iter().filter(|task| task.is_starting() || task.is_running()) {
                ports.record(&task.id, &requested.mesh, COMPLETE.contains(&service.update_state()));
            }
            left_out = ports
                .settle(&mut requested.mesh, &running().map(|task| task.id.as_str()).collect::<Vec<_>>());
        }
        for attachment in
            running().filter(|task| !left_out.contains(&task.id.as_str())).flat_map(|task| task.attachments())
        {
            let id = ServiceId::new(&attachment.network.id, &service.spec.name);
            if let Some(served) = id.ok().and_then(|id| self.served.get_mut(&id.to_string())) {
                served.tasks.extend(attachment.addresses.iter().flatten().take(1).map(|ip| bare(ip)));
            }
        }
    }
}

impl Service {
    fn update_state(&self) -> &str {
        self.update.as_ref().map_or("", |update| &update.state)
    }
}

impl Task {
    fn is_starting(&self) -> bool {
        STARTING.contains(&self.status.state.as_str())
    }

    fn is_running(&self) -> bool {
        self.status.state == "running"
    }

    fn attachments(&self) -> impl Iterator<Item = &Attachment> {
        self.networks_attachments.iter().flatten()
    }
}

impl Network {
    /// Whether it has the option `publish`.
    fn publishes(&self) -> bool {
        let texts = self.driver.options.iter().flatten().map(|(key, value)| (key.as_str(), value.as_str()));
        Options::read(texts).is_ok_and(|options| options.publish)
    }
}

/// Strips the prefix length from an address.
fn bare(address: &str) -> String {
    address.split('/').next().unwrap_or_default().to_owned()
}

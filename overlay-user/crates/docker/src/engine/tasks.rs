//! Lists a swarm's services and tasks on a manager.

mod listed;

use std::collections::{BTreeMap, BTreeSet};

use overlay_model::cluster::PUBLISH_LABEL;
use serde::Deserialize;

use self::listed::{Service, Task};
use super::{
    Dockerd, EngineError,
    specs::ServiceSpec,
    updates::{Addresses, Updates},
};

/// The tasks that are to run, and those of removed services and slots: `{"desired-state":["running","remove"]}`.
const TASKS: &str = "/tasks?filters=%7B%22desired-state%22%3A%5B%22running%22%2C%22remove%22%5D%7D";
/// The states of a service whose tasks are being replaced.
const UPDATING: [&str; 2] = ["updating", "rollback_started"];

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
    /// Whether the service is removed, and keeps its ports only for the open connections of its tasks.
    pub(crate) is_removed: bool,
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

impl Dockerd {
    /// The services of the swarm; `None` if this is not a manager. `updates` carries over from one listing to the next.
    pub(crate) async fn services(&self, updates: &mut Updates) -> Result<Option<Services>, EngineError> {
        if self.manager().is_none() {
            return Ok(None);
        }
        // A new task gets its service's ports, so those must not be older than the task.
        let tasks = if updates.has_services() { Some(self.list("tasks", TASKS).await?) } else { None };
        let services: Vec<Service> = self.list("services", "/services").await?;
        let mut all = Services::default();
        for service in &services {
            all.add(service);
        }
        let tasks: Vec<Task> = match tasks {
            Some(tasks) => tasks,
            None if all.served.is_empty() => return Ok(Some(all)),
            None => self.list("tasks", TASKS).await?,
        };
        let running = tasks.iter().filter(|task| task.is_running());
        let with_tasks: BTreeSet<String> = running.map(|task| task.service_id.clone()).collect();
        let tasks: Vec<Task> = tasks.into_iter().filter(|task| task.desired_state == "running").collect();
        all.is_converging = services.iter().any(|service| UPDATING.contains(&service.update_state()))
            || tasks.iter().any(Task::is_starting);
        let mut by_service = BTreeMap::<_, Vec<_>>::new();
        for task in &tasks {
            by_service.entry(&task.service_id).or_default().push(task);
        }
        updates.begin();
        all.keep_released(&tasks, updates);
        for service in &services {
            all.add_backends(service, &by_service.remove(&service.id).unwrap_or_default(), updates);
        }
        // The next listing drops a released VIP whose last task has stopped.
        all.is_converging |= updates.has_lost_served();
        for (id, removed) in updates.removed(|id| with_tasks.contains(id)) {
            all.keep_removed(&removed, &tasks);
            updates.record_service(&id, removed);
        }
        Ok(Some(all))
    }
}

impl Services {
    fn add(&mut self, service: &Service) {
        let name = &service.spec.name;
        self.specs.insert(name.clone(), ServiceSpec::from(&service.spec));
        let vips = service.vips();
        let ids = vips.keys().cloned().collect();
        self.served
            .extend(vips.into_iter().map(|(id, vip)| (id, SwarmService { vip, tasks: BTreeSet::new() })));
        let label = service.spec.labels.as_ref().and_then(|labels| labels.get(PUBLISH_LABEL)).cloned();
        let ports = service.endpoint.ports.iter().flatten();
        let mesh: Vec<_> =
            ports.filter(|port| port.publish_mode != "host" && port.published_port != 0).cloned().collect();
        if label.is_some() || !mesh.is_empty() {
            self.requested.insert(name.clone(), Requested { label, mesh, ids, is_removed: false });
        }
    }

    /// Keeps a VIP that the swarm has released, unless it has given the address to another service or a task.
    fn keep(&mut self, id: &str, served: SwarmService, tasks: &[Task]) {
        let Some((network, _)) = id.split_once('.').filter(|_| !self.served.contains_key(id)) else { return };
        let mut attachments = tasks.iter().flat_map(Task::attachments).filter(|it| it.network.id == network);
        let is_taken = attachments.any(|it| it.address().as_ref() == Some(&served.vip))
            || self.served.iter().any(|(id, other)| id.starts_with(network) && other.vip == served.vip);
        if !is_taken {
            self.served.insert(id.to_owned(), served);
        }
    }

    /// Keeps the VIPs that an update has released, for the tasks from before the update.
    fn keep_released(&mut self, tasks: &[Task], updates: &Updates) {
        for (id, last) in updates.last_served() {
            if id.split_once('.').is_some_and(|(_, name)| self.specs.contains_key(name)) {
                self.keep(id, last.clone(), tasks);
            }
        }
    }

    /// Keeps a service without backends, so that its stopping tasks can finish their connections.
    fn keep_removed(&mut self, removed: &Addresses, tasks: &[Task]) {
        self.is_converging = true;
        for (id, vip) in &removed.vips {
            self.keep(id, SwarmService { vip: vip.clone(), tasks: BTreeSet::new() }, tasks);
        }
        if let Some(requested) =
            removed.requested.as_ref().filter(|_| !self.specs.contains_key(&removed.name))
        {
            self.requested.insert(removed.name.clone(), Requested { is_removed: true, ..requested.clone() });
        }
    }

    fn add_backends(&mut self, service: &Service, tasks: &[&Task], updates: &mut Updates) {
        let name = &service.spec.name;
        let mut running: Vec<&Task> = tasks.iter().copied().filter(|task| task.is_running()).collect();
        // The PID is also missing if Docker could not inspect the container, so such tasks are the last resort.
        if running.iter().any(|task| task.has_process()) {
            running.retain(|task| task.has_process());
        }
        let requested = self.requested.get_mut(name).filter(|requested| !requested.ids.is_empty());
        if let Some(requested) = requested {
            let is_complete = service.is_complete();
            for task in tasks.iter().filter(|task| task.is_starting() || task.is_running()) {
                updates.record(&task.id, &requested.mesh, is_complete);
            }
            requested.follow(name, &mut running, updates);
        }
        let mut backends = BTreeMap::<_, BTreeSet<_>>::new();
        for attachment in running.iter().flat_map(|task| task.attachments()) {
            backends.entry(attachment.service(name)).or_default().extend(attachment.address());
        }
        let vips = service.vips();
        for (id, mut tasks) in backends {
            let Some(served) = self.served.get_mut(&id) else { continue };
            // The tasks that start after a change to `dnsrr` have no VIP.
            if vips.is_empty() {
                tasks.retain(|task| served.tasks.contains(task));
            }
            if !tasks.is_empty() {
                served.tasks = tasks;
                updates.record_served(&id, served);
            }
        }
        let requested = self.requested.get(name).cloned();
        updates.record_service(&service.id, Addresses { name: name.clone(), vips, requested, removed: None });
    }
}

impl Requested {
    /// Takes the targets and the networks of the `running` tasks, and removes those tasks that the ports could not use.
    fn follow(&mut self, name: &str, running: &mut Vec<&Task>, updates: &Updates) {
        if running.iter().any(|task| task.attachments().any(|it| it.network.options().publish)) {
            let ids: Vec<&str> = running.iter().map(|task| task.id.as_str()).collect();
            let others = updates.settle(&mut self.mesh, &ids);
            running.retain(|task| !others.contains(&task.id.as_str()));
        }
        let ids = |task: &Task| {
            let with_vip = task.attachments().filter(|it| it.address().is_some());
            with_vip.map(|it| it.service(name)).collect::<BTreeSet<_>>()
        };
        let current = running.iter().find(|task| ids(task) == self.ids);
        let Some(&model) = current.or_else(|| running.first()) else { return };
        self.ids = ids(model);
        // Another task in that network would reply through a different one.
        if let Some(route) = model.default_route() {
            let is_in = |task: &Task| task.attachments().any(|it| it.network.id == route);
            running.retain(|task| !is_in(task) || task.default_route() == Some(route));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Lists a service whose running tasks have these numbers and PIDs. Returns its port's target and its backends.
    fn list(updates: &mut Updates, target: u16, tasks: &[(u8, u32)]) -> (u16, Vec<String>) {
        let endpoint = json!({
            "VirtualIPs": [{ "NetworkID": "blue", "Addr": "10.0.0.100/24" }],
            "Ports": [{ "PublishedPort": 8080, "TargetPort": target }],
        });
        let service = json!({ "ID": "1", "Spec": { "Name": "web" }, "Endpoint": endpoint });
        let service = Service::deserialize(service).expect("a service");
        let network = json!({ "ID": "blue", "DriverState": { "Options": { "publish": "" } } });
        let task = |(number, pid): &(u8, u32)| {
            let listed = json!({
                "ID": number.to_string(),
                "Status": { "State": "running", "ContainerStatus": { "PID": pid } },
                "NetworksAttachments": [{ "Network": network, "Addresses": [format!("10.0.0.{number}/24")] }],
            });
            Task::deserialize(listed).expect("a task")
        };
        let (tasks, mut all): (Vec<_>, _) = (tasks.iter().map(task).collect(), Services::default());
        updates.begin();
        all.add(&service);
        all.add_backends(&service, &tasks.iter().collect::<Vec<_>>(), updates);
        (all.requested["web"].mesh[0].target_port, all.served["blue.web"].tasks.iter().cloned().collect())
    }

    #[test]
    fn a_task_without_a_process_does_not_displace_others() {
        for (tasks, target, backend) in [
            (&[(1, 400), (2, 500)][..], 81, "10.0.0.2"),
            (&[(1, 400), (2, 0)], 80, "10.0.0.1"),
            (&[(2, 0)], 81, "10.0.0.2"),
        ] {
            let mut updates = Updates::default();
            list(&mut updates, 80, &[(1, 400)]);
            assert_eq!(list(&mut updates, 81, tasks), (target, vec![backend.to_owned()]), "{tasks:?}");
        }
    }
}

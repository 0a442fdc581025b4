//! Remembers what running tasks still use and the engine no longer lists: their target ports after an update, and the VIPs of a
//! service that is removed, has left a network, or has changed to `dnsrr`.
//!
//! Like the routing mesh, a published port leads to the earlier tasks until a new one runs, and then only to new ones.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use super::{MeshPort, Requested, SwarmService};

/// How long a removed service is kept at most. The tasks of a node that is down are listed as running for a day.
const MAX_STOP_TIME: Duration = Duration::from_mins(10);

/// Where clients reach a service.
#[derive(Debug)]
pub(super) struct Addresses {
    pub(super) name: String,
    /// Its VIPs by `NETWORK.NAME`.
    pub(super) vips: BTreeMap<String, String>,
    pub(super) requested: Option<Requested>,
    /// When it was first missing from the listing.
    pub(super) removed: Option<Instant>,
}

#[derive(Debug, Default)]
pub(crate) struct Updates {
    now: Listing,
    last: Listing,
}

#[derive(Debug, Default)]
struct Listing {
    /// The ports of each task, by its ID.
    ports: BTreeMap<String, Vec<MeshPort>>,
    /// The services whose tasks run, by `NETWORK.NAME`.
    served: BTreeMap<String, SwarmService>,
    /// The services with VIPs, by their IDs in the swarm.
    services: BTreeMap<String, Addresses>,
}

impl Updates {
    /// Continues from the services that the cluster has, by `NETWORK.NAME`.
    pub(crate) fn resume(&mut self, served: BTreeMap<String, SwarmService>) {
        self.now.served = served;
    }

    /// Begins a listing. The next one forgets the tasks that this one does not record.
    pub(super) fn begin(&mut self) {
        self.last = std::mem::take(&mut self.now);
    }

    /// Records a task. It has its service's `ports` if it is new, or if the service's last update `is_complete`.
    pub(super) fn record(&mut self, task: &str, ports: &[MeshPort], is_complete: bool) {
        let known = self.last.ports.remove(task).filter(|_| !is_complete);
        self.now.ports.insert(task.to_owned(), known.unwrap_or_else(|| ports.to_vec()));
    }

    /// Records a service in a network of its running tasks.
    pub(super) fn record_served(&mut self, id: &str, served: &SwarmService) {
        self.now.served.insert(id.to_owned(), served.clone());
    }

    /// The services that the last listing has recorded. One that is not recorded again thus outlasts its ports by a listing.
    pub(super) const fn last_served(&self) -> &BTreeMap<String, SwarmService> {
        &self.last.served
    }

    /// Records a service by its ID in the swarm.
    pub(super) fn record_service(&mut self, id: &str, addresses: Addresses) {
        self.last.services.remove(id);
        if !addresses.vips.is_empty() {
            self.now.services.insert(id.to_owned(), addresses);
        }
    }

    pub(super) fn has_services(&self) -> bool {
        !(self.now.services.is_empty() && self.now.served.is_empty())
    }

    /// Whether a service has lost its last task in a network since the last listing.
    pub(super) fn has_lost_served(&self) -> bool {
        self.last.served.keys().any(|id| !self.now.served.contains_key(id))
    }

    /// Takes the services of the last listing that this one has not recorded, if they still have running tasks.
    pub(super) fn removed(&mut self, has_tasks: impl Fn(&str) -> bool) -> BTreeMap<String, Addresses> {
        let mut removed = std::mem::take(&mut self.last.services);
        removed.retain(|id, service| {
            has_tasks(id) && service.removed.get_or_insert_with(Instant::now).elapsed() < MAX_STOP_TIME
        });
        removed
    }

    /// Sets the targets of a service's `ports` to those of its `running` tasks, and returns the tasks that have others.
    pub(super) fn settle<'t>(&self, ports: &mut [MeshPort], running: &[&'t str]) -> Vec<&'t str> {
        let target = |task: &str, port: &MeshPort| {
            let mut own = self.now.ports.get(task).into_iter().flatten();
            let same =
                own.find(|own| (&own.protocol, own.published_port) == (&port.protocol, port.published_port));
            same.map_or(port.target_port, |own| own.target_port)
        };
        let fits =
            |task: &str, ports: &[MeshPort]| ports.iter().all(|port| target(task, port) == port.target_port);
        if let Some(earlier) = running.first().filter(|_| !running.iter().any(|task| fits(task, ports))) {
            for port in &mut *ports {
                port.target_port = target(earlier, port);
            }
        }
        running.iter().copied().filter(|task| !fits(task, ports)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_target_changes_when_the_first_new_task_runs() {
        let mut tasks = Updates::default();
        let mut list = |target_port, listed: &[&'static str], running: &[&'static str], is_complete| {
            let mut ports = [MeshPort { published_port: 443, target_port, ..MeshPort::default() }];
            tasks.begin();
            for task in listed {
                tasks.record(task, &ports, is_complete);
            }
            let left_out = tasks.settle(&mut ports, running);
            (ports[0].target_port, left_out)
        };
        assert_eq!(list(80, &["old"], &["old"], true), (80, vec![]));
        assert_eq!(list(81, &["old", "new"], &["old"], false), (80, vec![]));
        assert_eq!(list(81, &["old", "new"], &["old", "new"], false), (81, vec!["old"]));
        assert_eq!(list(80, &["old", "new"], &["old", "new"], false), (80, vec!["new"]), "a rollback");
        assert_eq!(list(80, &["new"], &["new"], true), (80, vec![]));
    }
}

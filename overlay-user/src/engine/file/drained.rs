//! Remembers the services of which each endpoint has been a backend, so that it keeps their restrictions when an edit
//! removes it from one.

use std::{
    collections::{BTreeMap, BTreeSet},
    io, mem,
};

use overlay_model::{
    cluster::{Endpoint, EndpointId, Service, ServiceId, policy::Policy},
    paths::{Paths, state::BACKENDS},
    tables::event::Event,
};
use overlay_util::state_file::{Loaded, StateFile};
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Backend {
    /// An endpoint with another name is another container.
    name: Option<String>,
    services: Vec<String>,
}

/// The current and former backends of the services that a policy names.
#[derive(Default)]
pub(super) struct Backends {
    /// The state file, and a copy that lasts as long as the containers: until a reboot.
    files: Vec<StateFile>,
    named: BTreeSet<String>,
    services: Vec<(ServiceId, Service)>,
    known: BTreeMap<EndpointId, Backend>,
    is_unsaved: bool,
    /// Whether the agent started without any copy of the file.
    pub(super) was_missing: bool,
}

impl Backends {
    pub(super) fn open(paths: &Paths) -> io::Result<Self> {
        let files = vec![BACKENDS.at(&paths.state_dir), BACKENDS.at(&paths.run_dir)];
        let mut corrupt = Vec::new();
        for file in &files {
            match file.load(|text| serde_json::from_slice(text).ok())? {
                Loaded::Found(known) => {
                    return Ok(Self { files, known, is_unsaved: true, ..Self::default() });
                }
                Loaded::Missing => {}
                Loaded::Corrupt => corrupt.push(file),
            }
        }
        corrupt.into_iter().for_each(StateFile::record_loss);
        // An empty record is saved too, so that the next agent can tell it from a lost one.
        Ok(Self { files, is_unsaved: true, was_missing: true, ..Self::default() })
    }

    /// Sets `Endpoint::backend_of` in an event.
    pub(super) fn record(&mut self, event: &mut Event) {
        if let Event::Cluster(cluster) = event {
            self.named = cluster.policies.values().flat_map(Policy::services).cloned().collect();
            let services = cluster.services.iter().filter(|(id, _)| self.named.contains(id.name()));
            self.services = services.map(|(id, service)| (id.clone(), service.clone())).collect();
            let before = mem::take(&mut self.known);
            if !self.named.is_empty() {
                for (id, endpoint) in &mut cluster.endpoints {
                    self.record_endpoint(endpoint, before.get(id));
                }
            }
            self.is_unsaved |= self.known != before;
        } else if let Event::Endpoints(changes) = event {
            for (id, endpoint) in changes {
                let before = self.known.remove(id);
                if let Some(endpoint) = endpoint {
                    self.record_endpoint(endpoint, before.as_ref());
                }
                self.is_unsaved |= self.known.get(id) != before.as_ref();
            }
        }
    }

    fn record_endpoint(&mut self, endpoint: &mut Endpoint, before: Option<&Backend>) {
        let former = before
            .into_iter()
            .filter(|before| before.name == endpoint.name)
            .flat_map(|before| &before.services);
        let mut names: BTreeSet<&str> =
            former.filter(|name| self.named.contains(*name)).map(String::as_str).collect();
        let current = self
            .services
            .iter()
            .filter(|(id, service)| endpoint.network == id.network() && service.restricts(endpoint));
        names.extend(current.map(|(id, _)| id.name()));
        endpoint.backend_of = names.into_iter().map(str::to_owned).collect();
        if !endpoint.backend_of.is_empty() {
            self.known.insert(
                endpoint.id(),
                Backend { name: endpoint.name.clone(), services: endpoint.backend_of.clone() },
            );
        }
    }

    /// Saves any changes for the next agent.
    pub(super) fn save(&mut self) -> io::Result<()> {
        if self.is_unsaved {
            let text = serde_json::to_vec(&self.known)?;
            self.files.iter().try_for_each(|file| file.write(&text))?;
            self.is_unsaved = false;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use overlay_model::cluster::Cluster;

    use super::*;

    const CLUSTER: &str = r#"
[[node]]
name = "h1"
vtep = "192.0.2.1"

[[network]]
name = "blue"
vni = 42
subnets = ["10.1.0.0/24"]

[[policy]]
name = "closed"
network = "blue"
for = "service:db"
allow_from = "none"

[[service]]
network = "blue"
name = "db"
vip = "10.1.0.100"
"#;

    /// For each of three endpoints, whether it is a backend and whether the service's policy restricts it.
    fn apply(backends: &mut Backends, selection: &str) -> Vec<[bool; 2]> {
        let endpoints = [1, 2, 3].map(|n| {
            let own = format!("ips = [\"10.1.0.{n}\"]\nname = \"db{n}\"\nlabels = [\"set{n}\"]");
            format!("\n[[endpoint]]\nnetwork = \"blue\"\nnode = \"h1\"\n{own}\n")
        });
        let text = format!("{CLUSTER}{selection}{}", endpoints.concat());
        let mut event = Event::Cluster(Cluster::parse(&text).expect(selection));
        backends.record(&mut event);
        let Event::Cluster(cluster) = &event else { panic!("the event has changed its kind") };
        let (id, service) = cluster.services.iter().next().expect("a service");
        let row = |entry: (&EndpointId, &Endpoint)| {
            let is_backend = cluster.backends(id, service).contains(&entry);
            [is_backend, cluster.policies["closed"].subjects.restricts(cluster, entry.1)]
        };
        cluster.endpoints.iter().map(row).collect()
    }

    #[test]
    fn a_removed_backend_keeps_its_restrictions_however_it_was_selected() {
        for selection in [
            r#"endpoints = ["10.1.0.N"]"#,
            r#"endpoints = ["dbN"]"#,
            r#"label = "setN""#,
            r#"select = ["endpoint:dbN"]"#,
            r#"select = ["label:setN"]"#,
        ] {
            let mut backends = Backends::default();
            let [before, after] = ["1", "2"].map(|n| apply(&mut backends, &selection.replace('N', n)));
            assert_eq!(before, [[true, true], [false, false], [false, false]], "{selection}");
            assert_eq!(after, [[false, true], [true, true], [false, false]], "{selection}");
        }
    }
}

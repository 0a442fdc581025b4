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
        Ok(Self { files, ..Self::default() })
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

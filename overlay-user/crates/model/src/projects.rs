//! The names of the Compose projects on this node. While a project has containers, none of its names leads to another
//! project, even if the container with that name has stopped.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::cluster::{Cluster, Endpoint};

/// Maximum number of former names per project.
const MAX_FORMER_NAMES: usize = 256;
/// The length of a container's short ID.
pub const SHORT_ID: usize = 12;

/// The projects by name.
pub type Projects = BTreeMap<String, Project>;

/// A Compose project.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Project {
    /// Its containers. A project that has none of these any more was removed and created again.
    pub containers: BTreeSet<String>,
    /// Its services and their aliases, in lower case.
    pub names: BTreeSet<String>,
}

/// The aliases of an endpoint that another container may have too, in lower case.
pub fn shared_names(endpoint: &Endpoint) -> impl Iterator<Item = String> {
    let is_id = |name: &str| name.len() == SHORT_ID && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    endpoint.aliases().iter().filter(move |name| !is_id(name)).map(|name| name.to_ascii_lowercase())
}

/// Adds the running containers and the earlier names to the projects that the `node`'s Docker engine lists.
pub fn merge(mut projects: Projects, cluster: &Cluster, node: &str, before: &Projects) -> Projects {
    let running = || cluster.endpoints.values().filter_map(|it| Some((&it.compose()?.project, it)));
    for (name, _) in running().filter(|(_, endpoint)| endpoint.node.as_str() == node) {
        projects.entry(name.clone()).or_default();
    }
    for (name, endpoint) in running() {
        let Some(project) = projects.get_mut(name) else { continue };
        let id = endpoint.identity.as_ref().and_then(|identity| identity.container.clone());
        project.containers.insert(id.unwrap_or_else(|| endpoint.id().to_string()));
        project.names.extend(shared_names(endpoint));
    }
    for (name, project) in &mut projects {
        if let Some(same) = before.get(name).filter(|old| !old.containers.is_disjoint(&project.containers)) {
            let former: Vec<_> =
                same.names.difference(&project.names).take(MAX_FORMER_NAMES).cloned().collect();
            project.names.extend(former);
        }
    }
    projects
}

#[cfg(test)]
mod tests {
    use overlay_common::MacAddr;

    use super::*;
    use crate::cluster::Identity;

    /// The project shop, with each container's number, node and service.
    fn cluster(containers: &[(u8, &str, &str)]) -> Cluster {
        let endpoints = containers.iter().map(|&(number, node, service)| {
            let identity = Identity {
                container: Some(number.to_string()),
                compose: format!("shop/{service}").parse().ok(),
                aliases: vec![service.to_owned(), format!("{number:012x}")],
                ..Identity::default()
            };
            let mac = MacAddr::new([number; 6]);
            Endpoint { node: node.into(), mac, identity: Some(identity.into()), ..Endpoint::default() }
        });
        Cluster {
            endpoints: endpoints.map(|endpoint| (endpoint.id(), endpoint)).collect(),
            ..Cluster::default()
        }
    }

    #[test]
    fn a_project_keeps_its_names_while_it_has_containers() {
        let stopped = Project { containers: ["1".into()].into(), ..Project::default() };
        let (web, db, mut projects) = ((1, "h1", "Web"), (2, "h2", "db"), Projects::new());
        for (running, listed, names) in [
            (&[db][..], None, ""),
            (&[web, db], None, "db web"),
            (&[web], None, "db web"),
            (&[], Some(stopped), "db web"),
            (&[web], None, "db web"),
            (&[(3, "h1", "web")], None, "web"),
            (&[], None, ""),
        ] {
            let listed = listed.into_iter().map(|project| ("shop".to_owned(), project)).collect();
            projects = merge(listed, &cluster(running), "h1", &projects);
            assert!(projects.values().flat_map(|it| &it.names).eq(names.split_whitespace()), "{projects:?}");
        }
    }

    #[test]
    fn former_names_are_limited() {
        for count in [MAX_FORMER_NAMES, MAX_FORMER_NAMES + 1] {
            let names = (0..count).map(|number| number.to_string()).collect();
            let before = [("shop".to_owned(), Project { containers: ["1".into()].into(), names })].into();
            let now = merge(Projects::new(), &cluster(&[(1, "h1", "web")]), "h1", &before);
            assert_eq!(now["shop"].names.len(), MAX_FORMER_NAMES + 1);
        }
    }
}

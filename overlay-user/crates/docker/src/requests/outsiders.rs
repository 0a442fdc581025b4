//! Finds the Compose services that are in none of our networks, although they depend on a service on another host.

use std::sync::Arc;

use overlay_model::problem::Problem;
use overlay_util::words::{list, quoted};
use tokio::task::spawn_blocking;

use super::{
    Reviewed,
    placement::{is_elsewhere, with_fix},
    table,
};
use crate::{compose_file::Project, driver::Scope, engine::Container};

impl Reviewed<'_> {
    pub(crate) async fn outsiders(&self) -> Vec<Problem> {
        let is_candidate = |container: &&Arc<Container>| {
            self.scope == Scope::Cluster
                && container.networks.values().any(|name| name != "host" && name != "none")
                && !self.is_insider(container)
                && container.dependencies().any(|service| is_elsewhere(self.view, container, service))
        };
        let candidates: Vec<_> = self.view.running.iter().filter(is_candidate).cloned().collect();
        if candidates.is_empty() {
            return Vec::new();
        }
        let read = move || with_fix(candidates.iter().filter_map(|it| message(it)), table::OUTSIDER);
        spawn_blocking(read).await.unwrap_or_default()
    }

    /// The engine deletes a container's endpoints before it stops listing the container, so the networks' names count too.
    fn is_insider(&self, container: &Container) -> bool {
        container.networks.iter().any(|(endpoint, network)| {
            self.stored.endpoints.contains_key(endpoint)
                || self.networks().any(|(spec, _)| spec.name == *network)
        })
    }
}

/// Only the files tell a dependency on another host from a dependency that has finished its work.
fn message(container: &Container) -> Option<String> {
    let (files, dir) = container.compose_files()?;
    // The driver inspects no such container, so only the list's labels are known.
    let name = format!("{}/{}", container.compose_label("project")?, container.compose_label("service")?);
    let project = Project::read(files, dir);
    let absent: Vec<_> = container.dependencies().filter(|it| project.leaves_out(it)).map(quoted).collect();
    (!absent.is_empty()).then(|| {
        format!(
            "{} is in no network that spans hosts, so it cannot reach {} on another host",
            quoted(&name),
            list(absent)
        )
    })
}

//! Finds the host ports that Prometheus cannot discover: dockerd discards the port list of a plugin.

use overlay_model::problem::{Problem, ProblemCode};
use overlay_util::words::{list, quoted};

use super::{Reviewed, table};
use crate::engine::{ServiceSpec, Services};

/// The programs that read `dockerswarm_sd_configs`.
const SCRAPERS: [&str; 3] = ["prometheus", "vmagent", "alloy"];

impl Reviewed<'_> {
    pub(crate) fn undiscovered_ports(&self, swarm: &Services) -> Option<Problem> {
        let is_scraper = |name: &String| SCRAPERS.iter().any(|program| name.contains(program));
        let containers = self.view.running.iter().map(|container| &container.name);
        let has_scraper =
            swarm.specs.iter().flat_map(|(name, it)| [name, &it.image]).chain(containers).any(is_scraper);
        let is_hidden = |service: &ServiceSpec| {
            service.has_host_ports
                && self.ours.iter().any(|it| it.egress && service.networks.contains(&it.name))
        };
        let hidden: Vec<_> =
            swarm.specs.iter().filter(|(_, it)| is_hidden(it)).map(|(name, _)| quoted(name)).collect();
        if !has_scraper || hidden.is_empty() {
            return None;
        }
        let message = format!(
            "Prometheus cannot discover the `mode=host` ports of {}, because Docker does not list them",
            list(hidden)
        );
        Some(Problem::new(ProblemCode::OptionIgnored, message).with_fix(table::HOST_MODE))
    }
}

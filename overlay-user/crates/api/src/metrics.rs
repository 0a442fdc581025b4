//! `/metrics` in the Prometheus text format.
//!
//! No label names a node, an endpoint or a service, so the number of series does not grow with the cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    time::Duration,
};

use super::{
    control::Control,
    error::ApiResult,
    types::{ConnectionStatus, DropInfo, NodeState, Status},
};

/// <https://prometheus.io/docs/instrumenting/exposition_formats/>
pub(super) const MEDIA_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

const NODE_STATES: [(NodeState, &str); 7] = [
    (NodeState::This, "self"),
    (NodeState::Known, "known"),
    (NodeState::Unroutable, "unroutable"),
    (NodeState::Upgrading, "upgrading"),
    (NodeState::AgentDown, "agent_down"),
    (NodeState::Dead, "dead"),
    (NodeState::Gone, "gone"),
];

/// Queries the agent and renders the metrics page.
pub(super) async fn collect(control: &impl Control) -> ApiResult<String> {
    let (status, drops) = (control.status().await?, control.drops().await?);
    let (nodes, networks) = (control.nodes().await?, control.networks().await?);
    let is_ready = control.ready().await.is_ok();
    let mut page = Page::default();
    page.single("ready", "1 if this node can provide container networking.", is_ready.into());
    page.status(&status);
    if let Some(connections) = &status.connections {
        page.connections(connections);
        page.single(
            "connections_evicted_total",
            "Live flows evicted from the table.",
            control.evicted_flows().await,
        );
    }
    page.drops(&drops, &networks.iter().map(|network| network.name.as_str()).collect());
    let count = |state| nodes.iter().filter(|node| node.state == state).count() as u64;
    let by_state = NODE_STATES.map(|(state, name)| ([name], count(state)));
    page.family("nodes", "Nodes by state, as seen from this node.", ["state"], by_state);
    Ok(page.0.join("\n") + "\n")
}

/// The lines of the page.
#[derive(Default)]
struct Page(Vec<String>);

impl Page {
    fn status(&mut self, status: &Status) {
        let Status { source, counts, audit, .. } = status;
        let build = [([status.version.as_str(), source.engine.as_str()], 1)];
        self.family("build_info", "The agent's version and engine.", ["version", "engine"], build);
        self.single("source_up", "1 if the cluster state can be read from its source.", source.ok.into());
        let problems = sums(status.problems.iter().map(|problem| ([problem.code.as_str()], 1)));
        self.family("problems", "Problems that overlay status shows.", ["code"], problems);
        self.single("networks", "Networks.", counts.networks as u64);
        self.single("services", "Services.", counts.services as u64);
        self.single("endpoints", "Endpoints that this node knows.", counts.endpoints as u64);
        self.single("attached_endpoints", "Endpoints attached on this node.", counts.ports as u64);
        self.family("frames_total", "Frames forwarded or answered.", ["action"], by_key(&status.forwarded));
        let waited = [([], Duration::from_millis(status.waiting_ms).as_secs_f64())];
        self.family(
            "change_wait_seconds",
            "How long the oldest change has waited to take effect.",
            [],
            waited,
        );
        self.single("audits_total", "Comparisons of the kernel with the desired state.", audit.runs);
        self.family(
            "repairs_total",
            "External changes that were repaired.",
            ["kind"],
            by_key(&audit.by_kind),
        );
    }

    fn connections(&mut self, table: &ConnectionStatus) {
        self.single("connections_established", "Established connections in the table.", table.established);
        self.single("connections_external", "Established connections of external clients.", table.external);
        self.single("connections_max", "The limit of established connections.", table.max.into());
        self.single("connections_max_external", "The external clients' quota.", table.max_external.into());
        let refused = [
            (["max"], table.refused.saturating_sub(table.refused_external)),
            (["max_external"], table.refused_external),
        ];
        self.family(
            "connections_refused_total",
            "Packets of new connections dropped at a limit.",
            ["limit"],
            refused,
        );
    }

    /// Drops with an unknown VNI share the empty label, so that a sender cannot create new series.
    fn drops(&mut self, drops: &[DropInfo], networks: &BTreeSet<&str>) {
        let samples = sums(drops.iter().map(|drop| {
            let network = drop.network.as_deref().filter(|name| networks.contains(name));
            ([drop.reason.as_str(), network.unwrap_or_default()], drop.count)
        }));
        self.family("dropped_frames_total", "Frames dropped.", ["reason", "network"], samples);
    }

    fn single(&mut self, name: &str, help: &str, value: u64) {
        self.family(name, help, [], [([], value)]);
    }

    /// Label values are constants or validated names, so none needs escaping.
    fn family<'a, const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        keys: [&str; N],
        samples: impl IntoIterator<Item = ([&'a str; N], impl Display)>,
    ) {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        self.0.extend([format!("# HELP overlay_{name} {help}"), format!("# TYPE overlay_{name} {kind}")]);
        for (values, count) in samples {
            let pairs: Vec<_> =
                keys.iter().zip(values).map(|(key, value)| format!("{key}=\"{value}\"")).collect();
            let labels = if N == 0 { String::new() } else { format!("{{{}}}", pairs.join(",")) };
            self.0.push(format!("overlay_{name}{labels} {count}"));
        }
    }
}

fn by_key(counts: &BTreeMap<String, u64>) -> impl Iterator<Item = ([&str; 1], u64)> {
    counts.iter().map(|(key, count)| ([key.as_str()], *count))
}

fn sums<K: Ord>(samples: impl Iterator<Item = (K, u64)>) -> BTreeMap<K, u64> {
    let mut sums = BTreeMap::new();
    for (key, count) in samples {
        *sums.entry(key).or_default() += count;
    }
    sums
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_vnis_create_no_series() {
        let drop = |network: &str| DropInfo {
            reason: "malformed".into(),
            alias: None,
            network: Some(network.into()),
            count: 2,
        };
        let mut page = Page::default();
        page.drops(&["blue", "vni 7", "vni 8"].map(drop), &["blue"].into());
        let expected = [
            r#"overlay_dropped_frames_total{reason="malformed",network=""} 4"#,
            r#"overlay_dropped_frames_total{reason="malformed",network="blue"} 2"#,
        ];
        assert_eq!(page.0[2..], expected);
    }
}

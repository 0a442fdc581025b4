//! Renders a snapshot as HTML. `maud` escapes every name.

use maud::{DOCTYPE, Html, html};
use overlay_api::types::{Flow, FlowVerdict, NodeInfo, NodeState};
use serde::Deserialize;

use super::{
    graph::{self, Outcome, Vertex},
    map, policies,
    poll::{Snapshot, WINDOW},
    selection::Selection,
};
use crate::cli::flows::{cells, describe};

const MAX_FLOW_ROWS: usize = 200;
const MAX_MATRIX_NODES: usize = 16;

/// The page's form.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Filter {
    /// Words that a flow's row must all contain.
    pub(super) words: String,
    pub(super) denied: bool,
}

impl Filter {
    fn matches(&self, flow: &Flow) -> bool {
        let has_words = || {
            let row =
                format!("{} {} {}", describe(flow), flow.node, flow.network.as_deref().unwrap_or_default());
            let row = row.to_lowercase();
            self.words.to_lowercase().split_whitespace().all(|word| row.contains(word))
        };
        !(self.denied && flow.verdict == FlowVerdict::Allowed) && (self.words.is_empty() || has_words())
    }
}

pub(super) fn render(snapshot: &Snapshot, filter: &Filter, selection: &Selection) -> Html {
    let mut flows = graph::latest(snapshot.flows.values());
    flows.retain(|flow| filter.matches(flow));
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width";
                title { "overlay" }
                link rel="icon" href="data:,";
                link rel="stylesheet" href="page.css";
                script type="module" src="page.js" {}
            }
            body {
                header {
                    h1 { "overlay" }
                    form {
                        input type="search" name="words" value=(filter.words) aria-label="Filter"
                            placeholder="Filter by name, address, port or reason";
                        label { input type="checkbox" name="denied" value="true" checked[filter.denied]; " Denied only" }
                        @for (name, value) in selection.fields() { input type="hidden" name=(name) value=(value); }
                    }
                }
                p #offline .banner hidden { "overlay ui has stopped, so this page is out of date." }
                section #error { @if let Some(error) = &snapshot.error { p.banner { (error) } } }
                section #map {
                    h2 { "Services" small { "last " (WINDOW.as_secs() / 60) " minutes" } small { "click a box or an edge for its flows and policies" } }
                    (map::render(&graph::edges(&flows), selection))
                    ul #legend { @for (outcome, meaning) in Outcome::LEGEND { li data-outcome=(outcome.name()) { (meaning) } } }
                }
                section #nodes { h2 { "Nodes" small { "round-trip time, loss and MTU" } } (matrix(snapshot)) }
                section #problems { h2 { "Problems" } (problems(snapshot)) }
                section #flows .selected[!selection.is_empty()] { (selected_flows(snapshot, flows, selection)) }
            }
        }
    }
}

/// The flows of the selection with its policies, or all flows.
fn selected_flows(snapshot: &Snapshot, mut flows: Vec<&Flow>, selection: &Selection) -> Html {
    flows.retain(|flow| selection.is_empty() || selection.contains(Vertex::ends(flow).each_ref()));
    html! {
        @if !selection.is_empty() {
            a.clear href="?" { "Clear selection" }
            h2 { "Policies " (selection) }
            div #policies { (policies::render(snapshot, &flows, selection)) }
        }
        h2 {
            "Flows"
            @if !selection.is_empty() { " " (selection) }
            @if flows.len() > MAX_FLOW_ROWS { small { "the latest " (MAX_FLOW_ROWS) " of " (flows.len()) } }
            @if let Some(losses) = &snapshot.losses { small { (losses) } }
        }
        (flow_table(&flows))
    }
}

fn flow_table(flows: &[&Flow]) -> Html {
    html! {
        table.flows {
            tr { @for title in ["UTC", "Node", "From", "To", "Port", "Count", "Verdict", "Details"] { th { (title) } } }
            @for flow in flows.iter().take(MAX_FLOW_ROWS) {
                @let [time, node, _, from, to, port, count, _, details] = cells(flow);
                @let outcome = Outcome::of(flow);
                tr {
                    td { (time.rsplit('T').next().unwrap_or_default().trim_end_matches('Z')) }
                    @for cell in [node, from, to, port, count] { td { (cell) } }
                    td.(outcome.name()) { (outcome.word()) }
                    td { (details) }
                }
            }
        }
    }
}

/// The class of a node or path, and the word for what is wrong with it.
const fn fault(state: NodeState) -> Option<(&'static str, &'static str)> {
    match state {
        NodeState::This | NodeState::Known => None,
        NodeState::Upgrading => Some(("warning", "upgrading")),
        NodeState::AgentDown => Some(("warning", "agent down")),
        NodeState::Unroutable => Some(("failed", "unroutable")),
        NodeState::Dead => Some(("failed", "dead")),
        NodeState::Gone => Some(("failed", "gone")),
    }
}

/// A row for each node, with its paths to the others. In a large cluster, those with a fault are shown first.
fn matrix(snapshot: &Snapshot) -> Html {
    let mut nodes: Vec<&NodeInfo> =
        snapshot.nodes.iter().filter(|node| node.state != NodeState::Gone).collect();
    let total = nodes.len();
    nodes.sort_by_key(|node| (node.state != NodeState::This, node.is_well(), &node.name));
    nodes.truncate(MAX_MATRIX_NODES);
    nodes.sort_by_key(|node| &node.name);
    let peers = |of: &NodeInfo| match (of.state == NodeState::This, snapshot.reports.get(&of.name)) {
        (true, _) => &snapshot.nodes[..],
        (false, Some(Ok(report))) if fault(of.state).is_none() => &report.peers[..],
        (false, _) => &[],
    };
    html! {
        table {
            tr { th { "From \\ to" } @for node in &nodes { th { (node.name) } } }
            @for from in &nodes {
                tr {
                    th class=[fault(from.state).map(|(class, _)| class)] { (from.name) }
                    @for to in &nodes { (path(peers(from).iter().find(|peer| peer.name == to.name && to.name != from.name))) }
                }
            }
        }
        @if total > nodes.len() { p.empty { (total - nodes.len()) " more nodes; see overlay node list." } }
    }
}

fn path(peer: Option<&NodeInfo>) -> Html {
    let Some(peer) = peer else {
        return html! { td {} };
    };
    if let Some((class, word)) = fault(peer.state) {
        return html! { td.(class) { (word) } };
    }
    let figures = [
        peer.rtt_us.map(|rtt| format!("{}.{} ms", rtt / 1000, rtt % 1000 / 100)),
        peer.loss_percent.map(|loss| format!("{loss} %")),
        peer.mtu.map(|mtu| mtu.to_string()),
    ];
    html! { td.(if peer.is_well() { "good" } else { "warning" }) { (figures.into_iter().flatten().collect::<Vec<_>>().join(" · ")) } }
}

fn problems(snapshot: &Snapshot) -> Html {
    let mut rows = Vec::new();
    for node in snapshot.nodes.iter().filter(|node| node.state != NodeState::Gone) {
        let name = &node.name;
        match (fault(node.state), snapshot.reports.get(name)) {
            (Some((_, word)), _) => rows.push(html! { b { (name) } " " (word) }),
            (None, Some(Err(error))) => rows.push(html! { b { (name) } " " (error) }),
            (None, Some(Ok(report))) => rows.extend(
                report
                    .problems
                    .iter()
                    .map(|problem| html! { b { (name) } " " (problem.message) small { (problem.fix) } }),
            ),
            (None, None) => {}
        }
    }
    html! { @if rows.is_empty() { p.empty { "None." } } @else { ul { @for row in rows { li { (row) } } } } }
}

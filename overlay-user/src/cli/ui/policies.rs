//! The policies of a selection: those that have denied its flows, and those that apply to its endpoints.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Html, html};
use overlay_api::types::{Flow, FlowPeer, FlowVerdict, PolicyInfo};
use overlay_model::cluster::policy::{Direction, Selector, stack_label};

use super::{graph::Vertex, poll::Snapshot, selection::Selection};
use crate::cli::policy::{mode, rules};

/// The selected ends of flows, by endpoint ID. For an edge, only one direction of their rules counts.
type Subjects<'f> = BTreeMap<(&'f str, Option<Direction>), &'f FlowPeer>;
/// By policy: the verdicts, each with its deny rule, or `None` if no allow rule matches.
type Denials<'f> = BTreeMap<&'f str, BTreeSet<(FlowVerdict, Option<&'f str>)>>;

/// Whether a policy selects an endpoint. The API lists only a few endpoints of each policy, and no pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Applies {
    No,
    Unknown,
    Yes,
}

impl From<bool> for Applies {
    fn from(applies: bool) -> Self {
        if applies { Self::Yes } else { Self::No }
    }
}

pub(super) fn render(snapshot: &Snapshot, flows: &[&Flow], selection: &Selection) -> Html {
    let (policies, note) = match &snapshot.policies {
        None => (&[][..], Some("Loading…".to_owned())),
        Some(Err(error)) => (&[][..], Some(format!("Cannot list the policies: {error}"))),
        Some(Ok(policies)) => (&policies[..], None),
    };
    let (subjects, denials) = (subjects(flows, selection), denials(flows));
    let find = |name: &str| policies.iter().find(|policy| policy.name == name);
    let mut rows: Vec<Html> =
        denials.iter().map(|(name, rules)| row(name, find(name), &denied(rules))).collect();
    for policy in policies.iter().filter(|policy| !denials.contains_key(policy.name.as_str())) {
        let effect = match applies(policy, &subjects) {
            Applies::No => continue,
            Applies::Unknown => "may apply",
            Applies::Yes => "applies",
        };
        rows.push(row(&policy.name, Some(policy), &html! { (effect) }));
    }
    html! {
        @if !rows.is_empty() {
            table {
                tr { @for title in ["Name", "For", "Mode", "Rules", "Effect"] { th { (title) } } }
                @for row in &rows { (row) }
            }
        }
        @if let Some(note) = note { p.empty { (note) } } @else if rows.is_empty() { p.empty { "No policy applies." } }
    }
}

/// A policy that has denied a flow may have been deleted since.
fn row(name: &str, policy: Option<&PolicyInfo>, effect: &Html) -> Html {
    let [subjects, mode, rules] =
        policy.map_or_default(|policy| [policy.text.subjects.clone(), mode(policy), rules(policy, "; ")]);
    html! { tr { td { (name) } td { (subjects) } td { (mode) } td.rules { (rules) } td { (effect) } } }
}

fn denied(rules: &BTreeSet<(FlowVerdict, Option<&str>)>) -> Html {
    html! {
        @for (verdict, rule) in rules {
            p.(verdict.name()) {
                @if *verdict == FlowVerdict::Audited { "would deny" } @else { "denies" }
                @if let Some(rule) = rule { " " (rule) } @else { " what no rule allows" }
            }
        }
    }
}

fn denials<'f>(flows: &[&'f Flow]) -> Denials<'f> {
    let mut denials = Denials::new();
    for flow in flows {
        if let Some(policy) = &flow.policy {
            denials.entry(policy).or_default().insert((flow.verdict, flow.rule.as_deref()));
        }
    }
    denials
}

fn subjects<'f>(flows: &[&'f Flow], selection: &Selection) -> Subjects<'f> {
    let mut subjects = Subjects::new();
    let is_edge = selection.service.is_empty();
    for flow in flows {
        let ends = [(&flow.source, Direction::Egress), (&flow.destination, Direction::Ingress)];
        for ((peer, direction), vertex) in ends.into_iter().zip(Vertex::ends(flow)) {
            if let Some(id) = peer.endpoint.as_deref().filter(|_| is_edge || vertex.id() == selection.service)
            {
                subjects.insert((id, is_edge.then_some(direction)), peer);
            }
        }
    }
    subjects
}

fn applies(policy: &PolicyInfo, subjects: &Subjects<'_>) -> Applies {
    let text = &policy.text;
    let has_rules = |direction: Option<Direction>| match direction {
        Some(Direction::Ingress) => text.allow_from.is_some() || text.deny_from.is_some(),
        Some(Direction::Egress) => text.allow_to.is_some() || text.deny_to.is_some(),
        None => text.has_rules(),
    };
    let selector = text.parse(policy.stack.as_deref()).ok().map(|parsed| parsed.subjects);
    let subjects = subjects.iter().filter(|((_, direction), _)| has_rules(*direction));
    subjects.map(|((id, _), peer)| selects(policy, selector.as_ref(), id, peer)).max().unwrap_or(Applies::No)
}

fn selects(policy: &PolicyInfo, selector: Option<&Selector>, id: &str, peer: &FlowPeer) -> Applies {
    let name = peer.name.as_deref().unwrap_or(id);
    if let Some(namespace) = policy.text.subjects.strip_prefix("pods in ") {
        let is_in_it = name.split_once(['/', '.']).is_some_and(|(own, _)| own == namespace);
        return if is_in_it { Applies::Unknown } else { Applies::No };
    }
    if id.rsplit_once('.').is_none_or(|(network, _)| network != policy.text.network) {
        return Applies::No;
    }
    let matched = policy.matches.first();
    if let Some(matched) = matched {
        let is_listed = matched.endpoints.iter().any(|listed| listed == name);
        if is_listed || matched.count == matched.endpoints.len() {
            return is_listed.into();
        }
    }
    let workload = peer.task_of.as_deref();
    match selector {
        Some(Selector::Service(service)) if workload == Some(service) => Applies::Yes,
        // A policy from Swarm labels has no list, and selects only the tasks of its service.
        Some(Selector::Service(_)) if policy.managed => Applies::No,
        Some(Selector::Stack(stack)) => peer.labels.contains(&stack_label(stack)).into(),
        Some(Selector::Label(label)) => peer.labels.contains(label).into(),
        Some(Selector::Endpoint(endpoint)) => (endpoint == name).into(),
        Some(Selector::Compose(project, service)) => workload
            .and_then(|workload| workload.split_once('/'))
            .is_some_and(|own| own.0 == project && service.as_ref().is_none_or(|service| service == own.1))
            .into(),
        Some(Selector::Network(network)) => {
            (*network == policy.text.network || policy.network_label.as_ref() == Some(network)).into()
        }
        _ => Applies::Unknown,
    }
}

//! `overlay explain`: sends a real probe from a container, and collects what the nodes on its path have seen of it.

mod cause;
mod path;
mod probe;
#[cfg(test)]
mod tests;

use std::time::Duration;

use anyhow::Result;
use serde::Serialize;
use tokio::time::sleep;

pub(super) use self::probe::send_probe;
use self::{
    cause::{Cause, Evidence},
    path::{Directory, Path},
    probe::Prober,
};
use super::{
    agents::Agents,
    args::Explain,
    container,
    flows::{Nodes, describe},
    table::fields,
};
use crate::{
    api::{
        client::{ClientError, segment},
        types::{EndpointInfo, Flow, Ping, Problem},
    },
    kernel::traffic::Outcome,
};

/// How long the nodes record for one probe.
const RECORDING: Duration = Duration::from_secs(15);
/// How long, and how often, the events of a probe are waited for.
const EVENT_POLLS: [Duration; 4] = [
    Duration::from_millis(50),
    Duration::from_millis(100),
    Duration::from_millis(300),
    Duration::from_millis(600),
];

/// The result.
#[derive(Debug, Serialize)]
pub(super) struct Explanation {
    from: String,
    to: String,
    /// What each node has seen of the probe.
    flows: Vec<Flow>,
    #[serde(flatten)]
    cause: Cause,
}

impl Explanation {
    pub(super) fn is_reached(&self) -> bool {
        self.cause.code == cause::REACHED
    }
}

pub(super) async fn run(mut agents: Agents, args: &Explain) -> Result<Explanation> {
    let directory = Directory::fetch(&agents).await?;
    let [from, to] = [&args.from, &args.to].map(|name| agents.qualify(name, |name| !directory.lacks(name)));
    if !directory.dead_nodes.is_empty() && directory.lacks(&to) {
        let cause = cause::of_dead_nodes(&args.to, &directory.dead_nodes);
        return Ok(Explanation { from: args.from.clone(), to: args.to.clone(), flows: Vec::new(), cause });
    }
    let path = directory.path(&from, &to, args.port)?;
    agents.home = agents.of(&path.from.node);
    let (flows, cause) = if let Some(cause) = cause::without_probe(&path) {
        (Vec::new(), cause)
    } else {
        let evidence = collect(&agents, &path).await?;
        let cause = cause::find(&path, &evidence);
        (evidence.flows, cause)
    };
    let from = format!("{} on {}", container::name(&path.from), path.from.node);
    let at =
        if path.to == path.address.to_string() { String::new() } else { format!(" at {}", path.address) };
    Ok(Explanation { from, to: format!("{}{at}, {}", path.to, path.probe), flows, cause })
}

/// Starts to record on the nodes of the path, and skips what they have seen so far.
async fn record(agents: &Agents, path: &Path) -> Result<Nodes> {
    let mut nodes = Nodes::new(agents, true, None).await?;
    nodes.keep(|node| node == path.from.node || path.servers.iter().any(|server| server.node == node));
    nodes.record(RECORDING, true).await?;
    nodes.flows(agents).await?;
    Ok(nodes)
}

async fn collect(agents: &Agents, path: &Path) -> Result<Evidence> {
    let source = Prober::open(agents, &path.from).await?;
    let mut nodes = match record(agents, path).await {
        Ok(nodes) => nodes,
        Err(error) => {
            source.close().await;
            return Err(error);
        }
    };
    let probe::Observation { is_up, has_destination, outcome } =
        source.run(Some((path.address, path.probe))).await?;
    let mut evidence = Evidence {
        outcome,
        is_source_up: is_up,
        source_has_destination: has_destination,
        ..Evidence::default()
    };
    for wait in EVENT_POLLS {
        sleep(wait).await;
        for flow in nodes.flows(agents).await?.into_iter().filter(|flow| path.has(flow)) {
            evidence.flows.retain(|old| (&old.node, old.id) != (&flow.node, flow.id));
            evidence.flows.push(flow);
        }
        if evidence.is_complete(path) {
            break;
        }
    }
    evidence.flows.sort_by_key(|flow| flow.node != path.from.node);
    evidence.unasked =
        nodes.asked.iter().filter(|node| node.last.is_none()).map(|node| node.name.clone()).collect();
    if outcome != Outcome::Replied {
        examine_server(agents, path, &mut evidence).await?;
    }
    Ok(evidence)
}

/// Adds the state of the path to the server, and of its interface.
async fn examine_server(agents: &Agents, path: &Path, evidence: &mut Evidence) -> Result<()> {
    let problems = async |node: &str| {
        agents.of(node).get::<Vec<Problem>>(&format!("/v1/nodes/{}/problems", segment(node))).await
    };
    evidence.problems = problems(&path.from.node).await?;
    let Some(server): Option<&EndpointInfo> = evidence.server(path) else { return Ok(()) };
    if server.local && evidence.outcome != Outcome::Refused && evidence.dropped().is_none() {
        let seen = async { Prober::open(agents, server).await?.run(None).await };
        evidence.is_server_down = seen.await.is_ok_and(|seen| !seen.is_up);
    }
    if server.node == path.from.node {
        return Ok(());
    }
    // An agent knows no remote pod.
    let target = if agents.kubernetes.is_some() { &server.node } else { &server.id };
    match agents.home.get::<Ping>(&format!("/v1/ping/{}", segment(target))).await {
        Ok(ping) => {
            evidence.is_server_down |= ping.endpoint_down;
            evidence.blocked_path = ping.problem;
        }
        Err(error) => evidence.is_withdrawn = matches!(error, ClientError::Refused { status: 404, .. }),
    }
    if !evidence.unasked.contains(&server.node) {
        evidence.problems.extend(problems(&server.node).await.unwrap_or_default());
    }
    Ok(())
}

pub(super) fn to_text(explanation: &Explanation) -> String {
    let Explanation { from, to, flows, cause } = explanation;
    let seen = flows.iter().map(|flow| format!("{}: {}", flow.node, describe(flow))).collect::<Vec<_>>();
    let result = if explanation.is_reached() { "result" } else { "cause" };
    let lines = [
        ("from", from.clone()),
        ("to", to.clone()),
        ("path", seen.join("\n")),
        (result, cause.message.clone()),
    ];
    fields(lines.into_iter().chain(cause.remedy.clone().map(|remedy| ("remedy", remedy))))
}

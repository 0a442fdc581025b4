//! `overlay explain`: sends a real probe from a container, and collects what the nodes on its path have seen of it.

mod cause;
mod path;
#[cfg(test)]
mod tests;

use std::time::Duration;

use anyhow::{Context as _, Result};
use serde::Serialize;
use tokio::time::sleep;

use self::{
    cause::{Cause, Evidence},
    path::{Directory, Path},
};
use super::{
    args::Explain,
    container::{self, Interface},
    flows::{Nodes, describe},
    table::fields,
};
use crate::{
    api::{
        client::{Client, segment},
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

pub(super) async fn run(client: &Client, args: &Explain) -> Result<Explanation> {
    let directory = Directory::fetch(client).await?;
    if !directory.dead_nodes.is_empty() && directory.lacks(&args.to) {
        let cause = cause::of_dead_nodes(&args.to, &directory.dead_nodes);
        return Ok(Explanation { from: args.from.clone(), to: args.to.clone(), flows: Vec::new(), cause });
    }
    let path = directory.path(&args.from, &args.to, args.port)?;
    let (flows, cause) = if let Some(cause) = cause::without_probe(&path) {
        (Vec::new(), cause)
    } else {
        let evidence = collect(client, &path).await?;
        let cause = cause::find(&path, &evidence);
        (evidence.flows, cause)
    };
    let from = format!("{} on {}", container::name(&path.from), path.from.node);
    let at =
        if path.to == path.address.to_string() { String::new() } else { format!(" at {}", path.address) };
    Ok(Explanation { from, to: format!("{}{at}, {}", path.to, path.probe), flows, cause })
}

async fn collect(client: &Client, path: &Path) -> Result<Evidence> {
    let source = Interface::find(client, &path.from).await?;
    let mut nodes = Nodes::new(client, true).await?;
    nodes.keep(|node| node == path.from.node || path.servers.iter().any(|server| server.node == node));
    nodes.record(client, RECORDING, true).await?;
    nodes.flows(client).await?;
    let outcome =
        source.namespace.enter(|| path.probe.send(path.address)).context("cannot send the probe")?;
    let mut evidence = Evidence { outcome, is_source_up: source.link.operational, ..Evidence::default() };
    for wait in EVENT_POLLS {
        sleep(wait).await;
        for flow in nodes.flows(client).await?.into_iter().filter(|flow| path.has(flow)) {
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
        examine_server(client, path, &mut evidence).await?;
    }
    Ok(evidence)
}

/// Adds the state of the path to the server, and of its interface.
async fn examine_server(client: &Client, path: &Path, evidence: &mut Evidence) -> Result<()> {
    let problems =
        async |node: &str| client.get::<Vec<Problem>>(&format!("/v1/nodes/{}/problems", segment(node))).await;
    evidence.problems = problems(&path.from.node).await?;
    let Some(server): Option<&EndpointInfo> = evidence.server(path) else { return Ok(()) };
    if server.local {
        evidence.is_server_down =
            Interface::find(client, server).await.is_ok_and(|found| !found.link.operational);
        return Ok(());
    }
    // The endpoint may have been withdrawn since.
    if let Ok(ping) = client.get::<Ping>(&format!("/v1/ping/{}", segment(&server.id))).await {
        (evidence.is_server_down, evidence.blocked_path) = (ping.endpoint_down, ping.problem);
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

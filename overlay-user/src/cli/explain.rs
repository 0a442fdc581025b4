//! `overlay explain`: sends a real probe from a container, and collects what the nodes on its path have seen of it.

mod cause;
mod collect;
mod dns;
mod evidence;
mod external;
mod frames;
mod local;
mod names;
mod path;
mod probe;
mod processes;
#[cfg(test)]
mod tests;
mod traces;
mod underlay;

use anyhow::Result;
use overlay_api::types::{Flow, NodeInfo, TraceReport};
use overlay_host::traffic::Probe;
use serde::Serialize;

pub(super) use self::probe::send_probe;
use self::{
    cause::{Cause, kernel},
    dns::Resolved,
    evidence::Evidence,
    path::{Directory, Path},
};
use super::{agents::Agents, args::Explain, container, flows::describe, output::node_routing, table::fields};

/// How many further containers with the name of the destination are probed.
const MAX_NAMESAKES: usize = 7;

/// The result.
#[derive(Debug, Serialize)]
pub(super) struct Explanation {
    from: String,
    to: String,
    /// What each node has seen of the probe.
    flows: Vec<Flow>,
    /// What the kernels have seen of it outside our programs, if it was traced.
    kernel: TraceReport,
    /// How packets cross the underlay to each server's node, unless the network always uses VXLAN.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    routing: Vec<String>,
    #[serde(flatten)]
    cause: Cause,
}

impl Explanation {
    fn new(from: String, to: String, cause: Cause) -> Self {
        Self { from, to, flows: Vec::new(), kernel: TraceReport::default(), routing: Vec::new(), cause }
    }

    pub(super) fn is_reached(&self) -> bool {
        self.cause.code == cause::REACHED
    }
}

pub(super) async fn run(mut agents: Agents, args: &Explain) -> Result<Explanation> {
    let directory = Directory::fetch(&agents).await?;
    let [from, to] = [&args.from, &args.to].map(|name| agents.qualify(name, |name| !directory.lacks(name)));
    if let Some(client) = from.parse().ok().filter(|_| directory.is_external(&from) || directory.lacks(&from))
    {
        return external::run(&agents, &directory, client, args).await;
    }
    let without_probe = |cause| Ok(Explanation::new(args.from.clone(), args.to.clone(), cause));
    let is_unknown = directory.lacks(&to);
    let resolved = if (is_unknown || directory.is_in_dns(&to)) && dns::is_domain(&to) {
        Some(dns::resolve(&agents, container::local(&directory.endpoints, &from)?[0], &to).await?)
    } else {
        None
    };
    match resolved {
        Some(Resolved::Name(name)) => {
            names::follow_resolved(&mut agents, &directory, [&from, &to], args.port, name).await
        }
        Some(Resolved::Silent(resolver)) => {
            let path = directory.path(&from, &resolver.to_string(), Probe::Udp(overlay_common::dns::PORT))?;
            let found = follow(&mut agents, &directory, &path, &to).await?;
            Ok(Explanation { cause: cause::of_silent_resolver(&to, resolver, found.cause), ..found })
        }
        _ if is_unknown && !directory.dead_nodes.is_empty() => {
            let cause = cause::of_dead_nodes(&args.to, &directory.dead_nodes);
            without_probe(underlay::refine(&agents, cause, None).await?)
        }
        None if is_unknown && let [node, ..] = &directory.silent_agents[..] => {
            let message = format!("{to} is unknown, and may be on node {node}, whose agent does not reply");
            let cause = Cause::new("node_not_asked", message, "start the agent there, or check the name");
            without_probe(underlay::refine(&agents, cause, Some(node)).await?)
        }
        Some(Resolved::Failed(cause)) => without_probe(cause),
        None => {
            let path = directory.path(&from, &to, args.port)?;
            let mut found = follow(&mut agents, &directory, &path, &to).await?;
            // A client may get any of them from DNS.
            for other in directory.namesakes(&path, &to).into_iter().take(MAX_NAMESAKES) {
                if found.is_reached() {
                    found = follow(&mut agents, &directory, &directory.path(&from, other, args.port)?, &to)
                        .await?;
                }
            }
            let caveats =
                if found.is_reached() { names::caveats(&agents, &path, &to).await? } else { Vec::new() };
            Ok(Explanation { cause: found.cause.with_caveats(caveats), ..found })
        }
    }
}

/// `name` is the destination as the client knows it.
async fn follow(agents: &mut Agents, directory: &Directory, path: &Path, name: &str) -> Result<Explanation> {
    agents.home = agents.of(&path.from.node);
    let (evidence, cause) = if let Some(cause) = cause::without_probe(path) {
        (Evidence::default(), cause)
    } else {
        let evidence = collect::evidence(agents, directory, path, name).await?;
        let node = evidence.server(path).map(|server| server.node.as_str());
        let cause = underlay::refine(agents, cause::find(path, &evidence), node).await?;
        (evidence, cause)
    };
    let from = format!("{} on {}", container::name(&path.from), path.from.node);
    let at =
        if path.to == path.address.to_string() { String::new() } else { format!(" at {}", path.address) };
    let (Evidence { flows, kernel, .. }, routing) = (evidence, routing(agents, path).await?);
    Ok(Explanation { from, to: format!("{}{at}, {}", path.to, path.probe), flows, kernel, routing, cause })
}

async fn routing(agents: &Agents, path: &Path) -> Result<Vec<String>> {
    if path.network.routing.is_vxlan() {
        return Ok(Vec::new());
    }
    let mut nodes: Vec<NodeInfo> = agents.home.get("/v1/nodes").await?;
    nodes.retain(|node| node.routing.is_some() && path.servers.iter().any(|server| server.node == node.name));
    Ok(nodes.iter().map(|node| format!("to {}: {}", node.name, node_routing(node))).collect())
}

pub(super) fn to_text(explanation: &Explanation) -> String {
    let Explanation { from, to, flows, kernel, routing, cause } = explanation;
    let untraced = kernel.untraced.iter().map(|why| format!("not traced: {why}"));
    let traced: Vec<_> = kernel.packets.iter().map(kernel::describe).chain(untraced).collect();
    let seen = flows.iter().map(|flow| format!("{}: {}", flow.node, describe(flow))).collect::<Vec<_>>();
    let result = if explanation.is_reached() { "result" } else { "cause" };
    let lines = [
        ("from", Some(from.clone())),
        ("to", Some(to.clone())),
        ("path", Some(seen.join("\n"))),
        ("kernel", (!traced.is_empty()).then(|| traced.join("\n"))),
        ("routing", (!routing.is_empty()).then(|| routing.join("\n"))),
        (result, Some(cause.message.clone())),
        ("remedy", cause.remedy.clone()),
    ];
    fields(lines.into_iter().filter_map(|(name, value)| Some((name, value?))))
}

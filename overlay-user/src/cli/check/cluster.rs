//! The checks of a cluster: each node's status, and the path to it.

use anyhow::{Result, anyhow};
use futures_util::{StreamExt as _, stream};
use overlay_api::{
    client::{ClientError, segment},
    types::{NodeInfo, NodeState, Ping, Problem, Status},
};
use overlay_model::paths::Paths;

use super::{Finding, Verdict};
use crate::cli::{agents::Agents, output::print_error};

/// How many nodes are checked at a time.
const CONCURRENCY: usize = 32;

pub(super) async fn check(paths: &Paths, agents: &Agents, status: &Status) -> Result<Vec<Finding>> {
    let mut peers: Vec<NodeInfo> = agents.home.get("/v1/nodes").await?;
    let absent = match overlay_docker::absent_nodes(&paths.run_dir, status, &peers).await {
        Ok(all) => all
            .into_iter()
            .map(|(name, why)| Finding::new(format!("node {name}"), Err(anyhow!(why))))
            .collect(),
        Err(error) => vec![Finding::unknown("swarm", format!("{error:#}"))],
    };
    peers.retain(|node| node.kind == "agent" && !matches!(node.state, NodeState::This | NodeState::Gone));
    if peers.len() > CONCURRENCY {
        print_error(&format!("checking {} nodes", peers.len()));
    }
    let others: Vec<_> =
        stream::iter(&peers).map(|node| check_peer(agents, &node.name)).buffered(CONCURRENCY).collect().await;
    Ok(of_problems(&format!("node {}", status.node.name), &status.problems)
        .into_iter()
        .chain(others.into_iter().flatten())
        .chain(absent)
        .collect())
}

async fn check_peer(agents: &Agents, name: &str) -> Vec<Finding> {
    let (node, path) = (format!("node {name}"), format!("path to {name}"));
    let route = format!("/v1/ping/{}", segment(name));
    let (problems, ping) = tokio::join!(agents.problems(name), agents.home.get::<Ping>(&route));
    let mut findings = match problems {
        Ok(problems) => of_problems(&node, &problems),
        // The engine or the node's version cannot tell.
        Err(ClientError::Refused { status: 409, message }) => {
            vec![Finding::unknown(node, message)]
        }
        Err(error) => vec![Finding::new(node, Err(error.into()))],
    };
    match ping {
        Ok(ping) => findings.extend(of_problems(&path, ping.problem.as_slice())),
        Err(error) => findings.push(Finding::new(path, Err(anyhow!(error)))),
    }
    findings
}

/// A failure for each problem, or one success.
fn of_problems(check: &str, problems: &[Problem]) -> Vec<Finding> {
    let failure = |problem: &Problem| Finding {
        check: check.to_owned(),
        result: Verdict::Failed,
        problem: Some(problem.clone()),
    };
    if problems.is_empty() {
        vec![Finding::new(check, Ok(()))]
    } else {
        problems.iter().map(failure).collect()
    }
}

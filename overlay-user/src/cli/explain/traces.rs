//! Has the nodes on a path trace a probe in their kernels.

use std::hash::{BuildHasher as _, RandomState};

use futures_util::future::join_all;
use overlay_api::{
    client::{ATTACH_TIMEOUT, ClientError},
    types::{EndpointInfo, TraceQuery, TraceReport, TraceStart},
};

use crate::cli::agents::Agents;

/// The most nodes that trace.
const MAX_NODES: usize = 8;

/// The running traces. A node that cannot trace is noted, and the others go on.
pub(super) struct Traces<'a> {
    agents: &'a Agents,
    id: u32,
    /// The nodes.
    running: Vec<String>,
    untraced: Vec<String>,
}

impl<'a> Traces<'a> {
    /// Starts a trace on each of the nodes, and on those of the servers with their containers.
    pub(super) async fn start(
        agents: &'a Agents,
        start: &TraceStart,
        nodes: &[&str],
        servers: &[&EndpointInfo],
    ) -> Self {
        let mut order: Vec<&str> = Vec::new();
        for node in nodes.iter().copied().chain(servers.iter().map(|server| server.node.as_str())) {
            if !order.contains(&node) && order.len() < MAX_NODES {
                order.push(node);
            }
        }
        // A node's pod may not enter other namespaces.
        let entered = if agents.kubernetes.is_some() { 0 } else { TraceStart::MAX_ENDPOINTS };
        let id = RandomState::new().hash_one(()) as u32;
        let start_on = async |node: &&str| {
            let own = servers.iter().take(entered).filter(|server| server.node == *node);
            let endpoints = own.map(|server| server.id.clone()).collect();
            let start = TraceStart { node: Some((*node).to_owned()), id, endpoints, ..start.clone() };
            let mut waits = 0..2;
            loop {
                match agents.of(node).post("/v1/traces", &start, &[], ATTACH_TIMEOUT).await {
                    // A busy node starts more slowly than a query may take. The same ID awaits that start.
                    Err(ClientError::Refused { status: 503, .. }) if waits.next().is_some() => {}
                    result => break result,
                }
            }
        };
        let mut traces = Self { agents, id, running: Vec::new(), untraced: Vec::new() };
        for (node, result) in order.iter().zip(join_all(order.iter().map(start_on)).await) {
            match result {
                Ok(()) => traces.running.push((*node).to_owned()),
                Err(error) => traces.untraced.push(format!("{node}: {error}")),
            }
        }
        traces
    }

    /// What all have seen so far, in the order of the nodes.
    pub(super) async fn report(&self, stop: bool) -> TraceReport {
        let read = async |node: &String| {
            let query = TraceQuery { node: Some(node.clone()), id: self.id, stop };
            let report = self.agents.of(node).post("/v1/traces/report", &query, &[], ATTACH_TIMEOUT).await;
            report.unwrap_or_else(|error| TraceReport {
                untraced: vec![format!("{node}: {error}")],
                ..TraceReport::default()
            })
        };
        let mut all = TraceReport { untraced: self.untraced.clone(), ..TraceReport::default() };
        for TraceReport { packets, untraced, missing_ips } in join_all(self.running.iter().map(read)).await {
            all.packets.extend(packets);
            all.untraced.extend(untraced);
            all.missing_ips.extend(missing_ips);
        }
        all
    }
}

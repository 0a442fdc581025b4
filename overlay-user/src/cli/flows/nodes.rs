//! Asks one node or all of them. A node that fails is named, and the others go on.

use std::{collections::BTreeMap, time::Duration};

use anyhow::Result;
use futures_util::{StreamExt as _, stream};
use overlay_api::{
    client::{ATTACH_TIMEOUT, Client, ClientError},
    types::{Flow, FlowList, FlowQuery, NodeInfo, NodeState, Recording, RecordingStart},
};

use crate::{
    cli::{agents::Agents, output::print_error},
    flows::history::MAX_FLOWS,
};

/// How many nodes are asked at a time.
const CONCURRENCY: usize = 32;

/// A node that is asked.
pub(in crate::cli) struct Node {
    pub(in crate::cli) name: String,
    /// The agent that takes its requests.
    client: Client,
    is_local: bool,
    /// What to run on it if it cannot be asked.
    command: Option<String>,
    /// Its last response, without the flows; `None` if the last request failed.
    pub(in crate::cli) last: Option<FlowList>,
    cursor: u64,
    /// Whether its failure has been printed.
    is_reported: bool,
}

/// The nodes that are asked, and the names of the other nodes with an agent.
pub(in crate::cli) struct Nodes {
    pub(in crate::cli) asked: Vec<Node>,
    pub(in crate::cli) others: Vec<String>,
}

impl Nodes {
    /// `command` is printed for a node that the engine cannot ask; without it, nothing is.
    pub(in crate::cli) async fn new(
        agents: &Agents,
        is_cluster: bool,
        command: Option<&str>,
    ) -> Result<Self> {
        let mut all: Vec<NodeInfo> = agents.home.get("/v1/nodes").await?;
        let is_remote = agents.kubernetes.is_some();
        all.retain(|node| node.kind == "agent" && node.state != NodeState::Gone);
        let (own, peers): (Vec<_>, Vec<_>) = all.into_iter().partition(|node| node.state == NodeState::This);
        let node = |name: String, is_local| Node {
            client: agents.of(&name),
            command: command.map(str::to_owned),
            name,
            is_local,
            last: None,
            cursor: 0,
            is_reported: false,
        };
        // A node that is not in its cluster has drops too.
        let own = own.into_iter().next().map_or_else(|| "this node".to_owned(), |node| node.name);
        let (mut asked, mut others) =
            (vec![node(own, !is_remote)], peers.into_iter().map(|node| node.name).collect::<Vec<_>>());
        if is_cluster || is_remote {
            asked.extend(others.drain(..).map(|name| node(name, false)));
        }
        Ok(Self { asked, others })
    }

    /// Asks only some of the nodes.
    pub(in crate::cli) fn keep(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.asked.retain(|node| is_kept(&node.name));
    }

    /// The flows that have changed since the last call, from the least to the most recently seen.
    pub(in crate::cli) async fn flows(&mut self, agents: &Agents) -> Result<Vec<Flow>> {
        let fetch = async |node: &mut Node| {
            let fetched = node.fetch().await;
            node.check(fetched)
        };
        let lists: Vec<_> = stream::iter(&mut self.asked).map(fetch).buffered(CONCURRENCY).collect().await;
        let mut flows: Vec<Flow> =
            lists.into_iter().collect::<Result<Vec<_>, _>>()?.into_iter().flatten().flatten().collect();
        flows.sort_by_key(|flow| flow.last_seen);
        if let Some(cluster) = &agents.kubernetes {
            cluster.name_flows(&mut flows).await?;
        }
        Ok(flows)
    }

    /// Starts, prolongs or stops the recording, and returns its state on each node that has responded.
    pub(in crate::cli) async fn record(
        &mut self,
        length: Duration,
        at_least: bool,
    ) -> Result<BTreeMap<String, Recording>, ClientError> {
        let seconds = length.as_secs().saturating_add(u64::from(length.subsec_nanos() > 0));
        let record = async |node: &mut Node| {
            let start = RecordingStart { seconds, at_least, node: node.remote_name() };
            let recording = node.client.post("/v1/flows/recording", &start, &[], ATTACH_TIMEOUT).await;
            Ok(node.check(recording)?.map(|recording| (node.name.clone(), recording)))
        };
        let states: Vec<_> = stream::iter(&mut self.asked).map(record).buffered(CONCURRENCY).collect().await;
        states.into_iter().filter_map(Result::transpose).collect()
    }

    /// The sum of a figure over the nodes that have responded.
    pub(in crate::cli) fn sum(&self, figure: impl Fn(&FlowList) -> u64) -> u64 {
        self.asked.iter().filter_map(|node| node.last.as_ref()).map(figure).fold(0, u64::saturating_add)
    }
}

impl Node {
    fn remote_name(&self) -> Option<String> {
        (!self.is_local).then(|| self.name.clone())
    }

    async fn fetch(&mut self) -> Result<Vec<Flow>, ClientError> {
        let (mut flows, mut count, mut cursor) = (Vec::<Flow>::new(), 0, self.cursor);
        self.last = None;
        loop {
            let query = FlowQuery { after: Some(cursor), node: self.remote_name() };
            let path = format!("/v1/flows?{}", serde_urlencoded::to_string(query).unwrap_or_default());
            let mut page: FlowList = self.client.get(&path).await?;
            (count, cursor) = (count + page.flows.len().max(1), page.cursor);
            // A flow that changes between two pages comes again. On a busy node they would never end.
            flows.retain(|old| page.flows.iter().all(|new| new.id != old.id));
            flows.append(&mut page.flows);
            if !page.more || count >= 2 * MAX_FLOWS {
                (self.cursor, self.last) = (cursor, Some(page));
                return Ok(flows);
            }
        }
    }

    /// Prints another node's failure, once. This node's failure ends the command.
    fn check<T>(&mut self, result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
        match result {
            Err(ClientError::Refused { status: status @ (404 | 409 | 500..), message }) if !self.is_local => {
                let message = match status {
                    409 => self.command.as_ref().map(|command| {
                        format!("{message}\nthe command for node {} is `{command}`", self.name)
                    }),
                    _ => Some(message),
                };
                if let Some(message) = message.filter(|_| !std::mem::replace(&mut self.is_reported, true)) {
                    print_error(&message);
                }
                Ok(None)
            }
            result => {
                self.is_reported = false;
                result.map(Some)
            }
        }
    }
}

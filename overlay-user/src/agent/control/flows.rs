//! Lists flows and controls their recording, for this node's clients and for the agents of other nodes.

use std::time::{Duration, Instant};

use overlay_api::{
    flows::FlowControl,
    server::{ApiResult, Control as _},
    types::{
        DroppedFrame, Flow, FlowList, FlowQuery, FrameQuery, NodeInfo, Problem, Recording, RecordingStart,
        TraceQuery, TraceReport, TraceStart,
    },
};
use overlay_bpf::Bpf;
use tokio::time::sleep;

use super::{Handle, peers::PeerRequest};

/// The number of nodes that fit a response to another node.
const MAX_PEERS: usize = 64;

/// How long a request for dropped frames waits, and how often it looks.
const FRAMES_WAIT: Duration = Duration::from_secs(3);
const FRAMES_POLL: Duration = Duration::from_millis(100);

impl FlowControl for Handle {
    async fn flows(&self, query: FlowQuery) -> ApiResult<FlowList> {
        let after = query.after.unwrap_or_default();
        match self.other_node(query.node).await {
            Some(node) => self.ask(&node, &PeerRequest::Flows { after }).await,
            None => self.own_flows(after, |_| true).await,
        }
    }

    async fn record_flows(&self, start: RecordingStart) -> ApiResult<Recording> {
        let RecordingStart { seconds, at_least, .. } = start;
        if let Some(node) = self.other_node(start.node.clone()).await {
            return self.ask(&node, &PeerRequest::Record { seconds, at_least }).await;
        }
        self.to_completion(|this| async move {
            let mut agent = this.agent.lock().await;
            agent.flows.record(&start, Instant::now());
            agent.sync_recording();
            agent.settle().await;
            Ok(agent.flows.recording(Instant::now()))
        })
        .await
    }

    async fn dropped_frames(&self, query: FrameQuery) -> ApiResult<Vec<DroppedFrame>> {
        let start = Instant::now();
        loop {
            sleep(FRAMES_POLL).await;
            let frames = self.agent.lock().await.flows.frames.after(&query.endpoint, query.after_ns);
            if !frames.is_empty() || start.elapsed() >= FRAMES_WAIT {
                return Ok(frames);
            }
        }
    }

    async fn node_problems(&self, node: String) -> ApiResult<Vec<Problem>> {
        match self.other_node(Some(node)).await {
            Some(node) => self.ask(&node, &PeerRequest::Problems).await,
            None => Ok(self.status().await?.problems),
        }
    }

    async fn node_peers(&self, node: String) -> ApiResult<Vec<NodeInfo>> {
        match self.other_node(Some(node)).await {
            Some(node) => self.ask(&node, &PeerRequest::Peers).await,
            None => self.own_peers().await,
        }
    }

    async fn start_trace(&self, mut start: TraceStart) -> ApiResult<()> {
        if let Some(node) = self.other_node(start.node.take()).await {
            return self.ask(&node, &PeerRequest::StartTrace(start)).await;
        }
        start.node = Some(self.agent.lock().await.state.node_name().to_owned());
        self.traces.start(&start).await
    }

    async fn report_trace(&self, mut query: TraceQuery) -> ApiResult<TraceReport> {
        match self.other_node(query.node.take()).await {
            Some(node) => self.ask(&node, &PeerRequest::ReportTrace(query)).await,
            None => self.traces.report(&query).await,
        }
    }
}

impl Handle {
    pub(super) async fn own_peers(&self) -> ApiResult<Vec<NodeInfo>> {
        let mut nodes = self.nodes().await?;
        nodes.sort_by_key(NodeInfo::is_well);
        nodes.truncate(MAX_PEERS);
        Ok(nodes)
    }

    pub(super) async fn own_flows(
        &self,
        after: u64,
        fits: impl FnMut(&Flow) -> bool + Send,
    ) -> ApiResult<FlowList> {
        let agent = self.agent.lock().await;
        let lost = agent.reconciler.datapath.bpf().map_or(Ok(0), Bpf::lost_events)?;
        Ok(agent.flows.list(after, lost, fits))
    }
}

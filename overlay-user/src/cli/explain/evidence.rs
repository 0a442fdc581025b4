//! What the client and the nodes have seen of a probe.

use std::{collections::BTreeSet, net::SocketAddr};

use overlay_api::types::{EndpointInfo, Flow, FlowVerdict, Problem, TraceReport};
use overlay_common::{DropReason, MacAddr};
use overlay_host::traffic::{BlackHole, FullSize, Losses, Outcome, Probe};
use overlay_model::{cluster::policy::PolicyText, names::Named as _, problem::Setup};

use super::{path::Path, probe::Observation};

/// The results of a probe.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    pub(super) client: Observation,
    /// The container that the client has sent it to in place of the server.
    pub(super) detour: Option<String>,
    /// The backend that was selected for it, if its service has several or the client is one.
    pub(super) backend: Option<SocketAddr>,
    /// How many backends of a service have replied to this probe or an earlier one.
    pub(super) backends_reached: usize,
    pub(super) is_server_down: bool,
    /// Whether the server's endpoint has left the cluster since the probe was planned.
    pub(super) is_withdrawn: bool,
    /// The probe's flows.
    pub(super) flows: Vec<Flow>,
    /// The nodes on the path that could not be asked.
    pub(super) unasked: BTreeSet<String>,
    /// Why the server's node does not reply over VXLAN.
    pub(super) blocked_path: Option<Problem>,
    /// The problems of both nodes.
    pub(super) problems: Vec<Problem>,
    /// The labels whose policy has dropped the probe.
    pub(super) labels: Option<Labels>,
    /// How the client's node is configured, if the probe got no reply.
    pub(super) setup: Setup,
    /// What the kernels have seen of a repeated probe.
    pub(super) kernel: TraceReport,
    /// The full-size packets: TCP segments to the server, and pings, whose replies are as large.
    pub(super) segments: FullSize,
    pub(super) pings: FullSize,
    /// Whether the loss of large pings also affects the probe's protocol. A server may just ignore them.
    pub(super) is_ping_loss_fatal: bool,
    /// Who replies for an external destination on the host's link.
    pub(super) arp_replies: BTreeSet<MacAddr>,
    /// The repetitions of a probe that got its reply.
    pub(super) losses: Losses,
    /// The faults that the probe has escaped.
    pub(super) caveats: Vec<Problem>,
    /// Whether the client has lost its address in the destination's family.
    pub(super) lacks_address: bool,
    /// What the client's host gets from a silent external destination: for the same probe, and for a ping.
    pub(super) of_host: Option<[Outcome; 2]>,
}

/// The policy labels of a Swarm service or a container.
#[derive(Debug)]
pub(super) struct Labels {
    /// The Swarm service, the Compose service or the container.
    pub(super) owner: String,
    pub(super) is_swarm: bool,
    /// The rules in effect, which may come from its network's option `proxy`.
    pub(super) text: PolicyText,
    /// The other end of the probe.
    pub(super) peer: Option<EndpointInfo>,
}

impl Evidence {
    /// The endpoint that the probe was sent to.
    pub(super) fn server<'p>(&self, path: &'p Path) -> Option<&'p EndpointInfo> {
        let was_chosen = |server: &&EndpointInfo| {
            self.backend.is_some_and(|backend| server.has_address(backend.ip()))
                || self.flows.iter().any(|flow| flow.destination.endpoint.as_ref() == Some(&server.id))
        };
        path.servers
            .iter()
            .find(was_chosen)
            .or_else(|| path.servers.first().filter(|_| path.service.is_none()))
    }

    /// The loss of large pings, unless a clamped MSS keeps the connection's segments below their size.
    pub(super) fn lost_pings(&self) -> Option<BlackHole> {
        self.pings.black_hole.filter(|hole| self.segments.passed.is_none_or(|length| length > hole.longest))
    }

    pub(super) fn dropped(&self) -> Option<&Flow> {
        self.flows.iter().find(|flow| flow.verdict == FlowVerdict::Dropped)
    }

    /// Whether only the kernel can tell why the probe has failed.
    pub(super) fn needs_trace(&self, path: &Path) -> bool {
        self.dropped().is_none_or(|flow| match flow.drop_reason() {
            Some(DropReason::NotForwarded) => true,
            // A transparent proxy may have taken it.
            Some(DropReason::HostPort) => path.node.is_none(),
            _ => false,
        })
    }

    pub(super) fn is_delivered(&self, path: &Path) -> bool {
        // A hairpinned connection has no flow.
        self.backend.is_some_and(|backend| path.from.has_address(backend.ip()))
            || self.server(path).is_some_and(|server| self.flows.iter().any(|flow| flow.node == server.node))
    }

    /// Whether no further event can change the cause.
    pub(super) fn is_complete(&self, path: &Path) -> bool {
        let has_one_node = path.servers.is_empty()
            || self.server(path).is_some_and(|server| self.unasked.contains(&server.node));
        self.dropped().is_some() || self.is_delivered(path) || has_one_node && !self.flows.is_empty()
    }

    /// The probe as its server gets it, after a service has translated the port.
    pub(super) fn translated(&self, probe: Probe) -> Probe {
        let passed = self.flows.iter().find(|flow| flow.verdict != FlowVerdict::Dropped);
        let port = self.backend.map(|backend| backend.port()).or_else(|| passed?.destination.port);
        match (probe, port) {
            (Probe::Tcp(_), Some(port)) => Probe::Tcp(port),
            (Probe::Udp(_), Some(port)) => Probe::Udp(port),
            _ => probe,
        }
    }
}

//! The agent's API: HTTP and JSON on a Unix socket, used by the CLI, the plugins and other clients.

#[doc(hidden)]
pub use overlay_api::fds;
#[cfg(feature = "as-tests")]
pub use overlay_api::sample;
pub use overlay_api::socket_path;

/// Authorization: any client that can connect may read, but only administrators may make changes.
pub mod access {
    pub use overlay_api::access::{Admins, AdminsError, resolve_in};
}

/// The API client.
pub mod client {
    pub use overlay_api::client::{
        ATTACH_TIMEOUT, Client, ClientError, Relay, TIMEOUT, exchange, parse, segment,
    };
}

/// The agent's interface for flows, and for asking other nodes.
pub mod flows {
    pub use overlay_api::flows::FlowControl;
}

/// Serves `/metrics`, `/healthz` and `/readyz` over TCP, and nothing else of the API.
pub mod monitor {
    pub use overlay_api::monitor::{ListenError, Monitor, serve};
}

/// The agent's interface for network policies.
pub mod policy {
    pub use overlay_api::policy::PolicyControl;
}

/// Detach requests queued while the agent is down.
pub mod queue {
    pub use overlay_api::queue::DetachQueue;
}

/// The agent's interface for container runtimes and probes.
pub mod runtime {
    pub use overlay_api::runtime::RuntimeControl;
}

/// The API server: accepts connections and limits their number and lifetime.
pub mod server {
    #[doc(hidden)]
    pub use overlay_api::server::{Answer, Refusal};
    pub use overlay_api::server::{ApiError, ApiResult, Control, Edit, Edited, serve};
}

/// The API socket: one agent per run directory, with access restricted by file mode.
pub mod socket {
    pub use overlay_api::socket::{ApiSocket, BindError, group_in};
}

/// Request and response types.
pub mod types {
    pub use overlay_api::types::{
        Accepted, Attachment, AttachmentInfo, Audit, BackendInfo, BackendState, BlockInfo, BuiltinNetwork,
        Change, ChangeKind, ConnectionInfo, ConnectionKind, ConnectionList, ConnectionProtocol,
        ConnectionQuery, ConnectionState, ConnectionStatus, Counts, Denials, DropInfo, DroppedFrame,
        EndpointAdd, EndpointInfo, EndpointLabels, EndpointState, ErrorBody, FdbRow, FloodRow, Flow,
        FlowList, FlowPeer, FlowQuery, FlowVerdict, FrameQuery, GossipStatus, Health, IpamFault, IpamInfo,
        KeyInfo, KeyInstall, KeyInstalled, LabelledEndpoint, Lease, Leased, NameMatch, NatPath, NeighRow,
        NetworkCreate, NetworkHold, NetworkInfo, NetworkLabel, NetworkUpdate, NodeInfo, NodeKey, NodeRouting,
        NodeState, Notes, PerfConnect, PerfPath, PerfResult, PerfServe, PerfServer, PerfTest, Ping,
        PolicyCreate, PolicyInfo, PortInfo, PortPublish, PortRow, PortsPublish, Problem, Program,
        PublishedCreate, PublishedInfo, PublishedPort, Recording, RecordingStart, Repair, Reserve,
        Retransmitted, RouteCreate, RouteInfo, Row, ServiceCreate, ServiceInfo, ServicePut, ServiceUpdate,
        SourceStatus, Status, StatusNode, SubnetInfo, Table, TraceQuery, TraceReport, TraceStart, TracedDnat,
        TracedPacket, TracedRoute, VtepRow,
    };
    #[doc(hidden)]
    pub use overlay_api::types::{TaskInfo, TaskState};
}

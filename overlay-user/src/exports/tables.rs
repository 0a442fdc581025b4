//! The datapath tables, independent of the map layout: both the desired and the installed state.

pub use overlay_model::tables::{
    Anchors, BackendSet, BackendSetKey, Clients, DerivedIps, FdbEntry, FdbTarget, Group, Hook, Ifindex,
    Listener, Net, NodeEntry, Port, Program, PublishedMatch, PublishedPorts, PublishedTarget, Route, Tables,
    Vip, Vtep, WireguardDevices,
};
#[doc(hidden)]
pub use overlay_model::tables::{Answers, Encryptors, Fdb, Pool, PoolKey, Station};

/// The paths on which a network's packets may be routed directly.
pub mod direct {
    pub use overlay_model::tables::direct::{Deadlines, DirectPath, Obstacle, SamplePacket};
}

/// The events that change the agent's state.
pub mod event {
    #[doc(hidden)]
    pub use overlay_model::tables::event::Behind;
    pub use overlay_model::tables::event::{Event, Framing, NextHop, PortPeer, Underlay};
}

/// Computes the steps from the installed to the desired tables, in an order that is safe at every step.
pub mod plan {
    pub use overlay_model::tables::plan::{Op, diff};
}

/// The tables of network policy.
pub mod policy {
    pub use overlay_model::tables::policy::{DenyExemptions, PolicyId, PortPolicy, counters};
}

/// The agent's state and the tables derived from it.
pub mod state {
    pub use overlay_model::tables::state::{
        Advice, BindError, EgressFamilies, Learned, Peer, PeerEndpoint, Revision, State, Subnets, Touched,
        unknown_network,
    };
    #[doc(hidden)]
    pub use overlay_model::tables::state::{Outward, Problem};
}

//! The `gossip` cluster engine: every node publishes its own records to its peers, with no central server.

#[doc(hidden)]
pub use overlay_gossip::{
    Counters, InvalidKeyId, JoinToken, Key, KeyId, KeyRing, Listed, MOST_SEEDS, Passed, Refused, RingError,
    SealedTransport, Security, SharedRing, Snapshot, TokenError, joined, recalled,
};
pub use overlay_gossip::{
    Gossip, GossipSource, Ignored, JoinError, Options, Peer, Rtts, definition, load_saved_cluster,
};

/// The saved bootstrap state of a host's cluster: the gossip key ring and the seeds.
pub mod bootstrap {
    pub use overlay_gossip::bootstrap::{
        BootstrapError, accept, accept_swarm_token, default_address, init, init_with_seeds, is_local,
        open_ring, own_address, ring_path, seeds, seeds_are_local, token,
    };
}

/// Cluster membership without a server: each node publishes its own records, and all nodes resolve them to one cluster.
pub mod membership {
    #[doc(hidden)]
    pub use overlay_gossip::membership::{follow, refusal};

    /// Errors for rejected cluster changes.
    pub mod error {
        pub use overlay_gossip::membership::error::{MAX_POLICY_BYTES, MAX_PREFIXES, MembershipError};
    }

    /// The mass-deletion guard: defers a change that would remove most endpoints at once.
    pub mod guard {
        #[doc(hidden)]
        pub use overlay_gossip::membership::guard::FEW;
        pub use overlay_gossip::membership::guard::{Guard, HOLD, Held, THRESHOLD};
    }

    /// Incremental updates of the view, at a cost proportional to the change.
    pub mod incremental {
        pub use overlay_gossip::membership::incremental::{TrackedView, ViewUpdate, apply};
    }

    /// Address usage reports and IPAM inconsistencies.
    pub mod ipam {
        pub use overlay_gossip::membership::ipam::{
            BlockState, BlockUse, Holder, Ipam, IpamProblem, SubnetUse,
        };
    }

    /// The known records of every node, from its latest generation.
    pub mod known {
        pub use overlay_gossip::membership::known::{
            Known, Learned, MAX_NODES, MAX_RECORDS, RecordSet, reset_seq,
        };
        #[doc(hidden)]
        pub use overlay_gossip::membership::known::{MOST_NODES, MOST_RECORDS, Part, uncounted};
    }

    /// Cluster size limits.
    pub mod limits {
        pub use overlay_gossip::membership::limits::Limits;
    }

    /// Failure detection, from gossip heartbeats and from probes of a silent node's host.
    pub mod liveness {
        pub use overlay_gossip::membership::liveness::{Alive, Liveness, RECLAIM, SILENCE, UPGRADE};
    }

    /// The state machine of one node.
    pub mod machine {
        #[doc(hidden)]
        pub use overlay_gossip::membership::machine::MOST_ENDPOINTS;
        pub use overlay_gossip::membership::machine::{Change, MAX_NODE_ENDPOINTS, Machine};
    }

    /// The keys and values that a node publishes through gossip.
    pub mod record {
        pub use overlay_gossip::membership::record::{
            BlockRecord, Change, Definition, EndpointRecord, Forward, History, HoldRecord, InvalidRecord,
            Key, MAX_BYTES, MAX_GONE, MAX_POLICY_BYTES, Mode, NetworkRecord, NodeRecord, PolicyRecord,
            PublishedRecord, Record, RemovedNode, RevocationRecord, RouteRecord, ServiceDefinition,
            ServiceRecord, Stamp, StoredPolicy, is_managed,
        };
        #[doc(hidden)]
        pub use overlay_gossip::membership::record::{Former, Lead, MOST_BYTES, MOST_GONE, Unbelieved};
    }

    /// Resolves the records of all nodes to one cluster.
    pub mod resolve {
        pub use overlay_gossip::membership::resolve::{
            AliveOf, Conflict, ConflictReason, View, Visible, blocks, holder, latest_network, networks, view,
        };
    }
}

/// The gossip transport: encrypted, replay-protected, and bounded in memory.
pub mod transport {
    #[cfg(feature = "decoders")]
    pub use overlay_gossip::transport::decoders;
    pub use overlay_gossip::transport::{
        Counters, EncryptedTransport, InvalidKeyId, JoinToken, Key, KeyId, KeyRing, Listed, MAX_SEEDS,
        Queries, Rejected, Request, RingError, Security, SharedRing, Snapshot, TokenError,
    };
    #[doc(hidden)]
    pub use overlay_gossip::transport::{MOST_SEEDS, SealedTransport};
}

//! The items of the crates in `crates/` that other programs may use.
//!
//! Every later version must keep what is listed here. Whole modules are not re-exported, so that an item which one crate makes
//! public for another does not become such a promise.

#![allow(deprecated, reason = "the names of earlier releases stay exported")]

pub mod api;
pub mod gossip;
pub mod kernel;
pub mod tables;

/// `overlay.toml`: the per-node configuration.
pub mod config {
    #[doc(hidden)]
    pub use overlay_model::config::Endpoints;
    pub use overlay_model::config::{
        ApiSection, ClusterSection, Config, ConfigError, DnsSection, EgressSection, EncryptionSection,
        EndpointDevice, Engine, FileSection, FirewallSection, GOSSIP_PORT, GossipSection, Hooks, KEY_PORT,
        KubernetesSection, LogFormat, LogSection, MetricsSection, NodeSection, PublicAddress, TraceSection,
        UnderlayMode, VXLAN_PORT, VxlanSection, host_name, server_url,
    };
}

/// The `kubernetes` engine, which reads the cluster from an API server.
pub mod kubernetes {
    pub use overlay_kubernetes::{
        Announcement, Changes, Kubernetes, NETWORK, PODS_FILE, PodError, SERVER_FILE, cause, leave,
    };
}

/// Logging to standard error, as text or JSON, rate-limited per call site.
pub mod logging {
    pub use overlay_util::logging::{LogFormat, init, init_with};
}

/// IGMP and MLD snooping (RFC 4541): learns the listeners of each multicast group.
pub mod multicast {
    pub use overlay_model::multicast::{
        Machine, Members, Message, Outgoing, Record, TICK, advertisements, change_reports, full_reports,
        queries, read,
    };
    #[doc(hidden)]
    pub use overlay_model::multicast::{Said, answers, changes};
}

/// Probes the paths to remote VTEPs for reachability, path MTU, loss and delay.
pub mod path_probe {
    pub use overlay_probe::{FLOWS, PathStatus, ProbeSpec, Probes, Quality, Tunnel};

    /// Measures the round-trip time and the throughput of one TCP connection, for `overlay perf`.
    pub mod perf {
        pub use overlay_probe::perf::{Measurement, Token, measure, serve};
    }
}

/// The file locations of an agent.
pub mod paths {
    pub use overlay_model::paths::{
        ABSENCE_FILE, ENGINE_FILE, NAT_FILE, PLUGIN_ROOT_VARIABLE, Paths, RESPONDERS_FILE, RUN_DIR,
        STATUS_FILE, UNDERLAY_FILE,
    };
}

/// The problems that `overlay status` reports.
pub mod problem {
    pub use overlay_model::problem::{Problem, ProblemCode, Setup, Severity};
}

/// Helpers for TOML documents, file descriptors and secret files.
pub mod util {

    /// A TOML document with the span of every key and value, so that errors can give line and column.
    pub mod document {
        pub use overlay_util::document::{Document, DocumentError, Excerpt, Split, Table, Value};
    }

    /// Passes file descriptors over a Unix socket (`SCM_RIGHTS`, unix(7)).
    pub mod fds {
        pub use overlay_util::fds::{recv_with_fds, send_with_fds};
    }

    /// Reads key files, provided that no other user can read or change them.
    pub mod secret_file {
        pub use overlay_util::secret_file::{SecretFileError, read};
    }
}

/// A node's WireGuard keys, in the text format of `wg`.
pub mod wireguard {
    pub use overlay_model::wireguard::{
        InvalidKey, KEY_FILE, NodeKey, PrivateKey, PrivateKeyError, PrivateKeys, PublicKey, Round,
        SESSION_LIFETIME,
    };

    /// Key rotation without packet loss.
    pub mod rotation {
        pub use overlay_model::wireguard::rotation::{Round, draining, rounds};
    }
}

//! The interface of the agent's parts, and their order.

use async_trait::async_trait;

use super::{
    Agent, announcements, bypasses, checks, devices, dns, firewall, proxies, redirects, remote_ports, routes,
    tables, underlay,
};

/// All parts. Each comes after those whose results it uses, and the first stale one runs next.
pub(in crate::agent) const PARTS: [&dyn Part; 18] = [
    &devices::Devices,
    &underlay::Underlay,
    &dns::DnsDevice,
    &routes::Unreachable,
    &remote_ports::RemotePorts,
    &tables::Tables,
    &devices::Mtus,
    &underlay::Keys,
    &bypasses::Bypasses,
    &routes::Routes,
    &firewall::Firewall,
    &redirects::Redirects,
    &proxies::Proxies,
    &announcements::Announcements,
    &dns::DnsServer,
    &routes::Replies,
    &routes::Attempts,
    &checks::Checks,
];
/// This many leading parts install the datapath. `overlay upgrade` runs no other.
pub(super) const DATAPATH_PARTS: usize = 7;

/// What has changed. The state has the new values already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::agent) enum Update {
    /// Anything in the cluster.
    Cluster,
    /// Only endpoints or pods without a device on this host.
    RemoteEndpoints,
    /// Only endpoints, and one of them has a device on this host.
    LocalEndpoints,
    Services,
    Policies,
    /// An endpoint has gained or lost its device, or its host ports.
    Bindings,
    /// The underlay, or something else that a part contributes to the desired tables.
    Node,
    /// The host's devices, addresses, routes or neighbours.
    Netlink,
    /// A port has gained or lost its carrier.
    Carrier,
    /// The host's nftables.
    Ruleset,
    /// The results of the path probes.
    Probes,
    /// A load of programs has ended.
    Loaded,
    /// All tables were written.
    Tables,
    /// A second has passed.
    Tick,
    /// The next step of a key rotation, or for a new WireGuard device, may be possible.
    KeyTick,
}

impl Update {
    /// Whether the desired state may differ.
    pub(super) const fn changes_state(self) -> bool {
        match self {
            Self::Cluster
            | Self::RemoteEndpoints
            | Self::LocalEndpoints
            | Self::Services
            | Self::Policies
            | Self::Bindings
            | Self::Node => true,
            Self::Netlink
            | Self::Carrier
            | Self::Ruleset
            | Self::Probes
            | Self::Loaded
            | Self::Tables
            | Self::Tick
            | Self::KeyTick => false,
        }
    }
}

/// When a part must sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::agent) enum Due {
    /// It is not stale.
    No,
    /// After a pause that grows with the cost of its last sync, so that a burst of updates takes few.
    Soon,
    /// Before the agent does anything else.
    Now,
}

impl Due {
    pub(super) const fn when(self, is_stale: bool) -> Self {
        if is_stale { self } else { Self::No }
    }
}

/// Keeps one aspect of the host at the desired state. A part never calls another: it reports an `Update`.
#[async_trait]
pub(in crate::agent) trait Part: Sync {
    fn name(&self) -> &'static str;

    /// Sees every update, and returns whether it has made the part stale.
    fn observe(&self, update: Update, agent: &mut Agent) -> Due;

    /// Applies the desired state. It must report a failure to `Health`.
    async fn sync(&self, agent: &mut Agent);

    /// Repairs what other processes have changed, and retries what has failed.
    async fn audit(&self, agent: &mut Agent) {
        self.sync(agent).await;
    }

    /// Whether its last sync has left work undone.
    fn is_behind(&self, _agent: &Agent) -> bool {
        false
    }
}

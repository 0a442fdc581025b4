//! The managed neighbour entries of the next hops.
//!
//! The kernel keeps a *managed* entry resolved. Frames that the programs send would not keep it alive. Before
//! Linux 5.16 there are no managed entries, and each audit marks the entries as used instead.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::OnceLock,
};

use netlink_packet_route::{
    AddressFamily, RouteNetlinkMessage,
    neighbour::{
        NeighbourAddress, NeighbourAttribute, NeighbourExtFlags, NeighbourFlags, NeighbourMessage,
        NeighbourState,
    },
};
use overlay_common::MacAddr;
use overlay_model::tables::Ifindex;
use rustix::io::Errno;

use super::{
    Host,
    links::mac_of,
    routes::OUR_PROTOCOL,
    socket::{RtnlError, Verb},
};

/// The default of `gc_thresh1`.
const GC_THRESHOLD: usize = 128;

/// Whether the kernel has managed entries; unset until the first entry is read back.
static HAS_MANAGED: OnceLock<bool> = OnceLock::new();

fn lacks_managed() -> bool {
    HAS_MANAGED.get() == Some(&false)
}

/// A neighbour's device and address.
pub(super) type NeighbourKey = (Ifindex, IpAddr);

/// A neighbour entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Neighbour {
    /// Its MAC address, while the entry is valid.
    pub(super) mac: Option<MacAddr>,
    permanent: bool,
    managed: bool,
    ours: bool,
}

impl Host {
    /// For tests: makes this process act as on a kernel without managed neighbours.
    #[doc(hidden)]
    pub fn disable_managed_neighbours() {
        HAS_MANAGED.get_or_init(|| false);
    }

    /// Removes the neighbours that we installed.
    pub async fn release_neighbours(&self) -> Result<(), RtnlError> {
        let ours = self.neighbours().await?;
        for (key, _) in ours.into_iter().filter(|(_, neighbour)| neighbour.ours) {
            self.delete_neighbour(key).await?;
        }
        Ok(())
    }

    pub(super) async fn neighbours(&self) -> Result<BTreeMap<NeighbourKey, Neighbour>, RtnlError> {
        let dump = RouteNetlinkMessage::GetNeighbour(NeighbourMessage::default());
        let replies = self.rtnl.request(dump, Verb::Dump).await?;
        Ok(replies
            .into_iter()
            .filter_map(|reply| {
                if let RouteNetlinkMessage::NewNeighbour(message) = reply {
                    neighbour_of(&message)
                } else {
                    None
                }
            })
            .collect())
    }

    /// Installs the `desired` neighbours as managed, and removes our unused ones.
    pub(super) async fn manage_neighbours(
        &mut self,
        desired: BTreeSet<NeighbourKey>,
        neighbours: &BTreeMap<NeighbourKey, Neighbour>,
    ) -> Result<(), RtnlError> {
        let lost = self.lost(neighbours);
        self.lost.extend(lost.into_iter().filter(|key| desired.contains(key) && !lacks_managed()));
        for key in &desired {
            // A permanent entry already has its MAC address, and managing it would undo the administrator's setting.
            if neighbours.get(key).is_some_and(|neighbour| neighbour.permanent || neighbour.managed) {
                continue;
            }
            self.manage(*key).await?;
        }
        for (key, neighbour) in neighbours {
            if neighbour.ours && !desired.contains(key) {
                self.delete_neighbour(*key).await?;
            }
        }
        self.managed = desired;
        Ok(())
    }

    /// The neighbours that we installed and that are no longer managed.
    fn lost(&self, neighbours: &BTreeMap<NeighbourKey, Neighbour>) -> Vec<NeighbourKey> {
        let is_intact =
            |key| neighbours.get(key).is_some_and(|neighbour| neighbour.permanent || neighbour.managed);
        self.managed.iter().filter(|key| !is_intact(key)).copied().collect()
    }

    /// Restores managed neighbours that something else deleted or altered.
    pub async fn restore_neighbours(&mut self) -> Result<(), RtnlError> {
        let neighbours = self.neighbours().await?;
        for key in self.lost(&neighbours) {
            self.manage(key).await?;
            // Above this size the kernel itself evicts unused entries (`neigh_forced_gc`), which is not drift.
            if neighbours.len() < GC_THRESHOLD && !lacks_managed() {
                self.lost.insert(key);
            }
        }
        Ok(())
    }

    /// Takes the neighbours that another process deleted or changed since the last call.
    pub fn take_lost_neighbours(&mut self) -> BTreeSet<(Ifindex, IpAddr)> {
        std::mem::take(&mut self.lost)
    }

    async fn manage(&self, key: NeighbourKey) -> Result<(), RtnlError> {
        match self.rtnl.request(RouteNetlinkMessage::NewNeighbour(managed(key)), Verb::Replace).await {
            // The device went down or was deleted, which `Watch` reports.
            Err(error) if error.errno().is_some() => {
                tracing::debug!(via = %key.1, device = %key.0, %error, "cannot install a managed neighbour");
                return Ok(());
            }
            result => result?,
        };
        // An older kernel ignores the flag.
        if HAS_MANAGED.get().is_none()
            && let Some(installed) = self.neighbours().await?.get(&key).filter(|neighbour| neighbour.ours)
        {
            HAS_MANAGED.get_or_init(|| installed.managed);
        }
        Ok(())
    }

    /// Deletes a neighbour entry if it exists.
    pub async fn delete_neighbour(&self, key: NeighbourKey) -> Result<(), RtnlError> {
        match self.rtnl.request(RouteNetlinkMessage::DelNeighbour(message_for(key)), Verb::Plain).await {
            // The entry or its device is already gone.
            Err(error) if matches!(error.errno(), Some(Errno::NOENT | Errno::NODEV | Errno::NXIO)) => Ok(()),
            result => result.map(|_| ()),
        }
    }
}

/// Reads a neighbour entry; `None` for those of bridges and proxies.
pub(super) fn neighbour_of(message: &NeighbourMessage) -> Option<(NeighbourKey, Neighbour)> {
    if message.header.flags.contains(NeighbourFlags::Proxy) {
        return None;
    }
    let mut ip = None;
    let mut mac = None;
    let mut ours = false;
    let mut managed = false;
    for attribute in &message.attributes {
        if let NeighbourAttribute::Destination(NeighbourAddress::Inet(destination)) = attribute {
            ip = Some(IpAddr::from(*destination));
        } else if let NeighbourAttribute::Destination(NeighbourAddress::Inet6(destination)) = attribute {
            ip = Some(IpAddr::from(*destination));
        } else if let NeighbourAttribute::LinkLayerAddress(address) = attribute {
            mac = mac_of(address);
        } else if let NeighbourAttribute::Protocol(protocol) = attribute {
            ours = *protocol == OUR_PROTOCOL;
        } else if let NeighbourAttribute::ExtFlags(flags) = attribute {
            managed = flags.contains(NeighbourExtFlags::Managed);
        }
    }
    let state = message.header.state;
    let valid = matches!(
        state,
        NeighbourState::Reachable
            | NeighbourState::Stale
            | NeighbourState::Delay
            | NeighbourState::Probe
            | NeighbourState::Permanent
            | NeighbourState::Noarp
    );
    let permanent = matches!(state, NeighbourState::Permanent | NeighbourState::Noarp);
    let key = (Ifindex(message.header.ifindex), ip?);
    Some((key, Neighbour { mac: mac.filter(|_| valid), permanent, managed, ours }))
}

fn managed(key: NeighbourKey) -> NeighbourMessage {
    let mut message = message_for(key);
    // With no state given, the kernel keeps the current one or starts resolving.
    message.header.state = NeighbourState::None;
    // A kernel without managed entries would otherwise invalidate the entry (`__neigh_update`).
    message.header.flags = NeighbourFlags::Use;
    if !lacks_managed() {
        message.attributes.push(NeighbourAttribute::ExtFlags(NeighbourExtFlags::Managed));
    }
    message.attributes.push(NeighbourAttribute::Protocol(OUR_PROTOCOL));
    message
}

pub(super) fn message_for((ifindex, ip): NeighbourKey) -> NeighbourMessage {
    let mut message = NeighbourMessage::default();
    message.header.ifindex = ifindex.0;
    let (family, destination) = match ip {
        IpAddr::V4(ip) => (AddressFamily::Inet, NeighbourAddress::Inet(ip)),
        IpAddr::V6(ip) => (AddressFamily::Inet6, NeighbourAddress::Inet6(ip)),
    };
    message.header.family = family;
    message.attributes.push(NeighbourAttribute::Destination(destination));
    message
}

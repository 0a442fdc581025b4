//! The datapath that plans are applied to: the kernel, or a fake for tests.

use std::{collections::BTreeMap, io, net::IpAddr, path::PathBuf};

use overlay_common::Vni;
use overlay_util::dir_lock::pid_text;

use self::policy_gaps::PolicyGaps;
use crate::tables::{
    Ifindex, Tables,
    plan::{self, Op},
};

pub mod connections;
pub mod fake;
mod policy_gaps;
pub mod translation;

/// Above this many steps, cloning the desired tables is cheaper than replaying each step on the installed ones.
const CLONE_THRESHOLD: usize = 10_000;

/// Stores the tables and forwards packets by them.
///
/// A step takes a few system calls. One that needs a larger map or another program waits for it, or fails with
/// `DatapathError::Loading`.
pub trait Datapath {
    /// Reads the installed tables.
    fn read(&mut self) -> Result<Tables, DatapathError>;

    /// Reads all tables except the FDB, NEIGH, the VIPs and the address sets, which grow with the number of endpoints. Returns `None` if
    /// a full read is just as cheap.
    fn read_small(&mut self) -> Result<Option<Tables>, DatapathError> {
        Ok(None)
    }

    /// Removes the invalid entries that the last read found, unless they have been overwritten since. Returns the table
    /// and name of each removed entry.
    fn remove_unreadable(&mut self) -> Result<Vec<(&'static str, String)>, DatapathError> {
        Ok(Vec::new())
    }

    /// Applies one step. A failed step changes nothing.
    fn apply(&mut self, op: &Op) -> Result<(), DatapathError>;

    /// Applies leading steps, or only makes room for them. Returns how many were applied, and the error if the next one failed.
    fn apply_some(&mut self, ops: &[Op]) -> (usize, Result<(), DatapathError>) {
        match ops.first().map(|op| self.apply(op)) {
            None => (0, Ok(())),
            Some(Ok(())) => (1, Ok(())),
            Some(Err(error)) => (0, Err(error)),
        }
    }

    /// Reconciles the installed tables with the desired ones and returns the number of steps. A failed step is skipped
    /// and the rest are still tried; the first error is returned.
    fn reconcile(&mut self, desired: &Tables, installed: &mut Tables) -> Result<usize, DatapathError> {
        let staged = self.is_staged();
        let ops = plan::diff(desired, installed);
        let (skipped, mut result) = self.try_all(&ops);
        let steps = ops.len();
        if steps > CLONE_THRESHOLD && skipped.is_empty() {
            // Both together would be the agent's peak of memory.
            drop(ops);
            installed.clone_from(desired);
        } else {
            apply_to(installed, &ops, &skipped);
        }
        if staged && result.is_ok() {
            result = self.commit(desired);
        }
        result.map(|()| steps)
    }

    /// Applies the steps, skipping failed ones as `reconcile` does.
    fn apply_all(&mut self, ops: &[Op], installed: &mut Tables) -> Result<(), DatapathError> {
        let (skipped, result) = self.try_all(ops);
        apply_to(installed, ops, &skipped);
        result
    }

    /// Tries every step. Returns the sorted indices of the skipped steps, and the first error.
    fn try_all(&mut self, ops: &[Op]) -> (Vec<usize>, Result<(), DatapathError>) {
        let (mut skipped, mut failed, mut next) = (Vec::new(), None, 0);
        let mut gaps = PolicyGaps::default();
        while let Some(op) = ops.get(next) {
            // Incomplete tables must not become active. The active set keeps forwarding.
            if self.is_staged() && failed.is_some() && matches!(op, Op::Attach(_)) || gaps.blocks(op) {
                skipped.push(next);
                next += 1;
                continue;
            }
            let (done, result) = self.apply_some(&ops[next..]);
            next += done;
            if let Err(error) = result {
                failed.get_or_insert(error);
                if let Some(op) = ops.get(next) {
                    gaps.record(op);
                }
                skipped.push(next);
                next += 1;
            }
        }
        (skipped, failed.map_or(Ok(()), Err))
    }

    /// Counts the dropped frames by reason and network.
    fn drops(&mut self) -> Result<Vec<DropCount>, DatapathError>;

    /// Counts the flows from this node's containers to services.
    fn flows(&mut self) -> Result<Flows, DatapathError> {
        Ok(Flows::new())
    }

    /// Lists the attached programs.
    fn programs(&mut self) -> Result<Vec<ProgramInfo>, DatapathError>;

    /// Sends each frame out of its device. Tries all of them and returns the first error.
    fn send(&mut self, _frames: &[(Ifindex, Vec<u8>)]) -> Result<(), DatapathError> {
        Ok(())
    }

    /// Sends frames to VTEPs as if containers had sent them. Tries all of them and returns the first error.
    fn send_to_vteps(&mut self, _frames: &[ToVtep]) -> Result<(), DatapathError> {
        Ok(())
    }

    /// Whether new tables and programs are staged beside the active ones. If so, no program may be attached until all
    /// tables are filled.
    fn is_staged(&self) -> bool {
        false
    }

    /// Replaces the active set with the staged one, once that matches the desired tables.
    fn commit(&mut self, _desired: &Tables) -> Result<(), DatapathError> {
        Ok(())
    }

    crate::deprecated::datapath_methods!();
}

/// Applies the steps to in-memory tables, except those at the skipped indices.
fn apply_to(tables: &mut Tables, ops: &[Op], skipped: &[usize]) {
    let done = ops.iter().enumerate().filter(|(index, _)| skipped.binary_search(index).is_err());
    done.for_each(|(_, op)| op.apply_to(tables));
}

/// A frame that the agent sends to a VTEP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ToVtep {
    /// Any local port in the frame's network.
    pub port: Ifindex,
    /// The VTEP.
    pub vtep: IpAddr,
    /// Whether the frame must be encrypted.
    pub encrypted: bool,
    /// The frame.
    pub frame: Vec<u8>,
}

/// The number of flows assigned to each backend, by network, VIP and backend address.
pub type Flows = BTreeMap<(Vni, IpAddr, IpAddr), u64>;

/// How many frames were dropped for a reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DropCount {
    /// The name of the reason.
    pub reason: &'static str,
    /// The network, if the reason is counted per network.
    pub vni: Option<Vni>,
    /// The number of frames.
    pub count: u64,
}

/// An attached program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProgramInfo {
    /// Its name in the kernel.
    pub name: String,
    /// Its ID in the kernel.
    pub id: u32,
    /// The device it is attached to.
    pub device: Ifindex,
    /// The attach point, such as `tcx ingress` or `tcx egress`.
    pub hook: String,
}

/// A datapath failure.
#[derive(Debug, thiserror::Error)]
pub enum DatapathError {
    /// A map is full, and at its limit.
    #[error("the map {map} is full; remove entries from the cluster")]
    Full {
        /// The name of the map.
        map: &'static str,
    },
    /// A full map could not be replaced by a larger one.
    #[error("the map {map} is full and could not grow: {reason}")]
    NotGrown {
        /// The name of the map.
        map: &'static str,
        /// What failed.
        reason: String,
    },
    /// The step needs programs that are still being loaded.
    #[error("the programs are being loaded; try again")]
    Loading,
    /// The step needs a program that has just failed to load.
    #[error("{reason}")]
    NotLoaded {
        /// What failed.
        reason: String,
    },
    /// The step's device no longer exists.
    #[error(
        "the device with index {ifindex} is gone; restore it if it is a NIC, or else add its endpoint again"
    )]
    DeviceGone {
        /// The device.
        ifindex: Ifindex,
    },
    /// The pinned maps belong to a newer version.
    #[error(
        "the pinned maps have ABI {found}, this version has {known}; run the version that created them, \
         or go back with `overlay upgrade --downgrade`"
    )]
    Newer {
        /// The ABI version of the maps.
        found: u32,
        /// The ABI version of this agent.
        known: u32,
    },
    /// A pinned map is larger than this version's can become.
    #[error(
        "the pinned maps/{map} holds up to {found} entries, this version's only {known}; run the version that created it, \
         or go back with `overlay upgrade --downgrade`"
    )]
    Shrunk {
        /// The name of the map.
        map: &'static str,
        /// The capacity of the pinned map.
        found: u32,
        /// The limit in this version.
        known: u32,
    },
    /// Another process has locked the pin directory.
    #[error("{} is in use by another agent{}; stop that one first, or use another --pin-dir", dir.display(), pid_text(*pid))]
    Locked {
        /// The pin directory.
        dir: PathBuf,
        /// The process that holds the lock, if known.
        pid: Option<u32>,
    },
    /// The programs cannot be swapped while an agent of a different version uses the maps.
    #[error(
        "the pinned maps belong to a running agent of a different version; stop it first, forwarding continues"
    )]
    MapsInUse,
    /// A program is attached by a link that is pinned elsewhere or held by a process.
    #[error(
        "{program} is attached to {device} by a link whose pin was lost; a new instance takes over within seconds"
    )]
    HeldElsewhere {
        /// The program.
        program: &'static str,
        /// The name of the device.
        device: String,
    },
    /// The device's driver does not support native XDP.
    #[error(
        "the driver of {device} does not run XDP, and generic XDP is slower than none; set node.underlay_mode = \"auto\" or \"tc\""
    )]
    NoNativeXdp {
        /// The name of the device.
        device: String,
    },
    /// The device already has an XDP program.
    #[error("{device} already runs another XDP program; remove it, or set node.underlay_mode = \"tc\"")]
    XdpTaken {
        /// The name of the device.
        device: String,
    },
    /// Another process swapped a link concurrently.
    #[error(
        "the link of {program} on the device with index {ifindex} was swapped by another process; try again"
    )]
    NotSwapped {
        /// The program.
        program: &'static str,
        /// The device.
        ifindex: Ifindex,
    },
    /// A system call failed.
    #[error("cannot {action}: {source}")]
    Kernel {
        /// The failed action, as in "cannot read the map FDB".
        action: String,
        /// The kernel's error.
        source: io::Error,
    },
}

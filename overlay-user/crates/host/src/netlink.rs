//! The rtnetlink interface to the kernel: devices, addresses, routes and neighbours.
//!
//! This module holds no overlay policy. It reads the configuration, creates and removes veth pairs, and reports
//! changes.

pub mod anchor;
pub mod container;
pub mod container_end;
#[cfg(feature = "decoders")]
pub mod decoders;
mod ethtool;
mod foreign_links;
pub mod foreign_routes;
pub(super) mod generic;
pub mod headroom;
pub mod host_routes;
pub mod links;
pub mod lookup;
mod neighbours;
pub(crate) mod nics;
mod routes;
pub mod shaping;
pub mod socket;
pub mod sysctl;
mod tap;
pub mod tc;
pub(crate) mod transit_rules;
mod underlay;
pub mod veth;
pub mod watch;
pub mod wireguard;
mod xdp;

use neighbours::NeighbourKey;
use overlay_model::{cluster::Vteps, tables::Ifindex};
use rustix::net::{AddressFamily, SocketType};
use socket::{Rtnl, RtnlError};
use std::{collections::BTreeSet, net::IpAddr};
use underlay::RouteCache;

/// The prefix of the host's interfaces in our networks.
pub const OWN_DEVICES: &str = "ov-";

/// The network configuration of the agent's own namespace.
#[derive(Debug)]
pub struct Host {
    rtnl: Rtnl,
    /// The neighbours that should be kernel-managed (`NTF_EXT_MANAGED`).
    managed: BTreeSet<NeighbourKey>,
    /// The neighbours in `managed` that another process has deleted or changed.
    lost: BTreeSet<NeighbourKey>,
    routes: RouteCache,
    /// The uplink that last stood in for a device that only holds the VTEP address.
    stand_in: Option<Ifindex>,
}

impl Host {
    /// Connects to the network configuration of the namespace that the calling thread is in.
    ///
    /// Needs a tokio runtime.
    pub fn open() -> Result<Self, RtnlError> {
        Ok(Self::with_socket(Rtnl::open()?))
    }

    fn with_socket(rtnl: Rtnl) -> Self {
        Self {
            rtnl,
            managed: BTreeSet::new(),
            lost: BTreeSet::new(),
            routes: RouteCache::default(),
            stand_in: None,
        }
    }
}

/// How the configuration selects the underlay device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UnderlaySelect {
    /// The device with this name. Uses the addresses that the cluster declares if the device has them, else its first
    /// primary address.
    Device(String),
    /// The device that has these addresses.
    Addresses(Vteps),
}

/// Why the underlay device cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum UnderlayError {
    /// No device has the name.
    #[error("underlay device {name:?} does not exist; set node.underlay to one of: {known}")]
    Missing {
        /// The requested name.
        name: String,
        /// The devices that do exist.
        known: String,
    },
    /// The device is not up.
    #[error("underlay device {name:?} is down; set it up: ip link set {name} up")]
    Down {
        /// The name of the device.
        name: String,
    },
    /// The device has no address.
    #[error("underlay device {name:?} has no address; give it one: ip addr add ADDRESS/LENGTH dev {name}")]
    NoAddress {
        /// The name of the device.
        name: String,
    },
    /// The device does not have the address.
    #[error("underlay device {name:?} does not carry {vtep}; its addresses are: {found}")]
    OtherAddress {
        /// The name of the device.
        name: String,
        /// The requested address.
        vtep: IpAddr,
        /// The addresses it has.
        found: String,
    },
    /// No device has the address.
    #[error(
        "no device carries the address {0}; add it to a device, or set node.vtep to an address of this host (an address of a 1:1 NAT is its node.public_address)"
    )]
    AddressMissing(IpAddr),
    /// The device carries neither Ethernet frames nor bare IP packets.
    #[error("underlay device {name:?} cannot reach other hosts; set node.underlay to a device that can")]
    UnusableType {
        /// The name of the device.
        name: String,
    },
    /// The device only holds the VTEP address, and no other device is up.
    #[error(
        "the VTEP address is on {name:?}, and no device that reaches other hosts is up; set an uplink up"
    )]
    NoUplink {
        /// The name of the device.
        name: String,
    },
    /// XDP is requested, but the device's driver does not support it.
    #[error(
        "the driver of underlay device {name:?} does not run XDP, and generic XDP is slower than none; set node.underlay_mode = \"auto\" or \"tc\""
    )]
    NoNativeXdp {
        /// The name of the device.
        name: String,
    },
    /// Another vxlan device uses the VXLAN port exclusively.
    #[error(
        "port {port} is held by vxlan device {device:?}, which receives every VNI; delete that device or set vxlan.port to another port on every node"
    )]
    PortHeld {
        /// The UDP port.
        port: u16,
        /// The device that holds it.
        device: String,
    },
    /// Netlink itself failed.
    #[error("cannot read the network configuration: {0}")]
    Netlink(#[from] RtnlError),
}

/// The name of a device of the calling thread's namespace; `None` if there is no such device.
pub fn device_name(ifindex: Ifindex) -> Option<String> {
    let socket = rustix::net::socket(AddressFamily::UNIX, SocketType::DGRAM, None).ok()?;
    rustix::net::netdevice::index_to_name(socket, ifindex.0).ok()
}

/// The index of a device of the calling thread's namespace; `None` if there is no such device.
pub fn device_index(name: &str) -> Option<Ifindex> {
    let socket = rustix::net::socket(AddressFamily::UNIX, SocketType::DGRAM, None).ok()?;
    rustix::net::netdevice::name_to_index(socket, name).ok().map(Ifindex)
}

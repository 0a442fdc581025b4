//! What can happen to the agent's state.

use std::{collections::BTreeMap, net::IpAddr};

use ipnet::IpNet;
use overlay_common::MacAddr;

use crate::{
    cluster::{Cluster, EndpointChanges, EndpointId, ServiceChanges, SourceError, Vteps},
    tables::{Anchors, Encryptors, Ifindex},
};

/// Something that changes the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The whole cluster, which replaces the last one.
    Cluster(Cluster),
    /// Some endpoints of it are others, or gone.
    Endpoints(EndpointChanges),
    /// Some services of it are others, or gone.
    Services(ServiceChanges),
    /// The source has nothing valid; the last good cluster stays.
    SourceFailed(SourceError),
    /// The underlay as it is now, whole.
    Underlay(Underlay),
    /// The endpoint's veth exists.
    PortUp {
        /// The endpoint.
        id: EndpointId,
        /// The host side of its veth.
        ifindex: Ifindex,
        /// Where its other end is.
        behind: Behind,
    },
    /// The endpoint's veth is gone.
    PortDown {
        /// The endpoint.
        id: EndpointId,
    },
}

/// Where the other end of a port's pair of devices is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Behind {
    /// A container, by a veth pair.
    Veth,
    /// A container, by a netkit pair.
    Netkit,
    /// This host, by a veth pair.
    Host {
        /// The host's interface, if it was found.
        end: Option<Ifindex>,
    },
}

impl Behind {
    /// Whether it is this host.
    pub const fn is_host(self) -> bool {
        matches!(self, Self::Host { .. })
    }
}

/// The device that carries the outer packets, and the ways to the other VTEPs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Underlay {
    /// The device.
    pub ifindex: Ifindex,
    /// Its MAC address; zero where it has none.
    pub mac: MacAddr,
    /// Its addresses that are this node's VTEP.
    pub vteps: Vteps,
    /// Its MTU.
    pub mtu: u16,
    /// The devices that packets for the VTEP may come by, its own among them.
    pub cards: BTreeMap<Ifindex, Framing>,
    /// The subnets that those are in.
    pub lans: Vec<IpNet>,
    /// The way to each remote VTEP that has a route.
    pub next_hops: BTreeMap<IpAddr, NextHop>,
    /// Whether its driver runs XDP for us.
    pub xdp: bool,
    /// Our vxlan devices.
    pub anchors: Anchors,
    /// Whether other vxlan devices listen on our UDP port.
    pub shared: bool,
    /// Our WireGuard devices, while a network needs them.
    pub wireguard: Encryptors,
}

/// What the packets of a device begin with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framing {
    /// An Ethernet header.
    Ethernet,
    /// An IP header: those of WireGuard, GRE, PPP and other tunnels.
    Ip,
}

/// The next hop on the way to a VTEP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextHop {
    /// The device to send by.
    pub ifindex: Ifindex,
    /// The gateway, or the VTEP itself when it is on the link.
    pub via: IpAddr,
    /// The MAC address of `via`, while its neighbour entry is valid.
    pub mac: Option<MacAddr>,
    /// The MAC address of the device to send by; zero where it has none.
    pub source_mac: MacAddr,
    /// The longest inner IP packet that the way carries.
    pub inner_mtu: u16,
}

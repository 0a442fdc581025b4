//! The address plan, which is the same in every cluster. Nodes are given by index.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::Family;

/// The host for external clients.
pub const OUTSIDE: Addresses = underlay(254);
/// The host for the API server and external backends.
pub const SERVER: Addresses = underlay(253);
/// The ranges that contain all pod CIDRs.
pub const CLUSTER_CIDRS: [&str; 2] = ["10.244.0.0/16", "fd00:244::/32"];
/// The ranges from which each ClusterIP is taken.
pub const SERVICE_CIDRS: [&str; 2] = ["10.96.0.0/16", "fd00:96::/112"];

/// An address of each family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Addresses {
    /// The IPv4 address.
    pub v4: Ipv4Addr,
    /// The IPv6 address.
    pub v6: Ipv6Addr,
}

impl Addresses {
    /// The address of one family.
    pub fn of(self, family: Family) -> IpAddr {
        match family {
            Family::V4 => self.v4.into(),
            Family::V6 => self.v6.into(),
        }
    }

    /// Both addresses, IPv4 first.
    pub fn both(self) -> [IpAddr; 2] {
        Family::ALL.map(|family| self.of(family))
    }

    /// The address with the prefix length of the lab's subnets.
    pub fn subnet(self, family: Family) -> String {
        format!("{}/{}", self.of(family), if family == Family::V4 { 24 } else { 64 })
    }
}

const fn underlay(number: u8) -> Addresses {
    Addresses {
        v4: Ipv4Addr::new(10, 88, 0, number),
        v6: Ipv6Addr::new(0xfd88, 0, 0, 0, 0, 0, 0, number as u16),
    }
}

/// A node's `InternalIP` addresses.
pub const fn node(node: usize) -> Addresses {
    underlay(node as u8 + 1)
}

/// The addresses at an offset in a node's pod CIDRs.
pub const fn in_pod_cidr(node: usize, offset: u8) -> Addresses {
    Addresses {
        v4: Ipv4Addr::new(10, 244, node as u8 + 1, offset),
        v6: Ipv6Addr::new(0xfd00, 0x244, node as u16 + 1, 0, 0, 0, 0, offset as u16),
    }
}

/// The addresses of the pod that is added to a node as its `index`th.
pub const fn pod(node: usize, index: usize) -> Addresses {
    in_pod_cidr(node, index as u8 + 3)
}

/// The ClusterIP of each family with this number.
pub const fn cluster_ip(number: u16) -> Addresses {
    let [high, low] = number.to_be_bytes();
    Addresses { v4: Ipv4Addr::new(10, 96, high, low), v6: Ipv6Addr::new(0xfd00, 0x96, 0, 0, 0, 0, 0, number) }
}

/// External or load balancer addresses that the host `outside` routes to this node.
pub const fn external(node: usize, number: u8) -> Addresses {
    Addresses {
        v4: Ipv4Addr::new(198, 18, node as u8 + 1, number),
        v6: Ipv6Addr::new(0xfd00, 0x18, node as u16 + 1, 0, 0, 0, 0, number as u16),
    }
}

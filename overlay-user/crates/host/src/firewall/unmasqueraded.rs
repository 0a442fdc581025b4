//! The table `inet overlay-forwarded` in a container's network namespace. It counts the connections that the container forwards
//! to a gateway without masquerading them.

use std::{io, net::Ipv4Addr, os::fd::OwnedFd};

use netlink_packet_netfilter::nftables::InetHookNumber;
use netlink_sys::Socket;

use super::{
    batch::{self, Contents},
    chains::{Base, Chain},
    forward_stats::packets,
    rule::Rule,
};
use crate::netlink::socket::adopt;

/// The command that makes a container masquerade on all of its interfaces.
pub const MASQUERADE_COMMAND: &str = "iptables -t nat -A POSTROUTING -o eth+ -j MASQUERADE";

const TABLE: &str = "overlay-forwarded";
/// After `srcnat`. A NAT chain sees only the connections that no earlier NAT chain has translated (`nf_nat_inet_fn`).
const PRIORITY: i32 = 200;

/// The counter. The kernel deletes the table when this value is dropped.
#[derive(Debug)]
#[non_exhaustive]
pub struct Unmasqueraded(Socket);

impl Unmasqueraded {
    /// Installs the table through a netfilter socket in the container's namespace.
    pub fn install(socket: OwnedFd, gateway: Ipv4Addr) -> io::Result<Self> {
        let chain = Chain {
            name: "postrouting".into(),
            base: Some(Base { kind: "nat", hook: InetHookNumber::PostRouting, priority: PRIORITY }),
            rules: vec![Rule::new("not masqueraded").forwarded().next_hop(gateway).counted()],
        };
        let owner = adopt(socket);
        Contents::new(TABLE, vec![chain]).install_owned(&owner)?;
        Ok(Self(owner))
    }

    /// The number of connections since the table was installed.
    pub fn count(&self) -> io::Result<u64> {
        Ok(batch::rules_on(&self.0, TABLE)?.iter().filter_map(packets).sum())
    }
}

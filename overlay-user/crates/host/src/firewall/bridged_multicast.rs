//! The table `inet overlay-multicast` in a container whose default route uses Docker's gateway bridge. It counts the multicast
//! that follows this route, and so reaches no other container.

use std::{io, os::fd::OwnedFd};

use ipnet::Ipv4Net;
use netlink_packet_netfilter::nftables::InetHookNumber;
use netlink_sys::Socket;
use overlay_common::header::protocol;

use super::{
    batch::{self, Contents},
    chains::{Base, Chain},
    forward_stats::packets,
    rule::{End, Rule},
};
use crate::netlink::{socket::adopt, veth::gateway_routes::MULTICAST};

const TABLE: &str = "overlay-multicast";
const SENT: Base = Base { kind: "filter", hook: InetHookNumber::LocalOut, priority: 200 };
/// The chain that sees only multicast packets.
const GROUPS: &str = "groups";

/// The counters. The kernel deletes the table when this value is dropped.
#[derive(Debug)]
#[non_exhaustive]
pub struct BridgedMulticast(Socket);

impl BridgedMulticast {
    /// Installs the table through a netfilter socket in the container's namespace.
    pub fn install(socket: OwnedFd, bridge: Ipv4Net) -> io::Result<Self> {
        // A sender shows in UDP, and a listener in its IGMP reports.
        let counters = [protocol::UDP, protocol::IGMP].map(|number| {
            let rule = |comment| Rule::new(comment).protocol(number);
            [
                rule("on the gateway bridge").in_subnet(End::Source, bridge.into()).counted(),
                rule("in another network").not_in_subnet(End::Source, bridge.into()).counted(),
            ]
        });
        let to_groups = Rule::new("multicast").in_subnet(End::Destination, MULTICAST).go_to(GROUPS);
        let chains = vec![
            Chain { name: "output".into(), base: Some(SENT), rules: vec![to_groups] },
            Chain { name: GROUPS.into(), base: None, rules: counters.into_iter().flatten().collect() },
        ];
        let owner = adopt(socket);
        Contents::new(TABLE, chains).install_owned(&owner)?;
        Ok(Self(owner))
    }

    /// The number of packets on the bridge. A program that uses its other interfaces too loses nothing, so it does not count.
    pub fn count(&self) -> io::Result<u64> {
        let counts: Vec<u64> = batch::rules_on(&self.0, TABLE)?.iter().filter_map(packets).collect();
        Ok(counts
            .as_chunks()
            .0
            .iter()
            .filter(|[_, elsewhere]| *elsewhere == 0)
            .map(|[bridged, _]| bridged)
            .sum())
    }
}

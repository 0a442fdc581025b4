//! The table `inet overlay-gateway` in a container whose egress uses Docker's gateway bridge.
//!
//! On Docker's own bridge, the subnet's gateway is the host. The table sends the connections for that gateway to the host's
//! address on the gateway bridge. The container reaches that address anyway, so it gains no access.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, Ipv4Addr},
    os::fd::OwnedFd,
};

use netlink_packet_netfilter::nftables::InetHookNumber;
use netlink_sys::Socket;
use overlay_common::dns;
use overlay_model::cluster::Protocol;

use super::{
    batch::Contents,
    chains::{Base, Chain},
    rule::{End, Rule},
};
use crate::netlink::socket::adopt;

const TABLE: &str = "overlay-gateway";
/// Both translations follow the container's own NAT rules.
const DESTINATION: Base = Base { kind: "nat", hook: InetHookNumber::LocalOut, priority: -90 };
const SOURCE: Base = Base { kind: "nat", hook: InetHookNumber::PostRouting, priority: 110 };

/// A handle of the table. The table lives as long as the namespace, so it keeps working without the agent.
#[derive(Debug)]
#[non_exhaustive]
pub struct BridgedGateway(Socket);

impl BridgedGateway {
    /// Wraps a netfilter socket in the container's namespace.
    pub fn open(socket: OwnedFd) -> Self {
        Self(adopt(socket))
    }

    /// Replaces the table. `host` is the host's address on the gateway bridge. `routed` has the container's addresses to
    /// which the host has a route through that bridge.
    pub fn install(
        &self,
        gateways: &BTreeSet<Ipv4Addr>,
        routed: &BTreeSet<Ipv4Addr>,
        host: Ipv4Addr,
    ) -> io::Result<()> {
        let to_host = |gateway: &Ipv4Addr| {
            let rule = |comment| Rule::new(comment).daddr((*gateway).into());
            [Protocol::Tcp, Protocol::Udp].map(|protocol| {
                [
                    rule("the gateway answers DNS queries").port(protocol, dns::PORT).accept(),
                    rule("the gateway is the host").protocol(protocol.number()).translate_address_to(host),
                ]
            })
        };
        // The socket has chosen its address in the overlay network. The host can reply only if it has a route to that address.
        let kept = |ip: &Ipv4Addr| {
            Rule::new("the host has a route").in_subnet(End::Source, IpAddr::V4(*ip).into()).accept()
        };
        let masquerade =
            Rule::new("to the host").daddr(host.into()).locally_generated().was_translated().masquerade();
        let source = routed.iter().map(kept).chain([masquerade]).collect();
        let output = gateways.iter().flat_map(to_host).flatten().collect();
        let chains = vec![
            Chain { name: "output".into(), base: Some(DESTINATION), rules: output },
            Chain { name: "postrouting".into(), base: Some(SOURCE), rules: source },
        ];
        Contents::new(TABLE, chains).install_on(&self.0)
    }
}

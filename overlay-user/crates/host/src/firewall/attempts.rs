//! The table `inet overlay-attempts`. It counts the host's connections to addresses and ports that the host cannot reach.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::IpAddr,
};

use netlink_packet_netfilter::{NetfilterProtoFamily, nftables::InetHookNumber};
use netlink_sys::{Socket, protocols::NETLINK_NETFILTER};
use overlay_model::cluster::NodePort;

use super::{
    batch::{ChainId, Contents},
    chains::{Base, Chain},
    forward_stats::packets,
    rule::Rule,
};
use crate::netlink::generic;

const TABLE: &str = "overlay-attempts";
const PORTS_CHAIN: &str = "ports";
/// After `dstnat`. A NAT chain sees only the first packet of a connection that no earlier NAT chain has translated.
const BASE: Base = Base { kind: "nat", hook: InetHookNumber::LocalOut, priority: 200 };

/// A counter for each network and each port. The kernel deletes the table when this value is dropped.
#[derive(Debug)]
#[non_exhaustive]
pub struct Attempts(Socket);

impl Attempts {
    /// Opens the socket that owns the table.
    pub fn open() -> io::Result<Self> {
        generic::connect(NETLINK_NETFILTER).map(Self)
    }

    /// Replaces the table with one for the addresses in each network, and for some `ports` at the host's own addresses. A container
    /// on one of the `bridges` may have an address of a network too.
    pub fn install(
        &self,
        networks: &BTreeMap<String, BTreeSet<IpAddr>>,
        bridges: &BTreeSet<String>,
        ports: &BTreeSet<NodePort>,
    ) -> io::Result<()> {
        let chains = networks.iter().map(|(network, addresses)| {
            let bridged = bridges.iter().map(|bridge| Rule::new("to a bridge").oifname(bridge).accept());
            let counted = addresses.iter().map(|ip| Rule::new("unreachable").daddr(*ip).counted().accept());
            Chain {
                name: chain_of(network).into(),
                base: Some(BASE),
                rules: bridged.chain(counted).collect(),
            }
        });
        let count = |at: &NodePort| {
            Rule::new("published on another node").port(at.protocol, at.port).daddr_local().counted().accept()
        };
        let ports =
            Chain { name: PORTS_CHAIN.into(), base: Some(BASE), rules: ports.iter().map(count).collect() };
        Contents::new(TABLE, chains.chain([ports]).collect()).install_owned(&self.0)
    }

    /// The number of connections to a network since the table was installed.
    pub fn count(&self, network: &str) -> io::Result<u64> {
        Ok(counters(&chain_of(network))?.into_iter().sum())
    }

    /// The number of connections to each port since the table was installed, in the order of the ports.
    pub fn port_counts(&self) -> io::Result<Vec<u64>> {
        counters(PORTS_CHAIN)
    }
}

fn chain_of(network: &str) -> String {
    format!("network-{network}")
}

fn counters(name: &str) -> io::Result<Vec<u64>> {
    let chain = ChainId { family: NetfilterProtoFamily::Inet, table: TABLE, name };
    Ok(chain.rules()?.iter().filter_map(packets).collect())
}

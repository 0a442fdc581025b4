//! The table `inet overlay-dns` in a container's network namespace.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    os::fd::{AsFd as _, OwnedFd},
};

use netlink_packet_netfilter::nftables::InetHookNumber;
use netlink_sys::protocols::NETLINK_NETFILTER;
use overlay_model::cluster::Protocol;

use super::{
    batch::Contents,
    chains::{Base, Chain},
    conntrack::stale::flush_bypassing,
    rule::{End, Rule},
};
use crate::netlink::generic;

const TABLE: &str = "overlay-dns";
/// Just before `dstnat`, where Docker redirects the queries to its own sockets.
const PRIORITY: i32 = -101;

/// Redirects the queries for a resolver, except those from one address. The table exists until the returned socket is closed.
pub(crate) fn redirect_queries(
    resolver: SocketAddr,
    exempt: IpAddr,
    udp: SocketAddr,
    tcp: SocketAddr,
) -> io::Result<OwnedFd> {
    let redirect = |comment, protocol, to| {
        let queries = Rule::new(comment).daddr(resolver.ip()).port(protocol, resolver.port());
        queries.not_in_subnet(End::Source, exempt.into()).translate_to(to)
    };
    let chain = Chain {
        name: "output".into(),
        base: Some(Base { kind: "nat", hook: InetHookNumber::LocalOut, priority: PRIORITY }),
        rules: vec![
            redirect("DNS over UDP", Protocol::Udp, udp),
            redirect("DNS over TCP", Protocol::Tcp, tcp),
        ],
    };
    let owner = generic::connect(NETLINK_NETFILTER)?;
    Contents::new(TABLE, vec![chain]).install_owned(&owner)?;
    // A client such as nginx keeps its socket, and would keep its earlier destination.
    flush_bypassing(resolver, udp)?;
    owner.as_fd().try_clone_to_owned()
}

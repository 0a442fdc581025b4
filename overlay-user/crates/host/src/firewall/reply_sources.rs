//! The table `inet overlay-replies` in a Docker container that is in several networks, or may change its own routes.
//!
//! A UDP server on the wildcard address leaves the source of its reply to the kernel, which takes it from the route to the client.
//! The route to the host is the default route, so a request to another address gets a reply that the client discards. The table
//! records the address at which each request of the host arrived, and makes that address the source of the reply.

use std::{io, os::fd::OwnedFd};

use netlink_packet_netfilter::nftables::InetHookNumber;
use overlay_model::cluster::Protocol;

use super::{
    batch::{self, Contents},
    chains::{Base, Chain},
    flow_set::{FlowSet, recording_chain},
    rule::{End, Rule},
};
use crate::netlink::{socket::adopt, veth::ReplyRoute};

const TABLE: &str = "overlay-replies";
/// The chains see a reply as the server sends it, before connection tracking.
///
/// A chain of the type `route` routes a packet again only if the chain has changed the source. A reply with the right source may
/// have a route through a VPN container, so an earlier chain overwrites the source.
const BEFORE_REPLIES: Base = Base { kind: "filter", hook: InetHookNumber::LocalOut, priority: -301 };
const REPLIES: Base = Base { kind: "route", hook: InetHookNumber::LocalOut, priority: -300 };

/// Replaces the table in the namespace of a netfilter socket. The table lives as long as the namespace.
pub fn install_reply_sources(socket: OwnedFd, routes: &[ReplyRoute]) -> io::Result<()> {
    let socket = adopt(socket);
    if routes.is_empty() {
        return batch::delete_on(&socket, TABLE);
    }
    let sets: Vec<_> = (0..routes.len()).map(|index| FlowSet::new(format!("requests-{index}"))).collect();
    let udp = |comment| Rule::new(comment).protocol(Protocol::Udp.number());
    let (mut requests, mut overwrites, mut replies) = (Vec::new(), Vec::new(), Vec::new());
    for (route, own) in routes.iter().zip(&sets) {
        let request = udp("a request of the host").in_subnet(End::Source, route.host().into());
        // A client's port may have sent to another address before.
        let others = routes.iter().zip(&sets).filter(|(it, _)| it.host() == route.host() && *it != route);
        let request = others.fold(request.daddr(route.source()), |rule, (_, other)| rule.remove_flow(other));
        requests.push(request.add_flow(own, End::Source));
        let reply = |comment| udp(comment).daddr(route.host()).has_flow(own, End::Destination);
        overwrites
            .push(reply("needs a new route").add_flow(own, End::Destination).set_saddr(route.gateway()));
        replies.push(reply("the reply's source").set_saddr(route.source()));
    }
    let chains = vec![
        recording_chain(requests),
        Chain { name: "before-replies".into(), base: Some(BEFORE_REPLIES), rules: overwrites },
        Chain { name: "replies".into(), base: Some(REPLIES), rules: replies },
    ];
    Contents::new(TABLE, chains).with_flow_sets(&sets).install_on(&socket)
}

//! What the host's REDIRECT rules need to work for containers.
//!
//! The kernel redirects a packet to the first address of its input device, and drops the packet if the device has no IPv4 address
//! (`nf_nat_redirect_ipv4`). The host's interface in a network without host access has none, so it gets `REDIRECT_ADDRESS`. IPv6 uses
//! the interface's link-local address.

use std::{
    io,
    net::{IpAddr, Ipv4Addr},
};

use netlink_packet_netfilter::nftables::InetHookNumber;
use netlink_sys::protocols::NETLINK_NETFILTER;
use overlay_model::cluster::Protocol;

use super::{
    batch::{self, Contents},
    chains::{Base, Chain, FIRST_NAT_PRIORITY},
    flow_set::{FlowSet, recording_chain},
    foreign::{Table, Target},
    rule::{End, Rule},
};
use crate::netlink::generic;

/// The address at which redirected connections arrive. RFC 3927 keeps autoconfiguration out of 169.254.255.0/24.
pub const REDIRECT_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(169, 254, 255, 254));

/// The comment of the rule in `guard`.
pub(super) const NOT_REDIRECTED: &str = "only for redirected connections";
const TABLE: &str = "overlay-redirects";
/// The chain sees a reply as the server sends it, before connection tracking.
const REPLIES: Base = Base { kind: "filter", hook: InetHookNumber::LocalOut, priority: -300 };

/// Whether a table with a NAT chain at the hook `prerouting` has a REDIRECT rule in any chain.
pub fn has_redirect_rule() -> io::Result<bool> {
    for table in Table::with_dnat_chain()? {
        if table.targets()?.contains(&Target::Redirect) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Drops the connections that name the address themselves. They would reach the host past a policy that denies the host's addresses.
pub(super) fn guard() -> Chain {
    Chain {
        name: "redirect-address".into(),
        base: Some(Base { kind: "nat", hook: InetHookNumber::PreRouting, priority: FIRST_NAT_PRIORITY }),
        rules: vec![Rule::new(NOT_REDIRECTED).daddr(REDIRECT_ADDRESS).drop_counted()],
    }
}

/// Replaces the table `inet overlay-redirects`. `targets` are the devices, each with an address to which the kernel redirects.
///
/// A UDP server on the wildcard address replies from the source address of its route, which connection tracking does not expect.
/// The table records the redirected requests, and makes the target's address the source of their replies.
pub fn install_redirected_replies(targets: &[(String, IpAddr)]) -> io::Result<()> {
    if targets.is_empty() {
        return remove();
    }
    let sets: Vec<_> = (0..targets.len()).map(|index| FlowSet::new(format!("requests-{index}"))).collect();
    let (mut requests, mut replies) = (Vec::new(), Vec::new());
    for ((device, ip), flows) in targets.iter().zip(&sets) {
        let udp = |comment| Rule::new(comment).protocol(Protocol::Udp.number()).in_family_of(*ip);
        requests.push(
            udp("a redirected request").iifname(device).daddr(*ip).add_flow(flows, End::Source).accept(),
        );
        requests.push(udp("another request").iifname(device).remove_flow(flows));
        let reply = udp("the reply's source").oifname(device).has_flow(flows, End::Destination);
        replies.push(reply.add_flow(flows, End::Destination).set_saddr(*ip));
    }
    let chains = vec![
        recording_chain(requests),
        Chain { name: "replies".into(), base: Some(REPLIES), rules: replies },
    ];
    Contents::new(TABLE, chains).with_flow_sets(&sets).install()
}

/// Whether the table `inet overlay-redirects` has rules.
pub fn has_redirected_replies() -> io::Result<bool> {
    Ok(!batch::rules(TABLE)?.is_empty())
}

/// Deletes the table `inet overlay-redirects`, if it exists.
pub(super) fn remove() -> io::Result<()> {
    if has_redirected_replies()? {
        batch::delete_on(&generic::connect(NETLINK_NETFILTER)?, TABLE)
    } else {
        Ok(())
    }
}

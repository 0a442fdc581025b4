//! The routing rules that keep a host which forwards only for our networks from routing anything else.
//!
//! Unlike our nftables table, they survive a firewall reload while no agent runs, and a downgrade. They directly precede the
//! rule for the table `main`, so they take no packet from another rule.

use std::io;

use ipnet::IpNet;
use netlink_packet_core::{NLM_F_CREATE, NLM_F_DUMP};
use netlink_packet_route::{
    AddressFamily, RouteNetlinkMessage,
    route::RouteProtocol,
    rule::{RuleAction, RuleAttribute, RuleFlags, RuleMessage},
};
use netlink_sys::protocols::NETLINK_ROUTE;
use rustix::io::Errno;

use super::generic::request_over;
use crate::forwarding::Family;

const MAIN_PRIORITY: u32 = 32766;
const LOCAL_TABLE: u8 = 255;
/// These attributes identify our rules. systemd-networkd deletes those of any other protocol.
const OURS: [RuleAttribute; 2] =
    [RuleAttribute::Priority(MAIN_PRIORITY - 1), RuleAttribute::Protocol(RouteProtocol::Kernel)];

/// Packets that the host does route.
pub(crate) enum Routed<'a> {
    From(&'a str),
    To(IpNet),
}

/// Lets the table `main` route only these packets and the host's own. An empty list removes the rules.
pub(crate) fn sync(family: Family, routed: &[Routed<'_>]) -> io::Result<()> {
    let mut installed = list(family)?;
    let has_main =
        installed.iter().any(|rule| rule.attributes.contains(&RuleAttribute::Priority(MAIN_PRIORITY)));
    installed.retain(is_ours);
    let desired = if has_main && !routed.is_empty() { desired(family, routed) } else { Vec::new() };
    let matches = |(wanted, found): (&RuleMessage, &RuleMessage)| {
        (wanted.header.action, wanted.header.dst_len) == (found.header.action, found.header.dst_len)
            && wanted.attributes.iter().all(|attribute| found.attributes.contains(attribute))
    };
    if desired.len() == installed.len() && desired.iter().zip(&installed).all(matches) {
        return Ok(());
    }
    // The kernel appends a rule to those of its priority, and deletes the first match. So one whole list always applies.
    for rule in desired {
        request_over(NETLINK_ROUTE, &RouteNetlinkMessage::NewRule(rule), NLM_F_CREATE)?;
    }
    for rule in installed.into_iter().rev() {
        request_over(NETLINK_ROUTE, &RouteNetlinkMessage::DelRule(rule), 0)?;
    }
    Ok(())
}

pub(super) fn is_ours(rule: &RuleMessage) -> bool {
    OURS.iter().all(|attribute| rule.attributes.contains(attribute))
}

fn desired(family: Family, routed: &[Routed<'_>]) -> Vec<RuleMessage> {
    let rule = |action, attributes: &[RuleAttribute]| {
        let mut rule = empty(family);
        (rule.header.action, rule.attributes) = (action, [&OURS, attributes].concat());
        rule
    };
    // A host with VRFs moves its own rule for that table behind ours.
    let mut local = rule(RuleAction::ToTable, &[]);
    local.header.table = LOCAL_TABLE;
    let exceptions = routed.iter().map(|routed| {
        let (selector, length) = match routed {
            Routed::From(device) => (RuleAttribute::Iifname((*device).to_owned()), 0),
            Routed::To(subnet) => (RuleAttribute::Destination(subnet.network()), subnet.prefix_len()),
        };
        let mut exception = rule(RuleAction::Goto, &[selector, RuleAttribute::Goto(MAIN_PRIORITY)]);
        exception.header.dst_len = length;
        exception
    });
    let mut others = rule(RuleAction::Blackhole, &[RuleAttribute::Iifname("lo".to_owned())]);
    others.header.flags = RuleFlags::Invert;
    [local].into_iter().chain(exceptions).chain([others]).collect()
}

/// All rules of a family. A kernel without policy routing has none.
fn list(family: Family) -> io::Result<Vec<RuleMessage>> {
    let replies = match request_over(NETLINK_ROUTE, &RouteNetlinkMessage::GetRule(empty(family)), NLM_F_DUMP)
    {
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::OPNOTSUPP | Errno::AFNOSUPPORT)) => {
            Vec::new()
        }
        result => result?,
    };
    let rule = |reply| if let RouteNetlinkMessage::NewRule(rule) = reply { Some(rule) } else { None };
    Ok(replies.into_iter().filter_map(rule).collect())
}

fn empty(family: Family) -> RuleMessage {
    let mut rule = RuleMessage::default();
    rule.header.family = if family == Family::V4 { AddressFamily::Inet } else { AddressFamily::Inet6 };
    rule
}

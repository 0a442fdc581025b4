//! Network policy: judges a connection or a single packet by the rules of a port.
//!
//! Packets are judged as they are between the two ports: after the sender's NAT, and before the receiver's. So the rules
//! see a service's backend, not its VIP. `conntrack::policy` keeps the verdict of each connection.

use core::ffi::c_void;

use aya_ebpf::{helpers::bpf_loop, maps::lpm_trie::Key};
use overlay_common::{
    DropReason, Ip16,
    map::{Event, Port},
    policy::{MAX_LIST_RULES, PeerKey, Rule, RuleKey, Service},
};

use crate::{
    events, helpers, maps,
    stage::{Outcome, Skb},
};

/// The rules allow it.
pub(crate) const ALLOWED: Outcome = -30;
/// The rules deny it.
pub(crate) const DENIED: Outcome = -31;
/// The rules allow it, but those in audit mode would not.
pub(crate) const AUDITED: Outcome = -32;

/// The input and state of a rule lookup. It is in the `Context`, because multicast replication also looks up rules and
/// has little stack left.
#[repr(C)]
pub(crate) struct Query {
    /// The address of the endpoint's peer; zero if the frame is not IP.
    pub(crate) peer: Ip16,
    /// The next rule.
    at: RuleKey,
    /// The counter of the rule that decided.
    pub(crate) counter: u64,
    lookup: Key<PeerKey>,
    pub(crate) service: Service,
    /// The action of the rule that decided.
    action: u8,
    /// For a multicast frame: `Query::JUDGED`, `EXEMPT` or `UNPARSED`.
    pub(crate) copies: u8,
}

impl Query {
    /// The rules decide about each copy.
    pub(crate) const JUDGED: u8 = 0;
    /// The frame is ARP or neighbour discovery, or comes from this node.
    pub(crate) const EXEMPT: u8 = 1;
    /// Endpoints with ingress rules get no copy.
    pub(crate) const UNPARSED: u8 = 2;
}

/// Checks that a port may get a copy of the multicast frame that `conntrack::policy::describe` has seen, and reports the
/// verdict as that of a connection.
#[inline(always)]
pub(crate) fn check_copy(skb: Skb, vni: u32, ifindex: u32) -> Result<(), DropReason> {
    let port = maps::port(ifindex)?;
    let (has_rules, is_recorded) = (port.policy.ingress != 0, port.flags & Port::RECORD != 0);
    if !has_rules && !is_recorded {
        return Ok(());
    }
    let query = &mut maps::context()?.query;
    query.counter = 0;
    let verdict = match query.copies {
        Query::JUDGED => judge(ifindex.into(), 1, 1),
        Query::EXEMPT => return Ok(()),
        _ if has_rules => DENIED,
        _ => return Ok(()),
    };
    let flag = match verdict {
        ALLOWED if !is_recorded => return Ok(()),
        ALLOWED => 0,
        AUDITED => Event::AUDITED,
        _ => Event::DROPPED,
    };
    // With the VNI, a busy group has another rate limit than the port's connections.
    let event = Event::POLICY | Event::INGRESS | DropReason::PolicyIngress as u32 | flag;
    events::report(skb, event.into(), vni.into(), ifindex.into());
    if flag == Event::DROPPED { Err(DropReason::PolicyIngress) } else { Ok(()) }
}

/// Judges `Context::query` by a list of a port. `is_new`: an audited denial has not been counted yet.
#[unsafe(export_name = "policy_judge")]
#[inline(never)]
pub(crate) extern "C" fn judge(ifindex: u64, is_ingress: u64, is_new: u64) -> Outcome {
    walk(ifindex as u32, is_ingress != 0, is_new != 0).unwrap_or_else(|reason| reason as Outcome)
}

#[inline(always)]
fn walk(ifindex: u32, is_ingress: bool, is_new: bool) -> Result<Outcome, DropReason> {
    // The agent may replace the list during a walk, and delete its rules.
    for _ in 0..2 {
        let list = maps::port(ifindex)?.policy.get(is_ingress);
        if list == 0 {
            return Ok(ALLOWED);
        }
        let query = &mut maps::context()?.query;
        (query.at.list, query.at.index, query.action, query.counter) = (list, helpers::zero(), Rule::DENY, 0);
        // SAFETY: the callback takes an index, and needs no context.
        unsafe { bpf_loop(MAX_LIST_RULES, step as *mut c_void, core::ptr::null_mut(), 0) };
        let query = &maps::context()?.query;
        if maps::port(ifindex)?.policy.get(is_ingress) == query.at.list {
            if query.action == Rule::DENY || query.action == Rule::AUDIT && is_new {
                maps::count_hit(&query.counter);
            }
            return Ok(match query.action {
                Rule::DENY => DENIED,
                Rule::AUDIT => AUDITED,
                _ => ALLOWED,
            });
        }
    }
    Ok(DENIED)
}

/// The `bpf_loop` callback, which tries the next rule. Returns 1 once a rule has decided.
extern "C" fn step(_iteration: u64, _context: *mut c_void) -> u64 {
    let Ok(context) = maps::context() else { return 1 };
    let query = &mut context.query;
    let Some(rule) = maps::rule(&query.at) else { return 1 };
    query.at.index += 1;
    if !rule.covers(query.service) {
        return 0;
    }
    if rule.peers != 0 {
        (query.lookup.prefix_len, query.lookup.data) =
            (PeerKey::HOST_PREFIX, PeerKey::new(rule.peers, query.peer));
        if query.peer == Ip16::ZERO || !maps::is_peer(&query.lookup) {
            return 0;
        }
    }
    (query.action, query.counter, query.at.index) = (rule.action, rule.counter, rule.then.into());
    u64::from(rule.then == 0)
}

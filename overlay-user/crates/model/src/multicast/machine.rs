//! The snooping state machine: sends queries and reports, and expires memberships.
//!
//! Memberships age by query rounds, not by the clock. So none expires during a time when no query could be sent: while
//! this agent is stalled, or while the agent of the member's node is down. Nor does one expire in a container that
//! never replies to queries, whose firewall probably drops them: that ends with a leave message, or with the port.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::IpAddr,
    time::{Duration, Instant},
};

use overlay_common::{MacAddr, Vni};

use super::{
    groups::{Groups, is_learned},
    message::{self, Message, Record},
};
use crate::tables::{Ifindex, Listener};

#[cfg(test)]
mod tests;

/// The interval at which to call `Machine::tick`.
pub const TICK: Duration = Duration::from_secs(1);
/// The time between rounds (`Query Interval`, RFC 3376 section 8.2).
const QUERY_INTERVAL: Duration = Duration::from_secs(125);
/// A membership expires after this many rounds without a report (`Robustness Variable`, section 8.1).
const MAX_MISSED_ROUNDS: u32 = 2;
/// All reports of one round arrive within this time.
const REPORT_WINDOW: Duration = Duration::from_secs(10);
/// How long after a leave other members behind the same port may still report (`Last Member Query Time`, section 8.10).
const LAST_MEMBER_QUERY_TIME: Duration = Duration::from_secs(2);
/// Maximum number of group-specific queries per message. A listener that leaves more groups gets a general query.
const MAX_GROUP_QUERIES: usize = 8;
/// How many times a change is reported, since a frame may be lost (`Robustness Variable`).
const CHANGE_REPORTS: u8 = 2;
/// How many times a new peer gets a query and a report. It may learn of this node later than we learn of it.
const STARTUP_QUERIES: u8 = 4;

/// The members of a network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// The local container ports.
    pub ports: BTreeSet<Ifindex>,
    /// The remote VTEPs, and whether each is a node, which reports on behalf of its containers.
    pub vteps: BTreeMap<IpAddr, bool>,
}

impl Members {
    /// Whether a listener is a member.
    pub fn contains(&self, listener: Listener) -> bool {
        match listener {
            Listener::Port(port) => self.ports.contains(&port),
            Listener::Vtep(vtep) => self.vteps.contains_key(&vtep),
        }
    }
}

/// A frame to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    /// The network.
    pub vni: Vni,
    /// The recipient.
    pub to: Listener,
    /// The frame.
    pub frame: Vec<u8>,
}

/// A remote VTEP in a network.
#[derive(Clone, Copy, Debug)]
struct Peer {
    is_node: bool,
    /// The number of rounds in which it has reported its memberships.
    round: u32,
    /// When the last of those rounds began.
    last_report: Option<Instant>,
    /// How many more times to send it a query and a full report.
    pending_syncs: u8,
    /// Whether it has sent a query that we must answer.
    queried: bool,
    /// Whether it is due an extra query.
    needs_query: bool,
}

#[derive(Debug, Default)]
struct Network {
    groups: Groups,
    peers: BTreeMap<IpAddr, Peer>,
    ports: BTreeSet<Ifindex>,
    /// The ports that are due a general query.
    pending_queries: BTreeSet<Ifindex>,
    /// The ports that have replied to a query in this round, each with whether that was by IGMP rather than MLD.
    replied: BTreeSet<(Ifindex, bool)>,
    /// The number of query rounds so far.
    round: u32,
    /// The groups that gained their first or lost their last local member, and how many more times to report that.
    changed: BTreeMap<IpAddr, u8>,
}

/// The snooping state of all networks with local containers.
#[derive(Debug, Default)]
pub struct Machine {
    /// The source MAC address of its frames.
    mac: MacAddr,
    networks: BTreeMap<Vni, Network>,
    next_round: Option<Instant>,
    outgoing: Vec<Outgoing>,
    /// Whether a tick has passed since the last call of `outgoing`, so that retransmissions are due.
    retransmit: bool,
    /// Whether reports may have been lost since the last extra query, and when that was sent.
    has_lost_reports: bool,
    last_extra_query: Option<Instant>,
}

impl Machine {
    /// Creates an empty state.
    pub fn new(mac: MacAddr) -> Self {
        Self { mac, ..Self::default() }
    }

    /// Sets the members of the networks with local containers. Returns whether any listener was removed.
    pub fn set_members(&mut self, networks: &BTreeMap<Vni, Members>) -> bool {
        let before = self.networks.len();
        self.networks.retain(|vni, _| networks.contains_key(vni));
        let mut has_lost = self.networks.len() != before;
        for (vni, members) in networks {
            has_lost |= self.networks.entry(*vni).or_default().set_members(members);
        }
        has_lost
    }

    /// Restores the memberships that a previous agent learned.
    pub fn restore(&mut self, entries: impl Iterator<Item = (Vni, IpAddr, Listener)>) {
        for (vni, group, listener) in entries {
            if let Some(network) = self.networks.get_mut(&vni).filter(|network| network.contains(listener)) {
                network.groups.join(group, listener, network.round_of(listener));
            }
        }
    }

    /// Processes a received message. Returns whether the listeners changed.
    pub fn receive(&mut self, now: Instant, vni: Vni, from: Listener, message: &Message) -> bool {
        let Some(network) = self.networks.get_mut(&vni).filter(|network| network.contains(from)) else {
            return false;
        };
        match message {
            Message::Query => {
                if let Listener::Vtep(vtep) = from
                    && let Some(peer) = network.peers.get_mut(&vtep)
                {
                    peer.queried = true;
                }
                false
            }
            Message::Report(records) => {
                if records.iter().all(|(_, record)| *record == Record::Member) {
                    network.begin_round(from, now);
                    if let Listener::Port(port) = from {
                        network.replied.extend(records.iter().map(|(group, _)| (port, group.is_ipv4())));
                    }
                }
                let (mut listeners_changed, mut to_query) = (false, Vec::new());
                for (group, record) in records.iter().filter(|(group, _)| is_learned(*group)) {
                    let (changed, needs_query) = network.apply_record(now, from, *group, *record);
                    listeners_changed |= changed;
                    to_query.extend(needs_query.then_some(Some(*group)));
                }
                if to_query.len() > MAX_GROUP_QUERIES {
                    to_query = vec![None];
                }
                let frames = to_query.into_iter().flat_map(|group| message::queries(self.mac, group));
                self.outgoing.extend(frames.map(|frame| Outgoing { vni, to: from, frame }));
                listeners_changed
            }
        }
    }

    /// Schedules an extra query to all members, because reports may have been lost.
    pub const fn query_again(&mut self) {
        self.has_lost_reports = true;
    }

    /// Runs the timers. Returns whether the listeners changed.
    pub fn tick(&mut self, now: Instant) -> bool {
        self.retransmit = true;
        let is_round = self.next_round.is_none_or(|next| next <= now);
        if is_round {
            self.next_round = Some(now + QUERY_INTERVAL);
        }
        let is_extra_query = self.has_lost_reports
            && self.last_extra_query.is_none_or(|last| now.duration_since(last) >= REPORT_WINDOW);
        if is_extra_query {
            (self.has_lost_reports, self.last_extra_query) = (false, Some(now));
        }
        let mut listeners_changed = false;
        for network in self.networks.values_mut() {
            if is_extra_query {
                network.query_again(now);
            }
            listeners_changed |= network.expire(now);
            if is_round {
                listeners_changed |= network.next_round();
            }
        }
        listeners_changed
    }

    /// Takes the frames that are due.
    pub fn outgoing(&mut self) -> Vec<Outgoing> {
        let (mut outgoing, retransmit) = (mem::take(&mut self.outgoing), mem::take(&mut self.retransmit));
        for (vni, network) in &mut self.networks {
            let send = |(to, frame)| Outgoing { vni: *vni, to, frame };
            outgoing.extend(network.outgoing(self.mac, retransmit).into_iter().map(send));
        }
        outgoing
    }

    /// All memberships.
    pub fn listeners(&self) -> impl Iterator<Item = (Vni, IpAddr, Listener)> {
        self.networks.iter().flat_map(|(vni, network)| {
            network.groups.iter().map(move |(group, listener)| (*vni, group, listener))
        })
    }

    /// The listeners that exceeded their group limit.
    pub fn over_limit(&self) -> impl Iterator<Item = (Vni, Listener)> {
        self.networks.iter().flat_map(|(vni, network)| {
            network.groups.over_limit.iter().map(move |listener| (*vni, *listener))
        })
    }
}

impl Network {
    fn set_members(&mut self, members: &Members) -> bool {
        self.pending_queries.extend(members.ports.difference(&self.ports));
        self.pending_queries.retain(|port| members.ports.contains(port));
        self.ports.clone_from(&members.ports);
        self.peers.retain(|vtep, _| members.vteps.contains_key(vtep));
        for (vtep, is_node) in &members.vteps {
            let new = Peer {
                is_node: *is_node,
                round: 0,
                last_report: None,
                pending_syncs: STARTUP_QUERIES,
                queried: false,
                needs_query: false,
            };
            self.peers.entry(*vtep).or_insert(new).is_node = *is_node;
        }
        let (ports, peers) = (&self.ports, &self.peers);
        let gone = self.groups.remove_if(|_, listener, _| match listener {
            Listener::Port(port) => !ports.contains(&port),
            Listener::Vtep(vtep) => !peers.contains_key(&vtep),
        });
        self.record_removals(&gone)
    }

    /// Whether a listener is a member of the network.
    fn contains(&self, listener: Listener) -> bool {
        match listener {
            Listener::Port(port) => self.ports.contains(&port),
            Listener::Vtep(vtep) => self.peers.contains_key(&vtep),
        }
    }

    /// The peer, if the listener is a node that reports on behalf of its containers.
    fn node(&self, listener: Listener) -> Option<&Peer> {
        let Listener::Vtep(vtep) = listener else { return None };
        self.peers.get(&vtep).filter(|peer| peer.is_node)
    }

    /// The round counter that ages a listener's memberships. Each remote node has its own, because it sends unsolicited
    /// reports.
    fn round_of(&self, listener: Listener) -> u32 {
        self.node(listener).map_or(self.round, |node| node.round)
    }

    /// Records the start of a node's full report. That may take several messages, which count as one round.
    fn begin_round(&mut self, listener: Listener, now: Instant) {
        if let Listener::Vtep(vtep) = listener
            && let Some(peer) = self.peers.get_mut(&vtep)
            && peer.last_report.is_none_or(|last_report| now.duration_since(last_report) > REPORT_WINDOW)
        {
            (peer.round, peer.last_report) = (peer.round + 1, Some(now));
        }
    }

    /// Applies one group record. Returns whether the group's listeners changed, and whether to query for other members
    /// behind the same port or VTEP.
    fn apply_record(
        &mut self,
        now: Instant,
        listener: Listener,
        group: IpAddr,
        record: Record,
    ) -> (bool, bool) {
        match record {
            Record::Member | Record::Join => {
                let was_local = self.groups.is_local(group);
                let is_new = self.groups.join(group, listener, self.round_of(listener));
                if was_local != self.groups.is_local(group) {
                    self.changed.insert(group, CHANGE_REPORTS);
                }
                (is_new, false)
            }
            // A node has already queried its own containers.
            Record::Leave if self.node(listener).is_some() => (self.groups.leave(group, listener), false),
            Record::Leave | Record::BlockSources => {
                (false, self.groups.schedule_expiry(group, listener, now + LAST_MEMBER_QUERY_TIME))
            }
        }
    }

    /// Schedules leave reports for groups that lost their last local member. Returns whether any membership was
    /// removed.
    fn record_removals(&mut self, gone: &[(IpAddr, Listener)]) -> bool {
        let local = gone.iter().filter(|(_, listener)| matches!(listener, Listener::Port(_)));
        for (group, _) in local.filter(|(group, _)| !self.groups.is_local(*group)) {
            self.changed.insert(*group, CHANGE_REPORTS);
        }
        !gone.is_empty()
    }

    fn expire(&mut self, now: Instant) -> bool {
        let gone = self
            .groups
            .remove_if(|_, _, membership| membership.expires.is_some_and(|expires| expires <= now));
        self.record_removals(&gone)
    }

    /// Expires the memberships that were not reported in the last rounds, and starts the next round.
    fn next_round(&mut self) -> bool {
        let (round, peers, replied) = (self.round, &self.peers, mem::take(&mut self.replied));
        let gone = self.groups.remove_if(|group, listener, membership| {
            let node = match listener {
                Listener::Port(port) if !replied.contains(&(port, group.is_ipv4())) => return false,
                Listener::Port(_) => None,
                Listener::Vtep(vtep) => peers.get(&vtep).filter(|peer| peer.is_node),
            };
            node.map_or(round, |node| node.round).saturating_sub(membership.round) >= MAX_MISSED_ROUNDS
        });
        self.groups.over_limit.clear();
        self.round += 1;
        self.pending_queries.clone_from(&self.ports);
        for peer in self.peers.values_mut() {
            peer.pending_syncs = peer.pending_syncs.max(1);
        }
        self.record_removals(&gone)
    }

    fn query_again(&mut self, now: Instant) {
        self.pending_queries.clone_from(&self.ports);
        for peer in self.peers.values_mut() {
            // The reply starts no round: a part of it may be lost too.
            (peer.needs_query, peer.last_report) = (true, peer.last_report.and(Some(now)));
        }
    }

    /// The frames that are due. Retransmissions are included only if `retransmit` is set.
    fn outgoing(&mut self, mac: MacAddr, retransmit: bool) -> Vec<(Listener, Vec<u8>)> {
        let mut outgoing = Vec::new();
        let mut send = |to: Listener, frames: &[Vec<u8>]| {
            outgoing.extend(frames.iter().map(|frame| (to, frame.clone())));
        };
        let queries = message::queries(mac, None);
        for port in mem::take(&mut self.pending_queries) {
            send(Listener::Port(port), &queries);
        }
        let changed = self.changed.iter_mut().filter(|(_, left)| retransmit || **left == CHANGE_REPORTS);
        let records = changed.map(|(group, left)| {
            *left -= 1;
            (*group, self.groups.is_local(*group))
        });
        let changes = message::change_reports(mac, records);
        self.changed.retain(|_, left| *left > 0);
        let mut all = None;
        for (vtep, peer) in &mut self.peers {
            let (to, sync_due) = (Listener::Vtep(*vtep), retransmit && peer.pending_syncs > 0);
            // A node that has reported once keeps reporting without queries.
            if sync_due && !peer.is_node {
                send(to, &message::advertisements(mac));
            }
            if mem::take(&mut peer.needs_query) || sync_due && !(peer.is_node && peer.last_report.is_some()) {
                send(to, &queries);
            }
            if mem::take(&mut peer.queried) || sync_due {
                send(to, all.get_or_insert_with(|| message::full_reports(mac, self.groups.local())));
            }
            send(to, &changes);
            peer.pending_syncs -= u8::from(sync_due);
        }
        outgoing
    }
}

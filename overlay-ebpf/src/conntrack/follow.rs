//! Finds a packet's connection and updates its state.

use overlay_common::{
    DropReason,
    conntrack::{FRAGMENT_TIMEOUT, Progress, Segment},
    copy,
    header::protocol,
    map::{Connection, ConnectionKey, ConntrackConfig},
    tcp,
};

use super::Tracking;
use crate::{
    maps::{self, Stored},
    stage::{self, Outcome},
};

/// `Tracking::connection` has the packet's translation.
pub(super) const TRACKED: Outcome = -1;
/// The packet has no connection, and may open one.
pub(super) const UNKNOWN: Outcome = -2;
/// The packet has no connection and opens none.
pub(super) const UNRELATED: Outcome = -3;
/// The packet has a connection, if its backend still serves.
pub(super) const RECHECK: Outcome = -4;

/// The outcomes of `find` that `follow` completes.
const PROMOTE: Outcome = -5;
const DEMOTE: Outcome = -6;
const CLASH: Outcome = -7;

/// Follows the packet with the key in `Tracking`. `is_rechecked`: its backend is known to serve.
#[inline(always)]
pub(super) fn follow(is_rechecked: u64) -> Outcome {
    match find(is_rechecked) {
        step @ CLASH..=PROMOTE => relocate(step),
        outcome => outcome,
    }
}

#[unsafe(export_name = "conntrack_find")]
#[inline(never)]
extern "C" fn find(is_rechecked: u64) -> Outcome {
    stage::run_without_packet(|context| {
        let tracking = &mut context.tracking;
        if tracking.headers.is_later_fragment() {
            return Ok(tracking.follow_fragment());
        }
        let config = maps::conntrack_config()?;
        let outcome = tracking.follow_connection(config, is_rechecked != 0)?;
        // It may answer a reply that was not translated because its connection is not copied yet.
        if outcome == UNKNOWN
            && tracking.headers.flags & tcp::RST != 0
            && config.generation & ConntrackConfig::INCOMPLETE != 0
        {
            return Err(DropReason::UnknownReset);
        }
        tracking.record_fragment(!matches!(outcome, UNKNOWN | RECHECK));
        Ok(if outcome == UNKNOWN && tracking.headers.is_error() { UNRELATED } else { outcome })
    })
}

#[unsafe(export_name = "conntrack_relocate")]
#[inline(never)]
extern "C" fn relocate(step: Outcome) -> Outcome {
    stage::run_without_packet(|context| {
        let Tracking { packet, holder, now, .. } = &mut context.tracking;
        match step {
            PROMOTE => packet.promote()?,
            DEMOTE => packet.demote(),
            _ => {
                // The packet is still translated: the client then resets the attempt and at once sends its SYN again.
                // Both get another source port, so the RST does not reach the backend's socket.
                let (reply, original) = packet.both();
                let reserved = holder.both().0;
                copy(&mut reserved.key, &reply.key);
                let flags = Connection::RESERVATION | reply.entry.flags & Connection::EXTERNAL;
                reserved.entry.set_identity(&reply.key, &reply.entry.mac, flags, *now);
                reserved.store();
                original.delete();
            }
        }
        Ok(TRACKED)
    })
}

impl Tracking {
    #[inline(always)]
    fn follow_connection(
        &mut self,
        config: &ConntrackConfig,
        is_rechecked: bool,
    ) -> Result<Outcome, DropReason> {
        let found = self.packet.both().0.load(self.has_external);
        self.has_entry = found.is_some();
        let Some(mut stored) = found else { return Ok(UNKNOWN) };
        let (this, flags) = (self.packet.this(), self.headers.flags);
        let (is_reply, protocol) = (self.packet.is_reply(), this.key.protocol);
        if this.entry.has(Connection::RESERVATION) || is_reply && tcp::is_syn(flags) {
            return Ok(UNKNOWN);
        }
        if this.entry.has(Connection::ALIAS) {
            // Netfilter may hold the packet until its other fragments arrive.
            let is_fresh = this.entry.progress.idle(self.now) <= FRAGMENT_TIMEOUT && !tcp::is_syn(flags);
            return Ok(if is_fresh && self.packet.load_twin(true).is_some() { TRACKED } else { UNKNOWN });
        }
        // An assured connection that stays open needs no look at its reply entry.
        if is_reply
            || !this.is_assured
            || flags & (tcp::FIN | tcp::RST) != 0
            || this.entry.progress.is_closing()
        {
            let Some(twin) = self.packet.load_twin(self.has_external) else { return Ok(UNKNOWN) };
            if is_reply {
                stored = twin;
            }
        }
        let original = &self.packet.ordered().0.entry;
        if original.is_expired(protocol, &config.timeouts, self.now) {
            return Ok(UNKNOWN);
        }
        if self.headers.is_error() {
            return Ok(TRACKED);
        }
        if tcp::is_syn(flags) && original.progress.is_closing() {
            return Ok(UNKNOWN);
        }
        let is_due = if protocol == protocol::TCP {
            tcp::is_syn(flags) && original.progress.may_reopen(self.now)
        } else {
            original.generation != config.generation
        };
        if is_due && !is_reply && !is_rechecked && original.has(Connection::SERVICE) {
            return Ok(RECHECK);
        }
        self.advance(stored, config, Segment { protocol, flags, is_reply }, is_rechecked)
    }

    /// Updates the state of the connection whose original entry is `stored`.
    #[inline(always)]
    fn advance(
        &mut self,
        stored: Stored,
        config: &ConntrackConfig,
        segment: Segment,
        is_rechecked: bool,
    ) -> Result<Outcome, DropReason> {
        let original = self.packet.ordered().0;
        let entry = &mut original.entry;
        let (before, is_tcp) = (entry.progress, segment.protocol == protocol::TCP);
        let is_picked_up = entry.has(Connection::PICKED_UP);
        // A reply to a SYN that neither accepts nor refuses it comes from a socket that has this tuple already: an
        // untracked connection of the same client, or one in TIME-WAIT.
        if is_tcp
            && segment.is_reply
            && before.state == Progress::NEW
            && segment.flags & (tcp::SYN | tcp::RST) == 0
            && !entry.has(Connection::PICKED_UP | Connection::RETURN_PATH | Connection::HAIRPIN)
        {
            return Ok(CLASH);
        }
        entry.progress.advance(segment, is_picked_up, self.now);
        if is_rechecked {
            entry.generation = self.generation;
        }
        match (original.is_assured, entry.progress.state == Progress::ESTABLISHED) {
            (true, false) => return Ok(DEMOTE),
            // Only the agent removes other flows, so they take at most half of the table, and otherwise stay in the
            // LRU map.
            (false, true) => match maps::reached_limit(config, entry, !is_tcp) {
                None => return Ok(PROMOTE),
                Some(limit) if is_tcp => return Err(maps::refuse(limit)),
                Some(_) => {}
            },
            _ => {}
        }
        stored.update(entry.id, before, entry.progress, is_rechecked.then_some(entry.generation));
        Ok(TRACKED)
    }

    /// Finds the translation of the first fragment of this datagram.
    #[inline(always)]
    fn follow_fragment(&mut self) -> Outcome {
        let this = self.packet.both().0;
        let is_known = maps::fragment(&this.key, &mut this.entry);
        if is_known && this.entry.progress.idle(self.now) <= FRAGMENT_TIMEOUT { TRACKED } else { UNRELATED }
    }

    /// If the packet is a first fragment, makes the later ones follow it. An untracked one deletes the entry of any
    /// earlier datagram with the same ID.
    #[inline(always)]
    pub(super) fn record_fragment(&mut self, is_tracked: bool) {
        if !self.headers.is_first_fragment() {
            return;
        }
        let (this, datagram) = (self.packet.this(), self.holder.both().0);
        copy::<ConnectionKey>(&mut datagram.key, &this.key);
        self.headers.set_datagram(&mut datagram.key);
        copy(&mut datagram.entry, &this.entry);
        datagram.entry.progress.seen = self.now;
        maps::set_fragment(&datagram.key, is_tracked.then_some(&datagram.entry));
    }
}

//! Finds a packet's connection and updates its state.

use overlay_common::{
    DropReason,
    conntrack::{FRAGMENT_TIMEOUT, Progress, Segment},
    copy,
    header::protocol,
    map::{Connection, ConntrackConfig},
    tcp,
};

use crate::{
    context::{ContextCell, Tracking},
    features::fast_path,
    helpers::merge_paths,
    maps::{self, Placement, Room, Stored},
    stage::{stage, stage_enum},
};

/// What the table has for a packet.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Found {
    /// `Tracking::connection` has its translation.
    Tracked,
    /// It has no connection, and may open one.
    Unknown,
    /// It has no connection and opens none.
    Unrelated,
    /// It has a connection, if its backend still serves.
    Stale,
}

/// Whether the backend of a `Found::Stale` connection is known to serve.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Recheck {
    Pending,
    Passed,
}

stage_enum!(
    /// A `Found`, or the `Move` that a tracked connection needs first.
    enum Lookup {
        Tracked,
        Unknown,
        Unrelated,
        Stale,
        Promote,
        Demote,
        Clash,
        Reverse,
    }
);

stage_enum!(
    /// A change of the maps that hold a connection's entries.
    enum Move {
        /// It is now established.
        Promote,
        /// It has ended, or has no room.
        Demote,
        /// The backend has its tuple already, which is therefore reserved.
        Clash,
        /// The backend connects to the client with its tuple, which ends it if it has closed.
        Reverse,
    }
);

/// Follows the packet with the key in `Tracking`.
#[inline(always)]
pub(super) fn follow(cx: &mut ContextCell, recheck: Recheck) -> Result<Found, DropReason> {
    let step = match find(cx, recheck == Recheck::Passed)? {
        Lookup::Tracked => return Ok(Found::Tracked),
        Lookup::Unknown => return Ok(Found::Unknown),
        Lookup::Unrelated => return Ok(Found::Unrelated),
        Lookup::Stale => return Ok(Found::Stale),
        Lookup::Promote => Move::Promote,
        Lookup::Demote => Move::Demote,
        Lookup::Clash => Move::Clash,
        Lookup::Reverse => Move::Reverse,
    };
    relocate(cx, step).map(|()| if step == Move::Reverse { Found::Unknown } else { Found::Tracked })
}

stage!(
    #[symbol(conntrack_find)]
    fn find(cx: &mut ContextCell, is_rechecked: bool) -> Result<Lookup, DropReason> {
        let tracking = &mut cx.get()?.tracking;
        if tracking.headers.is_later_fragment() {
            return Ok(tracking.follow_fragment());
        }
        let config = maps::conntrack_config()?;
        let outcome = tracking.follow_connection(config, is_rechecked)?;
        // It may answer a reply that was not translated because its connection is not copied yet.
        if outcome == Lookup::Unknown
            && tracking.headers.flags & tcp::RST != 0
            && config.generation & ConntrackConfig::INCOMPLETE != 0
        {
            return Err(DropReason::UnknownReset);
        }
        tracking.record_fragment(!matches!(outcome, Lookup::Unknown | Lookup::Stale | Lookup::Reverse));
        Ok(if outcome == Lookup::Unknown && tracking.headers.is_error() {
            Lookup::Unrelated
        } else {
            outcome
        })
    }
);

stage!(
    #[symbol(conntrack_relocate)]
    fn relocate(cx: &mut ContextCell, step: Move) -> Result<(), DropReason> {
        let Tracking { packet, holder, now, .. } = &mut cx.get()?.tracking;
        match step {
            Move::Promote => packet.promote()?,
            Move::Demote => packet.demote(),
            Move::Reverse => {
                if packet.load_twin().is_some() && packet.both().1.entry.progress.is_closed() {
                    packet.both().1.delete();
                    packet.this().delete();
                }
            }
            Move::Clash => {
                // The packet is still translated: the client then resets the attempt and at once sends its SYN again.
                // Both get another source port, so the RST does not reach the backend's socket.
                let (reply, original) = packet.both();
                let reserved = holder.both().0;
                copy(&mut reserved.key, &reply.key);
                let flags = Connection::RESERVATION | reply.entry.flags & Connection::EXTERNAL;
                reserved.entry.set_identity(&reply.key, &reply.entry.mac, flags, *now);
                reserved.store();
                reply.delete_assured();
                original.delete();
            }
        }
        Ok(())
    }
);

impl Tracking {
    #[inline(always)]
    fn follow_connection(
        &mut self,
        config: &ConntrackConfig,
        is_rechecked: bool,
    ) -> Result<Lookup, DropReason> {
        let found = self.packet.both().0.load(self.has_external);
        self.has_entry = found.is_some();
        let Some(own) = found else { return Ok(Lookup::Unknown) };
        let (this, flags) = (self.packet.this(), self.headers.flags);
        let (is_reply, protocol) = (self.packet.is_reply(), this.key.protocol);
        if this.entry.has(Connection::RESERVATION) {
            return Ok(Lookup::Unknown);
        }
        if is_reply && tcp::is_syn(flags) {
            return Ok(Lookup::Reverse);
        }
        if this.entry.has(Connection::ALIAS) {
            // Netfilter may hold the packet until its other fragments arrive.
            let is_fresh = this.entry.progress.idle(self.now) <= FRAGMENT_TIMEOUT && !tcp::is_syn(flags);
            return Ok(if is_fresh && self.packet.load_twin().is_some() {
                Lookup::Tracked
            } else {
                Lookup::Unknown
            });
        }
        let mut stored = own;
        // An assured connection that stays open needs no look at its reply entry.
        if is_reply
            || !this.is_assured
            || flags & (tcp::FIN | tcp::RST) != 0
            || this.entry.progress.is_closing()
            || if protocol == protocol::TCP {
                !this.entry.sequence.is_near(&self.headers.numbers)
            } else {
                this.entry.progress.state == Progress::REPLIED
            }
        {
            let Some(twin) = self.packet.load_twin() else { return Ok(Lookup::Unknown) };
            if is_reply {
                stored = twin;
            }
        }
        if self.follow_steady(own, stored) {
            return Ok(Lookup::Tracked);
        }
        merge_paths(self);
        self.follow_change(config, own, stored, is_rechecked)
    }

    /// The packet, with its direction in the connection.
    #[inline(always)]
    fn directed_segment(&self) -> Segment {
        Segment { is_reply: self.packet.is_reply(), ..self.segment() }
    }

    /// Follows a packet that may change the state of its connection, whose original entry is `stored`.
    #[inline(always)]
    fn follow_change(
        &mut self,
        config: &ConntrackConfig,
        own: Stored,
        stored: Stored,
        is_rechecked: bool,
    ) -> Result<Lookup, DropReason> {
        let Segment { protocol, flags, is_reply } = self.directed_segment();
        let original = &self.packet.ordered().0.entry;
        if original.is_expired(protocol, &config.timeouts, self.now) {
            return Ok(Lookup::Unknown);
        }
        if self.headers.is_error() {
            return Ok(Lookup::Tracked);
        }
        // A half-closed connection still carries data, and the SYN may be a late duplicate.
        if tcp::is_syn(flags)
            && original.progress.state != Progress::ESTABLISHED
            && original.progress.is_closing()
        {
            return Ok(Lookup::Unknown);
        }
        let is_due = if protocol == protocol::TCP {
            tcp::is_syn(flags) && original.progress.may_reopen(self.now)
        } else {
            original.generation != config.generation
        };
        if is_due && !is_reply && !is_rechecked && original.has(Connection::SERVICE) {
            return Ok(Lookup::Stale);
        }
        let is_established = original.progress.state == Progress::ESTABLISHED;
        if protocol == protocol::TCP
            && !self.follow_sequence(own, is_established)
            && flags & (tcp::FIN | tcp::RST) != 0
        {
            return Ok(Lookup::Tracked);
        }
        merge_paths(self);
        self.advance(stored, is_rechecked)
    }

    /// A shortcut for most packets of an established connection, whose original entry is `stored`. Returns whether it applied.
    #[inline(always)]
    fn follow_steady(&mut self, own: Stored, stored: Stored) -> bool {
        let segment = self.directed_segment();
        let (original, is_tcp) = (self.packet.ordered().0, segment.protocol == protocol::TCP);
        let is_steady = fast_path::is_enabled()
            && original.entry.progress.is_steady(segment.flags, self.now)
            && original.is_assured
            && !self.headers.is_error()
            && (is_tcp || original.entry.generation == self.generation);
        if is_steady && is_tcp {
            stored.set_awaiting(original.entry.id, original.entry.progress.awaiting_after(segment));
            self.follow_sequence(own, true);
        }
        is_steady
    }

    /// Records a segment's numbers in its `own` entry, and returns whether its receiver may accept it.
    #[inline(always)]
    fn follow_sequence(&mut self, own: Stored, is_established: bool) -> bool {
        let ((this, twin), headers) = (self.packet.both(), &self.headers);
        let sequence = &mut this.entry.sequence;
        let fits = if is_established {
            sequence.advance(&twin.entry.sequence, &headers.numbers, headers.flags)
        } else {
            sequence.adopt(&headers.numbers);
            true
        };
        own.set_sequence(&this.entry);
        fits
    }

    /// Updates the state of the connection whose original entry is `stored`.
    #[inline(always)]
    fn advance(&mut self, stored: Stored, is_rechecked: bool) -> Result<Lookup, DropReason> {
        let segment = self.directed_segment();
        let original = self.packet.ordered().0;
        let entry = &mut original.entry;
        let (before, is_tcp) = (entry.progress, segment.protocol == protocol::TCP);
        copy(&mut self.before, &entry.progress);
        // A reply to a SYN that neither accepts nor refuses it comes from a socket that has this tuple already: an
        // untracked connection of the same client, or one in TIME-WAIT.
        if is_tcp
            && segment.is_reply
            && before.state == Progress::NEW
            && segment.flags & (tcp::SYN | tcp::RST) == 0
            && !entry.has(Connection::PICKED_UP | Connection::RETURN_PATH | Connection::HAIRPIN)
        {
            return Ok(Lookup::Clash);
        }
        entry.progress.infer_reply(segment, self.generation);
        entry.progress.advance(segment, entry.needs_only_reply(&original.key), self.now);
        if is_rechecked {
            entry.generation = self.generation;
        }
        merge_paths(self);
        self.save(stored, is_rechecked)
    }

    /// Writes the new state to the original entry, unless the connection must move to another map.
    #[inline(always)]
    fn save(&mut self, stored: Stored, is_rechecked: bool) -> Result<Lookup, DropReason> {
        let original = self.packet.ordered().0;
        match original.place(self.before, self.headers.flags) {
            Placement::Unchanged => {}
            Placement::Ended => return Ok(Lookup::Demote),
            Placement::Established => {
                let is_tcp = original.key.protocol == protocol::TCP;
                let room = if is_tcp { Room::Whole } else { Room::Half };
                match (
                    maps::check_room(original.key.ifindex, original.entry.flags, room),
                    original.is_assured,
                ) {
                    (Ok(()), false) => return Ok(Lookup::Promote),
                    (Err(reason), _) if is_tcp => return Err(reason),
                    // Without room, other flows than TCP work from the LRU map.
                    (Err(_), true) => return Ok(Lookup::Demote),
                    _ => {}
                }
            }
        }
        let entry = &original.entry;
        stored.update(entry.id, self.before, entry.progress, is_rechecked.then_some(entry.generation));
        original.share_fin(stored, self.headers.flags);
        Ok(Lookup::Tracked)
    }

    /// Finds the translation of the first fragment of this datagram.
    #[inline(always)]
    fn follow_fragment(&mut self) -> Lookup {
        let this = self.packet.both().0;
        let is_known = maps::fragment(&this.key, &mut this.entry);
        if is_known && this.entry.progress.idle(self.now) <= FRAGMENT_TIMEOUT {
            Lookup::Tracked
        } else {
            Lookup::Unrelated
        }
    }
}

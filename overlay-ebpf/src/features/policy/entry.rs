//! Finds, updates and creates the entry that holds a connection's verdict.

use overlay_common::{
    DropReason, Ip16,
    conntrack::{FRAGMENT_TIMEOUT, Progress, Segment},
    header::protocol,
    map::{Connection, ConnectionKey, Port},
    policy::Service,
    tcp,
};

use super::progress::advanced;
use crate::{
    context::{Query, Tracking},
    maps::{self, Added, Network, Placement, Room, Slot, Stored},
    stage::stage_enum,
};

/// The start of the default `net.ipv4.ip_local_port_range`.
pub(super) const FIRST_EPHEMERAL_PORT: u16 = 32768;

stage_enum!(
    /// How a packet relates to the known connections. Unless it is allowed, `Context::query` is ready for the rules.
    pub(super) enum Standing {
        /// Its connection is allowed, or it is exempt.
        Allowed,
        /// It belongs to no connection, and opens none.
        Single,
        /// It is the first of a connection.
        New,
        /// The endpoint opened its connection before the last change of the rules.
        OutdatedEgress,
        /// The endpoint accepted its connection before the last change of the rules.
        OutdatedIngress,
        /// The start of its connection may not have been seen. `pickup` decides.
        Unseen,
        /// The start of its connection was not seen, and the endpoint is the client.
        UnseenEgress,
        /// Likewise, but the endpoint is the server.
        UnseenIngress,
        /// Likewise, but the endpoint may be either.
        UnseenEither,
        /// Its connection is allowed, and it is the first reply: a RST or an ICMP error.
        ErrorReply,
    }
);

impl Tracking {
    /// Turns the packet's key into its connection's.
    #[inline(always)]
    pub(super) fn orient(&mut self, is_inbound: bool) {
        let key = &mut self.packet.both().0.key;
        key.direction = ConnectionKey::POLICY;
        if is_inbound {
            (key.src, key.dst) = (key.dst, key.src);
            // A later fragment has its datagram's ID there.
            if !self.headers.is_later_fragment() {
                (key.src_port, key.dst_port) = (key.dst_port, key.src_port);
            }
        }
    }

    /// What the connection is addressed to, if the endpoint is its server, or else its client.
    #[inline(always)]
    pub(super) fn service(&self, is_ingress: bool) -> Service {
        let key = self.key();
        let port = u16::from_be_bytes(if is_ingress { key.src_port } else { key.dst_port });
        Service { port, protocol: key.protocol, is_unknown: false }
    }

    /// Whether the first fragment of this datagram has passed.
    #[inline(always)]
    pub(super) fn has_first_fragment(&mut self) -> bool {
        let this = self.packet.both().0;
        maps::fragment(&this.key, &mut this.entry) && this.entry.progress.idle(self.now) <= FRAGMENT_TIMEOUT
    }

    /// A shortcut of `find_verdict` for most packets of an allowed connection. Returns whether it applied.
    #[inline(always)]
    pub(super) fn advance_steady(&self, stored: Stored, is_inbound: bool) -> bool {
        let Slot { entry, is_assured, .. } = self.packet.this();
        let is_steady = *is_assured
            && entry.generation == self.generation
            && entry.progress.is_steady(self.headers.flags, self.now);
        if is_steady {
            let segment =
                Segment { is_reply: entry.has(Connection::ACCEPTED) != is_inbound, ..self.segment() };
            stored.set_awaiting(entry.id, entry.progress.awaiting_after(segment));
        }
        is_steady
    }

    /// What to do with a packet, given the entry that its key has.
    #[inline(always)]
    pub(super) fn find_verdict(
        &mut self,
        found: Option<Stored>,
        query: &mut Query,
        is_inbound: bool,
    ) -> Result<Standing, DropReason> {
        self.has_entry = found.is_some();
        let (this, flags) = (self.packet.this(), self.headers.flags);
        let timeouts = &maps::conntrack_config()?.timeouts;
        if let Some(stored) = found.filter(|_| !this.entry.is_expired(this.key.protocol, timeouts, self.now))
        {
            let is_ingress = this.entry.has(Connection::ACCEPTED);
            let is_reply = is_ingress != is_inbound;
            if !(tcp::is_syn(flags) && (is_reply || this.entry.progress.is_closing())) {
                if this.entry.generation != self.generation && !this.entry.has(Connection::OWN_NODE) {
                    query.peer = this.key.dst;
                    query.service = self.service(is_ingress);
                    return Ok(if is_ingress { Standing::OutdatedIngress } else { Standing::OutdatedEgress });
                }
                let is_error_reply = this.entry.progress.state == Progress::NEW
                    && is_reply
                    && (flags & tcp::RST != 0 || self.headers.is_error())
                    && !this.entry.has(Connection::PICKED_UP);
                self.advance_verdict(stored, is_reply)?;
                self.record_fragment(true);
                return Ok(if is_error_reply { Standing::ErrorReply } else { Standing::Allowed });
            }
        }
        if self.headers.is_error() {
            return Ok(Standing::Single);
        }
        query.service = self.service(is_inbound);
        let may_be_older = match this.key.protocol {
            protocol::TCP => !tcp::is_syn(flags),
            protocol::UDP => {
                query.service.port >= FIRST_EPHEMERAL_PORT
                    && self.service(!is_inbound).port < FIRST_EPHEMERAL_PORT
            }
            _ => false,
        };
        Ok(if may_be_older { Standing::Unseen } else { Standing::New })
    }

    /// Updates the state of an allowed connection. If the table is full it stays in the LRU map.
    #[inline(always)]
    pub(super) fn advance_verdict(&mut self, stored: Stored, is_reply: bool) -> Result<(), DropReason> {
        if self.headers.is_error() {
            return Ok(());
        }
        let (segment, this) = (Segment { is_reply, ..self.segment() }, self.packet.both().0);
        let (before, is_outdated) = (this.entry.progress, this.entry.generation != self.generation);
        this.entry.progress = advanced(before, segment, this.entry.needs_only_reply(&this.key), self.now);
        this.entry.generation = self.generation;
        let placement = this.place(before, segment.flags);
        let fits = placement == Placement::Established && has_room(this)?;
        if placement == Placement::Ended || placement == Placement::Established && this.is_assured && !fits {
            this.demote();
        } else if this.is_assured || !fits || this.assure() != Added::Yes {
            stored.update(this.entry.id, before, this.entry.progress, is_outdated.then_some(self.generation));
            this.share_fin(stored, segment.flags);
        } else {
            this.leave_lru();
            if this.merge_from_lru() {
                this.delete_assured();
            }
        }
        Ok(())
    }

    /// Stores the entry of an allowed connection.
    #[inline(always)]
    pub(super) fn open_verdict(&mut self, is_reply: bool, mut flags: u16) -> Result<(), DropReason> {
        let (segment, this) = (Segment { is_reply, ..self.segment() }, self.packet.both().0);
        let port = maps::port(this.key.ifindex)?;
        // The agent flags the FDB entry before the port. Until then the endpoint's own packets are not seen.
        if port.flags & Port::POLICY == 0 {
            return Ok(());
        }
        if self.has_entry {
            this.delete();
        }
        flags |= Connection::POLICY;
        if flags & Connection::ACCEPTED != 0 && is_external(port, this.key.dst) {
            flags |= Connection::EXTERNAL;
        }
        this.entry.set_identity(&this.key, &this.key.via, flags, self.now);
        this.entry.set_id(&this.key);
        this.entry.progress =
            advanced(this.entry.progress, segment, flags & Connection::PICKED_UP != 0, self.now);
        this.entry.generation = self.generation;
        if this.entry.has(Connection::EXTERNAL) {
            maps::track_port(this.key.ifindex, &this.entry);
        }
        if port.flags & Port::AUDIT == 0
            && this.admit(|| this.key.protocol != protocol::TCP || has_room(this) == Ok(true))
            && this.assure() != Added::NoMemory
        {
            return Ok(());
        }
        this.enter_lru();
        if this.store() { Ok(()) } else { Err(DropReason::KernelRefused) }
    }
}

/// Whether a verdict may be assured. An audit takes no room from connections that need it, and a recording at most half.
#[inline(always)]
fn has_room(verdict: &Slot) -> Result<bool, DropReason> {
    let port = maps::port(verdict.key.ifindex)?;
    let is_recording = port.policy.ingress | port.policy.egress == 0;
    let room = if verdict.key.protocol != protocol::TCP || is_recording { Room::Half } else { Room::Whole };
    Ok(port.flags & Port::AUDIT == 0
        && maps::check_room(verdict.key.ifindex, verdict.entry.flags, room).is_ok())
}

/// Whether an address is outside the overlay, so that its connections count against the external clients' quota.
#[inline(always)]
fn is_external(port: &Port, ip: Ip16) -> bool {
    match maps::route(port.vni(), ip) {
        Some(route) => route.next.is_unicast() && route.pod_mask == 0,
        None => maps::neigh(Network::of(port), ip).is_err(),
    }
}

//! The current packet's entries in the connection table.

use overlay_common::{
    DropReason, MacAddr,
    conntrack::{Progress, Seconds, Segment},
    copy,
    map::{Connection, ConnectionKey},
};

use super::{headers::Headers, pair::Pair};
use crate::{helpers, maps};

/// The tracking state of the current packet.
#[repr(C)]
pub(crate) struct Tracking {
    /// Where the packet shows its flow.
    pub(crate) headers: Headers,
    pub(crate) now: Seconds,
    /// The state of the packet's connection before the packet.
    pub(crate) before: Progress,
    /// `ConntrackConfig::generation` when the packet arrived.
    pub(crate) generation: u32,
    /// Whether the port has had flows of external clients.
    pub(crate) has_external: bool,
    /// Whether the packet's key has an entry, which a new connection must replace.
    pub(crate) has_entry: bool,
    /// The packet's connection.
    pub(crate) packet: Pair,
    /// The connection that holds a key which a new one wants.
    pub(crate) holder: Pair,
}

impl Tracking {
    /// The packet's key.
    #[inline(always)]
    pub(crate) const fn key(&self) -> &ConnectionKey {
        &self.packet.this().key
    }

    /// The packet's entry, once it is tracked.
    #[inline(always)]
    pub(crate) const fn connection(&self) -> &Connection {
        &self.packet.this().entry
    }

    /// The packet, as the first of a connection.
    #[inline(always)]
    pub(crate) const fn segment(&self) -> Segment {
        Segment { protocol: self.key().protocol, flags: self.headers.flags, is_reply: false }
    }

    /// If the packet is a first fragment, makes the later ones follow it. An untracked one deletes the entry of any
    /// earlier datagram with the same ID.
    #[inline(always)]
    pub(crate) fn record_fragment(&mut self, is_tracked: bool) {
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

    /// The key, for XDP to write a packet's tuple to.
    #[inline(always)]
    pub(crate) const fn key_mut(&mut self) -> &mut ConnectionKey {
        &mut self.packet.both().0.key
    }

    /// Completes the state of an unfragmented TCP or UDP packet whose tuple is in the key; `flags` are those of TCP.
    #[inline(always)]
    pub(crate) fn start_in_xdp(&mut self, is_v6: bool, flags: u8) -> Result<(), DropReason> {
        self.generation = maps::conntrack_config()?.generation;
        (self.now, self.has_external) = (maps::seconds(), true);
        self.headers.set_plain(is_v6, flags);
        let key = self.key_mut();
        (key.ifindex, key.direction) = (ConnectionKey::NO_PORT, ConnectionKey::OUTBOUND);
        key.via = MacAddr::from_word(helpers::zero());
        Ok(())
    }

    /// Derives `vip_key` from the packet's key and entry.
    #[inline(always)]
    pub(crate) fn set_vip_key(&mut self) {
        let (this, key) = (self.packet.this(), &mut self.holder.both().0.key);
        copy(key, &this.key);
        copy(&mut key.dst, &this.entry.vip);
        (key.dst_port, key.ifindex) = (this.entry.vip_port, this.entry.host_port);
    }

    /// The key that the packet would have after netfilter.
    #[inline(always)]
    pub(crate) const fn vip_key(&self) -> &ConnectionKey {
        &self.holder.this().key
    }
}

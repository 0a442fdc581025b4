//! The entries of connections that bypass netfilter. XDP opens them, and both XDP and TC follow them.
//!
//! The key has the published address and port. The same flow has another key when it comes through netfilter, with the
//! VIP and the host's port: its *VIP key*. Backends are selected by that key, so both paths pick the same one.

use overlay_common::{
    DropReason, MacAddr,
    conntrack::Progress,
    copy,
    map::{Connection, ConnectionKey, Published},
};

use super::{
    Tracking,
    follow::{self, RECHECK, TRACKED, UNKNOWN},
    open, parse,
};
use crate::{
    context::Context,
    helpers, maps, service,
    stage::{self, DONE, Outcome, Skb},
};

/// The flow has a connection that came through netfilter.
const IN_NETFILTER: Outcome = -2;

/// Parses a packet in TC, and returns whether it shows its flow. A later fragment follows its first through netfilter.
#[inline(always)]
pub(crate) fn parse(skb: Skb) -> bool {
    parse::external(skb) == DONE
        && maps::context().is_ok_and(|context| !context.tracking.headers.is_later_fragment())
}

/// Finds the packet's connection and updates its state. One that has ended or lost its backend is deleted, so that it
/// cannot capture the packets of a successor that netfilter opens.
#[inline(always)]
pub(crate) fn follow() -> Result<bool, DropReason> {
    let mut outcome = stage::result(follow::follow(0))?;
    if outcome == RECHECK {
        let keeps = service::select_published(1) == service::KEEP;
        outcome = if keeps { stage::result(follow::follow(1))? } else { UNKNOWN };
    }
    if outcome == UNKNOWN {
        forget();
    }
    Ok(outcome == TRACKED)
}

/// Deletes the packet's entries, if it has any.
#[unsafe(export_name = "bypass_forget")]
#[inline(never)]
pub(crate) extern "C" fn forget() -> Outcome {
    stage::run_without_packet(|Context { tracking, .. }| {
        if tracking.has_entry {
            tracking.packet.delete(true);
            tracking.has_entry = false;
        }
        Ok(DONE)
    })
}

/// Selects a backend for the packet, and writes its original entry to `Tracking`. Returns false if the flow is
/// netfilter's or has no backend.
#[inline(always)]
pub(crate) fn prepare(published: &Published) -> Result<bool, DropReason> {
    let entry = &mut maps::context()?.tracking.packet.both().0.entry;
    copy(&mut entry.vip, &published.vip);
    (entry.host_port, entry.vip_port) = (published.host_port, published.vip_port);
    if find_vip_key() != DONE || service::select_published(0) != service::SELECTED {
        return Ok(false);
    }
    let Context { tracking, selection, .. } = maps::context()?;
    let (segment, backend) = (tracking.segment(), &selection.backend);
    let this = tracking.packet.both().0;
    let flags = Connection::SERVICE | Connection::EXTERNAL | Connection::BYPASS;
    this.is_assured = false;
    this.entry.set_identity(&this.key, &backend.mac, flags, tracking.now);
    this.entry.progress.advance(segment, false, tracking.now);
    copy(&mut this.entry.dst, &backend.ip);
    (this.entry.dst_port, this.entry.generation) = (backend.port, tracking.generation);
    Ok(true)
}

/// Stores the connection that `prepare` has described, and returns whether it has entries.
#[inline(always)]
pub(crate) fn open() -> Result<bool, DropReason> {
    Ok(stage::result(open::allocate())? == TRACKED)
}

/// Lets netfilter carry this packet of a connection: when it reaches the host's port, it is translated like the others.
#[inline(always)]
pub(crate) fn add_alias() {
    // Otherwise the client uses the same source port for another published port, and netfilter changes it.
    if find_vip_key() == DONE {
        store_alias();
    }
}

/// Looks up the VIP key. Returns `DONE` or `IN_NETFILTER`.
#[unsafe(export_name = "bypass_find_vip_key")]
#[inline(never)]
extern "C" fn find_vip_key() -> Outcome {
    stage::run_without_packet(|Context { tracking, .. }| {
        let timeouts = &maps::conntrack_config()?.timeouts;
        tracking.set_vip_key();
        let held = tracking.holder.both().0;
        let is_held = held.load(true).is_some()
            && !held.entry.has(Connection::ALIAS)
            && !held.entry.is_expired(held.key.protocol, timeouts, tracking.now);
        Ok(if is_held { IN_NETFILTER } else { DONE })
    })
}

#[unsafe(export_name = "bypass_store_alias")]
#[inline(never)]
extern "C" fn store_alias() -> Outcome {
    stage::run_without_packet(|Context { tracking, .. }| {
        let alias = tracking.holder.both().0;
        if alias.is_assured {
            // An expired connection would shadow the alias.
            tracking.holder.delete(true);
        }
        let alias = tracking.holder.both().0;
        copy(&mut alias.entry, &tracking.packet.this().entry);
        alias.entry.flags = Connection::SERVICE | Connection::EXTERNAL | Connection::ALIAS;
        alias.entry.progress = Progress::new(tracking.now);
        alias.store();
        Ok(DONE)
    })
}

impl Tracking {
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

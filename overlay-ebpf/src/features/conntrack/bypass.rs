//! The entries of connections that bypass netfilter. XDP or TC opens them, and both follow them.
//!
//! The key has the published address and port. The same flow has another key when it comes through netfilter, with the
//! VIP and the host's port: its *VIP key*. Backends are selected by that key, so both paths pick the same one.

use overlay_common::{
    DropReason,
    conntrack::Progress,
    copy,
    map::{Connection, ConnectionKey, Published},
};

use super::{
    follow::{self, Found, Recheck},
    open::{self, Opened},
    parse::{self, Parsed},
};
use crate::{
    context::{Context, ContextCell},
    features::service::{self, Selected},
    maps,
    packet::Skb,
    stage::{stage, stage_enum},
};

stage_enum!(
    /// Who has the VIP key of a flow.
    enum Holder {
        Nobody,
        /// A connection that came through netfilter.
        Netfilter,
    }
);

/// Parses a packet in TC, and returns whether it shows its flow. A later fragment follows its first through netfilter.
#[inline(always)]
pub(crate) fn parse(pkt: &Skb, cx: &mut ContextCell) -> bool {
    parse::packet(pkt, cx, ConnectionKey::NO_PORT, ConnectionKey::OUTBOUND) == Ok(Parsed::Flow)
        && cx.get().is_ok_and(|context| !context.tracking.headers.is_later_fragment())
}

/// Finds the connection of a local backend's reply again, after the policy has used `Tracking`.
#[inline(always)]
pub(crate) fn find_reply(pkt: &Skb, cx: &mut ContextCell) -> Result<bool, DropReason> {
    Ok(parse::packet(pkt, cx, pkt.ifindex(), ConnectionKey::OUTBOUND)? == Parsed::Flow
        && follow::follow(cx, Recheck::Pending)? == Found::Tracked)
}

/// Finds the packet's connection and updates its state. One that has ended or lost its backend is deleted, so that it
/// cannot capture the packets of a successor that netfilter opens.
#[inline(always)]
pub(crate) fn follow(cx: &mut ContextCell) -> Result<bool, DropReason> {
    let mut found = follow::follow(cx, Recheck::Pending)?;
    if found == Found::Stale {
        let keeps = service::select_published(cx, true) == Ok(Selected::Unchanged);
        found = if keeps { follow::follow(cx, Recheck::Passed)? } else { Found::Unknown };
    }
    if found == Found::Unknown {
        forget(cx)?;
    }
    Ok(found == Found::Tracked)
}

stage!(
    /// Deletes the packet's entries, if it has any.
    #[symbol(bypass_forget)]
    pub(crate) fn forget(cx: &mut ContextCell) -> Result<(), DropReason> {
        let Context { tracking, .. } = cx.get()?;
        if tracking.has_entry {
            tracking.packet.delete();
            tracking.has_entry = false;
        }
        Ok(())
    }
);

/// Selects a backend for the packet, and writes its original entry to `Tracking`. Returns false if the flow is
/// netfilter's or has no backend.
#[inline(always)]
pub(crate) fn prepare(cx: &mut ContextCell, published: &Published) -> Result<bool, DropReason> {
    let entry = &mut cx.get()?.tracking.packet.both().0.entry;
    copy(&mut entry.vip, &published.vip);
    (entry.host_port, entry.vip_port) = (published.host_port, published.vip_port);
    if find_vip_key(cx, published.host_port)? == Holder::Netfilter
        || service::select_published(cx, false) != Ok(Selected::Backend)
    {
        return Ok(false);
    }
    let Context { tracking, selection, .. } = cx.get()?;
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
pub(crate) fn open(cx: &mut ContextCell) -> Result<bool, DropReason> {
    Ok(open::allocate(cx)? == Opened::Tracked)
}

/// Lets netfilter carry this packet of a connection: when it reaches the host's port, it is translated like the others.
#[inline(always)]
pub(crate) fn add_alias(cx: &mut ContextCell, host_port: u32) -> Result<(), DropReason> {
    match find_vip_key(cx, host_port)? {
        Holder::Nobody => store_alias(cx),
        // The client uses the same source port for another published port, and netfilter changes it.
        Holder::Netfilter => Ok(()),
    }
}

stage!(
    /// Looks up the VIP key.
    #[symbol(bypass_find_vip_key)]
    fn find_vip_key(cx: &mut ContextCell, host_port: u32) -> Result<Holder, DropReason> {
        let Context { tracking, .. } = cx.get()?;
        let timeouts = &maps::conntrack_config()?.timeouts;
        tracking.set_vip_key();
        let held = tracking.holder.both().0;
        (held.key.ifindex, held.is_assured) = (host_port, false);
        let is_held = maps::port_tracking(host_port).has_external != 0
            && held.load(true).is_some()
            && !held.entry.has(Connection::ALIAS)
            && !held.entry.is_expired(held.key.protocol, timeouts, tracking.now);
        Ok(if is_held { Holder::Netfilter } else { Holder::Nobody })
    }
);

stage!(
    #[symbol(bypass_store_alias)]
    fn store_alias(cx: &mut ContextCell) -> Result<(), DropReason> {
        let Context { tracking, .. } = cx.get()?;
        let alias = tracking.holder.both().0;
        if alias.is_assured {
            // An expired connection would shadow the alias.
            tracking.holder.delete();
        }
        let alias = tracking.holder.both().0;
        copy(&mut alias.entry, &tracking.packet.this().entry);
        alias.entry.flags ^= Connection::BYPASS | Connection::ALIAS;
        alias.entry.progress = Progress::new(tracking.now);
        maps::track_port(alias.key.ifindex, &alias.entry);
        alias.store();
        Ok(())
    }
);

//! Connection tracking at an endpoint's port, for flows to VIPs, for the return path of external clients, and for
//! network policy.
//!
//! `parse` derives a packet's key, `follow` finds its connection and updates the state, `open` creates one, and `nat`
//! rewrites the packet. Packets that need none of this meet only a flag of their FDB entry.

pub(crate) mod bypass;
mod follow;
mod nat;
mod open;
mod parse;
pub(crate) mod policy;
mod table;

use overlay_common::{
    DropReason,
    conntrack::Seconds,
    header::protocol,
    map::{Connection, ConnectionKey, Fdb},
    mark, tcp,
};

use self::{
    follow::{RECHECK, TRACKED, UNKNOWN, UNRELATED, follow},
    open::Kind,
    table::Pair,
};
pub(crate) use self::{nat::translate, parse::Headers};
use crate::{
    inner::Flow,
    maps,
    packet::Packet,
    service,
    stage::{self, DONE, Outcome, Skb},
};

/// The tracking state of the current packet.
#[repr(C)]
pub(crate) struct Tracking {
    /// Where the packet shows its flow.
    pub(crate) headers: Headers,
    pub(crate) now: Seconds,
    /// `ConntrackConfig::generation` when the packet arrived.
    generation: u32,
    /// Whether the port has had flows of external clients.
    has_external: bool,
    /// Whether the packet's key has an entry, which a new connection must replace.
    has_entry: bool,
    /// The packet's connection.
    packet: Pair,
    /// The connection that holds a key which a new one wants.
    holder: Pair,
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
}

/// What the table says about a packet from an endpoint.
pub(crate) enum Outbound {
    /// It goes on unchanged.
    Untracked,
    /// `Tracking::connection` has its translation.
    Tracked,
    /// It is for a VIP, and no backend takes it.
    Rejected,
}

/// Whether a packet from an endpoint to this FDB entry needs `outbound`.
#[inline(always)]
pub(crate) fn may_be_tracked(pkt: &Packet<'_>, flow: &Flow, fdb: Fdb) -> bool {
    let has_vips = fdb.flags() & Fdb::SERVICES != 0;
    match fdb.delivery() {
        Fdb::SERVICE => true,
        // It may be for a VIP behind the gateway, or for an external client.
        Fdb::GATEWAY => {
            let port = maps::port_tracking(pkt.ifindex());
            port.has_external != 0
                || has_vips
                    && (flow.protocol != protocol::TCP
                        || port.is_client != 0
                        || mark::needs_return_path(pkt.mark())
                        || is_syn_or_reset(pkt, flow))
        }
        _ => has_vips && may_clash(pkt, flow),
    }
}

/// Whether a packet to an endpoint's own address may have, or take, the tuple that a flow to a VIP was translated to.
#[inline(always)]
pub(crate) fn may_clash(pkt: &Packet<'_>, flow: &Flow) -> bool {
    let port = maps::port_tracking(pkt.ifindex());
    port.has_direct != 0
        || match flow.protocol {
            protocol::TCP => is_syn_or_reset(pkt, flow),
            protocol::UDP | protocol::SCTP | protocol::ICMP | protocol::ICMPV6 => port.is_client != 0,
            _ => false,
        }
}

#[inline(always)]
fn is_syn_or_reset(pkt: &Packet<'_>, flow: &Flow) -> bool {
    let flags = pkt.read::<[u8; 2]>(flow.transport() + tcp::FLAGS - 1);
    flags.is_none_or(|[_, flags]| flags & (tcp::SYN | tcp::RST) != 0)
}

/// Tracks a packet from an endpoint, without changing it. `delivery` is that of its FDB entry.
#[inline(always)]
pub(crate) fn outbound(skb: Skb, delivery: u8) -> Result<Outbound, DropReason> {
    let unrelated = if delivery == Fdb::SERVICE { Outbound::Rejected } else { Outbound::Untracked };
    if stage::result(parse::outbound(skb))? != DONE {
        return Ok(unrelated);
    }
    let found = match stage::result(follow(0))? {
        TRACKED => return Ok(Outbound::Tracked),
        UNRELATED => return Ok(unrelated),
        found => found,
    };
    let outcome = match stage::result(service::select(skb, u64::from(found == RECHECK)))? {
        service::SELECTED => open::open(skb, Kind::Service)?,
        service::KEEP => stage::result(follow(1))?,
        service::NO_VIP => open::open(skb, Kind::Direct)?,
        _ => return Ok(Outbound::Rejected),
    };
    Ok(if outcome == TRACKED { Outbound::Tracked } else { unrelated })
}

/// Tracks and translates a packet that is about to enter the endpoint of an FDB entry. Returns `None` if it has been
/// redirected to an external client instead.
#[inline(always)]
pub(crate) fn inbound(pkt: Packet<'_>, fdb: Fdb) -> Result<Option<Packet<'_>>, DropReason> {
    if fdb.flags() & (Fdb::SERVICES | Fdb::PUBLISHED) == 0 {
        return Ok(Some(pkt));
    }
    let is_client = maps::port_tracking(fdb.to()).is_client != 0;
    // The host's port is where external clients come from.
    let is_published = fdb.flags() & (Fdb::PUBLISHED | Fdb::HOST) == Fdb::PUBLISHED;
    if is_client || is_published {
        let outcome = track_inbound(pkt.skb(), u64::from(fdb.to()), is_client.into(), is_published.into());
        if stage::result(outcome)? != DONE {
            return Ok(None);
        }
    }
    Ok(Some(pkt))
}

#[unsafe(export_name = "conntrack_inbound")]
#[inline(never)]
extern "C" fn track_inbound(skb: Skb, ifindex: u64, is_client: u64, is_published: u64) -> Outcome {
    inbound_stages(skb, ifindex, is_client != 0, is_published != 0).unwrap_or_else(|reason| reason as Outcome)
}

#[inline(always)]
fn inbound_stages(
    skb: Skb,
    ifindex: u64,
    is_client: bool,
    is_published: bool,
) -> Result<Outcome, DropReason> {
    let may_be_external = is_published && !parse::has_derived_source(skb);
    // A packet that cannot be parsed belongs to no connection, and is the endpoint's to drop.
    if !(is_client || may_be_external) || parse::inbound(skb, ifindex) != DONE {
        return Ok(DONE);
    }
    let mut outcome = if is_client { stage::result(follow(0))? } else { UNKNOWN };
    if outcome != TRACKED && may_be_external && parse::ingress_host(skb) == DONE {
        outcome = stage::result(follow(0))?;
        if outcome == UNKNOWN {
            outcome = open::open(skb, Kind::ReturnPath)?;
        }
    }
    if outcome != TRACKED {
        return Ok(DONE);
    }
    translate(skb)?;
    let is_bypass = maps::context()?.tracking.connection().has(Connection::BYPASS);
    Ok(if is_bypass { crate::bypass::reply(skb) } else { DONE })
}

//! Reports drops and connections to the agent, with the start of their frames. It never waits for the agent.
//!
//! The ring buffer `EVENTS` has a rate limit. `agent/flows.rs` reads it in batches, and merges the events into flows.

use overlay_common::{
    DropReason,
    map::{Event, EventRate},
};

use crate::{
    context::{Context, ContextCell},
    maps::{self, EventRecord},
    packet::{Skb, XdpBuff},
    stage::stage,
};

/// Reports a drop, unless `policy` has, which knows the port and the rule.
#[inline(always)]
pub(crate) fn dropped(pkt: &Skb, cx: &mut ContextCell, vni: u32, reason: DropReason) {
    if !matches!(reason, DropReason::PolicyIngress | DropReason::PolicyEgress) {
        report(pkt, cx, Event::DROPPED | reason as u32, vni, pkt.ifindex());
    }
}

/// Reports a drop in XDP.
#[inline(always)]
pub(crate) fn dropped_in_xdp(frame: &XdpBuff, cx: &mut ContextCell, vni: u32, reason: DropReason) {
    let Ok(Context { event: record, .. }) = cx.get() else { return };
    queue(record, Event(Event::DROPPED | reason as u32), vni, frame.ifindex(), |record| {
        record.header.len = frame.len() as u32;
        record.len = frame.copy_whole(&mut record.frame).unwrap_or_default();
    });
}

stage!(
    /// Reports an `Event`. The arguments are the fields of its `EventHeader`.
    #[symbol(events_report)]
    pub(crate) fn report(pkt: &Skb, cx: &mut ContextCell, event: u32, vni: u32, ifindex: u32) -> () {
        let Ok(Context { query, event: record, .. }) = cx.get() else { return };
        record.header.rule = query.counter;
        queue(record, Event(event), vni, ifindex, |record| copy_frame(pkt, record));
    }
);

/// Drops a packet by rewriting it into an error for its sender, and counts and reports that.
#[inline(always)]
pub(crate) fn reject(
    pkt: &mut Skb,
    record: &mut EventRecord,
    (vni, reason): (u32, DropReason),
    rewrite: impl FnOnce(&mut Skb) -> Result<(), DropReason>,
) -> Result<(), DropReason> {
    copy_frame(pkt, record);
    record.header.ifindex = pkt.ifindex();
    rewrite(pkt)?;
    maps::count_drop(vni, reason);
    queue(record, Event(Event::DROPPED | reason as u32), vni, record.header.ifindex, |_| {});
    Ok(())
}

#[inline(always)]
fn copy_frame(pkt: &Skb, record: &mut EventRecord) {
    record.header.len = pkt.len() as u32;
    record.len = pkt.copy_whole(&mut record.frame).unwrap_or_default();
}

/// Queues an event, or counts it as lost. `complete` runs only within the rate limit.
#[inline(always)]
fn queue(
    record: &mut EventRecord,
    event: Event,
    vni: u32,
    ifindex: u32,
    complete: impl FnOnce(&mut EventRecord),
) {
    let header = &mut record.header;
    (header.event, header.vni, header.ifindex) = (event, vni, ifindex);
    let is_queued =
        maps::admit_event(EventRate::slot(header.event, header.vni, header.ifindex), maps::seconds())
            && maps::submit_event(record, complete);
    if !is_queued {
        maps::count_lost_event();
    }
}

//! Receives a segment of a host connection, and restores the frame that VXLAN would have carried.

use overlay_common::{
    Counter, DropReason, copy,
    fast_path::{FrameV4, MacPair},
    map::{Fdb, Member},
    mark,
    translation::{HostKey, Message, Receiving, Translation},
};

use super::{
    close::{Closed, close},
    message, own_vtep,
    parse::{Parsed, parse},
    rewrite::rewrite,
};
use crate::{
    context::{Context, ContextCell},
    maps::{self, Network},
    packet::Skb,
    stage::{stage, stage_enum},
};

stage_enum!(
    /// What a frame from the underlay is to translation.
    pub(crate) enum Arrival {
        /// It is unchanged, and belongs to no host connection.
        NotTranslated,
        /// It is for the endpoint in `Context::hop`.
        Restored,
        /// It was a message, and a redirect helper has accepted the reply.
        Answered,
        /// It was a message that needs no reply.
        Consumed,
    }
);

stage_enum!(
    /// What a segment needs.
    enum Step {
        Pass,
        Restore,
        Nothing,
        /// `Bulk::message`.
        Reply,
        /// The end of its connection, with `Bulk::ending`.
        Close,
    }
);

stage!(
    /// Decides about a frame from the underlay device. `Context::hop` gets the VNI to count it under.
    #[symbol(translation_receive)]
    pub(crate) fn check(pkt: &mut Skb, cx: &mut ContextCell) -> Result<Arrival, DropReason> {
        let is_poll = pkt.mark() == mark::TIMEOUT;
        if !(is_poll || pkt.is_for_host()) || pkt.has_vlan_tag() || parse(pkt, cx) == Parsed::Other {
            return Ok(Arrival::NotTranslated);
        }
        match decide(cx, is_poll)? {
            Step::Pass => return Ok(Arrival::NotTranslated),
            Step::Restore => return restore(pkt, cx).map(|()| Arrival::Restored),
            Step::Reply => {}
            // A RST gets one in reply too, because a firewall keeps a connection whose last segment is no RST.
            Step::Close if close(cx)? == Closed::Known => cx.get()?.bulk.message = Message::Reset,
            Step::Close | Step::Nothing => return Ok(Arrival::Consumed),
        }
        message::send(pkt, cx).map(|_| Arrival::Answered)
    }
);

stage!(
    /// `is_poll`: the segment is the agent's, and only names a connection for `Translation::poll`.
    #[symbol(translation_follow)]
    fn decide(cx: &mut ContextCell, is_poll: bool) -> Result<Step, DropReason> {
        let (Context { bulk, hop, .. }, config) = (cx.get()?, maps::config()?);
        if !config.has_port(bulk.key.ports) || bulk.key.dst != *own_vtep(config, &bulk.key.src) {
            return Ok(Step::Pass);
        }
        bulk.host = HostKey::new(bulk.key.src, bulk.key.ports.rotate_left(16));
        let Some(translation) = maps::translation(&bulk.host) else {
            return Ok(if is_poll { Step::Nothing } else { Step::Pass });
        };
        hop.vni = translation.inbound.vni;
        let receiving = if is_poll {
            translation.poll(bulk.now, maps::micros())
        } else {
            let was_established = translation.is_established();
            let receiving = translation.receive(&bulk.segment, bulk.now);
            if !was_established
                && translation.is_established()
                && let Some(path) = maps::ensure_bulk_path(&bulk.host.peer)
            {
                path.establish();
            }
            receiving
        };
        match receiving {
            Receiving::Deliver => Ok(Step::Restore),
            Receiving::Consume => {
                translation.time_pong(maps::micros());
                Ok(Step::Nothing)
            }
            Receiving::Reply(message) => {
                bulk.message = message;
                Ok(Step::Reply)
            }
            Receiving::End(ending) => {
                bulk.ending = ending;
                Ok(Step::Close)
            }
            Receiving::Stray => Err(DropReason::StraySegment),
        }
    }
);

stage!(
    /// Checks a segment like VXLAN, and rewrites it into its frame.
    #[symbol(translation_restore)]
    fn restore(pkt: &mut Skb, cx: &mut ContextCell) -> Result<(), DropReason> {
        let Context { bulk, hop, .. } = cx.get()?;
        let Translation { flow, inbound, .. } =
            maps::translation(&bulk.host).ok_or(DropReason::StraySegment)?;
        let member = maps::member(inbound.vni, bulk.host.peer)?;
        if member.flags & Member::ENCRYPTED != 0 {
            return Err(DropReason::NotEncrypted);
        }
        hop.fdb = maps::fdb_of_word(Network { vni: inbound.vni, slice: &member.slice }, inbound.dst)?;
        // Another container may have the address by now.
        if hop.fdb.delivery() != Fdb::PEER || hop.fdb.to() != flow.ifindex {
            return Err(DropReason::StraySegment);
        }
        copy(&mut bulk.to.src, &flow.dst);
        copy(&mut bulk.to.dst, &flow.src);
        (bulk.to.ports, bulk.ip.hop) = (flow.ports.rotate_left(16), inbound.hop);
        rewrite(pkt, cx)?;
        pkt.at_mut::<FrameV4>(0)?.macs.set(&MacPair::new(inbound.dst, inbound.src));
        // A new connection table has lost the flag.
        maps::track_bulk(flow.ifindex);
        maps::count(Counter::FromTranslated);
        Ok(())
    }
);

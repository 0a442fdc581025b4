//! Receives an offer or its acceptance: a VXLAN packet with the headers of its flow, and a multicast source.

use core::mem;

use overlay_common::{
    DropReason,
    fast_path::Tunnel,
    map::{Fdb, Member, Port},
    tcp,
    translation::{Ending, HostKey, wire::GROUP_BIT},
};

use super::{
    connection_of, own_vtep,
    parse::{Parsed, parse_inner},
};
use crate::{
    context::{Bulk, ContextCell},
    maps::{self, Network},
    packet::Skb,
    stage::stage,
    verdict::Verdict,
};

stage!(
    /// Handles a frame that the slow path has found malformed. That stands unless it is for a port that translates.
    #[symbol(translation_receive_offer)]
    pub(crate) fn receive(pkt: &mut Skb, cx: &mut ContextCell) -> Result<Verdict, DropReason> {
        let config = maps::config()?;
        let tunnel = match Tunnel::v4(pkt.at(0)?, pkt.len(), config) {
            Some(tunnel) => tunnel,
            None => Tunnel::v6(pkt.at(0)?, pkt.len(), config).ok_or(DropReason::Malformed)?,
        };
        let bulk = &mut cx.get()?.bulk;
        (bulk.host, bulk.frame.vni) = (HostKey::new(tunnel.src, 0), tunnel.vni);
        if parse_inner(pkt, cx, tunnel.src.is_v4()) == Parsed::Other {
            return Err(DropReason::Malformed);
        }
        let bulk = &mut cx.get()?.bulk;
        let port = local_port(bulk).ok_or(DropReason::Malformed)?;
        // From here on, the key is that of the local endpoint's segments.
        mem::swap(&mut bulk.key.src, &mut bulk.key.dst);
        (bulk.key.ports, bulk.key.ifindex) = (bulk.key.ports.rotate_left(16), port);
        bulk.frame.src &= !GROUP_BIT;
        bulk.host.ports = u32::from(bulk.segment.window) << 16 | u32::from(config.udp_port());
        if bulk.segment.flags & tcp::ACK == 0 {
            bulk.host.ports = bulk.host.ports.rotate_left(16);
            invite(cx)?;
        } else if let Some(translation) = maps::translation(&bulk.host)
            && super::is_same(&translation.flow, &bulk.key)
        {
            translation.agree(&bulk.frame, bulk.segment.seq, bulk.now);
        }
        Ok(Verdict::Copied)
    }
);

/// The interface index of the port that a message is for, if that translates.
#[inline(always)]
fn local_port(Bulk { frame, segment, host, .. }: &Bulk) -> Option<u32> {
    if frame.src & GROUP_BIT == 0 || segment.flags & tcp::SYN == 0 {
        return None;
    }
    let member =
        maps::membership(frame.vni, host.peer).filter(|member| member.flags & Member::ENCRYPTED == 0)?;
    let fdb = maps::fdb_of_word(Network { vni: frame.vni, slice: &member.slice }, frame.dst).ok()?;
    (fdb.delivery() == Fdb::PEER && maps::port(fdb.to()).ok()?.flags & Port::TRANSLATED != 0)
        .then_some(fdb.to())
}

stage!(
    /// Adds the host connection of an offer. The endpoint's next segment accepts it, and an earlier one times out.
    #[symbol(translation_invite)]
    fn invite(cx: &mut ContextCell) -> Result<(), DropReason> {
        let bulk = &mut cx.get()?.bulk;
        bulk.flow.open(0, bulk.now);
        maps::add_bulk_flow(&bulk.key, &bulk.flow, bulk.now);
        let Some(flow) = maps::bulk_flow(&bulk.key) else {
            return Ok(());
        };
        let offered = bulk.host;
        if let Some(own) = connection_of(bulk, flow).filter(|own| own.is_offered()) {
            // Both nodes have made an offer, and both keep the same one.
            if own_vtep(maps::config()?, &offered.peer).halves() < offered.peer.halves() {
                return Ok(());
            }
            own.close(Ending::Finished, bulk.now);
        }
        bulk.translation.invite(&bulk.key, &bulk.frame, bulk.segment.seq, bulk.now);
        if maps::add_translation(&offered, &bulk.translation) {
            flow.connect(&offered);
            maps::track_bulk(bulk.key.ifindex);
        }
        Ok(())
    }
);

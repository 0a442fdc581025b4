//! Unwraps the agent's direct probes, and replies to those of other nodes. See `overlay_common::direct`.

use overlay_common::{
    DropReason, Vni,
    direct::{PROBE_TTL, REPLY_OFFSET},
    entropy,
    fast_path::{FrameV4, FrameV6},
    header::{Eth, Header as _, ethertype},
    mark,
    probe::Probe,
    vxlan::{Encapsulated, Inner, OuterV4, OuterV6},
};

use crate::{
    context::ContextCell,
    maps,
    packet::{ETH, Family, Skb},
    stage::stage,
    verdict::Verdict,
};

/// Removes the VXLAN headers of a probe that the agent sent. Uses only helpers to write, as `to_underlay` must.
#[inline(always)]
pub(crate) fn unwrap(pkt: &mut Skb) -> Result<Verdict, DropReason> {
    // Words, because the compiler may misalign a copy of a header on the stack.
    let word = |offset| pkt.copy::<[u8; 8]>(offset).map(u64::from_ne_bytes).ok_or(DropReason::Malformed);
    let [.., a, b] = word(ETH - 8)?.to_ne_bytes();
    let len = if [a, b] == ethertype::IPV6 { OuterV6::LEN } else { OuterV4::LEN };
    let (start, end @ [.., a, b]) = (word(len)?.to_ne_bytes(), word(len + ETH - 8)?.to_ne_bytes());
    let family = match [a, b] {
        ethertype::IPV4 => Family::V4,
        ethertype::IPV6 => Family::V6,
        // The same socket asks over VXLAN whether the node accepts direct packets.
        _ => return Ok(Verdict::Pass),
    };
    // A VLAN's lower device may run `to_underlay` too, and must pass the probe.
    pkt.shrink(len, family)?;
    pkt.overwrite(0, start)?;
    pkt.overwrite(ETH - 8, end)?;
    pkt.set_mark(mark::to_vtep(0));
    Ok(Verdict::Pass)
}

stage!(
    /// Rewrites a probe into its reply, and sends that over VXLAN to the node in `Context::hop`.
    #[symbol(direct_reply)]
    pub(crate) fn reply(pkt: &mut Skb, cx: &mut ContextCell) -> Result<Verdict, DropReason> {
        let context = cx.get()?;
        let index = context.hop.fdb.to();
        let vtep = maps::vtep(index)?;
        pkt.pull(REPLY_OFFSET + Probe::LEN)?;
        let reply = pkt.at::<Probe>(REPLY_OFFSET)?;
        // The sender must fall back before this node takes the subnet for another network's.
        let vni = context.hop.vni;
        if reply.is_request() != Some(false) || reply.direct_vni() != vni || !maps::is_direct_net(vni) {
            return Err(DropReason::DirectProbe);
        }
        let inner = Inner { vni: Vni::ANCHOR, len: Probe::LEN as u16, tos: 0, port: entropy::source_port(0) };
        let (port, number) = (u16::from_be_bytes(reply.port_be()), reply.number());
        let is_v6 = pkt.at::<Eth>(0)?.ethertype == ethertype::IPV6;
        let ttl = if is_v6 { pkt.at::<FrameV6>(0)?.ttl() } else { pkt.at::<FrameV4>(0)?.ttl() };
        let outer = if vtep.is_v6() { OuterV6::LEN } else { OuterV4::LEN };
        pkt.resize(outer + Probe::LEN)?;
        if vtep.is_v6() {
            vtep.write_v6(inner, &mut pkt.at_mut::<Encapsulated<{ OuterV6::LEN }>>(0)?.outer);
        } else {
            vtep.write_v4(inner, &mut pkt.at_mut::<Encapsulated<{ OuterV4::LEN }>>(0)?.outer);
        }
        let reply = pkt.at_mut::<Probe>(outer)?;
        *reply = Probe::new(port, number).reply();
        // Otherwise an imitation would reach a container.
        if ttl == PROBE_TTL {
            reply.accept_direct();
        }
        pkt.set_mark(mark::to_vtep(index));
        pkt.redirect(vtep.via.ifindex)
    }
);

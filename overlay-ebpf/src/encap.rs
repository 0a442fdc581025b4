//! Encapsulation: pushes the outer header and sends the frame to its VTEP.
//!
//! The kernel's neighbour table supplies the next hop's MAC address, so no stale address can outlive the agent. That
//! works only for skbs whose protocol is IP. A non-IP frame is therefore recirculated to the ingress of its port: the
//! kernel parses the EtherType again (`eth_type_trans`), now from the outer header, and `from_container` recognises the
//! frame by its mark and transmits it. Frames that the container has already encapsulated take the same path.
//!
//! The destination's FDB entry decides whether a frame is encrypted (`Fdb::ENCRYPTED`). Such a frame leaves through our
//! WireGuard device or is dropped.

use network_types::udp::UdpHdr;
use overlay_common::{
    Counter, DropReason, Ip16, MacAddr, entropy,
    header::{Eth, Header, ethertype, protocol},
    map::Fdb,
    mark::{self, VtepMark},
    vxlan::{self, Encapsulated, Inner, OuterV4, OuterV6, Via, Vtep},
};

use crate::{
    Dropped, Verdict,
    context::Context,
    helpers,
    inner::Flow,
    maps,
    packet::{ETH, Family, Grown, OuterHeader, Packet},
    stage::{self, DONE, Outcome, Skb},
};

/// Offset of the data offset field in a TCP header.
const TCP_DATA_OFFSET: usize = 12;

/// The inner path MTU to a remote endpoint. Fails if its frames cannot be sent.
#[inline(always)]
pub(crate) fn path_mtu(vni: u32, fdb: Fdb) -> Result<u16, DropReason> {
    let to = Target::of(vni, fdb)?;
    Ok(match to.egress {
        Egress::Underlay => to.vtep.inner_mtu,
        Egress::Wireguard(_) => to.vtep.encrypted_mtu(),
    })
}

/// Sends an inner frame that fits the path MTU to the VTEP of a remote endpoint.
#[inline(always)]
pub(crate) fn send(pkt: Packet<'_>, vni: u32, fdb: Fdb, flow: &Flow) -> Result<Verdict, DropReason> {
    let to = Target::of(vni, fdb)?;
    let (vtep, inner) = (to.vtep, inner(&pkt, vni, flow));
    let pushed = match flow.family {
        Family::Other => Grown::AlreadyEncapsulated(pkt),
        _ if vtep.is_v6() => push::<OuterV6, _>(pkt, |outer| vtep.write_v6(inner, outer), &to)?,
        Family::V4 | Family::V6 => push::<OuterV4, _>(pkt, |outer| vtep.write_v4(inner, outer), &to)?,
    };
    match pushed {
        Grown::Done(pkt) => to.egress.send(pkt, vtep),
        Grown::AlreadyEncapsulated(pkt) => {
            let context = maps::context()?;
            (context.flow, context.hop.vni, context.hop.fdb) = (*flow, vni, fdb);
            stage::result(prepend(pkt.skb()))?;
            let port = pkt.ifindex();
            helpers::redirect_ingress(pkt, port)
        }
    }
}

/// The per-packet fields of the outer header.
#[inline(always)]
fn inner(pkt: &Packet<'_>, vni: u32, flow: &Flow) -> Inner {
    Inner { vni, len: pkt.len() as u16, tos: flow.tos, port: entropy::source_port(flow.hash) }
}

/// The device through which an encapsulated frame leaves.
#[derive(Clone, Copy)]
enum Egress {
    /// The underlay device, unencrypted.
    Underlay,
    /// The WireGuard device with this interface index.
    Wireguard(u32),
}

impl Egress {
    /// The egress device for a network's encrypted frames to a VTEP.
    #[inline(always)]
    fn wireguard(vni: u32, vtep: &Vtep) -> Result<Self, DropReason> {
        if vtep.is_keyed() {
            maps::wireguard(vni).map(Self::Wireguard)
        } else {
            Err(DropReason::NotEncrypted)
        }
    }

    /// The skb mark for a frame to the VTEP at this index.
    #[inline(always)]
    const fn mark(self, vtep_index: u32) -> u32 {
        match self {
            Self::Underlay => mark::to_vtep(vtep_index),
            Self::Wireguard(_) => mark::to_encrypt(vtep_index),
        }
    }

    /// Transmits an encapsulated frame.
    #[inline(always)]
    fn send(self, pkt: Packet<'_>, vtep: &Vtep) -> Result<Verdict, DropReason> {
        let verdict = match self {
            Self::Wireguard(device) => helpers::redirect(pkt, device)?,
            Self::Underlay => {
                let via = if vtep.flags & Vtep::MULTIPATH == 0 { None } else { select_next_hop(&pkt, vtep) };
                helpers::redirect_neigh(pkt, via.unwrap_or(&vtep.via))?
            }
        };
        maps::count(Counter::ToUnderlay);
        Ok(verdict)
    }
}

/// Selects among the next hops of a multipath route by the outer source port, so that a flow keeps its path.
#[inline(always)]
fn select_next_hop(pkt: &Packet<'_>, vtep: &Vtep) -> Option<&'static Via> {
    let multipath = maps::multipath(vtep)?;
    let udp =
        if vtep.is_v6() { pkt.at::<OuterV6>(0).ok()?.udp.src } else { pkt.at::<OuterV4>(0).ok()?.udp.src };
    Some(multipath.select(udp))
}

/// The destination of a frame to be encapsulated.
struct Target {
    vtep: &'static Vtep,
    /// The VTEP's index in `VTEPS`.
    vtep_index: u32,
    egress: Egress,
}

impl Target {
    #[inline(always)]
    fn of(vni: u32, fdb: Fdb) -> Result<Self, DropReason> {
        let vtep = maps::vtep(fdb.to())?;
        if !vtep.is_routed() {
            return Err(DropReason::NoRoute);
        }
        let egress =
            if fdb.flags() & Fdb::ENCRYPTED == 0 { Egress::Underlay } else { Egress::wireguard(vni, vtep)? };
        Ok(Self { vtep, vtep_index: fdb.to(), egress })
    }
}

/// Pushes the outer header onto an IP packet, unless the packet is already encapsulated.
#[inline(always)]
fn push<'a, O: OuterHeader, const LEN: usize>(
    pkt: Packet<'a>,
    write: impl FnOnce(&mut [u8; LEN]),
    to: &Target,
) -> Result<Grown<'a>, DropReason>
where
    Encapsulated<LEN>: Header,
{
    let mut pkt = match pkt.grow_ip::<O>()? {
        Grown::Done(pkt) => pkt,
        tunnel @ Grown::AlreadyEncapsulated(_) => return Ok(tunnel),
    };
    // The new space follows the Ethernet header, so move that header to the end of the space.
    let frame = pkt.at_mut::<Encapsulated<LEN>>(0)?;
    frame.copy_eth_to_inner();
    write(&mut frame.outer);
    pkt.set_mark(to.egress.mark(to.vtep_index));
    Ok(Grown::Done(pkt))
}

/// Encapsulates a non-IP or already encapsulated frame for `Context::hop`. It is then recirculated to its port, where
/// `resend` transmits it.
#[unsafe(export_name = "encap_prepend")]
#[inline(never)]
extern "C" fn prepend(skb: Skb) -> Outcome {
    stage::run(skb, |pkt, Context { flow, hop, .. }| {
        // The kernel cannot segment a GSO packet behind a header that it does not know about.
        if pkt.gso_size() != 0 {
            return Err(DropReason::KernelRefused);
        }
        let (to, inner) = (Target::of(hop.vni, hop.fdb)?, inner(&pkt, hop.vni, flow));
        let mut pkt = if to.vtep.is_v6() {
            let mut pkt = pkt.grow_other::<OuterV6>()?;
            *pkt.at_mut::<OuterV6>(0)? = to.vtep.outer_v6(inner);
            pkt
        } else {
            let mut pkt = pkt.grow_other::<OuterV4>()?;
            *pkt.at_mut::<OuterV4>(0)? = to.vtep.outer_v4(inner);
            pkt
        };
        // An invalid destination, so that no stack accepts the frame if the program has been detached meanwhile.
        pkt.at_mut::<Eth>(0)?.dst = MacAddr::ZERO;
        pkt.set_mark(to.egress.mark(to.vtep_index));
        Ok(DONE)
    })
}

/// Transmits a frame that `prepend` has encapsulated.
#[inline(always)]
pub(crate) fn resend(pkt: Packet<'_>, sent: VtepMark) -> Result<Verdict, Dropped> {
    let (pkt, vni, addr) = read_outer(pkt).map_err(Dropped::without_vni)?;
    let verdict = maps::vtep(sent.vtep_index).and_then(|vtep| {
        // The index may have been reassigned to another VTEP meanwhile.
        if !vtep.is_routed() || vtep.addr != addr {
            return Err(DropReason::NoRoute);
        }
        let egress = if sent.encrypted { Egress::wireguard(vni, vtep)? } else { Egress::Underlay };
        egress.send(pkt, vtep)
    });
    verdict.map_err(|reason| Dropped { vni, reason })
}

/// Reads the VNI and outer destination of an encapsulated frame.
#[inline(always)]
fn read_outer(pkt: Packet<'_>) -> Result<(Packet<'_>, u32, Ip16), DropReason> {
    let pkt = pkt.pull(OuterV4::LEN)?;
    if pkt.at::<Eth>(0)?.ethertype == ethertype::IPV6 {
        let pkt = pkt.pull(OuterV6::LEN)?;
        let outer = *pkt.at::<OuterV6>(0)?;
        return Ok((pkt, vxlan::vni_of(&outer.vxlan), Ip16::v6(outer.ip.dst_addr)));
    }
    let outer = *pkt.at::<OuterV4>(0)?;
    Ok((pkt, vxlan::vni_of(&outer.vxlan), Ip16::v4(outer.ip.dst_addr)))
}

/// Whether a frame fits the path MTU. For a GSO packet, the size of its segments counts.
#[inline(always)]
pub(crate) fn fits(pkt: &Packet<'_>, flow: &Flow, mtu: u16) -> bool {
    let len = pkt.len();
    let ip_len = match (pkt.gso_size(), flow.protocol) {
        (0, _) => len - ETH,
        (segment, protocol::TCP) => match pkt.copy::<[u8; 2]>(flow.transport() + TCP_DATA_OFFSET) {
            Some([offset, _]) => flow.transport() - ETH + usize::from(offset >> 4) * 4 + segment,
            None => return false,
        },
        (segment, protocol::UDP) => flow.transport() - ETH + UdpHdr::LEN + segment,
        // The kernel cannot segment other protocols once encapsulated (`bpf_skb_net_grow`, `inet_gso_segment`).
        _ => return false,
    };
    ip_len <= usize::from(mtu) && len <= vxlan::MAX_INNER
}

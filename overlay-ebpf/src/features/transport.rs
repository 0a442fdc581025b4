//! The one place that chooses how a frame goes to another node, for the fast path and the slow path.

use network_types::udp::UdpHdr;
use overlay_common::{
    DropReason,
    header::protocol,
    map::{Fdb, Port},
    vxlan,
};

use crate::{
    context::ContextCell,
    features::{
        direct::send::try_send,
        encap::{self, Tunnel},
        translation,
    },
    maps,
    packet::{ETH, Skb, inner::Flow},
    verdict::{Attempt, Verdict},
};

/// Offset of the data offset field in a TCP header.
const TCP_DATA_OFFSET: usize = 12;

/// How a frame goes to another node.
#[derive(Clone, Copy)]
pub(crate) enum Transport<'a> {
    /// In VXLAN through the underlay device, unless its flow is translated.
    Vxlan,
    /// In VXLAN, through our WireGuard device or not at all.
    Wireguard,
    /// From this port without outer headers, if the packet and the path allow it; otherwise like `Vxlan`.
    Direct(&'a Port),
}

/// Chooses the transport to a remote FDB entry in the network with this VNI. Without the sender's port, it is a tunnel.
#[inline(always)]
pub(crate) fn choose(sender: Option<&Port>, vni: u32, fdb: Fdb) -> Transport<'_> {
    match sender {
        _ if fdb.flags() & Fdb::ENCRYPTED != 0 => Transport::Wireguard,
        Some(port) if port.flags & Port::DIRECT != 0 && port.vni() == vni => Transport::Direct(port),
        _ => Transport::Vxlan,
    }
}

/// Sends a frame that fits the path MTU to the node of a remote FDB entry. Only the full programs lend their context.
#[inline(always)]
pub(crate) fn send(
    pkt: &mut Skb,
    sender: Option<&Port>,
    cx: Option<&mut ContextCell>,
    vni: u32,
    fdb: Fdb,
    flow: &Flow,
) -> Result<Verdict, DropReason> {
    let tunnel = match choose(sender, vni, fdb) {
        Transport::Direct(port) if try_send(pkt, port, fdb)? == Attempt::Sent => {
            return Ok(Verdict::Redirected);
        }
        Transport::Direct(_) | Transport::Vxlan => {
            if let (Some(port), Some(cx)) = (sender, cx)
                && translation::send::try_send(pkt, cx, (pkt.ifindex(), port), vni, fdb, flow.protocol)?
                    == Attempt::Sent
            {
                return Ok(Verdict::Redirected);
            }
            Tunnel::to(fdb.to())?
        }
        Transport::Wireguard => Tunnel::to(fdb.to())?.encrypted(vni)?,
    };
    encap::send(pkt, &tunnel, vni, flow)
}

/// Tries to translate the frame for `Context::hop`, which has not passed its sender's port.
#[inline(always)]
pub(crate) fn try_translate(pkt: &mut Skb, cx: &mut ContextCell, port: u32) -> Result<Attempt, DropReason> {
    let context = cx.get()?;
    let (vni, fdb, protocol) = (context.hop.vni, context.hop.fdb, context.flow.protocol);
    match choose(None, vni, fdb) {
        Transport::Direct(_) | Transport::Vxlan => {
            translation::send::try_send(pkt, cx, (port, maps::port(port)?), vni, fdb, protocol)
        }
        Transport::Wireguard => Ok(Attempt::Declined),
    }
}

/// The inner path MTU to a remote FDB entry: that of its tunnel, to which any frame may fall back. Fails if its frames
/// cannot be sent.
#[inline(always)]
pub(crate) fn path_mtu(vni: u32, fdb: Fdb) -> Result<u16, DropReason> {
    let tunnel = Tunnel::to(fdb.to())?;
    Ok(match choose(None, vni, fdb) {
        Transport::Direct(_) | Transport::Vxlan => tunnel.mtu(),
        Transport::Wireguard => tunnel.encrypted(vni)?.mtu(),
    })
}

/// Whether a frame fits the path MTU. For a GSO packet, the size of its segments counts.
#[inline(always)]
pub(crate) fn fits(pkt: &Skb, flow: &Flow, mtu: u16) -> bool {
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

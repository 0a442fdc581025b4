//! Decrypted packets to this node's [alias](overlay_common::alias), from a node on the other side of a NAT.

use network_types::{ip::Ipv4Hdr, vxlan::VxlanHdr};
use overlay_common::{
    DropReason, Vni, alias,
    header::{Header as _, ethertype, protocol},
    probe::Probe,
    vxlan::{self, OuterV4},
};

use super::slow_path;
use crate::{
    maps,
    packet::{ETH, Skb},
    stage::{stage, stage_enum},
};

stage_enum!(
    /// What became of a packet.
    pub(super) enum Aliased {
        /// It has an Ethernet header, and is addressed to our VTEP.
        ToVtep,
        /// It is a probe, and a redirect helper has accepted it.
        Redirected,
    }
);

stage!(
    /// Handles an L3 packet that is not addressed to our VTEP. VXLAN probes do not pass a masquerading router, so such
    /// paths are probed inside WireGuard.
    #[symbol(receive_aliased)]
    pub(super) fn receive(pkt: &mut Skb) -> Result<Aliased, DropReason> {
        let config = maps::config()?;
        let ip = pkt.copy::<Ipv4Hdr>(0).ok_or(DropReason::NotVxlan)?;
        if (ip.vihl, ip.proto) != (0x45, protocol::UDP) || ip.dst_addr != config.alias {
            return Err(DropReason::NotVxlan);
        }
        pkt.with_link_header(ethertype::IPV4)?;
        let header = pkt.copy::<VxlanHdr>(OuterV4::LEN - VxlanHdr::LEN).ok_or(DropReason::NotVxlan)?;
        let is_probe = vxlan::vni_of(&header) == Vni::ANCHOR;
        pkt.pull(OuterV4::LEN)?;
        if is_probe {
            pkt.pull(OuterV4::LEN + Probe::LEN)?;
            if pkt.at::<OuterV4>(0)?.udp.dst != config.udp_port_be() {
                return Err(DropReason::NotVxlan);
            }
            let probe = pkt.at_mut::<Probe>(OuterV4::LEN)?;
            if probe.is_request() == Some(true) {
                probe.reply_as(config);
                return send_back(pkt);
            }
            // The anchor probe of another node seems to come from this one.
            if pkt.copy::<Ipv4Hdr>(OuterV4::LEN + ETH).is_some_and(|inner| inner.src_addr == config.alias) {
                return send_back(pkt);
            }
        }
        let [.., a, b, c, d] = config.vtep_v4.octets();
        alias::set_destination(pkt.at_mut(ETH)?, [a, b, c, d]);
        if is_probe { slow_path::to_underlay(pkt).map(|_| Aliased::Redirected) } else { Ok(Aliased::ToVtep) }
    }
);

/// Reflects a probe through the WireGuard device.
#[inline(always)]
fn send_back(pkt: &mut Skb) -> Result<Aliased, DropReason> {
    let ip = pkt.at_mut::<Ipv4Hdr>(ETH)?;
    (ip.src_addr, ip.dst_addr) = (ip.dst_addr, ip.src_addr);
    let device = pkt.ifindex();
    pkt.redirect(device).map(|_| Aliased::Redirected)
}

//! Finds segments that the host sends or masquerades, and that another node would take for translated ones.

use network_types::ip::{Ipv4Hdr, Ipv6Hdr};
use overlay_common::{
    DropReason, Ip16, fragment,
    header::{Eth, FragmentHdr, Header as _, ethertype, protocol},
    translation::HostKey,
};

use super::own_vtep;
use crate::{
    maps,
    packet::{ETH, Skb},
    stage::stage,
    verdict::Dropped,
};

stage!(
    /// Drops an outgoing segment that has the addresses and ports of a host connection.
    #[symbol(translation_guard)]
    pub(crate) fn check(pkt: &Skb) -> Result<(), Dropped> {
        match host_key(pkt).and_then(|key| maps::translation(&key)) {
            Some(translation) => {
                Err(Dropped { vni: translation.outbound.vni, reason: DropReason::SegmentFromHost })
            }
            None => Ok(()),
        }
    }
);

/// The key of a segment from this node's VTEP address. A first fragment counts, because a firewall may reassemble it.
#[inline(always)]
fn host_key(pkt: &Skb) -> Option<HostKey> {
    let (src, dst, tcp) = match pkt.copy::<Eth>(0)?.ethertype {
        ethertype::IPV4 => {
            let ip = pkt.copy::<Ipv4Hdr>(ETH)?;
            if ip.proto != protocol::TCP || fragment::is_later_v4(ip.frags) {
                return None;
            }
            (Ip16::v4(ip.src_addr), Ip16::v4(ip.dst_addr), ETH + usize::from(ip.vihl & 0xf) * 4)
        }
        ethertype::IPV6 => {
            let (ip, after) = (pkt.copy::<Ipv6Hdr>(ETH)?, ETH + Ipv6Hdr::LEN);
            let tcp = match ip.next_hdr {
                protocol::TCP => after,
                protocol::FRAGMENT if pkt.copy::<[u8; 2]>(after)?[0] == protocol::TCP => {
                    after + FragmentHdr::LEN
                }
                _ => return None,
            };
            (Ip16::v6(ip.src_addr), Ip16::v6(ip.dst_addr), tcp)
        }
        _ => return None,
    };
    let (config, ports) = (maps::config().ok()?, u32::from_be_bytes(pkt.copy(tcp)?));
    (config.has_port(ports) && src == *own_vtep(config, &dst)).then_some(HostKey::new(dst, ports))
}

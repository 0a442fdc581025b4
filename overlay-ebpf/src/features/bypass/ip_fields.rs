//! Reads an IP header of either family.

use network_types::ip::{Ipv4Hdr, Ipv6Hdr};
use overlay_common::{DropReason, fragment};

use crate::packet::{ETH, Family, Skb};

/// The fields of an IP header that forwarding needs.
pub(super) struct IpFields {
    pub(super) family: Family,
    pub(super) tos: u8,
    pub(super) ttl: u8,
    pub(super) may_fragment: bool,
}

impl IpFields {
    #[inline(always)]
    pub(super) fn read(pkt: &Skb, is_v6: bool) -> Result<Self, DropReason> {
        if is_v6 {
            let ip = pkt.at::<Ipv6Hdr>(ETH)?;
            let tos = ip.vcf[0] << 4 | ip.vcf[1] >> 4;
            return Ok(Self { family: Family::V6, tos, ttl: ip.hop_limit, may_fragment: false });
        }
        let ip = pkt.at::<Ipv4Hdr>(ETH)?;
        Ok(Self {
            family: Family::V4,
            tos: ip.tos,
            ttl: ip.ttl,
            may_fragment: fragment::is_allowed_v4(ip.frags),
        })
    }
}

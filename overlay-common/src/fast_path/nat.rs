//! Rewrites an IPv4 frame by words. Its checksum differences are in memory order, which needs no byte swaps (RFC 1071
//! section 2 (B)).

use super::FrameV4;
use crate::{Ip16, vxlan::fold};

/// Replaces a word, and returns the unfolded difference.
#[inline(always)]
const fn replace(field: &mut [u8; 4], value: u32) -> u64 {
    let before = u32::from_ne_bytes(*field);
    *field = value.to_ne_bytes();
    !before as u64 + value as u64
}

impl FrameV4 {
    /// Sets the addresses, updates the header's checksum, and returns the difference of their sum.
    #[inline(always)]
    pub const fn set_addresses(&mut self, from: Ip16, to: Ip16) -> u16 {
        let (from, to) = (u32::from_ne_bytes(from.to_v4()), u32::from_ne_bytes(to.to_v4()));
        let by = reduce(replace(&mut self.from, from) + replace(&mut self.to, to));
        if by != 0 {
            self.check = (!fold(!u16::from_ne_bytes(self.check) as u32 + by as u32)).to_ne_bytes();
        }
        by
    }

    /// Sets the ports, and returns the difference of their sum.
    #[inline(always)]
    pub const fn set_ports(&mut self, [a, b]: [u8; 2], [c, d]: [u8; 2]) -> u16 {
        let ports = u32::from_ne_bytes([a, b, c, d]);
        if ports == u32::from_ne_bytes(self.ports) { 0 } else { reduce(replace(&mut self.ports, ports)) }
    }
}

/// Folds a sum of up to 34 bits. Negative zero becomes 0.
#[inline(always)]
const fn reduce(sum: u64) -> u16 {
    match fold(((sum & 0xffff) + (sum >> 16)) as u32) {
        0xffff => 0,
        by => by,
    }
}

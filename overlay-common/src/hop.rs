//! TTL handling for forwarded packets (RFC 1812 section 5.3.1).

use network_types::ip::Ipv4Hdr;

use crate::checksum::{adjusted, difference};
#[doc(hidden)]
pub use crate::deprecated::hop::*;

/// Decrements the non-zero TTL of an IPv4 packet and updates its checksum.
#[inline(always)]
pub const fn decrement_ttl(ip: &mut Ipv4Hdr) {
    // The sum of the header loses this word, in either byte order (RFC 1071 section 2 (B)).
    const ONE_HOP: u32 = u16::from_ne_bytes([1, 0]) as u32;
    let sum = !u16::from_ne_bytes(ip.check) as u32 + (0xffff - ONE_HOP);
    ip.check = (!(sum + (sum >> 16)) as u16).to_ne_bytes();
    ip.ttl = ip.ttl.wrapping_sub(1);
}

/// Sets the TTL of an IPv4 packet and updates its checksum.
#[inline(always)]
pub const fn set_ttl(ip: &mut Ipv4Hdr, ttl: u8) {
    let before = u16::from_be_bytes([ip.ttl, 0]) as u32;
    ip.ttl = ttl;
    let after = u16::from_be_bytes([ip.ttl, 0]) as u32;
    ip.check = adjusted(ip.check, difference(before, after));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        header::{Eth, Header},
        reply::{AddrPair, headers_v4},
        vxlan::{fold, ipv4_bytes, sum},
    };

    #[test]
    fn decrementing_the_ttl_updates_the_checksum() {
        let mut frame = [0; 34];
        let addrs = AddrPair { from: [10, 1, 0, 1], to: [10, 2, 0, 1] };
        headers_v4(Eth::of(&[0; 14]), addrs, 6, 100, &mut frame);
        let mut ip = *Ipv4Hdr::of::<20>(frame[14..].try_into().expect("a header"));
        for ttl in (0..64).rev() {
            decrement_ttl(&mut ip);
            assert_eq!((ip.ttl, fold(sum(&ipv4_bytes(&ip)))), (ttl, 0xffff));
        }
        for check in 0..=u16::MAX {
            let [mut decremented, mut set] = [Ipv4Hdr { ttl: 64, check: check.to_be_bytes(), ..ip }; 2];
            decrement_ttl(&mut decremented);
            set_ttl(&mut set, 63);
            assert_eq!(decremented.check, set.check, "{check:#x}");
        }
    }
}

//! What the programs write into `skb->mark`, and the packet filter for them: `from_container` of a frame that it sends to the underlay, `from_underlay` of
//! one that it leaves to our vxlan device, `from_wireguard` of one that it leaves to `from_underlay`.
//!
//! The programs that the frame meets after it go by the mark, so nobody else may set it. A container cannot: the
//! mark of a frame that crosses into the host's namespace is cleared (`skb_scrub_packet`). Who can set it has the
//! rights of root in the host's namespace, or a device there that does not clear it (macvlan, ipvlan).

use crate::map::MAX_VTEPS;

/// Bits that hold the place of the frame's VTEP in `VTEPS`. The highest stands apart, so that programs with 4096 places
/// and with 8192 understand each other while they are swapped.
const PLACE: u32 = 0x1_0fff;
/// The other bits of the mark, "ov" and a 6: no bit pattern that a common tool uses (Kubernetes: 0x4000, 0x8000;
/// Docker: small numbers; Cilium: 0x0d00 to 0x0f00).
pub const UNDERLAY_MARK: u32 = 0x6f76_6000;

/// The bit by which the mark of a frame that WireGuard is to encrypt differs: `to_underlay` lets no such frame leave.
const ENCRYPT: u32 = 0x1000;

/// The mark of a copy of a frame to a group, that comes round for the VTEP whose place it has.
const COPY_MARK: u32 = 0x6f76_4000;

/// The mark of a frame that WireGuard has decrypted and `from_wireguard` sent to the underlay device.
pub const DECRYPTED: u32 = 0x6f76_3000;

/// The mark of a frame that `from_underlay` leaves to our vxlan device. The host's packet filter sees it on the way there:
/// it has none of the bits by which Kubernetes has frames dropped or masqueraded (0x8000, 0x4000).
pub const ANCHOR: u32 = 0x6f76_1000;

/// The mark of a datagram that the agent sends to have it put into a tunnel by `to_underlay`.
pub const PROBE: u32 = 0x6f76_2000;

/// The mark of a packet for a service's virtual address that our rules of the packet filter have translated: it came by a
/// published port. They set it as the packet leaves by the host's interface in the network.
pub const PUBLISHED: u32 = 0x6f76_0000;

/// The same of anything else that they let in from outside, as answers to containers that have a way out. Who sends it is no
/// guest, to whom answers would need a way back.
pub const LET_IN: u32 = PUBLISHED | 1;

const _: () = assert!(PUBLISHED & !PLACE != UNDERLAY_MARK && PUBLISHED & 0xc000 == 0);
const _: () = assert!(PROBE & !PLACE != UNDERLAY_MARK && PROBE & 0xc000 == 0);
const _: () = assert!(ANCHOR & !PLACE != UNDERLAY_MARK && ANCHOR & 0xc000 == 0);
const _: () = assert!(DECRYPTED & !PLACE != UNDERLAY_MARK && DECRYPTED & 0xc000 == 0);
const _: () = assert!(MAX_VTEPS == 1 << PLACE.count_ones() && UNDERLAY_MARK & (PLACE | ENCRYPT) == 0);

#[inline(always)]
const fn bits_of(place: u32) -> u32 {
    place & 0xfff | (place & 0x1000) << 4
}

#[inline(always)]
const fn place_of(mark: u32) -> u32 {
    mark & 0xfff | mark >> 4 & 0x1000
}

/// Whether our rules of the packet filter have let a packet with this mark in.
#[inline(always)]
pub const fn is_let_in(mark: u32) -> bool {
    mark & !1 == PUBLISHED
}

/// Where a frame goes that came back to its port with its outer header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sent {
    /// The place of the VTEP.
    pub place: u32,
    /// Whether WireGuard is to encrypt it.
    pub encrypted: bool,
}

/// The mark of a frame to the VTEP at this place.
#[inline(always)]
pub const fn to_vtep(place: u32) -> u32 {
    UNDERLAY_MARK | bits_of(place)
}

/// The mark of a frame to the VTEP at this place that WireGuard is to encrypt.
#[inline(always)]
pub const fn to_encrypt(place: u32) -> u32 {
    to_vtep(place) | ENCRYPT
}

/// Where a frame with this mark goes, encrypted or not; `None` where the mark is not of our making.
#[inline(always)]
pub const fn sent(mark: u32) -> Option<Sent> {
    if mark & !(PLACE | ENCRYPT) == UNDERLAY_MARK {
        Some(Sent { place: place_of(mark), encrypted: mark & ENCRYPT != 0 })
    } else {
        None
    }
}

/// The mark of a copy to the VTEP at this place, which is to be encrypted or not.
#[inline(always)]
pub const fn copy_to(place: u32, encrypted: bool) -> u32 {
    COPY_MARK | bits_of(place) | if encrypted { ENCRYPT } else { 0 }
}

/// Where a copy with this mark goes; `None` where it is none.
#[inline(always)]
pub const fn copied(mark: u32) -> Option<Sent> {
    if mark & !(PLACE | ENCRYPT) == COPY_MARK {
        Some(Sent { place: place_of(mark), encrypted: mark & ENCRYPT != 0 })
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_tells_the_place() {
        for place in [0, 1, 42, MAX_VTEPS - 1] {
            assert_eq!(sent(to_vtep(place)), Some(Sent { place, encrypted: false }));
            assert_eq!(sent(to_encrypt(place)), Some(Sent { place, encrypted: true }));
            for encrypted in [false, true] {
                assert_eq!(copied(copy_to(place, encrypted)), Some(Sent { place, encrypted }));
                assert_eq!(sent(copy_to(place, encrypted)), None);
            }
        }
        let beside = [COPY_MARK - 1, UNDERLAY_MARK + 2 * ENCRYPT];
        for other in [0, 1, 0x4000, 0x8000, ANCHOR, PROBE, DECRYPTED, PUBLISHED, LET_IN, u32::MAX]
            .into_iter()
            .chain(beside)
        {
            assert_eq!((sent(other), copied(other)), (None, None), "{other:x}");
        }
    }
}

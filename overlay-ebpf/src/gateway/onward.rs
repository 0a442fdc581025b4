//! Where a routed packet goes on to, in one word: the gateway's functions can return nothing else.

use overlay_common::map::Fdb;

/// Positions in the word, above the 32 bits of `Fdb::to`.
const VNI: u32 = 32;
const PEER: u32 = 56;
const SPECIAL: u32 = 57;

/// The word of a station in the network of a VNI. Of its flags one is kept: `HOST` of a local one, else `ENCRYPTED`.
#[inline(always)]
pub(super) fn word(vni: u32, fdb: Fdb) -> u64 {
    u64::from(fdb.flags() & (Fdb::ENCRYPTED | Fdb::HOST) != 0) << SPECIAL
        | u64::from(fdb.delivery() == Fdb::PEER) << PEER
        | u64::from(vni) << VNI
        | u64::from(fdb.to())
}

/// The VNI and the station of a word.
#[inline(always)]
pub(super) const fn read(word: u64) -> (u32, Fdb) {
    let (to, special) = (word as u32, (word >> SPECIAL) as u8 & 1);
    let fdb = if word >> PEER & 1 == 0 {
        Fdb::remote(to, special * Fdb::ENCRYPTED)
    } else {
        Fdb::local(to).with_flags(special * Fdb::HOST)
    };
    ((word >> VNI) as u32 & 0xff_ffff, fdb)
}

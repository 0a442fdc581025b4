//! Where a routed packet goes on to, in one word: the gateway's functions can return nothing else.

use overlay_common::map::Fdb;

/// Positions in the word, above the 32 bits of `Fdb::to`.
const VNI: u32 = 32;
const PEER: u32 = 56;
const ENCRYPTED: u32 = 57;

/// The word of a station in the network of a VNI. Of its flags only `Fdb::ENCRYPTED` is kept.
#[inline(always)]
pub(super) fn word(vni: u32, fdb: Fdb) -> u64 {
    u64::from(fdb.flags() & Fdb::ENCRYPTED) << ENCRYPTED
        | u64::from(fdb.delivery() == Fdb::PEER) << PEER
        | u64::from(vni) << VNI
        | u64::from(fdb.to())
}

/// The VNI and the station of a word.
#[inline(always)]
pub(super) const fn read(word: u64) -> (u32, Fdb) {
    let (to, flags) = (word as u32, (word >> ENCRYPTED) as u8 & Fdb::ENCRYPTED);
    let fdb = if word >> PEER & 1 == 0 { Fdb::remote(to, flags) } else { Fdb::local(to) };
    ((word >> VNI) as u32 & 0xff_ffff, fdb)
}

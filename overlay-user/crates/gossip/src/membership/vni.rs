//! Automatic VNI allocation.

use overlay_common::Vni;

use super::replicate::rank;

/// The first automatically allocated VNI, well above the low numbers that users choose.
const FIRST_VNI: u32 = 0x10_0000;

/// Derives a VNI from a network's name. Every node picks the same one unless it is taken.
pub fn free_vni(name: &str, taken: impl Fn(Vni) -> bool) -> Option<Vni> {
    let span = Vni::MAX - FIRST_VNI;
    let from = (rank(name, "") % u64::from(span)) as u32;
    (0..span)
        .map(|step| FIRST_VNI + (from + step) % span)
        .filter(|vni| *vni != Vni::ANCHOR)
        .filter_map(|vni| Vni::new(vni).ok())
        .find(|vni| !taken(*vni))
}

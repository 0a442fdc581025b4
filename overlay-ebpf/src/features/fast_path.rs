//! The fast path, which most packets take: a few word comparisons replace parsing each header.
//!
//! It drops nothing. Any packet that is unusual or misses a lookup goes untouched to the slow path. For the packets
//! that it handles, the result is the same as there. Each hook or feature that has one keeps it in its own
//! `fast_path.rs`; this module has what they share.

use aya_ebpf::Global;
use network_types::udp::UdpHdr;
use overlay_common::{
    fast_path::FrameV4,
    header::{Header, Ports},
};

use crate::{maps, packet::Skb};

/// 0 sends every packet along the slow path, so that tests can compare the two. Set at load time.
#[unsafe(no_mangle)]
static FAST_PATH: Global<u32> = Global::new(1);

/// Whether any packet takes the fast path.
#[inline(always)]
pub(crate) fn is_enabled() -> bool {
    FAST_PATH.load() != 0
}

/// Whether a frame is a fast-path packet that has nothing to do with our UDP or TCP port, like most of the host's own.
#[inline(always)]
pub(crate) fn has_other_ports(pkt: &Skb) -> bool {
    let (Ok(frame), Ok(config)) = (pkt.at::<FrameV4>(0), maps::config()) else { return false };
    // The slow path drops a truncated UDP header.
    let is_complete = pkt.len() >= FrameV4::LEN - Ports::LEN + UdpHdr::LEN;
    is_enabled()
        && is_complete
        && frame.protocol().is_some()
        && !config.has_port(u32::from_be_bytes(frame.ports))
}

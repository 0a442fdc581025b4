//! Lookups in the host's routing and neighbour tables, which are current even while the agent is down.

use aya_ebpf::helpers::generated::bpf_fib_lookup;
use overlay_common::{Ip16, MacAddr, header::Eth, vxlan::Via};

use crate::{helpers, stage::Handle};

const AF_INET: u64 = 2;
const AF_INET6: u64 = 10;
/// `BPF_FIB_LOOKUP_OUTPUT`.
const OUTPUT: u32 = 2;
/// `BPF_FIB_LKUP_RET_SUCCESS` and `BPF_FIB_LKUP_RET_NO_NEIGH`.
const SUCCESS: i64 = 0;
const NO_NEIGH: i64 = 7;

/// The device that a lookup starts from. It must forward the address family.
#[derive(Clone, Copy)]
pub(crate) enum Device {
    /// The packet is forwarded from this device.
    Input(u32),
    /// The packet is to leave through this device.
    Output(u32),
}

/// The result of a lookup.
#[derive(Clone, Copy)]
pub(crate) struct Route {
    result: i64,
    /// The output device; without a route, the device of the lookup.
    pub(crate) ifindex: u32,
    /// The next hop, if the route exists.
    pub(crate) via: Via,
    /// Whether the destination is on the link.
    pub(crate) is_direct: bool,
    /// The MAC addresses of the device and the next hop, as `MacAddr::word`.
    src: u64,
    dst: u64,
}

impl Route {
    /// Whether there is a unicast route that the packet fits.
    #[inline(always)]
    pub(crate) const fn exists(&self) -> bool {
        self.result == SUCCESS || self.result == NO_NEIGH
    }

    /// Whether the next hop's MAC address is known too.
    #[inline(always)]
    pub(crate) const fn is_resolved(&self) -> bool {
        self.result == SUCCESS
    }

    /// Addresses a frame to the next hop of a resolved route.
    #[inline(always)]
    pub(crate) const fn write_macs(&self, eth: &mut Eth) {
        (eth.dst, eth.src) = (MacAddr::from_word(self.dst), MacAddr::from_word(self.src));
    }
}

/// Looks up the route for an IP packet of `len` bytes.
#[inline(always)]
pub(crate) fn lookup(packet: &impl Handle, [src, dst]: [Ip16; 2], device: Device, len: u16) -> Route {
    let (ifindex, flags) = match device {
        Device::Input(ifindex) => (ifindex, 0),
        Device::Output(ifindex) => (ifindex, OUTPUT),
    };
    let zero = helpers::zero();
    let (family, (s0, s1), (d0, d1)) = if dst.is_v4() {
        let (src, dst) = (u32::from_le_bytes(src.to_v4()), u32::from_le_bytes(dst.to_v4()));
        (AF_INET, (u64::from(src), zero), (u64::from(dst), zero))
    } else {
        (AF_INET6, src.halves(), dst.halves())
    };
    // `struct bpf_fib_lookup` in little-endian words. The compiler would clear a struct bytewise.
    let mut words = [family | u64::from(len) << 48, u64::from(ifindex), s0, s1, d0, d1, zero, zero];
    // SAFETY: the helper does not touch the packet.
    let ctx = unsafe { packet.as_raw() }.cast();
    // SAFETY: the helper reads and writes only `words`, whose size it gets.
    let result = unsafe { bpf_fib_lookup(ctx, words.as_mut_ptr().cast(), size_of_val(&words) as i32, flags) };
    // Volatile, or the compiler reads the source MAC address with one misaligned load, which the verifier rejects.
    // SAFETY: the pointer is to a live word.
    let last = unsafe { (&raw const words[7]).read_volatile() };
    Route {
        result,
        ifindex: words[1] as u32,
        via: Via::from_words(words[0] as u8, [words[4], words[5]], words[1] as u32),
        is_direct: words[4] == d0 && words[5] == d1,
        src: words[6] >> 32 | (last & 0xffff) << 32,
        dst: last >> 16,
    }
}

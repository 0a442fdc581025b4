//! All access to packet memory. This module handles skbs, and `xdp` handles XDP buffers.
//!
//! A `Packet` hands out bounds-checked references to headers. Every method that may move packet memory consumes the
//! `Packet` and returns a new one. A reference held across such a call does not compile, just as the verifier rejects a
//! stale packet pointer.

mod family;
mod metadata;
mod rewrite;
mod whole;
pub mod xdp;

use core::mem::{MaybeUninit, offset_of};

use aya_ebpf::{
    bindings::{
        __sk_buff, BPF_F_ADJ_ROOM_ENCAP_L2_ETH, BPF_F_ADJ_ROOM_ENCAP_L3_IPV4, BPF_F_ADJ_ROOM_ENCAP_L3_IPV6,
        BPF_F_ADJ_ROOM_ENCAP_L4_UDP, BPF_F_ADJ_ROOM_FIXED_GSO, BPF_F_ADJ_ROOM_NO_CSUM_RESET,
        bpf_adj_room_mode::{BPF_ADJ_ROOM_MAC, BPF_ADJ_ROOM_NET},
    },
    check_bounds_signed,
    helpers::{
        bpf_csum_diff, bpf_csum_level, bpf_skb_adjust_room, bpf_skb_change_head, bpf_skb_change_tail,
        bpf_skb_change_type, bpf_skb_load_bytes, bpf_skb_pull_data, bpf_skb_store_bytes,
    },
    programs::TcContext,
};
use overlay_common::{
    DropReason, XdpMeta,
    header::{Eth, Header},
    vxlan::{OuterV4, OuterV6},
};

pub use self::{family::Family, rewrite::Changed};

/// Length of an Ethernet header.
pub const ETH: usize = Eth::LEN;

/// Flags that preserve `gso_size` (segments must not grow when a header is removed) and the checksum state (a reset
/// would cost a software checksum over the payload).
const KEEP: u64 = (BPF_F_ADJ_ROOM_FIXED_GSO | BPF_F_ADJ_ROOM_NO_CSUM_RESET) as u64;
/// `BPF_F_ADJ_ROOM_ENCAP_L2(14)`: the inner header is an Ethernet header.
const INNER_ETHERNET: u64 = (ETH as u64) << 56;
/// `BPF_F_RECOMPUTE_CSUM`.
const RECOMPUTE: u64 = 1;
/// `BPF_CSUM_LEVEL_DEC`.
const CSUM_LEVEL_DEC: u64 = 2;
/// The `pkt_type` of a frame addressed to the device's own MAC address.
const PACKET_HOST: u32 = 0;

/// Offsets in `__sk_buff`.
const DATA: usize = offset_of!(__sk_buff, data);
const DATA_END: usize = offset_of!(__sk_buff, data_end);

/// `-EALREADY`.
const EALREADY: i64 = -114;

/// The result of making room for an outer header.
pub enum Grown<'a> {
    /// The room was added.
    Done(Packet<'a>),
    /// The frame is unchanged: the container has already encapsulated it, and an skb tracks only one tunnel
    /// (`skb->encapsulation`).
    AlreadyEncapsulated(Packet<'a>),
}

/// An outer header type, which selects the flags for `bpf_skb_adjust_room`.
pub trait OuterHeader: Header {
    /// The `BPF_F_ADJ_ROOM_ENCAP_L3_*` flag of its family.
    const ENCAP_L3: u32;
}

impl OuterHeader for OuterV4 {
    const ENCAP_L3: u32 = BPF_F_ADJ_ROOM_ENCAP_L3_IPV4;
}

impl OuterHeader for OuterV6 {
    const ENCAP_L3: u32 = BPF_F_ADJ_ROOM_ENCAP_L3_IPV6;
}

/// A frame in an skb.
///
/// Copying a header before the packet memory moves is allowed:
///
/// ```
/// use overlay_common::{DropReason, header::Eth, vxlan::OuterV4};
/// use overlay_ebpf::packet::Packet;
///
/// fn sender(pkt: Packet<'_>) -> Result<Eth, DropReason> {
///     let eth = *pkt.at::<Eth>(0)?;
///     let _grown = pkt.grow_ip::<OuterV4>()?;
///     Ok(eth)
/// }
/// ```
///
/// Holding a reference across the move does not compile:
///
/// ```compile_fail,E0505
/// use overlay_common::{DropReason, header::Eth, vxlan::OuterV4};
/// use overlay_ebpf::packet::Packet;
///
/// fn sender(pkt: Packet<'_>) -> Result<Eth, DropReason> {
///     let eth = pkt.at::<Eth>(0)?;
///     let _grown = pkt.grow_ip::<OuterV4>()?;
///     Ok(*eth)
/// }
/// ```
pub struct Packet<'a> {
    ctx: &'a TcContext,
}

impl<'a> Packet<'a> {
    /// The frame that a program was called with.
    #[inline(always)]
    pub const fn new(ctx: &'a TcContext) -> Self {
        Self { ctx }
    }

    /// The raw context, for passing to BPF functions that are not inlined.
    #[inline(always)]
    pub fn skb(&self) -> *mut __sk_buff {
        self.ctx.skb.skb
    }

    /// The header at an offset; `Malformed` if the frame is too short.
    #[inline(always)]
    pub fn at<H: Header>(&self, offset: usize) -> Result<&H, DropReason> {
        let start = self.bound::<DATA>() + offset;
        if start + H::LEN > self.bound::<DATA_END>() {
            return Err(DropReason::Malformed);
        }
        // SAFETY: the bytes from `start` lie inside the packet, as just checked, and `Header` allows any
        // alignment and content. Nothing moves them while the `Packet` is borrowed.
        Ok(unsafe { &*(start as *const H) })
    }

    /// The header at an offset, for writing.
    #[inline(always)]
    pub fn at_mut<H: Header>(&mut self, offset: usize) -> Result<&mut H, DropReason> {
        let start = self.bound::<DATA>() + offset;
        if start + H::LEN > self.bound::<DATA_END>() {
            return Err(DropReason::Malformed);
        }
        // SAFETY: as in `at`; the borrow of `self` is unique.
        Ok(unsafe { &mut *(start as *mut H) })
    }

    /// Copies the header at an offset, also from non-linear data and without pulling it; `None` if the frame is too
    /// short.
    #[inline(always)]
    pub fn copy<H: Header>(&self, offset: usize) -> Option<H> {
        let mut header = MaybeUninit::<H>::uninit();
        // SAFETY: the context is the one the program was called with, and `header` has room for `LEN` bytes.
        let read = unsafe {
            bpf_skb_load_bytes(self.skb().cast(), offset as u32, header.as_mut_ptr().cast(), H::LEN as u32)
        };
        // SAFETY: the helper has written all bytes where it succeeded, and `Header` allows any content.
        if read == 0 { Some(unsafe { header.assume_init() }) } else { None }
    }

    /// Like `copy`, without a helper call if the header is in the linear data.
    #[inline(always)]
    pub fn read<H: Header + Copy>(&self, offset: usize) -> Option<H> {
        self.at::<H>(offset).ok().copied().or_else(|| self.copy(offset))
    }

    /// Copies the frame from an offset to its end into zero-padded words; `None` if that is empty or longer than
    /// `WORDS`.
    #[expect(clippy::cast_sign_loss, reason = "the length is positive")]
    #[inline(always)]
    pub fn copy_to_end<const WORDS: usize>(&self, offset: usize) -> Option<[u64; WORDS]> {
        let len = self.len().wrapping_sub(offset) as i64;
        // This form lets the Linux 6.1 verifier see that the length is not 0.
        if !check_bounds_signed(len, 1, (WORDS * 8) as i64) {
            return None;
        }
        // Use words: the compiler may misalign a byte array on the stack, and the verifier rejects copies of it.
        let mut words = [crate::helpers::zero(); WORDS];
        // SAFETY: the context is the one the program was called with, and `words` has room for `len` bytes.
        let read = unsafe {
            bpf_skb_load_bytes(self.skb().cast(), offset as u32, words.as_mut_ptr().cast(), len as u32)
        };
        if read == 0 { Some(words) } else { None }
    }

    /// The metadata that `xdp_underlay` attached to the frame, if any.
    #[inline(always)]
    pub fn xdp_meta(&self) -> Option<XdpMeta> {
        // SAFETY: the context is readable for as long as the program runs.
        let start = unsafe { (*self.skb()).data_meta } as usize;
        if start + XdpMeta::LEN > self.bound::<DATA>() {
            return None;
        }
        // SAFETY: the bytes from `start` are metadata, as just checked, and `XdpMeta` takes any alignment and content.
        Some(unsafe { *(start as *const XdpMeta) })
    }

    /// Prepares a frame decapsulated by XDP for delivery by setting `PACKET_HOST`. `eth_type_trans` saw a MAC address
    /// that is not the device's, and before Linux 6.15 `bpf_redirect_peer` does not reset the type.
    #[inline(always)]
    pub fn finish_xdp_decap(self) -> Result<Self, DropReason> {
        // As in `shrink`.
        // SAFETY: the context is the one the program was called with.
        unsafe { bpf_csum_level(self.skb(), CSUM_LEVEL_DEC) };
        // SAFETY: the context is the one the program was called with.
        if self.is_for_host() || unsafe { bpf_skb_change_type(self.skb(), PACKET_HOST) } == 0 {
            Ok(self)
        } else {
            Err(DropReason::KernelRefused)
        }
    }

    /// Makes the first `len` bytes readable; `Malformed` if the frame is shorter.
    #[inline(always)]
    pub fn pull(self, len: usize) -> Result<Self, DropReason> {
        if self.bound::<DATA>() + len <= self.bound::<DATA_END>() {
            return Ok(self);
        }
        // Pulling more than the frame has would linearise all of it (`bpf_try_make_writable`).
        // SAFETY: the context is the one the program was called with.
        if self.len() < len || unsafe { bpf_skb_pull_data(self.skb(), len as u32) } != 0 {
            return Err(DropReason::Malformed);
        }
        Ok(self)
    }

    /// Makes room for an outer header on an IP packet. The caller then writes the outer header and the inner Ethernet
    /// header.
    #[inline(always)]
    pub fn grow_ip<O: OuterHeader>(self) -> Result<Grown<'a>, DropReason> {
        let outer = O::ENCAP_L3 | BPF_F_ADJ_ROOM_ENCAP_L4_UDP | BPF_F_ADJ_ROOM_ENCAP_L2_ETH;
        let flags = u64::from(outer) | INNER_ETHERNET | KEEP;
        // SAFETY: the context is the one the program was called with.
        match unsafe { bpf_skb_adjust_room(self.skb(), O::LEN as i32, BPF_ADJ_ROOM_MAC, flags) } {
            0 => Ok(Grown::Done(self)),
            EALREADY => Ok(Grown::AlreadyEncapsulated(self)),
            _ => Err(DropReason::KernelRefused),
        }
    }

    /// Inserts `by` bytes after the Ethernet header of an IP packet, for headers of the same family. Resets the
    /// checksum state, so the receiver verifies the checksum again.
    #[inline(always)]
    pub fn grow(self, by: usize) -> Result<Self, DropReason> {
        self.adjust_room(by as i32, BPF_ADJ_ROOM_MAC, 0)
    }

    /// The unfolded checksum of a header in memory order, added to `seed` (RFC 1071). The header's length must be a
    /// multiple of four.
    #[inline(always)]
    pub fn sum<H: Header>(&self, offset: usize, seed: u32) -> Result<u32, DropReason> {
        let bytes = self.at::<H>(offset)?;
        // SAFETY: the bytes are readable, as just checked, and the null pointer has size 0 and is not read.
        let sum = unsafe {
            bpf_csum_diff(
                core::ptr::null_mut(),
                0,
                core::ptr::from_ref(bytes).cast_mut().cast(),
                H::LEN as u32,
                seed,
            )
        };
        u32::try_from(sum).map_err(|_| DropReason::KernelRefused)
    }

    /// Makes room for an outer header in front of a non-IP frame. The caller then writes the header.
    #[inline(always)]
    pub fn grow_other<O: OuterHeader>(self) -> Result<Self, DropReason> {
        self.grow_head(O::LEN)
    }

    /// Prepends an Ethernet header to an L3 packet.
    #[inline(always)]
    pub fn with_link_header(self, ethertype: [u8; 2]) -> Result<Self, DropReason> {
        let mut pkt = self.grow_head(ETH)?;
        pkt.at_mut::<Eth>(0)?.ethertype = ethertype;
        Ok(pkt)
    }

    #[inline(always)]
    fn grow_head(self, by: usize) -> Result<Self, DropReason> {
        // SAFETY: the context is the one the program was called with.
        match unsafe { bpf_skb_change_head(self.skb(), by as u32, 0) } {
            0 => Ok(self),
            _ => Err(DropReason::KernelRefused),
        }
    }

    /// Removes `by` bytes after the Ethernet header, which the caller then overwrites with the inner one.
    #[inline(always)]
    pub fn shrink(self, by: usize, inner: Family) -> Result<Self, DropReason> {
        let pkt = self.adjust_room(-(by as i32), BPF_ADJ_ROOM_MAC, inner.decap_flag() | KEEP)?;
        // The NIC verified the outer checksum, which must not count for the inner one. An error only means that nothing
        // was verified.
        // SAFETY: the context is the one the program was called with.
        unsafe { bpf_csum_level(pkt.skb(), CSUM_LEVEL_DEC) };
        Ok(pkt)
    }

    /// Removes `by` bytes after the outer IPv6 header. The caller updates that header.
    #[inline(always)]
    pub fn remove_extensions(self, by: usize) -> Result<Self, DropReason> {
        self.adjust_room(-(by as i32), BPF_ADJ_ROOM_NET, KEEP)
    }

    #[inline(always)]
    fn adjust_room(self, by: i32, mode: u32, flags: u64) -> Result<Self, DropReason> {
        // SAFETY: the context is the one the program was called with.
        match unsafe { bpf_skb_adjust_room(self.skb(), by, mode, flags) } {
            0 => Ok(self),
            _ => Err(DropReason::KernelRefused),
        }
    }

    /// Makes the frame `len` bytes long.
    #[inline(always)]
    pub fn resize(self, len: usize) -> Result<Self, DropReason> {
        // SAFETY: the context is the one the program was called with.
        match unsafe { bpf_skb_change_tail(self.skb(), len as u32, 0) } {
            0 => Ok(self),
            _ => Err(DropReason::KernelRefused),
        }
    }

    /// Writes two bytes and updates `skb->csum`, for a change that no other field compensates.
    #[inline(always)]
    pub fn store(self, offset: usize, bytes: [u8; 2]) -> Result<Self, DropReason> {
        // SAFETY: the context is the one the program was called with; `bytes` is live and two bytes long.
        match unsafe { bpf_skb_store_bytes(self.skb(), offset as u32, bytes.as_ptr().cast(), 2, RECOMPUTE) } {
            0 => Ok(self),
            _ => Err(DropReason::KernelRefused),
        }
    }
}

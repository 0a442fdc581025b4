//! Safe wrappers for BPF helpers. Those that redirect a frame consume the `Packet`, so nothing can touch it afterwards.

use aya_ebpf::{
    bindings::{
        TC_ACT_REDIRECT,
        bpf_check_mtu_flags::BPF_MTU_CHK_SEGS,
        bpf_check_mtu_ret::{BPF_MTU_CHK_RET_FRAG_NEEDED, BPF_MTU_CHK_RET_SEGS_TOOBIG},
        bpf_redir_neigh,
    },
    helpers::{
        bpf_check_mtu, bpf_clone_redirect, bpf_get_prandom_u32, bpf_redirect, bpf_redirect_neigh,
        bpf_redirect_peer,
    },
};
use overlay_common::{DropReason, vxlan::Via};

use crate::{Verdict, packet::Packet};

/// `BPF_F_INGRESS`.
const INGRESS: u64 = 1;

/// Transmits the frame unchanged on a device.
#[inline(always)]
pub(crate) fn redirect(_pkt: Packet<'_>, ifindex: u32) -> Result<Verdict, DropReason> {
    // SAFETY: the helper takes numbers only.
    accepted(unsafe { bpf_redirect(ifindex, 0) })
}

/// Transmits a clone of the frame on a device immediately. Returns whether that succeeded.
#[inline(always)]
pub(crate) fn send_copy(pkt: &Packet<'_>, ifindex: u32) -> bool {
    // SAFETY: the context is the one the program was called with.
    unsafe { bpf_clone_redirect(pkt.skb(), ifindex, 0) == 0 }
}

/// Injects a clone of the frame at a device's ingress.
#[inline(always)]
pub(crate) fn send_copy_ingress(pkt: &Packet<'_>, ifindex: u32) -> bool {
    // SAFETY: the context is the one the program was called with.
    unsafe { bpf_clone_redirect(pkt.skb(), ifindex, INGRESS) == 0 }
}

/// Injects the frame at a device's ingress.
#[inline(always)]
pub(crate) fn redirect_ingress(_pkt: Packet<'_>, ifindex: u32) -> Result<Verdict, DropReason> {
    // SAFETY: the helper takes numbers only.
    accepted(unsafe { bpf_redirect(ifindex, INGRESS) })
}

/// Delivers into the namespace of a veth's peer, bypassing the backlog queue.
#[inline(always)]
pub(crate) fn redirect_peer(_pkt: Packet<'_>, ifindex: u32) -> Result<Verdict, DropReason> {
    // SAFETY: the helper takes numbers only.
    accepted(unsafe { bpf_redirect_peer(ifindex, 0) })
}

/// Transmits to a next hop, whose MAC address comes from the kernel's neighbour table.
#[inline(always)]
pub(crate) fn redirect_neigh(_pkt: Packet<'_>, via: &Via) -> Result<Verdict, DropReason> {
    let params = core::ptr::from_ref(via).cast_mut().cast();
    // SAFETY: `Via` starts with a `bpf_redir_neigh`, which the helper only reads.
    accepted(unsafe { bpf_redirect_neigh(via.ifindex, params, size_of::<bpf_redir_neigh>() as i32, 0) })
}

/// Transmits on a device, to the next hop of the host's route for the packet.
#[inline(always)]
pub(crate) fn redirect_routed(_pkt: Packet<'_>, ifindex: u32) -> Result<Verdict, DropReason> {
    // SAFETY: the null pointer has size 0 and is not read.
    accepted(unsafe { bpf_redirect_neigh(ifindex, core::ptr::null_mut(), 0, 0) })
}

/// The MTU of a device, if the frame or its GSO segments exceed it.
#[inline(always)]
pub(crate) fn exceeded_mtu(pkt: &Packet<'_>, ifindex: u32) -> Option<u16> {
    let mut mtu = 0;
    // SAFETY: the context is the one the program was called with, and `mtu` is live during the call.
    let result =
        unsafe { bpf_check_mtu(pkt.skb().cast(), ifindex, &raw mut mtu, 0, u64::from(BPF_MTU_CHK_SEGS)) };
    let is_exceeded =
        result == i64::from(BPF_MTU_CHK_RET_FRAG_NEEDED) || result == i64::from(BPF_MTU_CHK_RET_SEGS_TOOBIG);
    is_exceeded.then_some(mtu as u16)
}

/// A zero that the compiler cannot see through. It clears adjacent fields with a call of a bytewise `memset`, which is
/// slow and takes a stack frame.
#[inline(always)]
pub(crate) fn zero() -> u64 {
    #[cfg(target_arch = "bpf")]
    {
        let zero;
        // SAFETY: the instruction only sets a register. `black_box` would take a stack slot.
        unsafe { core::arch::asm!("{} = 0", out(reg) zero, options(pure, nomem, nostack)) };
        zero
    }
    #[cfg(not(target_arch = "bpf"))]
    0
}

/// A pseudo-random number.
#[inline(always)]
pub(crate) fn random() -> u32 {
    // SAFETY: the helper takes no arguments and returns a number.
    unsafe { bpf_get_prandom_u32() }
}

#[inline(always)]
fn accepted(action: i64) -> Result<Verdict, DropReason> {
    if action == i64::from(TC_ACT_REDIRECT) {
        Ok(Verdict::Redirected)
    } else {
        Err(DropReason::KernelRefused)
    }
}

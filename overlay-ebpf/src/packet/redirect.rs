//! Sends a frame, or a clone of it, to a device.

use aya_ebpf::{
    bindings::{
        TC_ACT_REDIRECT,
        bpf_check_mtu_flags::BPF_MTU_CHK_SEGS,
        bpf_check_mtu_ret::{BPF_MTU_CHK_RET_FRAG_NEEDED, BPF_MTU_CHK_RET_SEGS_TOOBIG},
        bpf_redir_neigh,
    },
    helpers::{bpf_check_mtu, bpf_clone_redirect, bpf_redirect, bpf_redirect_neigh, bpf_redirect_peer},
};
use overlay_common::{DropReason, vxlan::Via};

use super::skb::{ETH, Skb};
use crate::verdict::Verdict;

/// `ETH_MIN_MTU`.
const MIN_MTU: usize = 68;
/// `BPF_F_INGRESS`.
const INGRESS: u64 = 1;

#[expect(clippy::unused_self, reason = "the redirect helpers act on the current packet")]
impl Skb {
    /// Transmits the frame unchanged on a device.
    #[inline(always)]
    pub(crate) fn redirect(&mut self, ifindex: u32) -> Result<Verdict, DropReason> {
        // SAFETY: the helper takes numbers only.
        accepted(unsafe { bpf_redirect(ifindex, 0) })
    }

    /// Transmits a clone of the frame on a device immediately. Returns whether that succeeded.
    #[inline(always)]
    pub(crate) fn send_copy(&mut self, ifindex: u32) -> bool {
        // SAFETY: the context is the one the program was called with.
        unsafe { bpf_clone_redirect(self.skb, ifindex, 0) == 0 }
    }

    /// Injects a clone of the frame at a device's ingress.
    #[inline(always)]
    pub(crate) fn send_copy_ingress(&mut self, ifindex: u32) -> bool {
        // SAFETY: the context is the one the program was called with.
        unsafe { bpf_clone_redirect(self.skb, ifindex, INGRESS) == 0 }
    }

    /// Injects the frame at a device's ingress.
    #[inline(always)]
    pub(crate) fn redirect_ingress(&mut self, ifindex: u32) -> Result<Verdict, DropReason> {
        // SAFETY: the helper takes numbers only.
        accepted(unsafe { bpf_redirect(ifindex, INGRESS) })
    }

    /// Delivers into the namespace of a veth's peer, bypassing the backlog queue.
    #[inline(always)]
    pub(crate) fn redirect_peer(&mut self, ifindex: u32) -> Result<Verdict, DropReason> {
        // SAFETY: the helper takes numbers only.
        accepted(unsafe { bpf_redirect_peer(ifindex, 0) })
    }

    /// Transmits to a next hop, whose MAC address comes from the kernel's neighbour table.
    #[inline(always)]
    pub(crate) fn redirect_neigh(&mut self, via: &Via) -> Result<Verdict, DropReason> {
        let params = core::ptr::from_ref(via).cast_mut().cast();
        // SAFETY: `Via` starts with a `bpf_redir_neigh`, which the helper only reads.
        accepted(unsafe { bpf_redirect_neigh(via.ifindex, params, size_of::<bpf_redir_neigh>() as i32, 0) })
    }

    /// Transmits on a device, to the next hop of the host's route for the packet.
    #[inline(always)]
    pub(crate) fn redirect_routed(&mut self, ifindex: u32) -> Result<Verdict, DropReason> {
        // SAFETY: the null pointer has size 0 and is not read.
        accepted(unsafe { bpf_redirect_neigh(ifindex, core::ptr::null_mut(), 0, 0) })
    }

    /// The MTU of a device, if the frame or its GSO segments exceed it.
    #[inline(always)]
    pub(crate) fn exceeded_mtu(&self, ifindex: u32) -> Option<u16> {
        // Most ACKs need no lookup of the device.
        if self.len() <= ETH + MIN_MTU {
            return None;
        }
        let mut mtu = 0;
        // SAFETY: the context is the one the program was called with, and `mtu` is live during the call.
        let result =
            unsafe { bpf_check_mtu(self.skb.cast(), ifindex, &raw mut mtu, 0, u64::from(BPF_MTU_CHK_SEGS)) };
        let is_exceeded = result == i64::from(BPF_MTU_CHK_RET_FRAG_NEEDED)
            || result == i64::from(BPF_MTU_CHK_RET_SEGS_TOOBIG);
        is_exceeded.then_some(mtu as u16)
    }
}

#[inline(always)]
fn accepted(action: i64) -> Result<Verdict, DropReason> {
    if action == i64::from(TC_ACT_REDIRECT) {
        Ok(Verdict::Redirected)
    } else {
        Err(DropReason::KernelRefused)
    }
}

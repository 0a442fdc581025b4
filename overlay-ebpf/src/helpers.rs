//! Safe wrappers for the BPF helpers that need neither a packet nor a map.

use aya_ebpf::helpers::bpf_get_prandom_u32;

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

/// Makes the compiler read a map value again. The verifier knows nothing about what it reads there, so the paths that have led
/// here merge. With the same fields in registers, it follows each path to the end.
#[inline(always)]
pub(crate) fn merge_paths<T>(value: &mut T) {
    #[cfg(target_arch = "bpf")]
    // SAFETY: the instruction changes nothing. Without one, the kernel would reject the line information.
    unsafe {
        core::arch::asm!("{0} = {0}", in(reg) core::ptr::from_mut(value), options(nostack));
    }
    #[cfg(not(target_arch = "bpf"))]
    core::hint::black_box(value);
}

/// A pseudo-random number.
#[inline(always)]
pub(crate) fn random() -> u32 {
    // SAFETY: the helper takes no arguments and returns a number.
    unsafe { bpf_get_prandom_u32() }
}

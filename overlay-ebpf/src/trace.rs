//! Sampled tracing of verdicts. The sample rate is a load-time constant, so the verifier removes this code when it is
//! 0.

use aya_ebpf::{Global, programs::TcContext};
use overlay_common::DropReason;

use crate::{
    helpers,
    packet::Packet,
    stage::{DONE, Outcome, Skb},
};

/// The outcomes that are logged, besides a `DropReason`.
const PASSED: Outcome = -2;
const FORWARDED: Outcome = -3;

/// One in this many frames is logged; 0 disables tracing. Set at load time.
#[unsafe(no_mangle)]
static TRACE_SAMPLE: Global<u32> = Global::new(0);

/// Whether to log this frame.
#[inline(always)]
pub(crate) fn is_sampled() -> bool {
    let one_in = TRACE_SAMPLE.load();
    one_in != 0 && helpers::random().is_multiple_of(one_in)
}

/// Logs that a frame was passed to the host stack.
#[inline(always)]
pub(crate) fn passed(ctx: &TcContext) {
    log(Packet::new(ctx).skb(), PASSED, 0);
}

/// Logs that a frame was forwarded.
#[inline(always)]
pub(crate) fn forwarded(ctx: &TcContext) {
    log(Packet::new(ctx).skb(), FORWARDED, 0);
}

/// Logs that a frame was dropped.
#[inline(always)]
pub(crate) fn dropped(ctx: &TcContext, vni: u32, reason: DropReason) {
    log(Packet::new(ctx).skb(), reason as Outcome, vni.into());
}

/// A stage, because inlined it would be verified again for each path through a program.
#[unsafe(export_name = "trace_log")]
#[inline(never)]
extern "C" fn log(skb: Skb, outcome: Outcome, vni: u64) -> Outcome {
    // Kernels before 6.8 verify and keep a global function that is never called.
    if TRACE_SAMPLE.load() == 0 {
        return DONE;
    }
    let ctx = &TcContext::new(skb);
    let (device, len) = (Packet::new(ctx).ifindex(), ctx.len());
    match outcome {
        PASSED => aya_log_ebpf::info!(ctx, "device {}: {} bytes passed to the host", device, len),
        FORWARDED => aya_log_ebpf::info!(ctx, "device {}: {} bytes forwarded", device, len),
        reason => aya_log_ebpf::info!(
            ctx,
            "device {}: {} bytes of VNI {} dropped: reason {}",
            device,
            len,
            vni,
            reason
        ),
    }
    DONE
}

//! Stages: the parts of the pipeline that are global BPF functions.
//!
//! Each has its own stack frame, and the verifier checks it once for all of its callers (`btf_prepare_func_args`). In
//! return it takes only the skb and numbers, and returns one number. Everything else passes through the `Context`.
//!
//! A stage that holds the `Context` calls no other stage, so there is never a second reference to it.

use aya_ebpf::{bindings::__sk_buff, programs::TcContext};
use overlay_common::DropReason;

use crate::{context::Context, maps, packet::Packet};

/// The skb, as a stage receives it.
pub(crate) type Skb = *mut __sk_buff;

/// What a stage returns: one of its module's negative constants, or the number of a `DropReason`.
pub(crate) type Outcome = i64;

/// The outcome of a stage that has only one result.
pub(crate) const DONE: Outcome = -1;

/// Runs the body of a stage.
#[inline(always)]
pub(crate) fn run(
    skb: Skb,
    body: impl FnOnce(Packet<'_>, &mut Context) -> Result<Outcome, DropReason>,
) -> Outcome {
    let ctx = TcContext::new(skb);
    maps::context()
        .and_then(|context| body(Packet::new(&ctx), context))
        .unwrap_or_else(|reason| reason as Outcome)
}

/// Runs the body of a stage that does not touch the packet. It must not take the skb: callers leave an unused argument
/// undefined, which the verifier rejects.
#[inline(always)]
pub(crate) fn run_without_packet(body: impl FnOnce(&mut Context) -> Result<Outcome, DropReason>) -> Outcome {
    maps::context().and_then(body).unwrap_or_else(|reason| reason as Outcome)
}

/// Separates a stage's drops from its other outcomes.
#[inline(always)]
pub(crate) fn result(outcome: Outcome) -> Result<Outcome, DropReason> {
    if outcome.cast_unsigned() < DropReason::ALL.len() as u64 {
        // SAFETY: `DropReason` is `repr(u32)`, and asserts that its numbers are 0 to `ALL.len() - 1`. A `match` would
        // give the verifier a branch for each.
        Err(unsafe { core::mem::transmute::<u32, DropReason>(outcome.cast_unsigned() as u32) })
    } else {
        Ok(outcome)
    }
}

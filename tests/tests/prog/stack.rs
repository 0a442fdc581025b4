//! The stack that the programs need, by the rule of the oldest supported kernel.

use std::collections::BTreeMap;

use overlay_lab::figure;
use overlay_tests::harness::Hook;

use crate::object::translated;

/// The kernel allows 512 bytes. The rest is kept for features to come.
const BUDGET_BYTES: u32 = 416;
/// Linux 6.1 rounds each frame up to a multiple of this (`check_max_stack_depth`).
const FRAME_ALIGNMENT: u32 = 32;

/// An instruction of `bpftool prog dump xlated`: its index and its text.
type Instruction<'a> = (i64, &'a str);

/// The number at the start of a text.
fn number(text: &str) -> Option<i64> {
    let end = text
        .char_indices()
        .skip(1)
        .find(|(_, digit)| !digit.is_ascii_digit())
        .map_or(text.len(), |(at, _)| at);
    text[..end].parse().ok()
}

/// The function that an instruction calls, or passes as a callback.
fn callee((index, text): Instruction<'_>) -> Option<i64> {
    let (_, offset) = text.split_once("call pc").or_else(|| text.split_once("subprog["))?;
    Some(index + 1 + number(offset)?)
}

/// The lowest stack offset that a function uses.
fn frame_bytes(body: &[Instruction<'_>]) -> u32 {
    let direct = body.iter().filter_map(|(_, text)| number(text.split_once("(r10 ")?.1));
    let computed = body.windows(2).filter_map(|pair| {
        let register = pair[0].1.strip_suffix(" = r10")?.rsplit(' ').next()?;
        number(pair[1].1.split_once(&format!("{register} += "))?.1)
    });
    direct.chain(computed).map(|offset| offset.unsigned_abs() as u32).max().unwrap_or(0)
}

/// The stack of the deepest chain of calls from the function at an index.
fn depth(functions: &BTreeMap<i64, &[Instruction<'_>]>, start: i64) -> u32 {
    let body = functions[&start];
    let deepest = body.iter().copied().filter_map(callee).map(|callee| depth(functions, callee)).max();
    frame_bytes(body).max(1).next_multiple_of(FRAME_ALIGNMENT) + deepest.unwrap_or(0)
}

#[test]
fn every_program_leaves_room_on_the_stack() {
    for hook in Hook::ALL {
        let dump = translated(hook);
        let instructions: Vec<Instruction<'_>> = (dump.lines())
            .filter_map(|line| {
                line.trim().split_once(": (").and_then(|(index, text)| Some((index.parse().ok()?, text)))
            })
            .collect();
        let starts: Vec<i64> = instructions.iter().copied().filter_map(callee).collect();
        let bodies = instructions.chunk_by(|_, next| !starts.contains(&next.0));
        let functions: BTreeMap<_, _> = bodies.map(|body| (body[0].0, body)).collect();
        let bytes = depth(&functions, 0);
        figure("bytes of stack on Linux 6.1", hook.name(), bytes);
        assert!(bytes <= BUDGET_BYTES, "{}: {bytes} bytes", hook.name());
        assert!(hook != Hook::FromContainer || functions.len() > 10 && bytes > 256, "the control");
    }
}

//! `Progress::advance` as a stage. Inlined, its many results multiply the paths that the verifier follows after it.

use overlay_common::conntrack::{Progress, Seconds, Segment};

use crate::stage::stage;

/// The state of a connection after a segment.
#[inline(always)]
pub(super) fn advanced(before: Progress, segment: Segment, needs_only_reply: bool, now: Seconds) -> Progress {
    let segment = [segment.protocol, segment.flags, segment.is_reply.into(), needs_only_reply.into()];
    unpack(advance(pack(before), before.seen.0, u32::from_le_bytes(segment), now.0), now)
}

stage!(
    #[symbol(policy_advance)]
    fn advance(state: u32, seen: u32, segment: u32, now: u32) -> u32 {
        let [protocol, flags, is_reply, needs_only_reply] = segment.to_le_bytes();
        let mut progress = unpack(state, Seconds(seen));
        progress.advance(
            Segment { protocol, flags, is_reply: is_reply != 0 },
            needs_only_reply != 0,
            Seconds(now),
        );
        pack(progress)
    }
);

#[inline(always)]
const fn pack(Progress { state, sent, awaiting, .. }: Progress) -> u32 {
    u32::from_le_bytes([state, sent[0], sent[1], awaiting])
}

#[inline(always)]
const fn unpack(word: u32, seen: Seconds) -> Progress {
    let [state, original, reply, awaiting] = word.to_le_bytes();
    Progress { seen, state, sent: [original, reply], awaiting }
}

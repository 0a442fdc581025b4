//! Ends a host connection, and records why for its flow and its path.

use overlay_common::{DropReason, translation::Ending};

use crate::{
    context::{Bulk, ContextCell},
    maps,
    stage::{stage, stage_enum},
};

stage_enum!(
    /// Who else knows of a connection that has ended.
    pub(super) enum Closed {
        /// The other node or a firewall may, so it needs a `Message::Reset`.
        Known,
        Unknown,
    }
);

stage!(
    /// Ends the connection in `Bulk::host` with `Bulk::ending`.
    #[symbol(translation_close)]
    pub(super) fn close(cx: &mut ContextCell) -> Result<Closed, DropReason> {
        let Bulk { ref host, ending, now, .. } = cx.get()?.bulk;
        let translation = maps::translation(host).ok_or(DropReason::StraySegment)?;
        let (is_known, has_failed) = (translation.close(ending, now), ending != Ending::Finished);
        let flow = maps::bulk_flow(&translation.flow).filter(|flow| flow.host.ports == host.ports);
        // An endpoint that closes its socket sends no segment that could accept the offer.
        let was_too_late = flow.is_none() && ending == Ending::NotAccepted;
        if let Some(flow) = flow {
            flow.resume(translation.sent(), now);
            if has_failed {
                flow.backoff.fail(now);
            }
        }
        if (has_failed || translation.is_established())
            && let Some(path) = maps::ensure_bulk_path(&host.peer)
            && !(was_too_late && path.has_worked())
        {
            path.end(ending, now);
        }
        Ok(if is_known { Closed::Known } else { Closed::Unknown })
    }
);

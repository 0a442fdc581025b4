//! Describes the edits that have lost a conflict.

use overlay_gossip::membership::record::{Cause, Key, LostEdit};
use overlay_model::problem::{Problem, ProblemCode};
use overlay_util::words::quoted;

pub(super) fn problem((key, lost): (Key, LostEdit)) -> Problem {
    let object =
        key.port().map_or_else(|| key.to_string().replacen('/', " ", 1), |at| format!("published port {at}"));
    let outcome = match &lost.cause {
        Cause::Later(node) => format!("has lost to a later one on node {}", quoted(node)),
        Cause::Unmerged(node) => {
            format!("has lost to a later one on node {}, and its own node has not merged it", quoted(node))
        }
        Cause::Renamed(name) => {
            format!("applies as policy {}, because another was added under its name", quoted(name))
        }
        Cause::InUse(node) => {
            format!("is undone, because it would cut off the containers of node {}", quoted(node))
        }
        Cause::Deleted | _ => "is discarded, because other nodes have deleted that meanwhile".to_owned(),
    };
    let message = format!("the edit of {object} on node {} {outcome}", quoted(&lost.node));
    Problem::new(ProblemCode::EditLost, message).with_fix(match &lost.cause {
        Cause::Renamed(name) => format!("if only the other should apply: overlay policy delete {name}"),
        Cause::Later(_) | Cause::Unmerged(_) | Cause::InUse(_) | Cause::Deleted | _ => {
            format!("to restore it: {}", lost.command)
        }
    })
}

/// Reports the lost edits that exceed the limit.
pub(super) fn unlisted(count: usize) -> Option<Problem> {
    let message =
        format!("too many edits have lost a conflict to name them all; at least {count} are not listed");
    let fix = "compare the networks, services, routes, published ports and policies with those that you want";
    (count > 0).then(|| Problem::new(ProblemCode::EditLost, message).with_fix(fix))
}

//! The figures in the output of a test, as `overlay_lab::figure` prints them or as `cargo xtask test` aligns them.

use super::Origin;
use crate::data::{Row, Table};

pub(super) fn idle(text: &str, origin: &Origin) -> Option<Table> {
    let line = find(text, "footprint", "idle, release build")?;
    let row = |label, before| Some(Row::measured(label, &[number(line.split_once(before)?.1)?]));
    let rows = vec![
        row("maps, without the connection table", "maps ")?,
        row("connection table", "connection table ")?,
        row("agent, resident", "agent ")?,
        row("agent, anonymous", "(")?,
    ];
    let command =
        "OVERLAY_BIN=$PWD/target/release/overlay cargo test -p overlay-tests --test faults footprint::";
    Some(origin.table(command, &["memory of an idle node with 10 endpoints", "MiB"], rows))
}

pub(super) fn kubernetes(text: &str, origin: &Origin) -> Option<Table> {
    let time = |test, what| milliseconds(find(text, test, what)?);
    let rows = [
        ("pod start, median, ms", time("start_time", "pod with overlay")?),
        ("pod start with the `bridge` plugin, ms", time("start_time", "pod with bridge")?),
        (
            "5000 Nodes: agent start until the tables are installed, s",
            time("scale", "populated, 5000 nodes")? / 1e3,
        ),
        (
            "5000 Nodes: a changed EndpointSlice until its pod replies, ms",
            time("scale", "a changed EndpointSlice")?,
        ),
        ("5000 Nodes: memory of the agent, MiB", number(find(text, "scale", "the agent's memory")?)?),
    ];
    let rows = rows.map(|(label, value)| Row::measured(label, &[value])).into();
    Some(origin.table(
        "cargo xtask test kubernetes --full --steps start_time,scale",
        &["measurement", "value"],
        rows,
    ))
}

/// The rest of the line in which a test reports `what`.
fn find<'t>(text: &'t str, test: &str, what: &str) -> Option<&'t str> {
    text.lines().find_map(|line| Some(line.split_once(test)?.1.split_once(what)?.1))
}

fn number(text: &str) -> Option<f64> {
    text.split_whitespace().find_map(|word| word.parse().ok())
}

/// The first `Duration` in a text.
fn milliseconds(text: &str) -> Option<f64> {
    text.split_whitespace().find_map(|word| {
        let parse =
            |(unit, factor): (&str, f64)| Some(word.strip_suffix(unit)?.parse::<f64>().ok()? * factor);
        [("µs", 1e-3), ("ms", 1.0), ("s", 1e3)].into_iter().find_map(parse)
    })
}

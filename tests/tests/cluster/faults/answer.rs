//! Awaits a fault, and then asks `explain` once.

use overlay_lab::wait_for;
use overlay_tests::fleet::Fleet;
use overlay_user::api::types::NodeState;
use serde_json::Value;

use super::{
    client::{CONNECT, FULL_SIZE, NAME, failed_stage, process},
    container, report,
};
use crate::site::TIMEOUT;

/// Checks the first answer's code, exit code and words, and returns it.
#[track_caller]
pub(super) fn ask(fleet: &Fleet, probe: &str, code: &str, words: &str) -> Value {
    let (is_success, answer) = report(&fleet.lab.hosts[0], &format!("explain {probe}"));
    let text = ["message", "remedy"].map(|key| answer[key].as_str().unwrap_or_default()).join("; ");
    let text = format!("{}: {text}\n{}\n{}", answer["code"], answer["stages"], answer["kernel"]["untraced"]);
    let is_right = code.split('|').any(|code| answer["code"] == code) && text.contains(words);
    assert!(is_right && is_success == (code == "reached"), "{probe}: not {code} with `{words}`, but\n{text}");
    answer
}

/// Like `expect_at`, with the stage that belongs to the code.
#[track_caller]
pub(super) fn expect(fleet: &Fleet, probe: &str, code: &str, words: &str) -> String {
    let stage = match code {
        "reached" => None,
        "not_resolved" => Some(NAME),
        "stalled" | "large_packets_lost" => Some(FULL_SIZE),
        _ => Some(CONNECT),
    };
    expect_at(fleet, probe, stage, code, words)
}

/// Waits until a real client fails at this stage, or at none, and expects `explain` to agree. Returns the remedy.
#[track_caller]
pub(super) fn expect_at(fleet: &Fleet, probe: &str, stage: Option<&str>, code: &str, words: &str) -> String {
    let what = format!("the client {probe} fails at {stage:?}, for {code} with `{words}`");
    wait_for(&what, TIMEOUT, || failed_stage(fleet, probe) == stage);
    // Only the agents' own probes tell these causes from others at the same stage.
    match code {
        "node_dead" => _ = fleet.wait_for_states(0, &[1], NodeState::Dead, TIMEOUT),
        "checksum_offload" => wait_for_problem(fleet, code),
        "reached" => fleet.wait_connected(),
        _ => {}
    }
    let answer = ask(fleet, probe, code, words);
    let (stages, uses_names) = (&answer["stages"], process(&container(&fleet.lab, "web").netns).is_some());
    let mut taken = [NAME, CONNECT, FULL_SIZE].into_iter().skip(usize::from(!uses_names));
    assert_eq!(taken.find(|stage| stages[stage]["result"] == "failed"), stage, "{probe}: {stages}");
    assert!(stage.is_some() || stages[CONNECT]["result"] == "passed", "{probe}: {stages}");
    answer["remedy"].as_str().unwrap_or_default().to_owned()
}

pub(super) fn wait_for_problem(fleet: &Fleet, code: &str) {
    wait_for(code, TIMEOUT, || fleet.status(0).problems.iter().any(|problem| problem.code == code));
}

/// Waits until both hosts have the same policies and services.
pub(super) fn wait_for_objects(fleet: &Fleet) {
    let objects = |host| {
        let lists =
            ["/v1/policies", "/v1/services"].map(|path| fleet.get::<Vec<Value>>(host, path).expect(path));
        let keys = |object: &Value| ["name", "allow_from", "vips", "ports"].map(|key| object[key].clone());
        lists.iter().flatten().map(keys).collect::<Vec<_>>()
    };
    wait_for("the hosts agree", TIMEOUT, || objects(0) == objects(1));
}

/// Waits for the first host's interface. Until it exists, a client fails at the same stage as with a fault.
pub(super) fn wait_for_egress(fleet: &Fleet) {
    wait_for("the host has its interface", TIMEOUT, || {
        fleet.get::<Value>(0, "/v1/endpoints/host-h1").is_ok_and(|host| host["state"] == "ready")
    });
}

//! A second agent that uses the pins of a running agent fails before it changes anything.

use std::{fs, process::Command, time::Duration};

use anyhow::Context as _;
use overlay_lab::{Host, Load, output_within, until};
use overlay_tests::support::pair;

use crate::{
    agents::{assert_healthy, programs},
    figures::Row,
};

/// Timeout for a command that is expected to fail.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);

/// The command for an agent with the first agent's pin directory, but its own run and state directories.
fn second(host: &Host) -> Command {
    let dir = host.dir.join("second");
    let mut command = host.overlay();
    command.arg("agent").env("OVERLAY_RUN_DIR", dir.join("run")).env("OVERLAY_STATE_DIR", dir.join("state"));
    command
}

#[test]
fn a_second_agent_on_the_same_pins_is_refused_with_the_pid_of_the_first() {
    let mut lab = pair("second");
    let before = programs(&lab);
    let pid = lab.hosts[0].agent_pid().expect("an agent");
    let load = Load::start(&lab, "a", "b").expect("a load");
    let refused = output_within(&mut second(&lab.hosts[0]), COMMAND_TIMEOUT);
    let report = load.stop().expect("counted");
    let note = match &refused {
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => format!("not refused: {error}"),
    };
    Row::new("a second agent on the same pins", 1).load(&report).note(&note).add();
    report.assert_clean();
    let output = refused.expect("it is refused");
    let text = String::from_utf8_lossy(&output.stderr);
    assert_eq!((output.status.code(), text.lines().count()), (Some(1), 1), "{text}");
    assert!(text.contains(&pid.to_string()), "no pid {pid} in: {text}");
    assert_eq!(lab.hosts[0].agent_pid(), Some(pid));
    assert_eq!(programs(&lab), before, "the first agent's programs changed");
    assert_healthy(&lab);
    // Control: the same command succeeds once the first agent has stopped.
    lab.hosts[0].stop_agent().expect("stopped");
    // Without the first agent's bindings, it would report them as lost.
    let state = lab.hosts[0].dir.join("second/state");
    fs::create_dir_all(&state).expect("created");
    fs::copy(lab.hosts[0].state_dir().join("bindings.json"), state.join("bindings.json")).expect("copied");
    let log = fs::File::create(lab.hosts[0].dir.join("second.log")).expect("a file");
    let mut agent =
        second(&lab.hosts[0]).stdout(log.try_clone().expect("a file")).stderr(log).spawn().expect("ran");
    let status = || {
        let mut command = lab.hosts[0].overlay();
        command.arg("status").env("OVERLAY_RUN_DIR", lab.hosts[0].dir.join("second/run"));
        output_within(&mut command, COMMAND_TIMEOUT).expect("it exits").status.code()
    };
    let code = until("the second agent", Duration::from_secs(10), || {
        status().filter(|code| *code == 0).context("not healthy")
    })
    .ok();
    agent.kill().expect("killed");
    agent.wait().expect("reaped");
    assert_eq!(code, Some(0), "the second agent runs once the first has stopped");
}

//! Upgrades to a binary with a different ABI and downgrades again, under load, with a kill at every step. No packet is
//! lost, and no spoofed packet gets through.

use std::{env, os::unix::process::ExitStatusExt as _, path::PathBuf, process::Stdio, time::Duration};

use overlay_lab::{Flow, Host, Lab, Load, Random, full, output_within, run, wait_for};
use overlay_tests::support::{BLUE, Drops, assert_connected, container, endpoint, pair, v4};

use crate::{
    agents::{assert_healthy, host_programs, sleep_below, status_code},
    figures::Row,
    vip_connections::VipConnections,
};

/// The steps of a migration, at each of which the process may kill itself.
const STEPS: [&str; 6] = ["loaded", "filled", "swapped-one", "swapped", "renamed", "cleaned"];
/// Timeout for a migration.
const MIGRATION_TIMEOUT: Duration = Duration::from_secs(20);
/// The approximate duration of a downgrade.
const DOWNGRADE_TIME: Duration = Duration::from_millis(500);
/// Datagrams per second with a spoofed source address.
const SPOOFED: u32 = 1000;

/// The binary with a different ABI and with failpoints.
fn next() -> PathBuf {
    let next = env::var_os("OVERLAY_BIN_NEXT");
    next.expect(
        "OVERLAY_BIN_NEXT does not name a binary with a different ABI; run the tests with `cargo xtask test`",
    )
    .into()
}

fn abi(host: &Host) -> u64 {
    host.status().expect("status")["abi"].as_u64().expect("a number")
}

/// Starts a flow with a spoofed source address from each container to the other.
fn spoof(lab: &Lab) -> [Flow; 2] {
    [("a", "b", 2, 77), ("b", "a", 1, 78)].map(|(from, to, number, other)| {
        let (from, to) = (container(lab, from), container(lab, to));
        // Root in a container can add any address.
        from.netns.ip(&format!("address add {}/32 dev eth0", v4(other))).expect("added");
        Flow::start((&from.netns, v4(other).into()), (&to.netns, v4(number).into()), SPOOFED).expect("a flow")
    })
}

/// Panics unless each host's anti-spoofing check is currently dropping the spoofed flow.
fn assert_spoofed_dropped(lab: &Lab) {
    let before: Vec<Drops> = lab.hosts.iter().map(Drops::read).collect();

    for (host, before) in lab.hosts.iter().zip(before) {
        wait_for(&format!("{} drops 100 spoofed datagrams", host.name), Duration::from_secs(1), || {
            before.since(host).count("spoofed_ip", BLUE) >= 100
        });
    }
}

/// Stops all agents and starts the `next` binary. With `step`, it first runs one that kills itself at that step.
fn upgrade_all(lab: &mut Lab, next: &PathBuf, step: Option<&str>) {
    for host in &mut lab.hosts {
        host.stop_agent().expect("stopped");
        host.overlay.clone_from(next);
        let Some(step) = step else { continue };
        let mut command = host.overlay();
        let output = output_within(command.arg("agent").env("OVERLAY_KILL_AT", step), MIGRATION_TIMEOUT)
            .expect("it exits");
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.signal(), Some(9), "{}: not killed at {step}: {text}", host.name);
        assert_eq!(status_code(host), Some(2), "{}: killed at {step}", host.name);
    }
    lab.start_agents().unwrap_or_else(|error| panic!("after a kill at {step:?}: {error:#}"));
}

/// Stops all agents and returns to the `old` binary with `upgrade --downgrade`. With `random`, it first runs a
/// downgrade that is killed at a random instant. Returns how many downgrades were killed before they finished.
fn downgrade_all(lab: &mut Lab, old: &PathBuf, mut random: Option<&mut Random>) -> usize {
    let mut killed = 0;
    for host in &mut lab.hosts {
        host.stop_agent().expect("stopped");
        host.overlay.clone_from(old);
        let refused = output_within(host.overlay().arg("agent"), MIGRATION_TIMEOUT).expect("it exits");
        let text = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert_eq!((refused.status.code(), text.lines().count()), (Some(1), 1), "{text}");
        assert!(text.contains("ABI"), "the older version rejects a newer version's pins: {text}");
        if let Some(random) = &mut random {
            let mut process = host
                .overlay()
                .args(["upgrade", "--downgrade"])
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .expect("started");
            sleep_below(random, DOWNGRADE_TIME);
            process.kill().expect("killed");
            killed += usize::from(process.wait().expect("reaped").signal() == Some(9));
        }
        run(host.overlay().args(["upgrade", "--downgrade"])).expect("back to the older ABI");
    }
    lab.start_agents().expect("the older agents");
    killed
}

/// The entries of the pin directory with one set of maps and programs, and the links of one container.
const PINS: usize = 56;

/// Panics unless every host runs this ABI, is healthy and has its container.
fn assert_runs(lab: &Lab, expected: u64, what: &str) {
    assert_healthy(lab);
    for (host, name) in lab.hosts.iter().zip(["a", "b"]) {
        assert_eq!(abi(host), expected, "{what}");
        assert_eq!(endpoint(host, name)["state"], "ready", "{what}");
        let left = crate::snapshot::walk(&host.pin_dir).len();
        assert!(left <= PINS, "{what}: {left} pins: something was left behind");
    }
}

/// Upgrades and downgrades once for each of `steps`, under load.
fn upgrade_and_downgrade(name: &str, fault: &str, steps: &[Option<&str>]) {
    let next = next();
    let mut lab = pair(name);
    let (old, first) = (lab.hosts[0].overlay.clone(), abi(&lab.hosts[0]));
    let mut connections = VipConnections::open(&mut lab);
    let load = Load::start(&lab, "a", "b").expect("a load");
    let spoofed = spoof(&lab);
    assert_spoofed_dropped(&lab);
    let (mut second, mut killed, mut random) = (None, 0, Random::for_test(name));
    for step in steps {
        upgrade_all(&mut lab, &next, *step);
        let upgraded_abi = *second.get_or_insert_with(|| abi(&lab.hosts[0]));
        assert_ne!(upgraded_abi, first, "control: the ABI differs");
        assert_runs(&lab, upgraded_abi, &format!("upgraded, killed at {step:?}"));
        connections.assert_alive("after an upgrade");
        assert_spoofed_dropped(&lab);
        killed += downgrade_all(&mut lab, &old, step.map(|_| &mut random));
        assert_runs(&lab, first, &format!("downgraded, killed at {step:?}"));
        connections.assert_alive("after a downgrade");
    }
    assert_spoofed_dropped(&lab);
    let leaks =
        spoofed.map(|flow| flow.wait_sent(SPOOFED.into()).and_then(|()| flow.stop()).expect("counted"));
    let report = load.stop().expect("counted");
    let (sent, leaked) = (leaks[0].sent + leaks[1].sent, leaks[0].received + leaks[1].received);
    let second = second.unwrap_or_default();
    let note = format!("ABI {first} to {second} and back; {leaked} of {sent} spoofed leaked");
    let mut row = Row::new(fault, steps.len()).load(&report).note(&note);
    if killed > 0 {
        row = row.note(&format!("seed {}; killed {killed} times during a downgrade", random.seed()));
    }
    row.add();
    report.assert_clean();
    assert!(sent > 1000, "control: {sent} spoofed datagrams were sent");
    assert_eq!(leaked, 0, "spoofed datagrams arrived");
    assert_connected(container(&lab, "a"), container(&lab, "b"));
}

#[test]
fn an_upgrade_and_a_downgrade_lose_and_leak_nothing() {
    let times = if full() { 10 } else { 2 };
    upgrade_and_downgrade("updown", "upgrade and downgrade", &vec![None; times]);
}

#[test]
fn an_upgrade_killed_at_any_step_loses_and_leaks_nothing() {
    let steps = STEPS.map(Some);
    upgrade_and_downgrade("upkill", "upgrade killed at each step, and back", &steps);
}

#[test]
fn failed_upgrade_is_rolled_back() {
    let next = next();
    let mut lab = pair("undone");
    let load = Load::start(&lab, "a", "b").expect("a load");
    let before = host_programs(&lab.hosts[0]);
    let host = &mut lab.hosts[0];
    host.stop_agent().expect("stopped");
    let mut command = host.netns.command(&next);
    command.envs(host.environment()).arg("upgrade");
    // Fail at the last link, when the other links already run the new programs.
    let output =
        output_within(command.env("OVERLAY_FAIL_AT", "last-swap"), MIGRATION_TIMEOUT).expect("it exits");
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains("nothing was changed") && stderr.contains("injected failure"), "{stderr}");
    host.start_agent().expect("the previous agent");
    assert_eq!(host_programs(host), before, "the previous programs, with the same IDs");
    // Control: without the failpoint the upgrade succeeds.
    host.stop_agent().expect("stopped");
    run(host.netns.command(&next).envs(host.environment()).arg("upgrade")).expect("upgraded");
    host.overlay.clone_from(&next);
    host.start_agent().expect("the next agent");
    assert_ne!(host_programs(host), before, "control");
    let report = load.stop().expect("counted");
    Row::new("an upgrade that fails half-way", 1).load(&report).note("rolled back; the same programs").add();
    report.assert_clean();
    assert_connected(container(&lab, "a"), container(&lab, "b"));
}

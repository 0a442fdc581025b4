//! Shared steps of the tests that use the CLI against two gossiping hosts.

use std::time::Duration;

use anyhow::ensure;
use overlay_lab::{Host, run, wait_for};
use overlay_tests::{
    fleet::{BLUE, Fleet, v4, v6},
    support::container,
};
use overlay_user::api::types::{BackendState, ServiceInfo};
use serde_json::Value;

/// Timeout for a change to reach the other host.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);
/// The arguments of a network in which the hosts can take part.
pub(crate) const ROUTED: &str = "--subnet 10.1.0.0/16 --subnet fd00:1::/64 --gateway 10.1.0.254";

/// Runs `overlay LINE -o json`, which must succeed.
#[track_caller]
pub(crate) fn ok(host: &Host, line: &str) -> Value {
    host.query(&line.split(' ').collect::<Vec<_>>()).expect(line)
}

/// Runs a script, in which `overlay` is a host's CLI.
pub(crate) fn sh(host: &Host, script: &str) -> anyhow::Result<String> {
    let script = format!("overlay() {{ {} \"$@\"; }}\n{script}", host.overlay.display());
    run(host.netns.command("bash").envs(host.environment()).args(["-ec", &script]))
}

/// Asserts that `overlay LINE` fails with a message that contains `reason`.
#[track_caller]
pub(crate) fn assert_refused(host: &Host, line: &str, reason: &str) {
    let message = format!("{:#}", host.cli(line).expect_err(line));
    assert!(message.contains(reason), "{line}: {message}");
}

/// Two hosts with the network blue, created with these arguments, and containers given as host and name. The nth
/// container has the addresses `v4(n)` and `v6(n)`.
pub(crate) fn fleet(name: &str, network: &str, containers: &[(usize, &str)]) -> Fleet {
    let mut fleet = Fleet::unstarted(name, 2);
    for host in &fleet.lab.hosts {
        host.netns.sysctl("net/ipv4/ip_forward", "1").expect("set");
    }
    fleet.lab.start_agents().expect("agents");
    fleet.wait_connected();
    // With translation, each agent would load its programs twice.
    let routing = if network.contains("--routing") { "" } else { " --routing vxlan" };
    ok(&fleet.lab.hosts[0], &format!("network create {BLUE} --vni 42 {network}{routing}"));
    wait_for("both know blue", TIMEOUT, || fleet.get::<Value>(1, "/v1/networks/blue").is_ok());
    fleet.lab.declare_network(BLUE, 42, &["10.1.0.0/16", "fd00:1::/64"]);
    for (number, (host, name)) in (1..).zip(containers) {
        let ips = [v4(number).into(), v6(number).into()];
        fleet.lab.declare_container(*host, BLUE, name, &ips).expect("a container");
    }
    fleet.lab.bind_all().expect("bound");
    for (_, name) in containers {
        wait_reaches(&fleet, containers[0].1, name);
    }
    fleet
}

/// Waits until one container gets a reply from another.
pub(crate) fn wait_reaches(fleet: &Fleet, from: &str, to: &str) {
    let (from, to) = (container(&fleet.lab, from), container(&fleet.lab, to));
    wait_for(&format!("{} reaches {}", from.name, to.name), TIMEOUT, || from.netns.ping(to.ips[0]));
}

/// The addresses of a host's own endpoint, once it is attached.
pub(crate) fn host_address(fleet: &Fleet, host: usize) -> std::net::IpAddr {
    let path = format!("/v1/endpoints/host-{}", fleet.name(host));
    let attached = || fleet.get::<Value>(host, &path).ok().filter(|endpoint| endpoint["state"] == "ready");
    let address = || attached()?["ips"][0].as_str()?.parse().ok();
    wait_for("the host has an address", TIMEOUT, || address().is_some());
    address().expect("an address")
}

/// Waits until no host reports a problem.
pub(crate) fn wait_healthy(fleet: &Fleet) {
    let is_healthy = || {
        let problems: Vec<_> = fleet.all().flat_map(|host| fleet.status(host).problems).collect();
        ensure!(problems.is_empty(), "{problems:?}");
        Ok(())
    };
    overlay_lab::until("no problems", TIMEOUT, is_healthy).expect("healthy");
}

/// Sets a host's port on the switch up or down.
pub(crate) fn set_link(fleet: &Fleet, host: usize, state: &str) {
    fleet.lab.underlay.netns.ip(&format!("link set {} {state}", fleet.name(host))).expect(state);
}

/// Waits until a host has exactly these backends of a service, by their numbers.
pub(crate) fn wait_backends(fleet: &Fleet, host: usize, service: &str, numbers: &[u8]) {
    wait_for(&format!("{service} has the backends {numbers:?}"), TIMEOUT, || {
        fleet.get::<ServiceInfo>(host, &format!("/v1/services/{service}")).is_ok_and(|service| {
            let present = service.backends.iter().filter(|backend| backend.state != BackendState::Absent);
            present.map(|backend| backend.ip.clone()).eq(numbers.iter().map(|number| v4(*number).to_string()))
        })
    });
}

//! Deletions that a node has missed.

use std::{thread, time::Duration};

use anyhow::Result;
use overlay_lab::wait_for;
use overlay_tests::fleet::{BLUE, v4, v6};
use overlay_user::api::types::NodeState;

use crate::site::{ROUTED, TIMEOUT, fleet, ok, set_link, wait_reaches};

/// More deletions than a node keeps tombstones.
const DELETIONS: usize = 520;
/// A node collects its tombstones in this time, and does not show when.
const COLLECTION_TIME: Duration = Duration::from_secs(35);

#[test]
fn no_deleted_policy_returns_with_a_node_that_was_away() -> Result<()> {
    let mut fleet = fleet("tombstones", ROUTED, &[]);
    let add = |name: &str| format!("policy add {name} --network blue --for endpoint:db --allow-from any");
    ok(&fleet.lab.hosts[1], &add("p0"));
    wait_for("control: both have it", TIMEOUT, || fleet.lab.hosts[0].cli("policy show p0").is_ok());
    fleet.lab.hosts[1].kill_agent()?;
    fleet.wait_for_states(0, &[1], NodeState::AgentDown, TIMEOUT);
    let host = &fleet.lab.hosts[0];
    host.cli("node forget h2")?;
    for number in 1..=DELETIONS {
        host.cli(&format!("policy delete p{}", number - 1))?;
        host.cli(&add(&format!("p{number}")))?;
    }
    thread::sleep(COLLECTION_TIME);
    fleet.lab.hosts[1].start_agent()?;
    fleet.wait_connected();
    ok(&fleet.lab.hosts[1], &add("marker"));
    wait_for("its records arrive", TIMEOUT, || fleet.lab.hosts[0].cli("policy show marker").is_ok());
    wait_for("the policy stays deleted", TIMEOUT, || {
        fleet.lab.hosts.iter().all(|host| host.cli("policy show p0").is_err())
    });
    Ok(())
}

#[test]
fn a_network_stays_that_the_other_side_of_a_partition_uses() -> Result<()> {
    let mut fleet = fleet("inuse", ROUTED, &[]);
    set_link(&fleet, 1, "down");
    for (number, name) in [(1, "web"), (2, "db")] {
        fleet.lab.declare_container(1, BLUE, name, &[v4(number).into(), v6(number).into()])?;
    }
    fleet.lab.bind_all()?;
    wait_reaches(&fleet, "web", "db");
    let hosts = &fleet.lab.hosts;
    hosts[0].cli("network delete blue")?;
    ok(&hosts[0], "network create marker --subnet 10.2.0.0/24");
    set_link(&fleet, 1, "up");
    wait_for("the deletion arrives", TIMEOUT, || hosts[1].cli("network show marker").is_ok());
    wait_for("the network stays", TIMEOUT, || hosts.iter().all(|host| host.cli("network show blue").is_ok()));
    wait_reaches(&fleet, "web", "db");
    Ok(())
}

//! Real agents beside a node whose agent is down, whose host is gone, or which has missed a key rotation.

use std::{
    fs, thread,
    time::{Duration, Instant},
};

use anyhow::Result;
use overlay_lab::{figure, full, wait_for};
use overlay_tests::fleet::{Fleet, millis, v4};
use overlay_user::api::types::NodeState;

use crate::site::{ROUTED, TIMEOUT, assert_refused, fleet, ok, set_link, wait_reaches};

fn site(name: &str) -> Fleet {
    fleet(name, ROUTED, &[(0, "web"), (1, "db")])
}

/// Asserts the state of the second host for some time.
fn stays(fleet: &Fleet, state: &str, duration: Duration) {
    let began = Instant::now();
    while began.elapsed() < duration {
        assert_eq!(ok(&fleet.lab.hosts[0], "node list")[1]["state"], state, "after {:?}", began.elapsed());
        thread::sleep(Duration::from_millis(500));
    }
}

#[test]
fn a_node_that_joins_later_has_the_endpoints_of_a_stopped_agent() -> Result<()> {
    let mut fleet = Fleet::new("absent", 3);
    fleet.populate();
    let endpoint = fleet.endpoints(1).into_iter().find(|endpoint| endpoint.local).expect("its own");
    // The stopped agent's maps do not have the node that joins later.
    ok(&fleet.lab.hosts[2], "cluster leave");
    fleet.lab.hosts[2].stop_agent()?;
    fleet.lab.hosts[2].cli("uninstall")?;
    fleet.wait_for_states(1, &[2], NodeState::Gone, TIMEOUT);
    fleet.lab.hosts[1].kill_agent()?;
    fleet.wait_for_states(0, &[1], NodeState::AgentDown, TIMEOUT);
    if full() {
        // chitchat forgets the node within this time.
        stays(&fleet, "agent_down", Duration::from_mins(3));
    }
    fleet.lab.hosts[2].start_agent()?;
    fleet.wait_for_states(2, &[1], NodeState::AgentDown, TIMEOUT);
    wait_for("the new node has the endpoint", TIMEOUT, || fleet.lists(2, &endpoint.id));
    assert!(fleet.lab.containers[0].netns.ping(fleet.lab.containers[1].ips[0]));
    Ok(())
}

#[test]
fn a_host_is_dead_soon_after_a_clean_shutdown() -> Result<()> {
    let mut fleet = site("shutdown");
    fleet.lab.hosts[1].stop_agent()?;
    fleet.wait_for_states(0, &[1], NodeState::Upgrading, TIMEOUT);
    let began = Instant::now();
    set_link(&fleet, 1, "down");
    fleet.wait_for_states(0, &[1], NodeState::Dead, TIMEOUT);
    figure("absence", "from a clean shutdown until the node is dead", millis(began.elapsed()));
    set_link(&fleet, 1, "up");
    wait_reaches(&fleet, "web", "db");
    Ok(())
}

#[test]
fn only_its_own_programs_revive_a_dead_node() -> Result<()> {
    let mut fleet = site("reused");
    fleet.lab.hosts[1].kill_agent()?;
    set_link(&fleet, 1, "down");
    fleet.wait_for_states(0, &[1], NodeState::Dead, TIMEOUT);
    // The address now belongs to a host without programs, and then to another node.
    fleet.lab.hosts[1].cli("uninstall")?;
    set_link(&fleet, 1, "up");
    let config = fleet.lab.hosts[1].config();
    fs::write(&config, fs::read_to_string(&config)?.replace("\"h2\"", "\"successor\""))?;
    fleet.lab.hosts[1].start_agent()?;
    wait_for("it joins", TIMEOUT, || ok(&fleet.lab.hosts[0], "node list")[2]["state"] == "known");
    fleet.lab.hosts[1].kill_agent()?;
    wait_for("its programs reply", TIMEOUT, || {
        ok(&fleet.lab.hosts[0], "node list")[2]["state"] == "agent_down"
    });
    stays(&fleet, "dead", Duration::from_secs(3));
    assert!(!ok(&fleet.lab.hosts[0], "endpoint list").to_string().contains(&v4(2).to_string()));
    Ok(())
}

#[test]
fn a_new_token_brings_back_a_node_that_has_missed_a_key_rotation() -> Result<()> {
    // The agent gets the token at its start, or else while it runs.
    [true, false].into_iter().skip(usize::from(!full())).try_for_each(miss_a_rotation)
}

fn miss_a_rotation(restarts: bool) -> Result<()> {
    let mut fleet = site("missed");
    let (file, old) =
        (fleet.lab.hosts[0].config().with_file_name("token"), fleet.lab.hosts[0].cli("cluster token")?);
    let join = format!("cluster join {}", file.display());
    fleet.lab.hosts[1].kill_agent()?;
    fleet.wait_for_states(0, &[1], NodeState::AgentDown, TIMEOUT);
    let host = &fleet.lab.hosts[0];
    host.cli("node forget h2")?;
    fs::write(&file, fleet.rotate_key(0)?)?;
    let id = ok(host, "cluster key list")[0]["id"].take();
    fleet.lab.hosts[1].start_agent()?;
    wait_for("the key is reported", TIMEOUT, || {
        fleet.status(0).problems.iter().any(|problem| problem.code == "wrong_key")
    });
    if restarts {
        let first = fleet.lab.hosts[1].join.replace(fs::read_to_string(&file)?.trim().to_owned());
        fleet.lab.hosts[1].restart_agent()?;
        fleet.lab.hosts[1].join = first;
    } else {
        fleet.lab.hosts[1].cli(&join)?;
    }
    wait_reaches(&fleet, "web", "db");
    // Its command line still has the old token.
    fleet.lab.hosts[1].restart_agent()?;
    assert_eq!(ok(&fleet.lab.hosts[1], "cluster key list")[0]["id"], id);
    fs::write(&file, old)?;
    assert_refused(&fleet.lab.hosts[0], &join, "outdated");
    Ok(())
}

#[test]
fn an_agent_that_has_left_blames_no_path() -> Result<()> {
    let mut fleet = site("left");
    let codes = || fleet.status(1).problems.into_iter().map(|problem| problem.code).collect::<Vec<_>>();
    ok(&fleet.lab.hosts[1], "cluster leave");
    wait_for("it has a problem", 2 * TIMEOUT, || !codes().is_empty());
    assert_eq!(codes(), ["node_left"]);
    // The probes find a blocked path in this time.
    let began = Instant::now();
    while full() && began.elapsed() < 2 * TIMEOUT {
        assert_eq!(codes(), ["node_left"]);
        thread::sleep(Duration::from_millis(500));
    }
    fleet.lab.hosts[1].restart_agent()?;
    wait_reaches(&fleet, "web", "db");
    crate::site::wait_healthy(&fleet);
    Ok(())
}

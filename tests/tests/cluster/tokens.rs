//! A token replaces a host's key only with a newer key of the same cluster.

use std::fs;

use anyhow::Result;
use overlay_lab::{Host, output_within, wait_for};
use overlay_tests::fleet::Fleet;
use serde_json::json;

use crate::site::{TIMEOUT, assert_refused, ok};

/// The command that gives a token to a host.
fn join(host: &Host, token: &str) -> Result<String> {
    let file = host.config().with_file_name("token");
    fs::write(&file, token)?;
    Ok(format!("cluster join {}", file.display()))
}

#[test]
fn a_new_cluster_at_the_same_address_does_not_merge_with_the_trial() -> Result<()> {
    let mut fleet = Fleet::new("trial", 2);
    let hosts = &mut fleet.lab.hosts;
    ok(&hosts[1], "policy add trial --network blue --for any --allow-from any");
    hosts[0].stop_agent()?;
    hosts[0].cli("uninstall")?;
    let token = hosts[0].cli("cluster init")?;
    hosts[0].start_agent()?;
    let command = join(&hosts[1], &token)?;
    assert_refused(&hosts[1], &command, "overlay uninstall");
    hosts[1].stop_agent()?;
    let own = hosts[1].cli("cluster token")?;
    assert_refused(&hosts[1], &command, "overlay uninstall");
    let agent = output_within(hosts[1].overlay().args(["agent", "--join", token.trim()]), TIMEOUT)?;
    assert!(String::from_utf8(agent.stderr)?.contains("--replace-key") && !agent.status.success());
    assert_eq!(hosts[1].cli("cluster token")?, own);
    hosts[1].remove_state_file("keyring.json")?;
    assert_refused(&hosts[1], &command, "overlay uninstall");

    hosts[1].cli("uninstall")?;
    hosts[1].cli(&join(&hosts[1], &token)?)?;
    hosts[1].join = None;
    hosts[1].start_agent()?;
    fleet.wait_connected();
    assert_eq!(ok(&fleet.lab.hosts[0], "policy list"), json!([]));
    Ok(())
}

#[test]
fn a_node_that_joined_after_a_rotation_keeps_its_key() -> Result<()> {
    let mut fleet = Fleet::unstarted("oldtoken", 2);
    let old = fleet.lab.hosts[0].cli("cluster init")?;
    fleet.lab.hosts[0].start_agent()?;
    let current = fleet.rotate_key(0)?;
    let late = &mut fleet.lab.hosts[1];
    late.cli(&join(late, &current)?)?;
    assert_refused(late, &join(late, &old)?, "outdated");
    assert_eq!(late.cli("cluster token")?, current);
    for token in [&old, &current] {
        late.cli(&(join(late, token)? + " --replace-key"))?;
        assert_eq!(late.cli("cluster token")?, *token);
    }
    late.join = Some(old.trim().to_owned());
    late.start_agent()?;
    wait_for("it joins, although its command line has the old token", TIMEOUT, || fleet.nodes(0).len() == 2);
    Ok(())
}

//! A node of 0.3.0 beside the settings that it does not know.

use std::{process::Command, time::Duration};

use anyhow::Result;
use overlay_lab::{Netns, Release, run, until, wait_for};
use overlay_tests::fleet::Fleet;

const NAME: &str = "mixed::an_earlier_release_protects_containers_and_loses_no_setting";
const TIMEOUT: Duration = Duration::from_secs(20);

#[test]
fn an_earlier_release_protects_containers_and_loses_no_setting() -> Result<()> {
    const CREATE: &str = "network create red --subnet 10.2.0.0/24 --publish";
    let Some(previous) = Release::R3212c772.binary(NAME) else { return Ok(()) };
    let mut fleet = Fleet::unstarted("cmixed", 2);
    let hosts = &mut fleet.lab.hosts;
    hosts[1].overlay = previous;
    hosts[1].join = Some(run(hosts[0].overlay().args(["cluster", "init"]))?.trim().to_owned());
    hosts[0].start_agent()?;
    run(hosts[0].overlay().args(CREATE.split(' ')))?;
    hosts[1].start_agent()?;
    let overlay = |host: usize, line: &str| hosts[host].cli(line);
    until("the earlier release knows the network", TIMEOUT, || overlay(1, "network show red"))?;
    let attach = |host: usize, name: &str, last: u8| -> Result<Netns> {
        let netns = Netns::new(&format!("ovt-cmixed-{name}"))?;
        overlay(
            host,
            &format!("endpoint add --network red --netns {} --name {name} --ip 10.2.0.{last}", netns.name()),
        )?;
        Ok(netns)
    };
    let (web, other, _db) = (attach(0, "web", 10)?, attach(0, "other", 11)?, attach(1, "db", 12)?);
    let db = [10, 2, 0, 12].into();
    wait_for("the control", TIMEOUT, || other.ping(db));
    overlay(0, "policy add db --network red --for db --allow-from web")?;
    wait_for("the earlier release enforces the policy", TIMEOUT, || !other.ping(db));
    assert!(web.ping(db));

    let refusal = overlay(0, "network create blue --publish").expect_err("refused").to_string();
    assert!(refusal.contains("node \"h2\" runs a version without --publish"), "{refusal}");
    let mut todays = Command::new(&hosts[0].overlay);
    todays.envs(hosts[1].environment()).args([
        "network",
        "create",
        "blue",
        "--subnet=10.3.0.0/24",
        "--publish",
    ]);
    assert!(
        run(&mut todays).expect_err("its agent would ignore the flag").to_string().contains("restart it")
    );
    overlay(1, "network show blue").expect_err("nothing was created");
    overlay(1, "network update red --mtu 1400")?;
    until("the update arrives, and --publish stays", TIMEOUT, || {
        overlay(0, &format!("{CREATE} --mtu 1400"))
    })?;
    let policies = hosts[0].query(&["policy", "list"])?;
    assert!(policies[0]["for"] == "db, endpoint:db" && policies[1].is_null(), "{policies}");
    Ok(())
}

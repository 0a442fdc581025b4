//! Nodes of 0.4.0 beside ordered keys, open names and backends that follow a name.

use std::{fs, mem, time::Duration};

use anyhow::{Context as _, Result};
use overlay_lab::{Netns, Release, until, wait_for};
use overlay_tests::fleet::Fleet;
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(20);

#[test]
fn a_node_catches_up_with_a_key_of_the_other_version() -> Result<()> {
    let name = "identity::a_node_catches_up_with_a_key_of_the_other_version";
    let Some(previous) = Release::R99f6325f.binary(name) else { return Ok(()) };
    let mut fleet = Fleet::unstarted("ckeys", 2);
    fleet.lab.hosts[0].overlay = previous;
    fleet.start();
    for (rotating, absent) in [(0, 1), (1, 0)] {
        fleet.lab.hosts[absent].stop_agent()?;
        let forget = format!("node forget {}", fleet.name(absent));
        until("the node is forgotten", TIMEOUT, || fleet.lab.hosts[rotating].cli(&forget))?;
        let file = fleet.lab.hosts[absent].config().with_file_name("token");
        fs::write(&file, fleet.rotate_key(rotating)?)?;
        fleet.lab.hosts[absent].cli(&format!("cluster join {}", file.display()))?;
        fleet.lab.hosts[absent].start_agent()?;
        fleet.wait_connected();
        assert_eq!(fleet.nodes(rotating).len(), 2, "the request for a witness has added no node");
    }
    Ok(())
}

#[test]
fn a_downgrade_keeps_open_names_and_named_backends() -> Result<()> {
    let name = "identity::a_downgrade_keeps_open_names_and_named_backends";
    let Some(mut other) = Release::R99f6325f.binary(name) else { return Ok(()) };
    let mut fleet = Fleet::new("cnames", 1);
    let mut switch = |fleet: &mut Fleet| {
        let host = &mut fleet.lab.hosts[0];
        host.stop_agent()?;
        mem::swap(&mut host.overlay, &mut other);
        host.start_agent()
    };
    let attach = |fleet: &Fleet, name: &str, last: u8| -> Result<Netns> {
        let netns = Netns::new(&format!("ovt-cnames-{last}"))?;
        let flags = format!("--netns {} --name {name} --ip 10.1.9.{last}", netns.name());
        fleet.lab.hosts[0].cli(&format!("endpoint add --network blue {flags}"))?;
        Ok(netns)
    };
    let backend = |fleet: &Fleet, service: &str| -> Result<String> {
        let backend = fleet.lab.hosts[0].query(&["service", "show", service])?["tasks"][0].take();
        Ok(backend["ip"]
            .as_str()
            .zip(backend["state"].as_str())
            .map(<[_; 2]>::from)
            .context("none")?
            .join(" "))
    };
    fleet.lab.hosts[0].cli("policy add db --network blue --for db --allow-from web")?;
    let web = attach(&fleet, "web", 1)?;
    let stranger = attach(&fleet, "stranger", 2)?;
    fleet.lab.hosts[0].cli("service add new --network blue --ip 10.1.8.1")?;
    fleet.lab.hosts[0].cli("service update new --endpoint-add web")?;

    switch(&mut fleet)?;
    let _db = attach(&fleet, "db", 3)?;
    let db = [10, 1, 9, 3].into();
    assert!(web.ping(db) && !stranger.ping(db));
    assert_eq!(backend(&fleet, "new")?, "10.1.9.1 ready");
    fleet.lab.hosts[0].cli("service update new --port 80")?;
    fleet.lab.hosts[0].cli("service add old --network blue --ip 10.1.8.2 --endpoint web")?;
    fleet.lab.hosts[0].cli("policy add old --network blue --for endpoint:db --allow-from late")?;

    switch(&mut fleet)?;
    fleet.lab.hosts[0].cli("endpoint delete web")?;
    let moved = attach(&fleet, "web", 4)?;
    assert_eq!([backend(&fleet, "new")?, backend(&fleet, "old")?], ["10.1.9.4 ready", "10.1.9.1 absent"]);
    assert!(
        moved.ping(db) && !attach(&fleet, "late", 5)?.ping(db),
        "a stored rule allows no more than before"
    );
    let labels = json!({ "name": "shop-web-1", "identity": { "compose": "shop/web" } });
    fleet.post(0, "/v1/endpoints/web/labels", &labels)?;
    wait_for("the name is still open", TIMEOUT, || moved.ping(db));
    Ok(())
}

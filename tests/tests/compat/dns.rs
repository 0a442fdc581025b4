//! A network with DNS that a node of 0.2.0 joins.

use std::time::Duration;

use anyhow::{Result, ensure};
use overlay_lab::{Netns, Release, run, until};
use overlay_tests::{dns::dig, fleet::Fleet, support::wait_healthy};

const NAME: &str = "dns::containers_of_an_earlier_release_have_names";
const TIMEOUT: Duration = Duration::from_secs(20);

#[test]
fn containers_of_an_earlier_release_have_names() -> Result<()> {
    let Some(previous) = Release::D8f34259.binary(NAME) else { return Ok(()) };
    let mut fleet = Fleet::unstarted("cdns", 2);
    fleet.lab.hosts[1].overlay = previous;
    let token = run(fleet.lab.hosts[0].overlay().args(["cluster", "init", "--seed", "10.88.0.1"]))?;
    fleet.lab.hosts[1].join = Some(token.trim().to_owned());
    fleet.lab.hosts[0].start_agent()?;
    run(fleet.lab.hosts[0].overlay().args(["network", "create", "red", "--subnet", "10.2.0.0/24", "--dns"]))?;
    fleet.lab.hosts[1].start_agent()?;
    let overlay = |host: usize, line: &str| fleet.lab.hosts[host].cli(line);
    until("the earlier release knows the network", TIMEOUT, || overlay(1, "network show red"))?;
    let attach = |host: usize, name: &str, ip: &str| -> Result<Netns> {
        let netns = Netns::new(&format!("ovt-cdns-{name}"))?;
        let path = netns.path().display().to_string();
        overlay(host, &format!("endpoint add --network red --netns {path} --name {name} --ip {ip}"))?;
        Ok(netns)
    };
    let (web, _db) = (attach(0, "web", "10.2.0.2")?, attach(1, "db", "10.2.0.3")?);
    let resolves = || {
        until("db resolves", TIMEOUT, || {
            let found = dig(web.command("dig"), "@10.2.0.1 db +time=1")?;
            ensure!(found == "NOERROR 10.2.0.3", "it is {found}");
            Ok(())
        })
    };
    resolves()?;
    for line in [
        "service add db --network red --select compose:shop/db",
        "network create x --subnet 10.3.0.0/24 --dns",
    ] {
        let refusal = overlay(0, line).expect_err("refused").to_string();
        assert!(refusal.contains("node \"h2\" runs a version without"), "{refusal}");
    }
    // That node writes the network's record without the fields that it does not know.
    overlay(1, "network update red --mtu 1400")?;
    until("the update arrives", TIMEOUT, || {
        let shown = fleet.lab.hosts[0].query(&["network", "show", "red"])?;
        ensure!(shown["mtu"] == 1400 && shown["dns"] == true, "it is {shown}");
        Ok(())
    })?;
    resolves()?;
    wait_healthy(&fleet.lab, TIMEOUT);
    Ok(())
}

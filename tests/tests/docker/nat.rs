//! A swarm whose nodes advertise addresses of 1:1 NATs.

use std::net::Ipv4Addr;

use anyhow::{Result, ensure};
use overlay_tests::sites::{NatRouter, private};

use crate::{
    cli::{is_ours, rows},
    scenario::{all_reach, lab, web_and_clients},
};

#[test]
fn nodes_use_their_advertised_addresses() -> Result<()> {
    if !is_ours("nat::nodes_use_their_advertised_addresses") {
        return Ok(());
    }
    let lab = lab("nat", 2, false)?;
    let mut sites = Vec::new();
    for (number, engine) in (1..).zip(&lab.engines) {
        let router = lab.add_machine(&format!("r{number}"), Ipv4Addr::new(10, 77, 0, 50 + number))?;
        let site = NatRouter::behind(router);
        site.connect(&engine.netns, &engine.name, private(4));
        site.translate(private(4), engine.address.into());
        sites.push(site);
        engine.docker(&["plugin", "disable", &lab.driver])?;
        engine.docker(&["plugin", "set", &lab.driver, "CONFIG=node.public_address=advertised"])?;
        engine.docker(&["plugin", "enable", &lab.driver])?;
    }
    lab.form_swarm()?;
    lab.plugin_known(&lab.driver)?;
    web_and_clients(&lab, 2)?;
    all_reach(&lab)?;
    let nodes = rows(lab.manager()?, &["node", "list"])?;
    ensure!(
        nodes.iter().any(|node| node["path"] == "public" && node["public_address"] == "10.77.0.2"),
        "{nodes:?}"
    );
    Ok(())
}

//! Many node ports and external IPs, which nftables finds through maps.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use anyhow::Result;
use overlay_lab::{
    kubernetes::{Backend, Cluster, Endpoint, Outcome, Protocol, Service, addresses, client},
    wait_for,
};
use serde_json::{Value, json};

/// The ports of these exceed one netlink message.
const SERVICES: u8 = 140;

fn external_ips(number: u8) -> [IpAddr; 2] {
    [Ipv4Addr::new(198, 18, 0, number).into(), Ipv6Addr::new(0xfd18, 0, 0, 0, 0, 0, 0, number.into()).into()]
}

/// The number of rules in the longest chain of the first node's main table. The standby table may still have an earlier state.
fn longest_chain(cluster: &Cluster) -> Result<usize> {
    let ruleset: Value =
        serde_json::from_str(&cluster.node(0).run(&["nft", "--json", "list table inet overlay"])?)?;
    let rules: Vec<_> =
        ruleset["nftables"].as_array().into_iter().flatten().filter_map(|item| item.get("rule")).collect();
    Ok(rules.chunk_by(|one, next| one["chain"] == next["chain"]).map(<[_]>::len).max().unwrap_or(0))
}

#[test]
fn no_chain_grows_with_the_ports() -> Result<()> {
    let mut cluster = Cluster::start("kpmany", 1)?;
    let web = cluster.add_pod(0, "web")?;
    let _backend = Backend::serve(&cluster.pod("web").netns, "web", 8080)?;
    let (node, mut lengths) = (addresses::node(0), Vec::new());
    for numbers in [1..=SERVICES / 10, SERVICES / 10 + 1..=SERVICES] {
        for number in numbers {
            let endpoints = Vec::from_iter((number % 2 == 0).then(|| Endpoint::ready(web, Some(0))));
            let service =
                Service::new(&format!("web{number}"), addresses::cluster_ip(number.into()), 8080, endpoints);
            cluster.apply(
                &service
                    .with_node_port(30_000 + u16::from(number))
                    .with("externalIPs", json!(external_ips(number))),
            );
        }
        cluster.sync()?;
        lengths.push(longest_chain(&cluster)?);
    }
    assert_eq!(lengths[0], lengths[1]);
    audit_repairs_nothing(&cluster)?;
    cluster.outside.ip(&format!("route add 198.18.0.0/24 via {}", node.v4))?;
    cluster.outside.ip(&format!("route add fd18::/64 via {}", node.v6))?;
    for number in [1, 2, SERVICES - 1, SERVICES] {
        let node_ports = node.both().map(|ip| (ip, 30_000 + u16::from(number)));
        for to in node_ports.into_iter().chain(external_ips(number).map(|ip| (ip, Service::PORT))) {
            let outcome = client::ask(&cluster.outside, Protocol::Tcp, to.into())?;
            assert_eq!(matches!(outcome, Outcome::Answered { .. }), number % 2 == 0, "{to:?}: {outcome:?}");
        }
    }
    // Administrators save and load the ruleset.
    cluster.node(0).run(&["sh", "-ec", "nft list table inet overlay | unshare --net nft -f -"])?;
    Ok(())
}

fn audit_repairs_nothing(cluster: &Cluster) -> Result<()> {
    assert!(cluster.node(0).run(&["nft", "list", "table", "inet", "overlay"])?.contains(" map {"));
    let audit = || cluster.lab.hosts[0].status().expect("a status")["audit"].take();
    let before = audit();
    cluster.node(0).run(&["nft", "add", "table", "inet", "other"])?;
    let runs = audit()["runs"].take();
    wait_for("an audit", Duration::from_secs(20), || audit()["runs"] != runs);
    assert_eq!(audit()["repaired"], before["repaired"], "the agent recognises its table");
    Ok(())
}

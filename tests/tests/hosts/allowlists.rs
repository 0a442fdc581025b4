//! Firewalls that restrict egress on purpose, beside those that forward nothing for us.

use std::time::Duration;

use anyhow::Result;
use overlay_lab::{Netns, over_v4, run, until, wait_for};
use overlay_tests::{
    LabBuilder,
    support::{fetch, serve_source},
};

use crate::CONVERGE_TIMEOUT;

const REPLIES: &str = "$I -A FORWARD -m conntrack --ctstate ESTABLISHED -j ACCEPT; $I -A FORWARD -m conntrack --ctstate INVALID -j DROP";
/// Rules for `$I`, which is a variant of iptables. All drop port 25, and some forward port 80.
const IPTABLES: [&str; 5] = [
    "$I -P FORWARD DROP; $I -A FORWARD -i ov-+ -o eth0 -p tcp -m multiport --dports 80,443 -m comment --comment 'the web' -j ACCEPT",
    "$I -N user; $I -A FORWARD -j user; $I -A user -s 10.1.0.0/20 -p tcp --dport 80 -m state --state NEW -j RETURN; $I -A user -j REJECT",
    "$I -A FORWARD -p tcp --dport 25 -j DROP",
    "$I -P FORWARD DROP; $I -A FORWARD -p icmp -j ACCEPT; $I -A FORWARD -d 172.17.0.2 -p tcp --dport 80 -j ACCEPT; $I -A FORWARD -i docker0 -j ACCEPT",
    "$I -A FORWARD -s 10.2.0.0/16 -j ACCEPT; $I -A FORWARD ! -o docker0 -j DROP; $I -A FORWARD -p tcp --dport 80 -j ACCEPT",
];
/// Rules of a chain whose policy is to drop.
const NFTABLES: [&str; 4] = [
    "ct state invalid drop; iifname \"ov-*\" tcp dport { 80, 443 } accept",
    "ip saddr 10.1.0.5 oif eth0 ct state new tcp dport 80-443 counter accept",
    "iifname wg0 tcp dport 80 accept; meta nfproto ipv6 accept; ct status dnat accept",
    "tcp dport 80 accept; }; chain other { type filter hook forward priority 1; reject",
];

/// The kernel is the judge: the node must be healthy exactly if port 80 is forwarded. No allowed connection precedes the status.
fn compare(name: &str, scripts: &[String]) -> Result<()> {
    let mut lab = LabBuilder::bare(name, 1).gossip().build();
    let server = over_v4(9)[0];
    let (outside, web) = (lab.add_machine("out", &[server])?, Netns::new(&format!("ovt-{name}-c"))?);
    serve_source(&outside, (server, 80));
    serve_source(&outside, (server, 25));
    lab.hosts[0].netns.enable_forwarding()?;
    lab.hosts[0].netns.ip(&format!("route replace default via {server}"))?;
    lab.start_agents()?;
    let host = &lab.hosts[0];
    let overlay = |line: &str| run(host.overlay().args(line.split(' ')));
    overlay("network create blue --subnet 10.1.0.0/24 --egress")?;
    overlay(&format!("endpoint add --network blue --name web --ip 10.1.0.5 --netns {}", web.name()))?;
    let connect = |port| fetch(&web, (server, port), Duration::from_millis(900));
    let next_audit = || {
        let runs = || host.status().expect("a status")["audit"]["runs"].take();
        let before = runs();
        wait_for("an audit", CONVERGE_TIMEOUT, || runs() != before);
    };
    until("the control", CONVERGE_TIMEOUT, || Ok(connect(25)?))?;
    let mut verdicts = Vec::new();
    for script in scripts {
        host.netns.run(&["sh", "-ec", script])?;
        next_audit();
        connect(25).expect_err(script);
        next_audit();
        let problems = host.status()?["problems"].take();
        let is_filtered = connect(80).is_err();
        assert_eq!(problems[0]["code"].as_str(), is_filtered.then_some("filtered"), "{script}: {problems}");
        verdicts.push(is_filtered);
    }
    assert!(verdicts.contains(&true) && verdicts.contains(&false), "{verdicts:?}");
    Ok(())
}

fn of_iptables(program: &str) -> [String; 5] {
    IPTABLES.map(|rules| format!("I={program}; $I -F; $I -P FORWARD ACCEPT; {REPLIES}; {rules}"))
}

#[test]
fn an_allowlist_in_iptables_leaves_the_node_healthy() -> Result<()> {
    compare("allowipt", &of_iptables("iptables"))
}

#[test]
fn an_allowlist_in_iptables_legacy_leaves_the_node_healthy() -> Result<()> {
    compare("allowleg", &of_iptables("iptables-legacy"))
}

#[test]
fn an_allowlist_in_nftables_leaves_the_node_healthy() -> Result<()> {
    let chain = "type filter hook forward priority 0; policy drop; ct state established accept";
    let script = |rules| {
        format!(
            "nft 'add table inet t; flush table inet t; table inet t {{ chain c {{ {chain}; {rules}; }}; }}'"
        )
    };
    compare("allownft", &NFTABLES.map(script))
}

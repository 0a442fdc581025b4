//! `--publish` on a host that does not forward.

use std::{
    net::{IpAddr, Ipv6Addr},
    time::Duration,
};

use anyhow::{Result, ensure};
use overlay_common::MacAddr;
use overlay_lab::{Host, HostSoftware, Lab, Netns, over_v4, over_v6, run, until, wait_for};
use overlay_tests::{
    LabBuilder,
    frames::icmpv6_frame,
    support::{assert_no_repairs, device_mac, fetch, serve_source},
};

use crate::{CONVERGE_TIMEOUT, differential::firewall::FIREWALLD};

const CREATE: &str = "network create blue --subnet 10.1.0.0/24 --subnet fd00:1::/64 --publish";
const GLOBAL: [&str; 2] = ["ipv4/ip_forward", "ipv6/conf/all/forwarding"];
/// The number of a machine on the host's first network.
const OUTSIDE: u8 = 9;

/// The addresses of a machine on that network.
fn addresses(number: u8) -> [IpAddr; 2] {
    [over_v4(number)[0], over_v6(number)[0]]
}

/// A host between two networks, whose machines route to each other through it.
struct Router {
    lab: Lab,
    outside: Netns,
    inside: Netns,
    container: Netns,
}

impl Router {
    fn new(name: &str) -> Result<Self> {
        let mut lab = LabBuilder::bare(name, 1).gossip().build();
        let outside = lab.add_machine("out", &addresses(OUTSIDE))?;
        let (host, inside) = (&lab.hosts[0].netns, Netns::new(&format!("ovt-{name}-in"))?);
        GLOBAL.iter().try_for_each(|name| host.sysctl(&format!("net/{name}"), "0"))?;
        host.ip(&format!("address replace {}/64 dev eth0 nodad", addresses(1)[1]))?;
        host.ip(&format!("link add eth1 type veth peer eth1 netns {}", inside.name()))?;
        for (netns, number) in [(host, 1), (&inside, 2)] {
            netns.ip("link set eth1 up")?;
            netns.ip(&format!("address add 10.89.0.{number}/24 dev eth1"))?;
            netns.ip(&format!("address add fd89::{number}/64 dev eth1 nodad"))?;
        }
        for (near, far) in addresses(1).into_iter().zip(["10.89.0.1", "fd89::1"]) {
            outside.ip(&format!("route add default via {near}"))?;
            inside.ip(&format!("route add default via {far}"))?;
        }
        lab.start_agents()?;
        Ok(Self { lab, outside, inside, container: Netns::new(&format!("ovt-{name}-c"))? })
    }

    fn host(&self) -> &Host {
        &self.lab.hosts[0]
    }

    fn overlay(&self, line: &str) -> Result<String> {
        run(self.host().overlay().args(line.split(' ')))
    }

    /// Creates the network, and waits until its container has egress in both families.
    fn publish(&self) -> Result<()> {
        self.overlay(CREATE)?;
        self.overlay(&format!("endpoint add --network blue --name web --netns {}", self.container.name()))?;
        for ip in addresses(OUTSIDE) {
            wait_for("egress", CONVERGE_TIMEOUT, || self.container.ping(ip));
        }
        Ok(())
    }

    fn unpublish(&self) -> Result<()> {
        self.overlay("endpoint delete web").and_then(|_| self.overlay("network delete blue"))?;
        let has_table = || self.host().netns.run(&["nft", "list table inet overlay"]).is_ok();
        wait_for("the table is gone", CONVERGE_TIMEOUT, || !has_table());
        Ok(())
    }

    /// Whether it routes IPv4 and IPv6 between its networks.
    fn routes(&self) -> [bool; 2] {
        addresses(OUTSIDE).map(|ip| self.inside.ping(ip))
    }

    fn setting(&self, name: &str) -> String {
        self.host().netns.run(&["cat", &format!("/proc/sys/net/{name}")]).expect(name).trim().to_owned()
    }

    /// Advertises a default router with this lifetime, and waits until the host follows.
    fn advertise(&self, seconds: u16) -> Result<()> {
        let (mac, [high, low]) = (device_mac(&self.outside, "eth0"), seconds.to_be_bytes());
        let (from, to) = (MacAddr::new(mac).link_local(), Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1));
        let frame =
            icmpv6_frame((mac, [0x33, 0x33, 0, 0, 0, 1]), from, to, (134, [64, 0, high, low]), &[0; 8]);
        self.outside.inject("eth0", &[frame])?;
        wait_for("the host follows", CONVERGE_TIMEOUT, || self.has_advertised_route() == (seconds > 0));
        Ok(())
    }

    fn has_advertised_route(&self) -> bool {
        self.host().netns.ip("-6 route show default").expect("listed").contains("proto ra")
    }
}

#[test]
fn the_host_forwards_for_the_network_and_for_nothing_else() -> Result<()> {
    let mut router = Router::new("fwd")?;
    router.host().netns.sysctl("net/ipv6/conf/eth0/accept_ra", "1")?;
    router.advertise(1800)?;
    router.overlay("network create red --egress").expect_err("only --publish turns forwarding on");
    router.publish()?;
    router.overlay(CREATE)?;
    assert!(router.has_advertised_route());
    router.advertise(0)?;
    assert_eq!(router.routes(), [false; 2]);
    // The routing rules of a VPN precede ours.
    router.host().netns.ip("rule add priority 5270 lookup main")?;
    assert_eq!(router.routes(), [false; 2]);
    assert!(router.overlay("drops")?.contains("not_forwarded"));

    serve_source(&router.container, (IpAddr::from([0; 4]), 80));
    router.overlay("service add www --network blue --endpoint web")?;
    serve_source(&router.host().netns, ([127, 0, 0, 1].into(), 8001));
    router.overlay("publish add 8001:80 www")?;
    router.overlay("publish add 8000:80 www")?;
    let limit = Duration::from_secs(5);
    assert_eq!(fetch(&router.outside, (addresses(1)[0], 8000), limit)?, addresses(OUTSIDE)[0].to_string());
    let source_at = |port| fetch(&router.host().netns, ([127, 0, 0, 1].into(), port), limit);
    assert_ne!(source_at(8000)?, "127.0.0.1");
    assert_eq!(source_at(8001)?, "127.0.0.1", "the listener keeps its clients");
    assert_no_repairs(router.host());

    router.lab.hosts[0].restart_agent()?;
    assert_eq!(router.routes(), [false; 2], "after a restart");
    router.unpublish()?;
    assert_eq!(GLOBAL.map(|name| router.setting(name)), ["0"; 2]);

    // Docker or an administrator turns IPv4 on too.
    router.publish()?;
    router.host().netns.sysctl("net/ipv4/ip_forward", "1")?;
    wait_for("the host routes IPv4", CONVERGE_TIMEOUT, || router.routes() == [true, false]);
    router.lab.hosts[0].stop_agent()?;
    router.overlay("uninstall")?;
    assert_eq!(GLOBAL.map(|name| router.setting(name)), ["1", "0"]);
    Ok(())
}

#[test]
fn the_host_routes_nothing_else_without_the_agent_and_its_table() -> Result<()> {
    let mut router = Router::new("fwdflush")?;
    let rules =
        |router: &Router| ["-4 rule", "-6 rule"].map(|list| router.host().netns.ip(list).expect(list));
    let before = rules(&router);
    router.publish()?;
    router.overlay("network create red --subnet 10.2.0.0/24 --publish")?;
    wait_for("the rules are replaced", CONVERGE_TIMEOUT, || rules(&router)[0].contains("10.2.0.0/24"));
    router.lab.hosts[0].kill_agent()?;
    assert!(addresses(OUTSIDE).into_iter().all(|ip| router.container.ping(ip)));
    router.host().netns.run(&["nft", "flush ruleset"])?;
    assert_eq!(router.routes(), [false; 2]);

    router.host().netns.ip("rule delete blackhole priority 32765")?;
    assert_eq!(router.routes(), [true, false], "the control");
    router.overlay("uninstall")?;
    assert_eq!(rules(&router), before);
    Ok(())
}

#[test]
fn what_the_host_forwarded_before_keeps_working() -> Result<()> {
    let router = Router::new("fwdkept")?;
    let host = &router.host().netns;
    for name in ["ipv4/conf/eth0/forwarding", "ipv4/conf/eth1/forwarding", GLOBAL[1]] {
        host.sysctl(&format!("net/{name}"), "1")?;
    }
    host.ip("link add vmbr0 up type bridge")?;
    let vms = [Netns::new("ovt-fwdkept-vm1")?, Netns::new("ovt-fwdkept-vm2")?];
    for (number, vm) in (1..).zip(&vms) {
        host.ip(&format!("link add vm{number} up master vmbr0 type veth peer eth0 netns {}", vm.name()))?;
        vm.ip("link set eth0 up")
            .and_then(|_| vm.ip(&format!("address add 10.90.0.{number}/24 dev eth0")))?;
    }
    let works = || router.routes() == [true; 2] && vms[0].ping([10, 90, 0, 2].into());
    wait_for("the control", CONVERGE_TIMEOUT, works);
    router.publish()?;
    assert!(works(), "beside the network");
    router.unpublish()?;
    assert!(works(), "after it");
    assert_eq!(GLOBAL.map(|name| router.setting(name)), ["0", "1"]);
    Ok(())
}

#[test]
fn firewalld_needs_no_rule_and_no_docker() -> Result<()> {
    let lab = LabBuilder::bare("fwdzone", 1).gossip().build();
    let (host, _outside) = (&lab.hosts[0], lab.add_machine("out", &addresses(OUTSIDE))?);
    let software = HostSoftware::start(host)?;
    software.sh(FIREWALLD)?;
    let overlay =
        format!("{} --state-dir /run/state --pin-dir {}", host.overlay.display(), host.pin_dir.display());
    software
        .sh(&format!("{overlay} cluster init --seed {}; {overlay} agent > /run/log 2>&1 &", host.vtep))?;
    let works = |script: &str| until(script, CONVERGE_TIMEOUT, || software.sh(script));
    works(&format!("{overlay} network create blue --publish"))?;
    software.sh(&format!("ip netns add c; {overlay} endpoint add --network blue --netns c"))?;
    works(&format!("nsenter --net=/run/netns/c ping -c1 -W1 {}", addresses(OUTSIDE)[0]))?;
    let trusted = "firewall-cmd --zone=trusted --list-interfaces";
    ensure!(software.sh(trusted)?.contains("ov-"));
    software.sh(&format!("{overlay} network update blue --egress=false"))?;
    works(&format!("! {trusted} | grep ov-")).map(drop)
}

//! The published ports in a network with only a subnet, which Docker forwards through its gateway bridge.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread::{self, sleep},
    time::Duration,
};

use anyhow::{Result, ensure};
use overlay_lab::{
    docker::{CONVERGE_TIMEOUT, ROUTER},
    until,
};

use super::{
    ComposeLab, bridged_multicast,
    notes::{REVIEW_TIME, has_no_notes},
    published::{ANSWER, CLIENT, CREATE, FUNCTIONS, STOP_DNS, add_ipv6, start_dns},
    run_cases,
};

/// The pause between the connections that `explain` watches.
pub(super) const CLIENT_PAUSE: Duration = Duration::from_millis(300);

#[test]
fn a_server_on_eth0_gets_its_published_ports_or_is_reported() -> Result<()> {
    run_cases(
        "gwports",
        &[
            ("hostname", hostname),
            ("listeners", listeners),
            ("pi_hole", pi_hole),
            ("dual_stack", dual_stack),
            ("gateway", gateway),
            ("host_client", host_client),
            ("own_route", own_route),
            ("multicast", bridged_multicast::follows_the_default_route),
            ("no_table", no_table),
            ("overlap", overlap),
        ],
    )
}

/// The network `subnet` uses the gateway bridge, and `remedy` does not.
fn create_networks(site: &ComposeLab) -> Result<()> {
    let create =
        format!("{CREATE} --subnet 10.61.0.0/24 subnet; {CREATE} --subnet 10.62.0.0/24 -o publish remedy");
    site.sh(0, &format!("sysctl --ignore net.bridge.bridge-nf-call-iptables=1; {create}")).map(drop)
}

/// Also creates Docker's bridge `control`, the network `other` with only a subnet, and the internal network `closed`.
pub(super) fn create_with_controls(site: &ComposeLab) -> Result<()> {
    create_networks(site)?;
    let ours =
        format!("{CREATE} --subnet 10.64.0.0/24 other; {CREATE} --subnet 10.65.0.0/24 --internal closed");
    site.sh(0, &format!("docker network create --subnet 10.63.0.0/24 control; {ours}")).map(drop)
}

/// A server that listens only at the address of its hostname, as Next.js does.
fn hostname(site: &ComposeLab) -> Result<()> {
    let servers =
        "busybox httpd -p $(busybox hostname -i):81; exec busybox httpd -f -p $(busybox hostname -i):80";
    let run = format!(
        "docker run -d --name bound --network subnet -p 8080:80 -p 9000-9009:9000-9009 nginx busybox sh -c 'echo page > index.html; {servers}'"
    );
    create_networks(site)?;
    site.sh(0, &run)?;
    let fetch =
        |url| site.sh(0, &format!("NAME=bound; {FUNCTIONS}; timeout 2 busybox wget -qO- http://{url}"));
    until("an external client gets the page", CONVERGE_TIMEOUT, || site.fetch(0, 8080))?;
    fetch("127.0.0.1:8080")?;
    fetch("$(address eth1):80")?;
    ensure!(fetch("$(address eth1):81").is_err(), "the host reaches a port that is not published");
    site.sh(0, "docker exec bound busybox wget -qO- http://$(docker exec bound busybox hostname -i):81")?;
    site.hosts.stop_agent(0)?;
    let without_agent = site.fetch(0, 8080);
    site.hosts.start_agent(0)?;
    without_agent?;
    site.sh(0, "docker restart -t0 bound")?;
    until("the restarted server responds", CONVERGE_TIMEOUT, || site.fetch(0, 8080))?;
    has_no_notes(site)
}

/// Starts a container whose port 53 is published at `port`.
fn run(site: &ComposeLab, name: &str, network: &str, port: u16) -> Result<()> {
    let flags = format!("--name {name} --network {network} -p {port}:53 -p {port}:53/udp");
    site.sh(0, &format!("docker run -d {flags} nginx")).map(drop)
}

/// Sends a query from an external client. `option` is one option of dig.
fn query(site: &ComposeLab, port: u16, option: &str) -> Result<()> {
    let (server, port) = (format!("@{}", site.engine(0)?.address), port.to_string());
    let dig = ["dig", "+short", "+tries=1", "+timeout=1", option, &server, "-p", &port, "a.test"];
    let printed = site.hosts.lab.underlay.netns.run(&dig)?;
    ensure!(printed.trim() == ANSWER, "dig prints {printed:?}");
    Ok(())
}

fn wait_answers(site: &ComposeLab, port: u16, option: &str) -> Result<()> {
    until(&format!("port {port} answers with {option}"), CONVERGE_TIMEOUT, || query(site, port, option))
}

/// Each way to listen works over TCP and UDP.
fn listeners(site: &ComposeLab) -> Result<()> {
    create_networks(site)?;
    for (name, port, flags) in [
        ("at-eth0", 8051, "--bind-interfaces --interface=eth0"),
        ("at-eth1", 8052, "--bind-interfaces --listen-address=$(address eth1)"),
        ("on-eth1", 8053, "--interface=eth1"),
    ] {
        run(site, name, "subnet", port)?;
        start_dns(site, name, flags)?;
        ["+notcp", "+tcp"].into_iter().try_for_each(|option| wait_answers(site, port, option))?;
    }
    // This client keeps its source port, and has sent before the server listens.
    let (port, same_flow) = (8054, format!("-b{ROUTER}#5300"));
    run(site, "late", "subnet", port)?;
    site.prints(0, &format!("NAME=late; {FUNCTIONS}; enter nft list tables"), "overlay-ports")?;
    ensure!(query(site, port, &same_flow).is_err(), "the port answers without a server");
    start_dns(site, "late", "")?;
    wait_answers(site, port, &same_flow)?;
    has_no_notes(site)?;
    site.sh(0, STOP_DNS).map(drop)
}

/// Pi-hole is dnsmasq with `interface=eth0`.
fn pi_hole(site: &ComposeLab) -> Result<()> {
    create_networks(site)?;
    for (name, network, port) in [("cured", "remedy", 8051), ("hole", "subnet", 8052)] {
        run(site, name, network, port)?;
        start_dns(site, name, "--interface=eth0")?;
    }
    wait_answers(site, 8051, "+notcp")?;
    has_no_notes(site)?;
    ensure!(query(site, 8052, "+notcp").is_err(), "the server answers on eth1");
    site.reports(0, r#"\"hole\" has answered no query"#)?;
    explains(site, "hole", 8052, "with -o publish")?;
    site.sh(0, STOP_DNS)?;
    start_dns(site, "hole", "")?;
    wait_answers(site, 8052, "+notcp")?;
    has_no_notes(site)?;
    site.sh(0, STOP_DNS).map(drop)
}

/// The gateway bridge has only IPv4.
fn dual_stack(site: &ComposeLab) -> Result<()> {
    let start = |name, number, flags| {
        let subnets = format!("--subnet 10.6{number}.0.0/24 --ipv6 --subnet fd00:6{number}::/64");
        let create = format!("{CREATE} {subnets} {flags}");
        site.sh(0, &format!("{create} {name}; docker run -d --name {name} --network {name} nginx"))
    };
    start("bridged", 1, "")?;
    // A host without IPv6 loses nothing.
    has_no_notes(site)?;
    add_ipv6(site)?;
    let ping = |name| format!("docker exec {name} busybox ping -c1 -W1 {CLIENT}");
    site.sh(0, &format!("! {}", ping("bridged")))?;
    site.reports(0, "bridge_without_ipv6")?;
    site.sh(0, "docker rm -f bridged")?;
    start("cured", 2, "-o publish")?;
    site.prints(0, &ping("cured"), "1 packets received")?;
    has_no_notes(site)?;
    site.sh(0, "ip -6 address flush dev eth0 scope global").map(drop)
}

/// A file names the subnet's gateway as the address of the host.
fn gateway(site: &ComposeLab) -> Result<()> {
    create_with_controls(site)?;
    let servers = "busybox sh -c 'echo host > index.html; exec busybox httpd -f -p 9100'";
    site.sh(0, &format!("docker run -d --name server --network host nginx {servers}"))?;
    start_dns(site, "server", "--port=9153")?;
    let fetch = |name: &str, gateway: &str| {
        format!("docker exec {name} busybox timeout 2 busybox wget -qO- http://{gateway}:9100")
    };
    let query =
        |name: &str, rest: &str| format!("NAME={name}; {FUNCTIONS}; enter dig +short +tries=1 {rest}");
    for (network, gateway) in [("control", "10.63.0.1"), ("subnet", "10.61.0.1")] {
        site.sh(0, &format!("docker run -d --name {network} --network {network} nginx"))?;
        sleep(REVIEW_TIME);
        site.prints(0, &fetch(network, gateway), "host")?;
        site.prints(0, &query(network, &format!("@{gateway} -p 9153 a.test")), ANSWER)?;
    }
    site.sh(0, "docker run -d --name echo --network host nginx")?;
    for network in ["control", "subnet"] {
        let address = site.address(0, network)?;
        let gateway = format!("{}.1", address.rsplit_once('.').unwrap_or_default().0);
        site.prints(0, &format!("docker exec {network} busybox wget -qO- http://{gateway}"), &address)?;
    }
    site.prints(0, &query("subnet", "@10.61.0.1 subnet"), "10.61.0.")?;
    site.prints(0, "overlay explain subnet 10.61.0.1 9100", "reaches")?;
    site.prints(0, "! overlay explain subnet 10.61.0.1 9101", "overlay.publish")?;
    site.sh(0, "docker network connect other subnet; docker network connect closed subnet")?;
    site.prints(0, &fetch("subnet", "10.64.0.1"), "host")?;
    site.sh(0, &format!("! {}", fetch("subnet", "10.65.0.1")))?;
    let rule = "INPUT -i docker_gwbridge -p tcp --dport 9100 -j REJECT";
    site.sh(
        0,
        &format!("trap 'iptables -D {rule}' EXIT; iptables -I {rule}; ! {}", fetch("subnet", "10.61.0.1")),
    )?;
    site.hosts.stop_agent(0)?;
    let without_agent = site.sh(0, &fetch("subnet", "10.61.0.1"));
    site.hosts.start_agent(0)?;
    without_agent?;
    site.sh(0, STOP_DNS).map(drop)
}

/// A program on the host connects to the fixed address of a container. Nobody else gains that access.
fn host_client(site: &ComposeLab) -> Result<()> {
    create_with_controls(site)?;
    site.sh(0, &format!("ip route add 10.66.0.0/16 dev eth0; {CREATE} --subnet 10.66.0.0/24 routed"))?;
    let start = |network: &str, ip: &str| {
        site.sh(
            0,
            &format!(
                "docker run -d --name {network} --hostname {network} --network {network} --ip {ip} nginx"
            ),
        )
    };
    let fetch = |ip: &str| format!("busybox timeout 2 busybox wget -qO- http://{ip}");
    for (network, ip) in [("closed", "10.65.0.9"), ("routed", "10.66.0.9"), ("remedy", "10.62.0.9")] {
        start(network, ip)?;
    }
    for (network, ip) in [("control", "10.63.0.9"), ("other", "10.64.0.9"), ("subnet", "10.61.0.9")] {
        start(network, ip)?;
        site.prints(0, &fetch(ip), network)?;
    }
    let (server, has_route) = (fetch("10.61.0.9"), "ip route show 10.61.0.9 | wc -l");
    site.reports(0, r#"this host has no route to \"routed\","#)?;
    site.sh(
        0,
        "test -z \"$(ip route show 10.65.0.9; ip route show 10.66.0.9)\"; ip route delete 10.66.0.0/16",
    )?;
    for client in ["control", "other", "remedy"] {
        site.sh(
            0,
            &format!("docker exec {client} busybox ping -c1 $RESOLVER; ! docker exec {client} {server}"),
        )?;
    }
    site.prints(0, "! overlay explain host-h1 subnet 80", "--host")?;
    site.sh(0, &format!("{CREATE} --subnet 10.61.0.0/24 --ipam-opt network=twin twin"))?;
    start("twin", "10.61.0.9")?;
    site.prints(0, has_route, "0")?;
    site.sh(0, "docker rm -f twin")?;
    site.prints(0, &server, "subnet")?;
    // The container returns with another MAC address on the bridge.
    site.sh(0, "docker rm -f subnet; docker run -d --network other nginx")?;
    site.prints(0, has_route, "0")?;
    start("subnet", "10.61.0.9")?;
    site.prints(0, has_route, "1")?;
    site.sh(0, &server)?;
    site.hosts.stop_agent(0)?;
    let without_agent = site.sh(0, &server);
    site.hosts.start_agent(0)?;
    without_agent?;
    site.sh(0, &server)?;
    site.sh(
        0,
        "overlay policy add closed --network net-10-61-0-0-24 --for endpoint:subnet --allow-from none",
    )?;
    site.prints(0, has_route, "0")?;
    site.sh(0, "docker run -d --network host nginx")?;
    site.prints(0, "docker exec subnet busybox timeout 2 busybox wget -qO- http://10.61.0.1", " 172.")?;
    site.sh(0, &format!("! {server} && overlay policy delete closed"))?;
    site.prints(0, &server, "subnet")?;
    site.hosts.stop_agent(0)?;
    let removed = site.sh(0, "docker ps -q | xargs docker rm -f");
    site.hosts.start_agent(0)?;
    removed?;
    site.prints(0, has_route, "0")
}

/// A container replaces Docker's default route with a route through the first address of its subnet.
fn own_route(site: &ComposeLab) -> Result<()> {
    create_networks(site)?;
    let ping = |network, gateway| {
        let route = format!("enter ip route replace default via {gateway} dev eth0");
        site.sh(
            0,
            &format!(
                "NAME={network}; {FUNCTIONS}; docker run -d --name $NAME --network $NAME nginx; {route}"
            ),
        )?;
        anyhow::Ok(format!("docker exec {network} busybox ping -c1 -W1 $RESOLVER"))
    };
    site.prints(0, &ping("remedy", "10.62.0.1")?, "1 packets received")?;
    has_no_notes(site)?;
    site.prints(0, &format!("! {} && overlay status", ping("subnet", "10.61.0.1")?), "has no egress")
}

/// A file names the subnet that Docker has chosen for its bridge, or would choose.
fn overlap(site: &ComposeLab) -> Result<()> {
    create_networks(site)?;
    site.sh(0, "docker run --rm --network subnet nginx busybox true")?;
    has_no_notes(site)?;
    let subnet =
        site.sh(0, "docker network inspect -f '{{(index .IPAM.Config 0).Subnet}}' docker_gwbridge")?;
    let options = "docker network inspect -f '{{.Options}}' docker_gwbridge";
    let dockers = site.sh(0, options)?;
    let start = "docker run --rm --network same nginx busybox ping -c1 $RESOLVER";
    site.sh(0, &format!("{CREATE} --subnet {subnet} same; ! {start}"))?;
    site.reports(0, "so Docker cannot start its containers")?;
    site.sh(0, "docker network rm docker_gwbridge")?;
    // Three containers race for the bridge.
    site.sh(0, &format!("echo 1 2 3 | xargs -n1 -P3 bash -c '{start}'"))?;
    ensure!(site.sh(0, options)? == dockers, "the bridge lacks Docker's options {dockers}");
    has_no_notes(site)
}

/// The kernel refuses the table, here because another process owns a table with its name.
fn no_table(site: &ComposeLab) -> Result<()> {
    create_networks(site)?;
    run(site, "locked", "subnet", 8051)?;
    let nft = |command: &str| format!("NAME=locked; {FUNCTIONS}; {command}");
    site.prints(0, &nft("enter nft list tables"), "overlay-ports")?;
    has_no_notes(site)?;
    let commands = "echo 'delete table inet overlay-ports; add table inet overlay-ports { flags owner; }'; docker wait locked";
    site.sh(0, &nft(&format!("{{ {{ {commands}; }} | enter nft -i; }} &> /dev/null &")))?;
    site.prints(0, &nft("enter nft list table inet overlay-ports"), "flags owner")?;
    site.sh(0, &format!("{CREATE} --subnet 10.63.0.0/24 second; docker network connect second locked"))?;
    site.reports(0, r#"\"locked\" reach no server that listens only on eth0"#)?;
    site.sh(0, "docker restart -t0 locked")?;
    has_no_notes(site)
}

fn explains(site: &ComposeLab, server: &str, port: u16, text: &str) -> Result<()> {
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                let _explained_below = query(site, port, "+notcp");
                sleep(CLIENT_PAUSE);
            }
        });
        let printed = site.prints(0, &format!("overlay explain {ROUTER} {server} {port}/udp || true"), text);
        is_done.store(true, Ordering::Relaxed);
        printed
    })
}

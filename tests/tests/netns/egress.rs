//! Egress from containers through their own host.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::mpsc,
    thread,
    time::Duration,
};

use overlay_lab::{Lab, Netns, Receive as _, add_address, output_within, run, wait_for};
use overlay_tests::{
    LabBuilder,
    frames::VXLAN,
    support::{BLUE, Drops, GATEWAYS, addresses, assert_connected, container, fetch, serve_source},
    udp,
};

/// An underlay host that is not a node. `SERVER` is behind it.
const OUTSIDE: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(10, 88, 0, 99)), IpAddr::V6(Ipv6Addr::new(0xfd88, 0, 0, 0, 0, 0, 0, 0x99))];
pub(crate) const SERVER: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1))];
const PORT: u16 = 8080;
/// Timeouts for a change to take effect, and for a connection.
const CONVERGE_TIMEOUT: Duration = Duration::from_secs(15);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(700);

/// Two hosts with a default route to the outside and one blue container each, and an external server.
pub(crate) fn lab(name: &str) -> (Lab, Netns) {
    let mut lab = LabBuilder::new(name, 2)
        .network_options(BLUE, GATEWAYS)
        .network_options(BLUE, "egress = true\n")
        .containers(&[("c1", 0), ("c2", 1)])
        .dual_stack()
        .build();
    let outside = lab.add_machine("out", &OUTSIDE).expect("attached");
    for (ip, length) in [(SERVER[0], 32), (SERVER[1], 128)] {
        add_address(&outside, "lo", ip, length).expect("set");
    }
    for host in &lab.hosts {
        host.netns.sysctl("net/ipv4/ip_forward", "0").expect("set");
        host.netns.sysctl("net/ipv6/conf/all/forwarding", "0").expect("set");
        host.netns.ip(&format!("route add default via {}", OUTSIDE[0])).expect("a route");
        host.netns.ip(&format!("-6 route add default via {}", OUTSIDE[1])).expect("a route");
        // A return route to the containers, which the outside should never need.
        let own = host.vtep;
        let _may_exist_already = outside.ip(&format!("route add 10.1.0.0/24 via {own}"));
    }
    lab.start().expect("started");
    (lab, outside)
}

/// Connects to a server from a namespace and returns its reply.
fn query(from: &Netns, server: IpAddr) -> io::Result<String> {
    fetch(from, (server, PORT), CONNECT_TIMEOUT)
}

#[test]
fn egress_is_masqueraded_and_ingress_is_blocked() {
    let (lab, outside) = lab("egress");
    for ip in SERVER {
        serve_source(&outside, (ip, PORT));
    }
    // The host's own services must not be reachable from containers.
    serve_source(&lab.hosts[0].netns, (lab.hosts[0].vtep, PORT));
    let problems = || lab.hosts[0].status().expect("status")["problems"].to_string();
    wait_for("the problem", CONVERGE_TIMEOUT, || problems().contains("does not forward IPv4"));
    let c1 = &container(&lab, "c1").netns;
    query(c1, SERVER[0]).expect_err("the host does not forward");
    for host in &lab.hosts {
        host.netns.enable_forwarding().expect("set");
    }
    for (number, name) in [(1, "c1"), (2, "c2")] {
        let netns = &container(&lab, name).netns;
        let seen = [format!("10.88.0.{number}"), format!("fd88::{number}")];
        for (server, seen) in SERVER.into_iter().zip(seen) {
            wait_for("egress", CONVERGE_TIMEOUT, || query(netns, server).is_ok());
            assert_eq!(query(netns, server).expect("a reply"), seen, "masqueraded to its own host's address");
            assert!(netns.ping(server));
        }
    }
    let device = "net/ipv4/conf/ov-42/forwarding";
    lab.hosts[0].netns.sysctl(device, "0").expect("set");
    wait_for("the device's problem", CONVERGE_TIMEOUT, || problems().contains(device));
    lab.hosts[0].netns.sysctl(device, "1").expect("set");
    wait_for("no problem", CONVERGE_TIMEOUT, || problems() == "[]");
    assert_connected(container(&lab, "c1"), container(&lab, "c2"));
    assert!(query(&outside, lab.hosts[0].vtep).is_ok(), "control: the host's own service replies");
    query(c1, lab.hosts[0].vtep).expect_err("the host's services are closed to containers");
    assert!(!outside.ping(addresses(1)[0]), "ingress is blocked");
    // The administrator's own drop rules still apply.
    let rule = "add table ip admin; add chain ip admin forward { type filter hook forward priority 0; }; \
                add rule ip admin forward ip daddr 192.0.2.0/24 drop";
    run(lab.hosts[0].netns.command("nft").arg(rule)).expect("forbidden");
    query(c1, SERVER[0]).expect_err("forbidden");
    run(lab.hosts[0].netns.command("nft").arg("flush ruleset")).expect("flushed");
    wait_for("the table again", CONVERGE_TIMEOUT, || {
        query(c1, SERVER[0]).is_ok_and(|seen| seen == "10.88.0.1")
    });
    // Docker's default FORWARD policy, and the documented rules that allow egress despite it.
    let rule = |rule: &str| run(lab.hosts[0].netns.command("iptables").args(rule.split(' '))).expect("set");
    for docker in ["-N DOCKER-USER", "-I FORWARD -j DOCKER-USER", "-P FORWARD DROP"] {
        rule(docker);
    }
    query(c1, SERVER[0]).expect_err("Docker drops other forwarded traffic");
    rule("-I DOCKER-USER -i ov-+ -j ACCEPT");
    rule("-I DOCKER-USER -o ov-+ -m conntrack --ctstate RELATED,ESTABLISHED,DNAT -j ACCEPT");
    query(c1, SERVER[0]).expect("allowed");
}

/// Whether a datagram from one namespace reaches a port in another. The payload is a VXLAN header with the VNI of
/// Docker's ingress network.
fn arrives(from: &Netns, to: &Netns, at: SocketAddr) -> bool {
    let server = to.enter(|| udp::bind(at)).expect("inside").expect("bound");
    server.set_read_timeout(Some(CONNECT_TIMEOUT)).expect("set");
    let any: IpAddr = if at.is_ipv4() { [0; 4].into() } else { [0; 16].into() };
    let client = from.bind_udp((any, 0)).expect("bound");
    client.send_to(&[8, 0, 0, 0, 0, 0x10, 0, 0], at).expect("sent");
    server.receive(&mut [0; 8]).is_ok()
}

#[test]
fn the_vxlan_port_and_the_hosts_services_are_closed_unless_allowed() {
    let (mut lab, outside) = lab("egressallow");
    lab.hosts[0].netns.enable_forwarding().expect("set");
    let own = [lab.hosts[0].vtep, Ipv6Addr::new(0xfd88, 0, 0, 0, 0, 0, 0, 1).into()];
    for ip in own {
        serve_source(&lab.hosts[0].netns, (ip, PORT));
    }
    let c1 = &container(&lab, "c1").netns;
    for (other, own) in OUTSIDE.into_iter().zip(own) {
        wait_for("control: another port", CONVERGE_TIMEOUT, || {
            arrives(c1, &outside, (other, VXLAN + 1).into())
        });
        assert!(!arrives(c1, &outside, (other, VXLAN).into()), "VXLAN reaches {other}");
        query(c1, own).expect_err("a service of the host");
    }
    let host = &mut lab.hosts[0];
    host.append_config(&format!("[egress]\nallow = [{PORT}, \"{VXLAN}/udp\"]")).expect("written");
    host.restart_agent().expect("restarted");
    let c1 = container(&lab, "c1");
    for ((other, own), ip) in OUTSIDE.into_iter().zip(own).zip(&c1.ips) {
        wait_for("allowed VXLAN", CONVERGE_TIMEOUT, || arrives(&c1.netns, &outside, (other, VXLAN).into()));
        assert_eq!(query(&c1.netns, own).expect("allowed"), ip.to_string());
        assert!(!arrives(&c1.netns, &lab.hosts[0].netns, (own, PORT).into()), "only TCP is allowed there");
    }
}

#[test]
fn egress_fails_closed_without_the_firewall_rules() {
    let (lab, outside) = lab("egressbare");
    let (host, c1) = (&lab.hosts[0], &container(&lab, "c1").netns);
    host.netns.sysctl("net/ipv4/ip_forward", "1").expect("set");
    serve_source(&outside, (SERVER[0], PORT));
    serve_source(&host.netns, (host.vtep, PORT));
    serve_source(c1, (addresses(1)[0], PORT));
    let has_egress = || query(c1, SERVER[0]).is_ok_and(|seen| seen == "10.88.0.1");
    wait_for("egress", CONVERGE_TIMEOUT, has_egress);
    let before = Drops::read(host);
    // Pause the agent so that it does not restore the rules.
    host.pause_agent(true).expect("paused");
    run(host.netns.command("nft").arg("flush ruleset")).expect("flushed");
    assert!(query(&outside, host.vtep).is_ok(), "control: the host's own service is reachable");
    query(&outside, addresses(1)[0]).expect_err("a container is reached by its own address");
    query(c1, host.vtep).expect_err("a container reaches the host's services");
    query(c1, SERVER[0]).expect_err("egress works without masquerading");
    host.pause_agent(false).expect("resumed");
    assert!(before.since(host).count("spoofed_ip", BLUE) >= 2, "the programs drop the inbound packets");
    wait_for("the rules again", CONVERGE_TIMEOUT, has_egress);
}

#[test]
fn uninstall_removes_the_tables_of_egress() {
    let (mut lab, _outside) = lab("egressgone");
    let host = &mut lab.hosts[0];
    host.stop_agent().expect("stopped");
    // An agent installs this table on a host that has a REDIRECT rule.
    let table = "table inet overlay-redirects { chain replies { counter; }; }";
    host.netns.run(&["nft", table]).expect("added");
    for time in ["first", "second"] {
        let output = output_within(host.overlay().arg("uninstall"), Duration::from_secs(10)).expect("ran");
        assert!(output.status.success(), "{time}: {}", String::from_utf8_lossy(&output.stderr));
        assert_eq!(host.netns.run(&["nft", "list tables"]).expect("listed"), "", "{time}");
    }
}

#[test]
fn egress_keeps_working_during_an_agent_restart() {
    let (mut lab, outside) = lab("egressstart");
    lab.hosts[0].netns.sysctl("net/ipv4/ip_forward", "1").expect("set");
    serve_source(&outside, (SERVER[0], PORT));
    let has_egress =
        |lab: &Lab| query(&container(lab, "c1").netns, SERVER[0]).is_ok_and(|seen| seen == "10.88.0.1");
    wait_for("egress", CONVERGE_TIMEOUT, || has_egress(&lab));
    let restart = |lab: &mut Lab| {
        lab.hosts[0].restart_agent().expect("restarted");
        wait_for("an audit", CONVERGE_TIMEOUT, || {
            lab.hosts[0].status().expect("status")["audit"]["runs"] != 0
        });
    };
    let before = Drops::read(&lab.hosts[0]);
    let socket = container(&lab, "c1").netns.bind_udp("0.0.0.0:0").expect("bound");
    thread::scope(|scope| {
        let (_running, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            while ended.recv_timeout(Duration::from_micros(200)) == Err(mpsc::RecvTimeoutError::Timeout) {
                socket.send_to(b"out", (SERVER[0], PORT)).expect("sent");
            }
        });
        restart(&mut lab);
    });
    assert_eq!(before.since(&lab.hosts[0]).count("not_routed", BLUE), 0);
    lab.write_cluster_text("[[node").expect("written");
    restart(&mut lab);
    assert!(has_egress(&lab), "an agent without a cluster has removed the rules");
}

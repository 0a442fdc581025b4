//! A pair falls back to VXLAN by itself, and its connections go on.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    thread,
    time::{Duration, Instant},
};

use overlay_lab::{Lab, Load, Receive as _, direct, figure, hang_timeout, over_v4, wait_for};
use overlay_tests::support::{SUBNETS, addresses, container, forwarded};

use super::{lab, wait_direct};

/// Makes the switch drop the packets that match.
fn filter(lab: &Lab, matches: &[String]) {
    let rules: String = matches.iter().map(|rule| format!("{rule} drop; ")).collect();
    let table =
        format!("table bridge cloud {{ chain filter {{ type filter hook forward priority 0; {rules}}}; }}");
    lab.underlay.netns.run(&["nft", &format!("flush ruleset; {table}")]).expect("filtered");
}

/// Both ends of a connection from `a` to `b` in each family.
fn connections(lab: &Lab) -> [(TcpStream, TcpStream); 2] {
    addresses(2).map(|ip| {
        let listener = container(lab, "b").netns.listen_tcp((ip, 7000));
        let client = container(lab, "a")
            .netns
            .enter(|| TcpStream::connect_timeout(&(ip, 7000).into(), hang_timeout(Duration::from_secs(10))))
            .expect("entered");
        (client.expect("connected"), listener.expect("bound").accept().expect("accepted").0)
    })
}

/// Exchanges data for some time, and returns the longest round trip.
fn longest_stall((client, server): &mut (TcpStream, TcpStream), time: Duration) -> Duration {
    let (start, mut longest, mut data) = (Instant::now(), Duration::ZERO, [7; 4000]);
    while start.elapsed() < time {
        let sent = Instant::now();
        for (mut from, mut to) in [(&*client, &*server), (&*server, &*client)] {
            to.set_read_timeout(Some(hang_timeout(Duration::from_secs(10)))).expect("set");
            from.write_all(&data).expect("the connection is open");
            to.read_exact(&mut data).expect("the data arrives");
        }
        longest = longest.max(sent.elapsed());
        thread::sleep(Duration::from_millis(2));
    }
    longest
}

#[test]
fn connections_survive_a_filter_on_container_addresses() {
    let lab = lab("dirfilter", over_v4, |_| {});
    let mut connections = connections(&lab);
    let longest = thread::scope(|scope| {
        let streams =
            connections.each_mut().map(|pair| scope.spawn(|| longest_stall(pair, Duration::from_secs(2))));
        wait_for("direct packets", Duration::from_secs(2), || forwarded(&lab.hosts[1], "from_direct") > 100);
        filter(&lab, &[format!("ip saddr {}", SUBNETS[0]), format!("ip6 saddr {}", SUBNETS[1])]);
        streams.map(|stream| stream.join().expect("no connection is lost")).into_iter().max()
    });
    figure("direct", "longest stall after a filter appears", format!("{:?}", longest.unwrap_or_default()));
    direct::wait_mode(&lab.hosts[0], "h2", "vxlan", "the path drops").expect("fell back");
    for pair in &mut connections {
        longest_stall(pair, Duration::from_millis(50));
    }
    assert_eq!(lab.hosts[0].status().expect("status")["state"], "healthy");

    // Each direction, family and protocol is probed.
    filter(&lab, &["iifname h1 ip6 nexthdr tcp".to_owned()]);
    direct::wait_mode(&lab.hosts[1], "h1", "direct", "").expect("returned");
    direct::wait_mode(&lab.hosts[0], "h2", "mixed", "the path drops").expect("returned for IPv4");
    for pair in &mut connections {
        longest_stall(pair, Duration::from_millis(50));
    }
}

#[test]
fn a_filter_on_one_port_or_protocol_means_vxlan_with_a_reason() {
    let lab = lab("dirport", over_v4, |_| {});
    let (client, server) = (&container(&lab, "a").netns, &container(&lab, "b").netns);
    let (sender, receiver) =
        (client.bind_udp("[::]:0").expect("bound"), server.bind_udp("[::]:514").expect("bound"));
    receiver.set_read_timeout(Some(Duration::from_millis(100))).expect("set");
    let connects =
        || connections(&lab).iter_mut().all(|pair| !longest_stall(pair, Duration::from_millis(10)).is_zero());
    let logs =
        || sender.send_to(b"x", (addresses(2)[1], 514)).and_then(|_| receiver.receive(&mut [0])).is_ok();
    let pings = || client.ping(addresses(2)[0]);
    let cases = [
        ("tcp dport 7000", &connects as &dyn Fn() -> bool, 0, "vxlan", "to 10.1.0.2:7000"),
        ("udp dport 514", &logs, 0, "mixed", "to [fd00:1::2]:514"),
        ("icmp type echo-reply", &pings, 1, "mixed", "the path drops ICMP type 0 from 10.1.0.2"),
    ];
    for (rule, works, host, mode, reason) in cases {
        filter(&lab, &[rule.to_owned()]);
        wait_for(rule, Duration::from_secs(10), works);
        direct::wait_mode(&lab.hosts[host], &lab.hosts[1 - host].name, mode, reason).expect(rule);
        filter(&lab, &[]);
        wait_direct(&lab);
    }
    while let Ok(length) = receiver.receive(&mut [0; 100]) {
        assert_eq!(length, 1, "no probe reaches the container");
    }
}

#[test]
fn nothing_is_lost_when_an_agent_dies_or_the_mode_changes() {
    let mut lab = lab("dirdown", over_v4, |_| {});
    let load = Load::with_rate(&lab, "a", "b", 2000).expect("a load");
    let wait_vxlan_from = |lab: &Lab, host: &str| {
        let mut dump = lab.underlay.netns.command("tcpdump");
        dump.args([
            "-i",
            host,
            "-Q",
            "in",
            "-c",
            "100",
            "-w",
            "/dev/null",
            "udp dst port 4789 and udp[12:4] = 0x2a00",
        ]);
        let output = overlay_lab::output_within(&mut dump, hang_timeout(Duration::from_secs(10)));
        assert!(output.expect("VXLAN packets").status.success());
    };
    // A dead agent cannot notice a filter, so its node stops sending directly. It still receives.
    lab.hosts[0].kill_agent().expect("killed");
    wait_vxlan_from(&lab, "h1");
    direct::wait_mode(&lab.hosts[1], "h1", "direct", "").expect("the programs reply to probes");
    lab.hosts[0].start_agent().expect("started");
    wait_direct(&lab);

    // The second node sees the change first.
    lab.hosts[0].pause_agent(true).expect("paused");
    lab.cluster.networks[0].options = "routing = \"vxlan\"\n".to_owned();
    lab.write_cluster().expect("written");
    wait_vxlan_from(&lab, "h2");
    lab.hosts[0].pause_agent(false).expect("resumed");
    direct::wait_mode(&lab.hosts[0], "h2", "vxlan", "").expect("turned off");
    lab.cluster.networks[0].options = direct::AUTO.to_owned();
    lab.write_cluster().expect("written");
    wait_direct(&lab);
    load.stop().expect("a report").assert_clean();
}

#[test]
fn connections_survive_a_stateful_firewall() {
    let mut lab = lab("dirstate", over_v4, |_| {});
    let mut open = connections(&lab);
    let mut exchange = |what| {
        for pair in &mut open {
            figure("direct", what, format!("{:?}", longest_stall(pair, Duration::from_millis(100))));
        }
    };
    // As Proxmox does it: bridged packets pass the IP hooks.
    for family in ["ip", "ip6"] {
        lab.underlay.netns.sysctl(&format!("net/bridge/bridge-nf-call-{family}tables"), "1").expect("set");
    }
    let chain = "chain forward { type filter hook forward priority 0; ct state invalid drop; }";
    lab.underlay.netns.run(&["nft", &format!("table inet pve {{ {chain}; }}")]).expect("added");
    exchange("stall after a stateful firewall appears");
    lab.hosts[0].kill_agent().expect("killed");
    // Its paths expire meanwhile.
    thread::sleep(Duration::from_millis(1500));
    drop(connections(&lab));
    exchange("stall behind it while an agent is down");
    lab.hosts[0].start_agent().expect("started");
    for (host, node) in lab.hosts.iter().zip(["h2", "h1"]) {
        direct::wait_mode(host, node, "vxlan", "stateful firewall").expect("named");
    }
    exchange("stall behind it after the agent's return");
    filter(&lab, &[]);
    wait_direct(&lab);
}

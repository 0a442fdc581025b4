//! Compares the reader of other firewalls with the kernel, on generated rule sets.

use std::{collections::BTreeSet, net::IpAddr};

use ipnet::IpNet;
use overlay_host::{
    firewall::{Connections, Fate, forwarding_fate, has_redirect_rule, taken_ports},
    traffic::{Outcome, Probe},
};
use overlay_lab::{Netns, add_address, figure, wait_for};
use overlay_model::cluster::{NodePort, Protocol};
use proptest::{
    collection::vec, option, prelude::*, sample::select, strategy::ValueTree as _, test_runner::TestRunner,
};

use super::{BLUE, Duration, HOST, OUTSIDE, PEER, addresses};

const RULE_SETS: usize = 200;
/// A part of a rule for iptables, and a similar part for nft.
type Part = [&'static str; 2];
/// A rule has at most one condition of each group.
#[rustfmt::skip]
const CONDITIONS: [&[Part]; 6] = [
    &[["-s CLIENTS", "IP saddr CLIENTS"], ["! -s CLIENTS", "IP saddr != CLIENTS"], ["-s SERVERS", "IP saddr SERVERS"], ["-s CLIENT", "IP saddr CLIENT"]],
    &[["-d SERVERS", "IP daddr SERVERS"], ["! -d SERVERS", "IP daddr != SERVERS"], ["! -d CLIENT", "IP daddr != { CLIENT, SERVERS }"], ["-d CLIENT", "IP daddr CLIENT"]],
    &[["-i in0", "iif in0"], ["-i in+", "iifname in*"], ["-i in", "iifname in"], ["! -i in+", "iifname != in*"]],
    &[["-o out0", "oifname out0"], ["! -o out0", "oif != out0"], ["-o in+", "oifname in*"]],
    &[
        ["-p tcp", "meta l4proto tcp"], ["! -p udp", "meta l4proto != udp"], ["-p tcp --dport 80", "tcp dport 80"],
        ["-p tcp ! --dport 81:443", "tcp dport != 81-443"], ["-p udp --dport 54:80", "udp dport 54-80"], ["-p udp ! --dport 54", "udp dport > 54"],
        ["-p tcp -m multiport --dports 22,79:80", "tcp dport { 22, 80 }"], ["-p tcp -m multiport ! --dports 1:79,443", "tcp dport < 443"],
        ["-p tcp --syn", "tcp flags syn"], ["-p tcp ! --syn", "tcp dport >= 80"], ["-p tcp --sport 80", "tcp sport 80"],
    ],
    &[
        ["-m conntrack --ctstate NEW", "ct state new"], ["-m state --state ESTABLISHED,RELATED", "ct state established,related"],
        ["-m conntrack ! --ctstate NEW", "ct state != new"], ["-m mark --mark 0", "meta mark 0"], ["-m comment --comment a", "counter"],
    ],
];
/// `NEXT` is the following chain.
#[rustfmt::skip]
const TARGETS: &[Part] = &[
    ["-j ACCEPT", "accept"], ["-j DROP", "drop"], ["-j REJECT", "reject"], ["-j RETURN", "return"], ["-j NEXT", "jump NEXT"],
    ["-j NEXT", "jump NEXT"], ["-g NEXT", "goto NEXT"], ["", "meta l4proto vmap { udp : drop }"],
];
const CHAINS: [&str; 4] = ["FORWARD", "ONE", "TWO", "EMPTY"];
/// The server counts the probes and sends no reply, which the rules could drop.
const SERVER: &str = "table inet seen { counter probes {}; chain c { type filter hook prerouting priority 0; meta l4proto { tcp, udp } counter name probes drop; }; }";

/// The shell command that replaces the rules.
fn command(program: &str, drops: bool, chains: &[Vec<Vec<Part>>]) -> String {
    let is_nft = program == "nft";
    let policy = if drops { "drop" } else { "accept" };
    let mut lines = if is_nft {
        vec![format!(
            "table inet t {{ chain FORWARD {{ type filter hook forward priority 0; policy {policy}; }}; chain ONE {{}}; chain TWO {{}}; chain EMPTY {{}}; }}"
        )]
    } else {
        vec![format!("*filter\n:FORWARD {}\n:ONE -\n:TWO -\n:EMPTY -", policy.to_uppercase())]
    };
    for (index, rules) in chains.iter().enumerate() {
        for parts in rules {
            let rule = parts.iter().map(|part| part[usize::from(is_nft)]).collect::<Vec<_>>().join(" ");
            let add = if is_nft { "add rule inet t" } else { "-A" };
            lines.push(format!("{add} {} {}", CHAINS[index], rule.replace("NEXT", CHAINS[index + 1])));
        }
    }
    let lines = lines.join("\n");
    if is_nft {
        format!("echo 'flush ruleset\n{lines}' | nft -f -")
    } else {
        format!("echo '{lines}\nCOMMIT' | {program}-restore --wait")
    }
}

/// A client, a router and a server.
fn lab(test: &str) -> [Netns; 3] {
    let [client, router, server] = ["client", "router", "server"]
        .map(|name| Netns::recreate(&format!("ovt-{test}-{name}")).expect("a namespace"));
    for (end, name, device, network) in
        [(&client, "client", "in0", BLUE), (&server, "server", "out0", OUTSIDE)]
    {
        router
            .ip(&format!("link add {device} up type veth peer name eth0 netns ovt-{test}-{name}"))
            .expect("added");
        end.ip("link set eth0 up").expect("up");
        for (family, length) in [(0, 24), (1, 64)] {
            let gateway = addresses(network, HOST)[family];
            add_address(&router, device, gateway, length).expect("added");
            add_address(end, "eth0", addresses(network, PEER)[family], length).expect("added");
            end.ip(&format!("route add default via {gateway}")).expect("added");
        }
    }
    router.sysctl("net/ipv4/ip_forward", "1").expect("set");
    router.sysctl("net/ipv6/conf/all/forwarding", "1").expect("set");
    server.run(&["nft", SERVER]).expect("loaded");
    wait_for("the neighbours are known", Duration::from_secs(10), || {
        addresses(OUTSIDE, PEER).into_iter().all(|ip| client.ping(ip))
    });
    [client, router, server]
}

/// A `source_port` of 0 lets the kernel choose the port.
fn arrives(client: &Netns, server: &Netns, probe: Probe, source_port: u16, to: IpAddr) -> bool {
    let (outcome, _) = client
        .enter(|| probe.send_from(source_port, to, Duration::from_millis(5)))
        .expect("entered")
        .expect("sent");
    assert_ne!(outcome, Outcome::NoRoute);
    !server.run(&["nft", "reset counter inet seen probes"]).expect("read").contains("packets 0 ")
}

#[test]
fn the_reader_predicts_the_fate_of_a_packet_or_admits_that_it_cannot() {
    let conditions = CONDITIONS.map(|group| option::weighted(0.3, select(group)));
    let rule = (conditions, select(TARGETS))
        .prop_map(|(all, target)| all.into_iter().flatten().chain([target]).collect::<Vec<_>>());
    let rule_set = (any::<bool>(), vec(vec(rule, 1..5), CHAINS.len() - 1));
    let mut runner = TestRunner::default();
    let [mut accepted, mut dropped, mut unknown] = [0; 3];
    let programs = [
        ("iptables-nft", 0),
        ("ip6tables-nft", 1),
        ("iptables-legacy", 0),
        ("ip6tables-legacy", 1),
        ("nft", 0),
        ("nft", 1),
    ];
    for (program, family) in programs {
        let [client, router, server] = lab("fate");
        let [from, to] = [BLUE, OUTSIDE].map(|network| addresses(network, PEER)[family]);
        for _ in 0..RULE_SETS.div_ceil(programs.len()) {
            let (drops, chains) = rule_set.new_tree(&mut runner).expect("generated").current();
            let script = command(program, drops, &chains)
                .replace("IP ", ["ip ", "ip6 "][family])
                .replace("CLIENTS", ["10.9.1.0/24", "fd09:1::/64"][family])
                .replace("SERVERS", ["10.9.0.0/27", "fd09::/61"][family])
                .replace("CLIENT", &from.to_string());
            router.run(&["sh", "-c", &script]).expect(&script);
            for probe in [Probe::Tcp(80), Probe::Tcp(443), Probe::Udp(54)] {
                let mut packet = Connections::of(from.into());
                packet.destination = to.into();
                packet.input = Some("in0");
                packet.output = Some("out0");
                packet.port = probe.port().map(|port| (probe.protocol_number(), port));
                match (
                    router.enter(|| forwarding_fate(&packet)).expect("entered").expect("read"),
                    arrives(&client, &server, probe, 0, to),
                ) {
                    (Fate::Accepted, true) => accepted += 1,
                    (Fate::Dropped, false) => dropped += 1,
                    (Fate::Unknown | Fate::Selective, _) => unknown += 1,
                    (fate, _) => panic!("{probe} is not {fate:?} after\n{script}"),
                }
            }
        }
    }
    figure(
        "firewall reader",
        "packets",
        format!("{accepted} accepted, {dropped} dropped, {unknown} unknown"),
    );
    assert!(unknown < accepted.min(dropped));
}

/// Conditions that select ports. Each rule is tried alone, and after one of the `EXEMPTIONS`.
#[rustfmt::skip]
const NAMED_PORTS: &[Part] = &[
    ["-p tcp --dport 80", "tcp dport 80"], ["-p udp --dport 54:80", "udp dport 54-80"],
    ["-p tcp -m multiport --dports 22,443", "tcp dport { 22, 443 }"], ["-p tcp -m multiport --dports 22,79:80", "tcp dport { 22, 79-80 }"],
    ["-p tcp --dport 81:65535", "tcp dport { 1-79, 81-65535 }"], ["-i out0 -p tcp --dport 80", "iifname out0 tcp dport 80"],
    ["-i in+ -d ROUTER -p tcp --dport 80", "iifname in* IP daddr ROUTER tcp dport 80"], ["-d SERVER -p tcp --dport 80", "IP daddr SERVER tcp dport 80"],
    ["! -s CLIENT -p tcp --dport 80", "IP saddr != CLIENT tcp dport 80"], ["-m addrtype --dst-type LOCAL -p tcp --dport 80", "fib daddr type local tcp dport 80"],
];
const EXEMPTIONS: [Part; 2] =
    [["-p udp --dport 1", "udp dport 1"], ["-p tcp --dport 80", "tcp dport { 80, 81 }"]];

#[test]
fn the_reader_finds_the_ports_that_a_nat_rule_takes() {
    let probes =
        [(Probe::Tcp(80), Protocol::Tcp), (Probe::Tcp(443), Protocol::Tcp), (Probe::Udp(54), Protocol::Udp)];
    let port = |(probe, protocol): (Probe, _)| NodePort { port: probe.port().expect("a port"), protocol };
    for (program, family) in [("iptables-nft", 0), ("ip6tables-legacy", 1), ("nft", 0), ("nft", 1)] {
        let [client, router, server] = lab("taken");
        let [from, host, to] =
            [(BLUE, PEER), (BLUE, HOST), (OUTSIDE, PEER)].map(|(net, it)| addresses(net, it)[family]);
        let mut connections = Connections::of(from.into());
        connections.destination = host.into();
        connections.input = Some("in0");
        let mut total = 0;
        let rule_sets = NAMED_PORTS.iter().flat_map(|it| EXEMPTIONS.map(|exemption| (it, exemption)));
        // Conntrack keeps the translation of a source port, so each rule set has its own port.
        for ((named, exemption), source_port) in rule_sets.zip(20_000..) {
            let script = if program == "nft" {
                let base = format!(
                    "type nat hook prerouting priority -100; {} return; {} jump ONE",
                    exemption[1], named[1]
                );
                format!(
                    "nft 'flush ruleset; table inet t {{ chain ONE {{ dnat IP to SERVER; }}; chain c {{ {base}; }}; }}'"
                )
            } else {
                let rules =
                    format!("-A PREROUTING {} -j RETURN\n-A PREROUTING {} -j ONE", exemption[0], named[0]);
                format!(
                    "echo '*nat\n:ONE -\n{rules}\n-A ONE -j DNAT --to-destination SERVER\nCOMMIT' | {program}-restore --wait"
                )
            };
            let script = [("ROUTER", host), ("SERVER", to), ("CLIENT", from)]
                .into_iter()
                .fold(script.replace("IP ", ["ip ", "ip6 "][family]), |script, (name, ip)| {
                    script.replace(name, &ip.to_string())
                });
            router.run(&["sh", "-c", &script]).expect(&script);
            let taken = probes
                .into_iter()
                .filter(|(probe, _)| arrives(&client, &server, *probe, source_port, host))
                .map(port);
            let found =
                router.enter(|| taken_ports(&probes.map(port).into(), &[connections])).expect("entered");
            assert_eq!(found.taken, taken.map(|at| (at, from.into(), host)).collect(), "{script}");
            assert!(found.uncertain.is_empty(), "{script}");
            total += found.taken.len();
        }
        assert!(total > 0, "no rule of {program} has taken a port");
    }
}

/// The router's input device has no IPv4 address, so the kernel drops a packet that a rule redirects.
#[test]
fn the_reader_finds_a_redirect_rule_in_any_chain() {
    let to = addresses(OUTSIDE, PEER)[0];
    let iptables = |program| {
        format!(
            "echo '*nat\n:own -\n-A PREROUTING -j own\n-A own -j TARGET\nCOMMIT' | {program}-restore --wait"
        )
    };
    let nft = |family| {
        let base = "type nat hook prerouting priority -100; meta l4proto vmap { tcp : jump own };";
        format!("nft 'flush ruleset; table {family} t {{ chain own {{ TARGET; }}; chain c {{ {base} }}; }}'")
    };
    let (upper, lower) = (["ACCEPT", "REDIRECT"], ["accept", "redirect"]);
    let scripts = [
        (iptables("iptables-nft"), upper),
        (iptables("iptables-legacy"), upper),
        (nft("ip"), lower),
        (nft("inet"), lower),
    ];
    for (script, targets) in scripts {
        let [client, router, server] = lab("redirect");
        let setup =
            "ip -4 address flush dev in0; ip address add 10.9.1.1 dev lo; ip route add 10.9.1.0/24 dev in0";
        router.run(&["sh", "-ec", setup]).expect(setup);
        for ((target, is_redirect), source_port) in targets.into_iter().zip([false, true]).zip(20_000..) {
            let script = script.replace("TARGET", target);
            router.run(&["sh", "-c", &script]).expect(&script);
            let is_found = router.enter(has_redirect_rule).expect("entered").expect("read");
            let is_dropped = !arrives(&client, &server, Probe::Tcp(80), source_port, to);
            assert_eq!([is_found, is_dropped], [is_redirect; 2], "{script}");
        }
    }
}

/// Each rule takes port 80 for the client, in a way that the reader does not evaluate for the client's whole subnet.
#[test]
fn the_reader_admits_a_nat_rule_that_it_cannot_evaluate() {
    let [client, router, server] = lab("uncertain");
    let [from, host, to] =
        [(BLUE, PEER), (BLUE, HOST), (OUTSIDE, PEER)].map(|(net, it)| addresses(net, it)[0]);
    let mut connections = Connections::of(IpNet::new_assert(from, 24).trunc());
    connections.destination = host.into();
    connections.input = Some("in0");
    let ports = BTreeSet::from([NodePort { port: 80, protocol: Protocol::Tcp }]);
    let rules = [
        "tcp dport vmap { 80 : jump ONE }".to_owned(),
        format!("ip daddr . tcp dport {{ {host} . 80, {host} . 81 }} jump ONE"),
        format!("dnat to ip daddr . tcp dport map {{ {host} . 80 : {to} }}"),
        format!("ip saddr {from} tcp dport 80 jump ONE"),
        format!("ip saddr {host} return; tcp dport 80 jump ONE"),
        "meta mark 0 tcp dport 80 jump ONE".to_owned(),
    ];
    for (rule, source_port) in rules.iter().zip(20_000..) {
        let chains = format!(
            "chain ONE {{ dnat to {to}; }}; chain c {{ type nat hook prerouting priority -100; {rule}; }}"
        );
        router.run(&["nft", &format!("flush ruleset; table ip t {{ {chains}; }}")]).expect(rule);
        assert!(arrives(&client, &server, Probe::Tcp(80), source_port, host), "{rule}");
        let found = router.enter(|| taken_ports(&ports, &[connections])).expect("entered");
        assert_eq!(found.uncertain, ports, "{rule}");
    }
}

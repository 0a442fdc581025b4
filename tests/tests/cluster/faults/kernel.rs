//! Faults in the network stacks of hosts and containers, which `overlay explain` finds by tracing its probe.

use std::{net::TcpStream, thread, time::Duration};

use overlay_lab::{Process, inside, wait_for};
use overlay_tests::{fleet::Fleet, support::container};
use rustix::net::listen;

use super::{
    Fault, REMEDY, Server, TO_DB, apply, ask, expect, fault, in_each_lab, inject_and_cure, lab,
    remedies::configure_dynamically, run_faults,
};
use crate::site::{TIMEOUT, ok, wait_healthy};

pub(super) const TO_SERVER: &str = "web 192.0.2.2 5432";
const FROM_CLIENT: &str = "192.0.2.2 sql 8080 --wait 2s";
/// The pause between the connections of the external client.
const PAUSE: Duration = Duration::from_millis(300);

#[rustfmt::skip]
const OF_CONTAINERS: [Fault; 12] = [
    fault("source_firewall", "leads through tun0, and not through eth0", ["web: ip link add tun0 up arp off type veth peer name far; web: ip link set far up; web: ip route add 10.1.200.2 dev tun0", TO_DB, "web: ip link delete tun0"]),
    fault("source_firewall", "chain OUTPUT in table ip nat", ["web: iptables -t nat -A OUTPUT -p tcp -j REDIRECT --to 15001; web: ip link set lo up", TO_DB, "web: iptables -t nat -F"]),
    fault("source_firewall", "routed through lo, which is down", ["web: ip link set lo down", "web 10.1.200.1", REMEDY]),
    fault("no_reply", "no longer has its address fd00:1::c8:2", ["db: ip addr del fd00:1::c8:2/64 dev eth0", "web fd00:1::c8:2 5432", "db: ip addr add fd00:1::c8:2/64 dev eth0 nodad"]),
    fault("large_packets_lost", "a qdisc whose burst", ["db: iptables -A INPUT -m length --length 1001:9000 -j DROP", TO_DB, "db: iptables -F"]),
    // If ARP gave up on the real client during the probe, that would fail with EHOSTUNREACH instead.
    fault("source_firewall", "routed to 10.10.20.1 on dead, which does not reply to ARP", ["web: ip link add dead type veth peer name far; web: sysctl net/ipv4/neigh/dead/mcast_solicit=1000; web: ip link set far up; web: ip link set dead up; web: ip addr add 10.10.20.2/24 dev dead; web: ip route add 10.1.200.2 via 10.10.20.1", TO_DB, "web: ip link delete dead"]),
    fault("no_reply", "the policy of chain INPUT in table ip filter drops the probe", ["db: iptables -P INPUT DROP", TO_DB, REMEDY]),
    fault("no_reply", "comment \"no answers\") drops the reply", ["db: iptables -P INPUT ACCEPT; db: nft 'add table inet t { chain c { type filter hook output priority 0;ip protocol tcp drop comment \"no answers\";};}'", TO_DB, REMEDY]),
    fault("no_reply", "icmp_echo_ignore_all", ["db: nft delete table inet t; db: sysctl net/ipv4/icmp_echo_ignore_all=1", "web db", REMEDY]),
    fault("no_reply", "the route back to 10.1.200.1 uses other", ["db: ip link add other up type veth; db: ip route add 10.1.200.1 dev other; db: sysctl net/ipv4/conf/all/rp_filter=1", TO_DB, "db: ip link delete other"]),
    fault("no_listener", "listens on 81/tcp only at 127.0.0.1", ["", "web db 81", "db: iptables -t nat -A PREROUTING -p tcp --dport 81 -j REDIRECT --to 5432"]),
    fault("no_reply", "rule 1 of chain wall in table filter of iptables-legacy", ["db: iptables-legacy -N wall; db: iptables-legacy -A INPUT -j wall; db: iptables-legacy -A wall -p tcp -j DROP", TO_DB, REMEDY]),
];

/// The tc filters are classic BPF. One drops TCP, and the other TCP in VXLAN.
#[rustfmt::skip]
const OF_DROP_REASONS: [Fault; 6] = [
    fault("no_reply", "in db, the probe is dropped by a tc filter or BPF program on the ingress of eth0", ["db: tc qdisc add dev eth0 clsact; db: tc filter add dev eth0 ingress bpf bytecode '4,48 0 0 23,21 0 1 6,6 0 0 2,6 0 0 0' da", TO_DB, "db: tc qdisc del dev eth0 clsact"]),
    fault("source_firewall", "in web, the probe is dropped by the qdisc of eth0", ["web: tc qdisc add dev eth0 root pfifo limit 0", TO_DB, "web: tc qdisc del dev eth0 root"]),
    fault("no_reply", "in db, the probe is dropped by an IPsec policy", ["db: ip xfrm policy add dst 10.1.200.2 dir in tmpl proto esp mode transport", TO_DB, "db: ip xfrm policy flush"]),
    fault("no_reply", "in db, the probe is dropped by a netdev or bridge chain", ["db: nft 'add table netdev t { chain c { type filter hook ingress device eth0 priority 0;tcp dport 5432 drop;};}'", TO_DB, "db: nft delete table netdev t"]),
    fault("kernel_drop", "on node h2, the reply is dropped by a tc filter or BPF program on the egress of eth0", ["h2: tc qdisc replace dev eth0 clsact; h2: tc filter add dev eth0 egress pref 77 bpf bytecode '6,40 0 0 36,21 0 3 4789,48 0 0 73,21 0 1 6,6 0 0 2,6 0 0 0' da", TO_DB, "h2: tc filter del dev eth0 egress pref 77"]),
    fault("no_reply", "drop reason IP_INHDR", ["db: sysctl net.ipv4.ip_forward=1; db: iptables -t nat -A PREROUTING -p tcp -j DNAT --to 10.1.200.3; web: sysctl net.ipv4.ip_default_ttl=1", TO_DB, "db: iptables -t nat -F"]),
];

#[rustfmt::skip]
const OF_EGRESS: [Fault; 11] = [
    fault("foreign_snat", "translates the source to 10.88.0.77", ["h1: nft 'add table ip s { chain c { type nat hook postrouting priority 90;ip daddr 192.0.2.2 snat to 10.88.0.77;};}'", TO_SERVER, REMEDY]),
    fault("no_reply", "check the permanent neighbour entry of 10.88.0.99", ["h1: ip neigh replace 10.88.0.99 dev eth0 lladdr 02:00:00:00:00:01", TO_SERVER, "h1: ip neigh delete 10.88.0.99 dev eth0"]),
    fault("not_published", "a local subnet hides it", ["h1: ip link add docker0 up type bridge; h1: ip route add 192.0.2.2 dev docker0 table 52", TO_SERVER, "h1: ip link delete docker0"]),
    fault("untracked", "rule 1 of chain c in table inet t", ["h1: nft 'add table inet t { chain c { type filter hook prerouting priority raw;tcp dport 5432 notrack;};}'", TO_SERVER, REMEDY]),
    fault("untracked", "table ip raw", ["h1: iptables -t raw -A PREROUTING -p tcp --dport 5432 -j CT --notrack", TO_SERVER, REMEDY]),
    fault("not_forwarding", "forwarding is off for eth0, where the reply arrives", ["h1: sysctl net/ipv4/conf/eth0/forwarding=0", TO_SERVER, REMEDY]),
    fault("no_reply", "unknown; last seen: on node h1, the probe arrived on ov-42 and left through eth0", ["underlay: iptables -A INPUT -p tcp -j DROP", TO_SERVER, "underlay: iptables -F"]),
    fault("large_packets_lost", "more than 1300 bytes get no reply", ["underlay: iptables -A INPUT -m length --length 1301:9000 -j DROP", TO_SERVER, "underlay: iptables -F"]),
    fault("no_kernel_route", "a prohibit route or rule stops the probe to 192.0.2.2", ["h1: ip rule add to 192.0.2.2 prohibit", TO_SERVER, "h1: ip rule delete to 192.0.2.2"]),
    fault("reply_misrouted", "leaves through vpn, because routing rule 5270 selects table 52", ["h1: ip route add 10.0.0.0/12 dev vpn table 52", TO_SERVER, REMEDY]),
    fault("host_port", "add \"5432/tcp\" to egress.allow", ["", "web 10.88.0.1 5432", "h1: kill-agent; h1: start-agent [egress] allow=[\"5432/tcp\"]"]),
];

#[rustfmt::skip]
const OF_PUBLISHED_PORTS: [Fault; 8] = [
    fault("reply_lost", "192.0.2.2 does not acknowledge it", ["underlay: iptables -A INPUT -p tcp --sport 8080 -j DROP", FROM_CLIENT, "underlay: iptables -F"]),
    fault("foreign_dnat", "rule 1 of chain PREROUTING in table ip nat", ["h1: iptables -t nat -A PREROUTING -p tcp --dport 8080 -j DNAT --to 172.17.0.2:80", FROM_CLIENT, REMEDY]),
    fault("foreign_dnat", "forwards it to 192.0.2.2:5432", ["h1: nft 'add table ip t { chain c { type nat hook prerouting priority -100;tcp dport 8080 dnat to 192.0.2.2:5432;};}'", FROM_CLIENT, REMEDY]),
    fault("foreign_dnat", "table nat of iptables-legacy", ["h1: iptables-legacy -t nat -A PREROUTING -p tcp --dport 8080 -j DNAT --to 172.17.0.2:80", FROM_CLIENT, REMEDY]),
    fault("not_seen", "security groups", ["underlay: iptables -A OUTPUT -p tcp -j DROP", FROM_CLIENT, "underlay: iptables -F"]),
    fault("firewall_rule", "in db, rule 1 of chain INPUT", ["db: iptables -A INPUT -j DROP", FROM_CLIENT, REMEDY]),
    fault("policy_ingress", "policy p has no rule", ["h1: overlay policy add p --network blue --for endpoint:db --allow-from none", FROM_CLIENT, "h1: overlay policy delete p"]),
    fault("reply_misrouted", "leaves through vpn, because routing rule 5270 selects table 52", ["h1: ip route add 192.0.2.0/24 dev vpn table 52", FROM_CLIENT, REMEDY]),
];

/// Adds egress, DHCP and SLAAC, the external host 192.0.2.2, and a VPN on the first host whose table is still empty.
pub(super) fn lab_with_egress(name: &str) -> (Fleet, ([Server; 3], Process)) {
    let (mut fleet, db) = lab(name);
    let router = configure_dynamically(&mut fleet);
    for steps in [
        "h1: overlay network update blue --egress; h1: ip route add 192.0.2.2 via 10.88.0.99",
        "underlay: ip addr add 192.0.2.2/32 dev br0",
        "h1: ip link add vpn type veth peer name vpn-peer; h1: ip link set vpn up; h1: ip link set vpn-peer up",
        "h1: ip rule add priority 5270 lookup 52",
    ] {
        apply(&mut fleet, steps);
    }
    let [server, host] = [&fleet.lab.underlay.netns, &fleet.lab.hosts[0].netns]
        .map(|netns| Server::start(netns, "0.0.0.0:5432"));
    (fleet, ([db, server, host], router))
}

#[test]
fn explain_names_the_rule_route_or_socket_in_a_container_of_another_node() {
    in_each_lab("stacks", lab, |fleet| {
        let _loopback = container(&fleet.lab, "db").netns.listen_tcp("127.0.0.1:81").expect("bound");
        run_faults(fleet, "stacks", &OF_CONTAINERS);

        let spare = &container(&fleet.lab, "spare").netns;
        let listener = spare.listen_tcp("0.0.0.0:5432").expect("bound");
        listen(&listener, 0).expect("a backlog of one connection");
        ask(fleet, "web spare 5432", "reached", "");
        expect(fleet, "web spare 5432", "no_reply", "the accept queue of the server on 5432/tcp is full");
        listen(&listener, 128).expect("a longer backlog");
        ask(fleet, "web spare 5432", "reached", "");
        wait_for("the traces have removed their tables", TIMEOUT, || {
            [spare, &fleet.lab.hosts[1].netns]
                .iter()
                .all(|netns| !netns.run(&["nft", "list tables"]).expect("a list").contains("trace"))
        });
    });
}

#[test]
fn explain_names_the_kernels_drop_reason() {
    inject_and_cure("reasons", &OF_DROP_REASONS);
}

#[test]
fn explain_follows_egress_through_the_host() {
    in_each_lab("throughhost", lab_with_egress, |fleet| {
        assert!(!expect(fleet, TO_SERVER, "reached", "").contains("mtu"), "control");
        let host_ports = |fleet: &Fleet| {
            let drops = ok(&fleet.lab.hosts[0], "drops");
            let rows = drops.as_array().expect("a list").iter().filter(|row| row["reason"] == "host_port");
            rows.filter_map(|row| row["count"].as_u64()).sum::<u64>()
        };
        let before = host_ports(fleet);
        expect(fleet, "web 10.88.0.1 22", "host_port", "egress.allow");
        // A new version of the table keeps the count.
        apply(
            fleet,
            "h1: overlay service add sql --network blue --endpoint db; h1: overlay publish add 8080:5432 sql",
        );
        assert!(host_ports(fleet) > before);
        apply(fleet, "underlay: ip route add 10.1.0.0/16 via 10.88.0.1");
        assert!(!fleet.lab.underlay.netns.ping([10, 1, 200, 1].into()));
        let flows = ok(&fleet.lab.hosts[0], "flows --denied").to_string();
        assert!(["host_port", "not_published", "\"web\""].iter().all(|word| flows.contains(word)), "{flows}");
        run_faults(fleet, "egress", &OF_EGRESS);
        wait_healthy(fleet);
    });
}

#[test]
fn explain_follows_an_external_client() {
    in_each_lab("external", lab_with_egress, |fleet| {
        apply(
            fleet,
            "h1: overlay service add sql --network blue --endpoint db; h1: overlay publish add 8080:5432 sql",
        );
        apply(fleet, "underlay: ip route add 10.88.0.1 dev br0 src 192.0.2.2");
        let client = fleet.lab.underlay.netns.path();
        thread::scope(|scope| {
            let faults = scope.spawn(|| {
                expect(fleet, FROM_CLIENT, "reached", "192.0.2.2 reaches 8080/tcp of node h1");
                run_faults(fleet, "published ports", &OF_PUBLISHED_PORTS);
            });
            let connect = || {
                while !faults.is_finished() {
                    let _may_fail = TcpStream::connect_timeout(&([10, 88, 0, 1], 8080).into(), PAUSE);
                    thread::sleep(PAUSE);
                }
            };
            inside(&client, connect).expect("entered");
        });
    });
}

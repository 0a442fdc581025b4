//! A router between the hosts that filters like a cloud's: by source address, and with strict connection tracking.

use std::{thread, time::Duration};

use overlay_lab::{Lab, Netns, Underlay, add_address, over_v4, over_v6};

/// The router's host number.
const ROUTER: u8 = 254;
const RULES: &str = "table inet cloud {
    counter invalid {}
    chain faults {}
    chain forward {
        type filter hook forward priority 0
        ip saddr != 10.88.0.0/24 drop
        ip6 saddr != fd88::/64 drop
        ct state invalid counter name invalid drop
        jump faults
    }
}";

/// Routes the hosts' packets to each other through the underlay's namespace.
pub(super) fn insert(lab: &mut Lab) {
    let router = &lab.underlay.netns;
    for (key, value) in [
        ("ipv6/conf/br0/disable_ipv6", "0"),
        ("ipv6/conf/br0/accept_dad", "0"),
        ("ipv4/conf/br0/send_redirects", "0"),
        ("ipv4/conf/all/send_redirects", "0"),
    ] {
        router.sysctl(&format!("net/{key}"), value).expect(key);
    }
    router.enable_forwarding().expect("set");
    router.run(&["nft", RULES]).expect("a firewall");
    router.sysctl("net/netfilter/nf_conntrack_tcp_loose", "0").expect("set");
    for (of, length) in [(over_v4 as fn(u8) -> Vec<_>, 24), (over_v6, 64)] {
        add_address(router, Underlay::BRIDGE, of(ROUTER)[0], length).expect("added");
        for (host, other) in lab.hosts.iter().zip([2, 1]) {
            host.netns.sysctl("net/ipv6/conf/eth0/accept_redirects", "0").expect("set");
            let route = format!("route add {} via {} dev eth0 onlink", of(other)[0], of(ROUTER)[0]);
            host.netns.ip(&route).expect("a route");
        }
    }
}

/// Makes the router segment every packet and compute its checksum, and the hosts verify that.
pub(super) fn disable_offloads(lab: &Lab) {
    lab.underlay.netns.run(&["ethtool", "-K", Underlay::BRIDGE, "tx", "off"]).expect("set");
    for host in &lab.hosts {
        host.netns.run(&["ethtool", "-K", "eth0", "rx", "off", "gro", "on"]).expect("set");
        lab.underlay.netns.run(&["ethtool", "-K", &host.name, "tx", "off"]).expect("set");
    }
}

/// Replaces the rule for TCP with this one, unless it is empty.
pub(super) fn set_fault(router: &Netns, rule: &str) {
    let add = if rule.is_empty() {
        String::new()
    } else {
        format!("add rule inet cloud faults meta l4proto tcp {rule}")
    };
    router.run(&["nft", &format!("flush chain inet cloud faults; {add}")]).expect(rule);
}

/// The packets that connection tracking has dropped.
pub(super) fn invalid_packets(router: &Netns) -> u64 {
    counts(router, "counter inet cloud invalid", "packets")[0]
}

/// The `packets` or `bytes` of each counter in an object.
fn counts(router: &Netns, object: &str, unit: &str) -> Vec<u64> {
    let listing = router.run(&["nft", &format!("list {object}")]).expect("listed");
    let words: Vec<&str> = listing.split_whitespace().collect();
    words.windows(2).filter(|pair| pair[0] == unit).map(|pair| pair[1].parse().expect("a count")).collect()
}

fn set_counters(router: &Netns, matches: impl Iterator<Item = String>) {
    let rules: String = matches.map(|rule| rule + " counter; ").collect();
    let table =
        format!("table ip count {{ chain forward {{ type filter hook forward priority -1; {rules}}}; }}");
    router.run(&["nft", &format!("add table ip count; delete table ip count; {table}")]).expect("added");
}

/// For the first DSCPs from 1, the percentage of their bytes that host connections carry in a period.
pub(super) fn translated_percents(router: &Netns, dscps: usize, period: Duration) -> Vec<u64> {
    let rules =
        |dscp| ["tcp sport", "tcp dport", "udp dport"].map(|port| format!("ip dscp {dscp} {port} 4789"));
    set_counters(router, (1..=dscps).flat_map(rules));
    thread::sleep(period);
    let bytes = counts(router, "table ip count", "bytes");
    bytes.chunks(3).map(|own| 100 * (own[0] + own[1]) / own.iter().sum::<u64>().max(1)).collect()
}

/// The number of offers during `work`: VXLAN packets with a multicast source and only the flag SYN, for IPv4.
pub(super) fn offers(router: &Netns, work: impl FnOnce()) -> u64 {
    set_counters(router, ["udp dport 4789 @th,176,8 3 @th,504,8 2".to_owned()].into_iter());
    work();
    counts(router, "table ip count", "packets")[0]
}

/// Starts to count the RSTs whose `REASON` is a failure.
pub(super) fn count_failures(router: &Netns) {
    set_counters(
        router,
        ["tcp flags & rst == rst @th,160,32 0xfd086f76 @th,200,8 != 0".to_owned()].into_iter(),
    );
}

pub(super) fn failures(router: &Netns) -> u64 {
    counts(router, "table ip count", "packets")[0]
}

/// Whether the firewall has an established connection from this port, which it would keep for days.
pub(super) fn is_established(router: &Netns, port: u16) -> bool {
    let table = router.run(&["cat", "/proc/net/nf_conntrack"]).expect("read");
    table.lines().any(|line| line.contains("ESTABLISHED") && line.contains(&format!(" sport={port} ")))
}

/// Limits TCP to 20 Mbit/s on a port of the router, with a queue that never overflows.
pub(super) fn shape_tcp(router: &Netns, port: &str) {
    for line in [
        format!("qdisc add dev {port} root handle 1: htb"),
        format!("class add dev {port} parent 1: classid 1:1 htb rate 20mbit quantum 1514"),
        format!("qdisc add dev {port} parent 1:1 pfifo limit 100000"),
        format!("filter add dev {port} parent 1: protocol ip u32 match ip protocol 6 0xff flowid 1:1"),
    ] {
        router.run(&["tc"].into_iter().chain(line.split(' ')).collect::<Vec<_>>()).expect(&line);
    }
}

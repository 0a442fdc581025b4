//! Faults between the hosts, which `overlay explain` examines from the client's node.

use std::time::{Duration, Instant};

use overlay_lab::wait_for;
use overlay_user::api::types::NodeState;

use super::{Fault, REMEDY, TO_DB, apply, ask, fault, inject_and_cure, lab};
use crate::site::{TIMEOUT, wait_healthy};

/// The code changes with the time for which the node has been silent.
const SILENT: &str = "node_not_asked|way_blocked|node_dead";

#[rustfmt::skip]
const OF_UNDERLAY: [Fault; 4] = [
    fault(SILENT, "its own address 10.88.0.1 is not routed as local", ["h1: ip rule add priority 9 lookup 9; h1: ip rule delete priority 0", TO_DB, REMEDY]),
    fault(SILENT, "10.88.0.2 (h2) does not reply to ARP on eth0", ["underlay: ip link set h2 nomaster", TO_DB, "underlay: ip link set h2 master br0"]),
    fault(SILENT, "several MAC addresses reply to ARP for 10.88.0.2 (h2)", ["underlay: ip addr add 10.88.0.2/24 dev br0; h2: iptables -A INPUT -j DROP", TO_DB, "underlay: ip addr del 10.88.0.2/24 dev br0; h2: iptables -F; h1: ip neigh flush to 10.88.0.2 nud all"]),
    fault(SILENT, "leave through vpn, though that host is on eth0, because routing rule 5270", ["h1: ip link add vpn up type veth; h1: ip route add 10.88.0.0/16 dev vpn table 52; h1: ip rule add priority 5270 lookup 52", TO_DB, REMEDY]),
];

#[test]
fn explain_examines_the_path_to_a_silent_node() {
    inject_and_cure("silence", &OF_UNDERLAY);
}

/// Known containers still reach each other, so the probe is for one that the first node has not heard of.
#[test]
fn explain_names_the_firewall_that_drops_gossip() {
    let (mut fleet, _db) = lab("nogossip");
    apply(&mut fleet, "h1: iptables -A INPUT -p udp --dport 7950 -j DROP");
    fleet.wait_for_states(0, &[1], NodeState::AgentDown, 3 * TIMEOUT);
    ask(&fleet, "web newer", "node_not_asked", "on node h1, rule 1 of chain INPUT in table ip filter");
    apply(&mut fleet, "h2: iptables -A OUTPUT -p udp --dport 7950 -j DROP; h1: iptables -F");
    ask(&fleet, "web newer", "node_not_asked", "replies to ping, but no gossip arrives");
}

/// A node that receives nothing tries its dead peer every 10 s, and each attempt has a new heartbeat.
#[test]
fn a_peer_that_only_sends_does_not_count_as_alive() {
    const OBSERVATION: Duration = Duration::from_secs(22);
    let (mut fleet, _db) = lab("oneway");
    let is_degraded = |host: &overlay_lab::Host| {
        host.status().expect("a status")["problems"].to_string().contains("no_peer")
    };
    apply(
        &mut fleet,
        "underlay: nft 'add table bridge t { chain c { type filter hook forward priority 0;ip daddr 10.88.0.2 drop;};}'",
    );
    wait_for("the first node reports it", 3 * TIMEOUT, || is_degraded(&fleet.lab.hosts[0]));
    let start = Instant::now();
    while start.elapsed() < OBSERVATION {
        assert!(is_degraded(&fleet.lab.hosts[0]), "after {:?}", start.elapsed());
        std::thread::sleep(Duration::from_millis(500));
    }
    apply(&mut fleet, "underlay: nft delete table bridge t");
    wait_healthy(&fleet);
}

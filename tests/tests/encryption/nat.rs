//! A host behind NAT: its peers learn its public endpoint from its packets.

use std::time::Duration;

use overlay_lab::wait_for;
use overlay_tests::{
    sites::{NatRouter, private, public},
    support::{addresses, container, wait_healthy},
    tap::Tap,
};

use crate::{
    joined::CONVERGE_TIMEOUT,
    lab::{SECRET, hosts},
    marked::{CLASSES, echo},
};

/// Longer than WireGuard's keepalive interval behind NAT.
const KEEPALIVE: Duration = Duration::from_secs(30);

#[test]
fn host_behind_nat_connects_and_survives_an_address_change() {
    let mut lab = hosts("nat", 2);
    lab.declare_container(0, SECRET, "c", &addresses(1)).expect("declared");
    lab.declare_container(1, SECRET, "d", &addresses(2)).expect("declared");
    lab.cluster.networks.retain(|network| network.name == SECRET);
    let router = NatRouter::new(&lab, "router", public(50));
    router.add(&mut lab, 1, private(2));
    // This gateway does not exist.
    lab.hosts[0].netns.ip("route add default via 10.88.0.99").expect("set");
    lab.start().expect("started");
    let tap = Tap::start(&lab.underlay.netns, CLASSES).expect("a tap");
    let (c, d) = (container(&lab, "c"), container(&lab, "d"));
    wait_for("the session", CONVERGE_TIMEOUT, || c.netns.ping(d.ips[0]));
    echo(c, d.ips[0], "mark-ping4");
    echo(d, c.ips[0], "mark-ping4");
    // The NAT router gets a new address and loses its mappings.
    router.renumber(public(50), public(51));
    wait_for("its new address", KEEPALIVE, || c.netns.ping(d.ips[0]));
    assert_eq!(tap.stop().expect("found")["mark-ping4"], 0);
    wait_healthy(&lab, CONVERGE_TIMEOUT);
}

//! A node of 0.2.0 beside one with a public address.

use std::time::Duration;

use overlay_lab::{Release, wait_for};
use overlay_tests::{
    fleet::Fleet,
    sites::{NatRouter, private, public},
    support::wait_healthy,
};

const NAME: &str = "nat::an_earlier_release_keeps_the_private_path";
const TIMEOUT: Duration = Duration::from_secs(20);

#[test]
fn an_earlier_release_keeps_the_private_path() {
    let Some(previous) = Release::D8f34259.binary(NAME) else { return };
    let mut fleet = Fleet::unstarted("cnat", 2);
    let site = NatRouter::new(&fleet.lab, "r1", public(51));
    site.add_translated(&mut fleet.lab, 0, private(4), public(101));
    fleet.lab.hosts[0].set_node("public_address", &public(101).to_string()).expect("set");
    site.add(&mut fleet.lab, 1, private(5));
    fleet.lab.hosts[1].overlay = previous;
    fleet.start();
    fleet.populate();
    let containers = &fleet.lab.containers;
    wait_for("the containers reach each other", TIMEOUT, || containers[0].netns.ping(containers[1].ips[0]));
    wait_healthy(&fleet.lab, TIMEOUT);
}

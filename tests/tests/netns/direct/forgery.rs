//! Without a VNI, addresses identify the network. Only the node that has a source address may use it.

use std::{fs, net::Ipv4Addr, time::Duration};

use overlay_lab::{Capture, direct, over_v4, wait_for};
use overlay_tests::{
    frames::{udp4, udp6},
    support::{BLUE, Drops, RED, addresses, container, device_mac, mac, v4, v6},
};

use super::lab;

#[test]
fn forged_direct_packets_are_dropped_and_counted() {
    let lab = lab("dirforge", over_v4, |lab| lab.declare_container(1, BLUE, "c", &addresses(3)).expect("c"));
    let rogue = lab.add_machine("rogue", &[Ipv4Addr::new(10, 88, 0, 66).into()]).expect("attached");
    let [h1, h2] = [0, 1].map(|host| device_mac(&lab.hosts[host].netns, "eth0"));
    let (forged, genuine) = ((device_mac(&rogue, "eth0"), h2), (h1, h2));
    let before = [0, 1].map(|host| Drops::read(&lab.hosts[host]));
    let mut capture = Capture::inbound(&container(&lab, "b").netns, "eth0", "udp").expect("a capture");
    let mut at_host = Capture::inbound(&lab.hosts[1].netns, "eth0", "udp port 5555").expect("a capture");

    let from_rogue = [udp4(forged, v4(1), v4(2), 6000), udp6(forged, v6(1), v6(2), 6001)];
    rogue.inject("eth0", &from_rogue).expect("sent");
    // What the host forwards for a container on another bridge passes the same hook.
    let from_host = [udp4(genuine, v4(1), v4(2), 6002), udp6(genuine, v6(1), v6(2), 6003)];
    for frame in from_host {
        // The send may report the drop.
        let _dropped = lab.hosts[0].netns.inject("eth0", &[frame]);
    }
    let from_switch = [
        // The addresses of no endpoint, and of one on the receiving node.
        udp4(genuine, v4(77), v4(2), 6004),
        udp4(genuine, v4(3), v4(2), 6005),
        // A source outside the network is the host's to route or drop.
        udp4(genuine, Ipv4Addr::new(192, 0, 2, 1), v4(2), 6006),
        udp4(genuine, v4(1), v4(1), 6007),
        udp4(genuine, v4(1), v4(2), 6008),
    ];
    lab.underlay.netns.inject("h2", &from_switch).expect("sent");

    assert_eq!(at_host.fields("", &["udp.dstport"]).expect("tshark").len(), 7);
    assert_eq!(capture.fields("udp.srcport == 5555", &["udp.dstport"]).expect("tshark"), [["6008"]]);
    before[0].since(&lab.hosts[0]).assert(&[("direct_from_host", Some(BLUE), 2)], "at the sender");
    let expected = [("split_horizon", Some(BLUE), 1), ("spoofed_direct", Some(BLUE), 4)];
    before[1].since(&lab.hosts[1]).assert(&expected, "at the receiver");
}

#[test]
fn nodes_that_disagree_about_a_subnet_do_not_mix_its_networks() {
    let mut lab = lab("dirswap", over_v4, |lab| {
        lab.declare_container(0, RED, "reda", &addresses(1)).expect("red a");
        lab.declare_container(1, RED, "redb", &addresses(2)).expect("red b");
    });
    // The first node keeps the old file.
    let old = lab.hosts[0].dir.join("cluster.toml");
    fs::copy(lab.cluster_file(), &old).expect("copied");
    lab.hosts[0].stop_agent().expect("stopped");
    lab.hosts[0].write_config(&old).expect("written");
    lab.hosts[0].start_agent().expect("started");
    super::wait_direct(&lab);
    let mut captures = ["b", "redb"]
        .map(|name| Capture::inbound(&container(&lab, name).netns, "eth0", "udp").expect("a capture"));

    lab.cluster.networks[0].options = "routing = \"vxlan\"\n".to_owned();
    lab.cluster.networks[1].options = direct::AUTO.to_owned();
    lab.write_cluster().expect("written");
    let mut sent = 0;
    wait_for("the second node probes for red", Duration::from_secs(15), || {
        container(&lab, "a")
            .netns
            .inject("eth0", &[udp4((mac(1), mac(2)), v4(1), v4(2), 6000)])
            .expect("sent");
        sent += 1;
        lab.hosts[1].query(&["node", "list"]).expect("listed").to_string().contains("does not accept")
    });
    direct::wait_mode(&lab.hosts[0], "h2", "vxlan", "does not accept").expect("fell back");
    let seen = captures.each_mut().map(|capture| capture.fields("udp.srcport == 5555", &["udp.dstport"]));
    assert_eq!(seen.map(|rows| rows.expect("tshark").len()), [sent, 0]);
}

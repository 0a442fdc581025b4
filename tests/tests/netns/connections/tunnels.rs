//! VXLAN tunnels between containers on different nodes.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use overlay_lab::{Data, Lab, Receive as _, add_address};
use overlay_tests::{
    connections::{Client, ServiceLab},
    support::container,
};

/// Declares the network green, routed to blue, with the container `g` on the second node.
pub(super) fn declare(lab: &mut Lab) {
    lab.declare_network("green", 45, &["10.2.0.0/24", "fd00:2::/64"]);
    let green = lab.cluster.networks.last_mut().expect("just declared");
    green.options.push_str("gateways = [\"10.2.0.254\", \"fd00:2::fe\"]\nroutes = [\"blue\"]\n");
    let ips = ["10.2.0.1", "fd00:2::1"].map(|ip| ip.parse().expect("an address"));
    lab.declare_container(1, "green", "g", &ips).expect("declared");
}

pub(super) fn in_one_network(site: &mut ServiceLab) {
    assert_tunnels_work(&site.lab, "c", 10);
}

pub(super) fn between_routed_networks(site: &mut ServiceLab) {
    assert_tunnels_work(&site.lab, "g", 20);
}

/// Creates a tunnel over each family between `a` and `peer`, with VNIs from `first_vni`, and sends traffic through it.
fn assert_tunnels_work(lab: &Lab, peer: &str, first_vni: u8) {
    let ends = ["a", peer].map(|name| container(lab, name));
    let data = Data::new("conntunnel").expect("data");
    for (family, vni) in [(0, first_vni), (1, first_vni + 1)] {
        let inner = [1, 2].map(|host| IpAddr::from(Ipv4Addr::new(192, 168, vni, host)));
        for (own, other) in [(0, 1), (1, 0)] {
            let (netns, local, remote) = (&ends[own].netns, ends[own].ips[family], ends[other].ips[family]);
            let options = format!("id {vni} local {local} remote {remote} dstport 4789 dev eth0");
            netns.ip(&format!("link add vx{vni} up type vxlan {options}")).expect("a tunnel");
            add_address(netns, &format!("vx{vni}"), inner[own], 24).expect("added");
        }
        let what = format!("in a tunnel to {}", ends[1].ips[family]);
        assert!(ends[0].netns.ping(inner[1]) && ends[1].netns.ping(inner[0]), "ping {what}");
        let sockets = [(0, 1), (1, 0)].map(|(own, other)| {
            let client = Client::new(&ends[own].netns).at((inner[own], 5000));
            client.udp(SocketAddr::new(inner[other], 5000)).expect("a socket")
        });
        for (sender, length) in [(0, 8), (1, 8), (0, 5000), (1, 5000)] {
            sockets[sender].send(&vec![0; length]).expect("sent");
            assert_eq!(sockets[1 - sender].receive(&mut [0; 8192]).ok(), Some(length), "UDP {what}");
        }
        let received = data.transfer(&ends[0].netns, &ends[1].netns, inner[1], Data::CHECKSUM_COMMAND);
        assert_eq!(received.expect("a transfer"), data.checksum, "bulk TCP {what}");
    }
}

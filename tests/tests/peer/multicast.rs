//! A plain VXLAN device in a bridge with IGMP/MLD snooping: each side receives the multicast groups that it joined.

use std::{
    net::{IpAddr, UdpSocket},
    time::Duration,
};

use overlay_lab::{Container, Lab, Netns, wait_for};
use overlay_tests::{
    LabBuilder,
    groups::{LEARN_TIMEOUT, PORT, assert_received, learned, listen, received, send, settle},
    support::{BLUE, addresses, container, declare_external, device_mac, start},
};

/// The bridge's address on the underlay.
const VTEP: &str = "10.88.0.9";
/// Number of the endpoint behind it.
const NUMBER: u8 = 9;

/// Two hosts with containers `a` and `b`, and a host whose bridge has a container and a VXLAN device as ports.
struct BridgePeer {
    lab: Lab,
    bridge: Netns,
    behind: Container,
}

impl BridgePeer {
    fn new(name: &str, querier: bool) -> Self {
        let mut lab = LabBuilder::pair(name).multicast().build();
        let bridge = lab.add_machine("peer", &[VTEP.parse().expect("an address")]).expect("attached");
        let netns = Netns::new(&format!("ovt-{name}-behind")).expect("a namespace");
        let querier = u8::from(querier);
        for line in [
            format!("link add br0 type bridge mcast_snooping 1 mcast_querier {querier}"),
            format!("link add vxlan0 type vxlan id 42 local {VTEP} dstport 4789"),
            format!("link add port type veth peer name eth0 netns {}", netns.name()),
            "link set vxlan0 mtu 1450 master br0 up".to_owned(),
            "link set port master br0 up".to_owned(),
            "link set br0 up".to_owned(),
        ] {
            bridge.ip(&line).expect("set");
        }
        // Flood broadcast and multicast to each of our hosts.
        for host in &lab.hosts {
            let to = host.vtep.to_string();
            let words = ["bridge", "fdb", "append", "00:00:00:00:00:00", "dev", "vxlan0", "dst", &to];
            bridge.run(&words).expect("set");
        }
        netns.ip("link set eth0 mtu 1450 up").expect("set");
        for (ip, length) in addresses(NUMBER).into_iter().zip([24, 64]) {
            let nodad = if ip.is_ipv6() { " nodad" } else { "" };
            netns.ip(&format!("address add {ip}/{length} dev eth0{nodad}")).expect("set");
        }
        let mac = device_mac(&netns, "eth0");
        declare_external(&mut lab, VTEP.parse().expect("an address"), BLUE, NUMBER, mac);
        start(&mut lab);
        let behind = Container {
            name: "behind".to_owned(),
            host: 0,
            network: BLUE.to_owned(),
            ips: addresses(NUMBER).to_vec(),
            netns,
        };
        Self { lab, bridge, behind }
    }

    /// Whether our hosts know of a member of the group behind the bridge.
    fn is_known(&self, group: IpAddr) -> bool {
        let entry = (group.to_string(), VTEP.to_owned());
        self.lab.hosts.iter().all(|host| learned(host).contains(&entry))
    }
}

#[test]
fn multicast_works_with_a_snooping_bridge() {
    assert_multicast_works(&BridgePeer::new("snoop", false));
}

#[test]
fn multicast_works_with_a_querier_bridge() {
    assert_multicast_works(&BridgePeer::new("asks", true));
}

/// Waits for a datagram, then for duplicates of it. Returns the number of copies.
fn count_copies(socket: &UdpSocket) -> usize {
    wait_for("a multicast datagram", LEARN_TIMEOUT, || socket.peek_from(&mut [0; 16]).is_ok());
    std::thread::sleep(Duration::from_millis(300));
    received(socket).len()
}

fn assert_multicast_works(peer: &BridgePeer) {
    let [a, b] = ["a", "b"].map(|name| container(&peer.lab, name));
    for (group, other) in [("239.1.2.3", "239.1.2.4"), ("ff05::1:3", "ff05::1:4")] {
        let [group, other] = [group, other].map(|group| group.parse::<IpAddr>().expect("a group"));
        let behind = listen(&peer.behind, group);
        wait_for(&format!("both hosts know of {group}"), LEARN_TIMEOUT, || peer.is_known(group));
        for from in [a, b] {
            assert_received(from, group, &behind);
            send(from, group, b"once");
            assert_eq!(count_copies(&behind), 1, "{group} from {}", from.name);
        }
        // A group without members behind the bridge is not sent there.
        let at_b = listen(b, other);
        assert_received(a, other, &at_b);
        let filter = format!("udp port {PORT}");
        let mut capture = overlay_lab::Capture::inbound(&peer.bridge, "vxlan0", &filter).expect("a capture");
        send(a, other, b"not there");
        send(a, group, b"there");
        peer.bridge.await_marker().expect("a marker");
        assert_eq!(received(&at_b).len(), 1);
        assert_eq!(capture.count("udp").expect("tshark"), 1, "{group} alone");
        // The reverse direction.
        assert_received(&peer.behind, other, &at_b);
        settle(&[&at_b]);
        send(&peer.behind, other, b"once");
        assert_eq!(count_copies(&at_b), 1, "{other} from behind the bridge");
        drop(behind);
        wait_for(&format!("{group} has no member behind the bridge"), Duration::from_secs(10), || {
            let hosts = peer.lab.hosts.iter();
            hosts.flat_map(learned).all(|(known, _)| known != group.to_string())
        });
    }
}

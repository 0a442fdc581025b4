//! Direct routing: which packets leave out the outer headers, and what the containers see of it.

mod fallback;
mod forgery;
mod settings;

use std::net::{IpAddr, Ipv4Addr};

use overlay_lab::{Capture, Lab, Service, direct, over_v4, over_v6};
use overlay_tests::{
    LabBuilder,
    connections::service,
    frames::{udp4, udp6},
    support::{BLUE, RED, addresses, assert_connected, container, mac, v4, v6},
};

/// Two hosts with blue routed directly: `a` (1) on the first and `b` (2) on the second, and what `declare` adds.
fn lab(name: &str, vteps: fn(u8) -> Vec<IpAddr>, declare: impl FnOnce(&mut Lab)) -> Lab {
    let lab = LabBuilder::pair(name).vteps(vteps).network_options(BLUE, direct::AUTO).with(declare).start();
    wait_direct(&lab);
    lab
}

fn wait_direct(lab: &Lab) {
    direct::wait_direct(&[&lab.hosts[0], &lab.hosts[1]]).expect("routed directly");
}

fn colons(mac: [u8; 6]) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}

/// The first host prefers IPv4 and the second IPv6, so each replies to a probe from its other address.
fn crossed(number: u8) -> Vec<IpAddr> {
    let families = [over_v4(number), over_v6(number)];
    if number == 1 { families.concat() } else { families.into_iter().rev().flatten().collect() }
}

#[test]
fn containers_get_the_same_frames_without_outer_headers() {
    const EXPLICIT: [u8; 6] = [2, 0, 0, 0, 0, 3];
    let extra = Ipv4Addr::new(10, 9, 0, 1);
    for (name, vteps) in [("direct4", over_v4 as fn(u8) -> Vec<IpAddr>), ("direct46", crossed)] {
        let lab = lab(name, vteps, |lab| {
            lab.cluster.endpoints[0].options = format!("allowed_ips = [\"{extra}/32\"]\n");
            lab.declare_container(1, BLUE, "c", &addresses(3)).expect("c");
            lab.cluster.endpoints[2].mac = Some(colons(EXPLICIT));
            lab.declare_container(0, RED, "reda", &addresses(1)).expect("red a");
            lab.declare_container(1, RED, "redb", &addresses(2)).expect("red b");
            lab.cluster.services.push(Service { vips: vec![v4(100).into()], ..service("www", 100, &["b"]) });
        });
        let (to_b, to_c, link_local) =
            ((mac(1), mac(2)), (mac(1), EXPLICIT), "fe80::42:aff:fe01:2".parse().expect("IPv6"));
        // The sender, the frame, its receiver, and whether it is routed directly. The port is the row's number.
        let rows = [
            ("a", udp4(to_b, v4(1), v4(2), 6000), "b", true),
            ("a", udp6(to_b, v6(1), v6(2), 6001), "b", true),
            ("a", udp4(to_c, v4(1), v4(3), 6002), "c", true),
            ("a", udp6(to_c, v6(1), v6(3), 6003), "c", true),
            ("c", udp4((EXPLICIT, mac(1)), v4(3), v4(1), 6004), "a", true),
            ("a", udp4((mac(1), mac(100)), v4(1), v4(100), 6005), "b", true),
            // The receiver could not rebuild these from their addresses.
            ("a", udp4(to_b, extra, v4(2), 6006), "b", false),
            ("a", udp4(to_b, v4(1), v4(3), 6007), "b", false),
            ("a", udp4(to_b, v4(1), Ipv4Addr::new(10, 88, 0, 2), 6008), "b", false),
            ("a", udp6(to_b, v6(1), link_local, 6009), "b", false),
            ("reda", udp4(to_b, v4(1), v4(2), 6010), "redb", false),
        ];
        let filter = "udp.srcport == 5555 && !icmp && !icmpv6 && !(ip.ttl == 222 || ipv6.hlim == 222)";
        let mut wire = Capture::start(&lab.underlay.netns, "h1", "").expect("a capture");
        let mut captures = ["a", "b", "c", "redb"].map(|name| {
            (name, Capture::inbound(&container(&lab, name).netns, "eth0", "udp").expect("a capture"))
        });
        wait_direct(&lab);
        for (from, frame, ..) in &rows {
            container(&lab, from).netns.inject("eth0", std::slice::from_ref(frame)).expect("sent");
        }
        let port = |row: usize| (6000 + row).to_string();
        let direct = rows.iter().enumerate().filter(|(_, row)| row.3).map(|(row, _)| [port(row)]);
        let seen = wire.fields(&format!("{filter} && !vxlan"), &["udp.dstport"]).expect("tshark");
        assert_eq!(seen, direct.collect::<Vec<_>>(), "{name}");
        for (receiver, capture) in &mut captures {
            let own = colons(match *receiver {
                "a" => mac(1),
                "c" => EXPLICIT,
                _ => mac(2),
            });
            let expected =
                rows.iter().enumerate().filter(|(_, row)| row.2 == *receiver).map(|(row, (_, frame, ..))| {
                    [port(row), colons(frame[6..12].try_into().expect("a MAC address")), own.clone()]
                });
            let seen = capture.fields(filter, &["udp.dstport", "eth.src", "eth.dst"]).expect("tshark");
            assert_eq!(seen, expected.collect::<Vec<_>>(), "{name}: at {receiver}");
        }
        assert_connected(container(&lab, "a"), container(&lab, "c"));
    }
}

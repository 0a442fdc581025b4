//! Packets that the programs hand to the kernel's VXLAN through the devices `overlay-anchor` and `overlay-anchor6`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

use overlay_lab::{
    Capture, Data, Datagrams, Host, Lab, Netns, Receive as _, add_address, figure, fixture::ANCHOR_VNI,
    over_v4, over_v6, wait_for,
};
use overlay_tests::{
    LabBuilder,
    frames::{VXLAN, udp4, vxlan_payload},
    support::{BLUE, Drops, addresses, assert_connected, container, forwarded, links, mac, start, v4},
};

/// The properties of an underlay of one address family.
struct Family {
    /// The IP version, used in lab names.
    number: u8,
    vteps: fn(u8) -> Vec<IpAddr>,
    /// The anchor device for this family.
    anchor: &'static str,
    /// The wildcard address.
    any: IpAddr,
    /// The inner MTU.
    mtu: u16,
}

const FAMILIES: [Family; 2] = [
    Family {
        number: 4,
        vteps: over_v4,
        anchor: "overlay-anchor",
        any: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        mtu: 1450,
    },
    Family {
        number: 6,
        vteps: over_v6,
        anchor: "overlay-anchor6",
        any: IpAddr::V6(Ipv6Addr::UNSPECIFIED),
        mtu: 1430,
    },
];

impl Family {
    /// Two connected hosts, with `a` (1) on the first and `b` (2) on the second, both in blue.
    fn pair(&self, name: &str) -> Lab {
        let lab = LabBuilder::pair(&format!("{name}{}", self.number)).vteps(self.vteps).start();
        // Over IPv6 the kernel resolves neighbours only after DAD of its link-local address has finished.
        wait_for("the next hop", LIMIT, || container(&lab, "a").netns.ping(v4(2).into()));
        lab
    }
}

/// A VNI that no network in the lab uses.
const FOREIGN_VNI: u32 = 4242;
/// QUIC-like traffic: two UDP GSO packets.
pub(crate) const QUIC: Datagrams = Datagrams { count: 100, length: 1200, at_once: 50 };
/// Offload settings that make a veth behave like a physical NIC: the sender segments and the receiver uses GRO.
pub(crate) const WIRE: &str = "tso off tx-udp_tnl-segmentation off tx-udp_tnl-csum-segmentation off gro on";
const LIMIT: std::time::Duration = std::time::Duration::from_secs(10);

/// The number of frames that a host has passed to its anchor.
fn to_anchor(host: &Host) -> u64 {
    forwarded(host, "to_anchor")
}

/// Sends datagrams from `a` to `b` and returns how many arrived.
fn arrived(lab: &Lab, datagrams: Datagrams, ip: IpAddr) -> usize {
    datagrams.send(&container(lab, "a").netns, &container(lab, "b").netns, ip).expect("sent")
}

pub(crate) fn offloads(netns: &Netns, device: &str, words: &str) {
    let all = ["ethtool", "-K", device].into_iter().chain(words.split(' '));
    netns.run(&all.collect::<Vec<_>>()).expect("set");
}

#[test]
fn udp_gso_packets_use_the_anchor_and_single_datagrams_do_not() {
    FAMILIES.iter().for_each(gso_packets_arrive);
}

fn gso_packets_arrive(family: &Family) {
    let lab = family.pair("quic");
    let (receiver, before) = (&lab.hosts[1], Drops::read(&lab.hosts[1]));
    for ip in addresses(2) {
        let first = to_anchor(receiver);
        assert_eq!(arrived(&lab, Datagrams { at_once: 1, ..QUIC }, ip), 100);
        assert_eq!(to_anchor(receiver), first, "control: single datagrams bypass the anchor");
        assert_eq!(arrived(&lab, QUIC, ip), 100);
        assert_eq!(to_anchor(receiver), first + 2, "two GSO packets");
        // Too large for one outer packet, so it is segmented in the container.
        assert_eq!(arrived(&lab, Datagrams { length: 1310, ..QUIC }, ip), 100);
        let version = if ip.is_ipv4() { 4 } else { 6 };
        let name = format!("datagrams of UDP_SEGMENT that arrived, IPv{version} over IPv{}", family.number);
        figure("anchor", &name, "100 of 100");
    }
    before.since(receiver).assert(&[], "nothing is dropped");
}

#[test]
fn udp_gso_packets_are_dropped_and_counted_without_the_anchor() {
    FAMILIES.iter().for_each(dropped_without_anchor);
}

fn dropped_without_anchor(family: &Family) {
    let mut lab = family.pair("noanchor");
    assert!(links(&lab.hosts[1].netns).contains_key(family.anchor), "control");
    lab.hosts[1].stop_agent().expect("stopped");
    lab.hosts[1].netns.ip(&format!("link delete {}", family.anchor)).expect("deleted");
    let squatter = lab.hosts[1].netns.enter(|| UdpSocket::bind((family.any, VXLAN)));
    let squatter = squatter.expect("inside").expect("only the anchor used the port");
    lab.hosts[1].start_agent().expect("started");
    let host = &lab.hosts[1];
    let status = host.status().expect("status");
    assert_eq!(status["problems"][0]["code"], "anchor", "{status}");
    let before = Drops::read(host);
    assert_eq!(arrived(&lab, QUIC, v4(2).into()), 0);
    before.since(host).assert(&[("no_anchor", Some(BLUE), 2)], "two GSO packets");
    assert_connected(container(&lab, "a"), container(&lab, "b"));
    squatter.set_nonblocking(true).expect("set");
    assert!(squatter.receive(&mut [0; 2048]).is_err(), "a packet reached the host stack");
    drop(squatter);
    wait_for("the device", LIMIT, || host.status().is_ok_and(|status| status["state"] == "healthy"));
    assert_eq!(arrived(&lab, QUIC, v4(2).into()), 100);
}

#[test]
fn deleted_or_modified_anchor_is_repaired() {
    FAMILIES.iter().for_each(anchor_is_repaired);
}

fn anchor_is_repaired(family: &Family) {
    let lab = family.pair("anchorback");
    let anchor = family.anchor;
    let host = &lab.hosts[1];
    let repaired = || host.status().expect("status")["audit"]["by_kind"]["anchor"].as_u64().unwrap_or(0);
    for what in ["delete", "set down", "set arp on"] {
        let before = repaired();
        let (verb, how) = what.split_once(' ').unwrap_or((what, ""));
        host.netns.ip(&format!("link {verb} {anchor} {how}")).expect("altered");
        wait_for(what, LIMIT, || repaired() > before && arrived(&lab, QUIC, v4(2).into()) == 100);
    }
    host.netns.ip(&format!("address add 10.9.9.9/24 dev {anchor}")).expect("altered");
    wait_for("the address", LIMIT, || {
        !host.netns.ip(&format!("address show dev {anchor}")).expect("shown").contains("10.9.9.9")
    });
}

#[test]
fn forged_packets_to_the_anchor_are_dropped() {
    FAMILIES.iter().for_each(forged_is_dropped);
}

fn forged_is_dropped(family: &Family) {
    let lab = family.pair("forged");
    let host = &lab.hosts[0];
    let inner = udp4((mac(2), mac(1)), v4(2), v4(1), 6001);
    let forged = vxlan_payload(ANCHOR_VNI, &inner);
    let a = container(&lab, "a");
    let mut capture = Capture::inbound(&a.netns, "eth0", "udp").expect("a capture");
    let before = Drops::read(host);
    let socket = host.netns.bind_udp((family.any, 0)).expect("bound");
    socket.send_to(&forged, (host.vtep, VXLAN)).expect("sent");
    lab.underlay.netns.await_marker().expect("a marker");
    before.since(host).assert(&[("forged_anchor", None, 1)], "from the host itself");
    // From another node, the VNI matches no network.
    let before = Drops::read(host);
    let other = &lab.hosts[1].netns;
    let socket = other.bind_udp((family.any, 0)).expect("bound");
    socket.send_to(&forged, (host.vtep, VXLAN)).expect("sent");
    lab.underlay.netns.await_marker().expect("a marker");
    before.since(host).assert(&[("unknown_vni", None, 1)], "from the underlay");
    assert_eq!(capture.count("udp.port == 6001").expect("tshark"), 0);
    assert_connected(a, container(&lab, "b"));
}

#[test]
fn other_vxlan_devices_on_the_port_keep_working() {
    FAMILIES.iter().for_each(other_devices_keep_working);
}

fn other_devices_keep_working(family: &Family) {
    let mut lab = LabBuilder::pair(&format!("beside{}", family.number)).vteps(family.vteps).build();
    let add = |host: &Host, own: u8, other: u8| {
        let remote = (family.vteps)(other)[0];
        // The anchor has this option too, and two IPv6 sockets on one port must agree on it.
        let checksum_option = if family.number == 6 { "udp6zerocsumrx" } else { "" };
        let words = format!(
            "link add other type vxlan id {FOREIGN_VNI} remote {remote} dstport {VXLAN} {checksum_option}"
        );
        host.netns.ip(&words).expect("created");
        host.netns.ip(&format!("address add 192.168.77.{own}/24 dev other")).expect("set");
        host.netns.ip(&format!("link set other mtu {} up", family.mtu)).expect("set");
    };
    add(&lab.hosts[0], 1, 2);
    start(&mut lab);
    // One device is created before the agent starts, the other after.
    add(&lab.hosts[1], 2, 1);
    let far = Ipv4Addr::new(192, 168, 77, 2).into();
    wait_for("the other device", LIMIT, || lab.hosts[0].netns.ping(far));
    let before = [0, 1].map(|host| Drops::read(&lab.hosts[host]));
    lab.hosts[0]
        .netns
        .run(&["ping", "-n", "-q", "-c", "100", "-i", "0.002", "192.168.77.2"])
        .expect("all answered");
    assert_connected(container(&lab, "a"), container(&lab, "b"));
    assert_eq!(arrived(&lab, QUIC, v4(2).into()), 100);
    for (host, before) in lab.hosts.iter().zip(before) {
        before.since(host).assert(&[], "beside another device");
    }
    // Control: with no other device on the port, an unknown VNI is counted.
    lab.hosts[1].netns.ip("link delete other").expect("deleted");
    wait_for("unknown_vni", LIMIT, || {
        let before = Drops::read(&lab.hosts[1]);
        lab.hosts[0].netns.ping(far);
        before.since(&lab.hosts[1]).total("unknown_vni") > 0
    });
}

#[test]
fn stream_survives_gso_and_gro_on_the_underlay() {
    let data = Data::new("segment").expect("a file");
    for family in &FAMILIES {
        survives(family, &data);
    }
}

fn survives(family: &Family, data: &Data) {
    let lab = family.pair("segment");
    let (a, b) = (container(&lab, "a"), container(&lab, "b"));
    let before = [0, 1].map(|host| Drops::read(&lab.hosts[host]));
    for words in [WIRE, "tx off"] {
        for host in &lab.hosts {
            offloads(&host.netns, "eth0", words);
        }
        for (from, to) in [(a, b), (b, a)] {
            for ip in &to.ips {
                let sum = data.transfer(&from.netns, &to.netns, *ip, Data::CHECKSUM_COMMAND).expect("sent");
                assert_eq!(sum, data.checksum, "{} to {ip}, {words}", from.name);
            }
        }
        for ip in addresses(2) {
            assert_eq!(arrived(&lab, QUIC, ip), 100, "{words}");
        }
        let name = format!("MiB with matching checksum over IPv{}, {words}", family.number);
        figure("a_stream_survives", &name, data.mebibytes);
    }
    for (host, before) in lab.hosts.iter().zip(before) {
        before.since(host).assert(&[], "offloads cause no drops");
    }
}

/// Puts a host behind container `b`, which forwards to it and computes the checksums in software.
fn put_behind(lab: &Lab, behind: &Netns, mtu: u16) {
    let forwarder = &container(lab, "b").netns;
    forwarder.ip(&format!("link add eth1 type veth peer name eth0 netns {}", behind.name())).expect("a veth");
    forwarder.ip("address add 10.7.0.1/24 dev eth1").expect("set");
    forwarder.ip(&format!("link set eth1 mtu {mtu} up")).expect("set");
    behind.ip("address add 10.7.0.2/24 dev eth0").expect("set");
    behind.ip(&format!("link set eth0 mtu {mtu} up")).expect("set");
    behind.ip("route add default via 10.7.0.1").expect("set");
    forwarder.sysctl("net/ipv4/ip_forward", "1").expect("set");
    offloads(forwarder, "eth1", "tx off tso off gso off");
    // A capture reserves room for a GSO packet per frame unless the offloads are off.
    offloads(behind, "eth0", "tso off gso off gro off");
    container(lab, "a").netns.ip("route add 10.7.0.0/24 via 10.1.0.2").expect("set");
}

#[test]
fn packets_forwarded_by_a_container_are_valid() {
    FAMILIES.iter().for_each(forwarded_packets_are_valid);
}

fn forwarded_packets_are_valid(family: &Family) {
    let name = format!("onward{}", family.number);
    let lab = LabBuilder::pair(&name)
        .vteps(family.vteps)
        .endpoint_options(1, "allowed_ips = [\"10.7.0.0/24\"]\n")
        .start();
    let behind = Netns::new(&format!("ovt-{name}-x")).expect("a namespace");
    put_behind(&lab, &behind, family.mtu);
    let a = &container(&lab, "a").netns;
    let far: IpAddr = Ipv4Addr::new(10, 7, 0, 2).into();
    assert!(a.ping(far), "the round trip");
    let before = Drops::read(&lab.hosts[1]);
    let mut capture = Capture::inbound(&behind, "eth0", "tcp or udp").expect("a capture");
    let data = Data::new("onward").expect("a file");
    assert_eq!(data.transfer(a, &behind, far, Data::CHECKSUM_COMMAND).expect("sent"), data.checksum);
    assert_eq!(QUIC.send(a, &behind, far).expect("sent"), 100);
    lab.underlay.netns.await_marker().expect("a marker");
    let frames = |filter: &str| capture.count(filter).expect("tshark");
    let mut frames = frames;
    let with_payload = "tcp.len > 0 || udp.length == 1208";
    let valid =
        frames(&format!("({with_payload}) && (tcp.checksum.status == 1 || udp.checksum.status == 1)"));
    assert!(valid > 20_000, "{valid} packets with a payload and a valid checksum");
    assert_eq!(frames("tcp.checksum.status == 0 || udp.checksum.status == 0 || ip.checksum.status == 0"), 0);
    assert_eq!(frames(&format!("ip.len > {}", family.mtu)), 0, "all packets were segmented to the MTU");
    let what = format!("packets forwarded with a valid checksum, over IPv{}", family.number);
    figure("onward", &what, valid);
    let moved = before.since(&lab.hosts[1]);
    assert_eq!(moved.total_except("own_neigh"), 0, "{moved:?}");
    assert!(to_anchor(&lab.hosts[1]) > 0);
}

#[test]
fn node_has_one_anchor_per_address_family() {
    let both = |number| [over_v4(number), over_v6(number)].concat();
    let mut lab = LabBuilder::pair("anchors").vteps(both).start();
    let anchors = |lab: &Lab| {
        links(&lab.hosts[1].netns)
            .into_keys()
            .filter(|name| name.starts_with("overlay-anchor"))
            .collect::<Vec<_>>()
    };
    assert_eq!(anchors(&lab), ["overlay-anchor", "overlay-anchor6"]);
    for (family, other) in [(0, 1), (1, 0)] {
        let gone = (FAMILIES[family].vteps)(2)[0];
        let length = if gone.is_ipv4() { 24 } else { 64 };
        lab.hosts[1].netns.ip(&format!("address del {gone}/{length} dev eth0")).expect("removed");
        lab.cluster.nodes[1].vteps = (FAMILIES[other].vteps)(2);
        lab.write_cluster().expect("written");
        wait_for("only the other anchor", LIMIT, || anchors(&lab) == [FAMILIES[other].anchor]);
        wait_for("traffic through it", LIMIT, || arrived(&lab, QUIC, v4(2).into()) == 100);
        add_address(&lab.hosts[1].netns, "eth0", gone, length).expect("added");
        lab.cluster.nodes[1].vteps = both(2);
        lab.write_cluster().expect("written");
        wait_for("both", LIMIT, || anchors(&lab).len() == 2 && arrived(&lab, QUIC, v4(2).into()) == 100);
    }
    let status = lab.hosts[1].status().expect("status");
    assert_eq!((&status["state"], &status["audit"]["repaired"]), (&"healthy".into(), &0.into()), "{status}");
    lab.hosts[1].stop_agent().expect("stopped");
    let output = lab.hosts[1].overlay().arg("uninstall").output().expect("ran");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(anchors(&lab).is_empty(), "{:?}", anchors(&lab));
}

#[test]
fn ipv6_vxlan_device_that_requires_checksums_is_reported() {
    let mut lab = LabBuilder::pair("insists").vteps(over_v6).start();
    lab.hosts[1].stop_agent().expect("stopped");
    let netns = &lab.hosts[1].netns;
    netns.ip("link delete overlay-anchor6").expect("deleted");
    netns.ip("link add other type vxlan id 7 remote fd88::1 dstport 4789").expect("created");
    netns.ip("link set other up").expect("set");
    lab.hosts[1].start_agent().expect("started");
    let status = lab.hosts[1].status().expect("status");
    let problem = &status["problems"][0];
    assert_eq!(problem["code"], "anchor", "{status}");
    assert!(problem["message"].as_str().is_some_and(|text| text.contains("udp6zerocsumrx")), "{status}");
    assert_connected(container(&lab, "a"), container(&lab, "b"));
    lab.hosts[1].netns.ip("link delete other").expect("deleted");
    wait_for("the device", LIMIT, || arrived(&lab, QUIC, v4(2).into()) == 100);
}

//! VXLAN from the underlay is accepted only from VTEPs of its network. Other traffic goes to the host.

use std::{
    io::{Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, TcpStream},
    time::Duration,
};

use overlay_lab::{Capture, Endpoint, Lab, Netns, Node, Receive as _};
use overlay_tests::{
    LabBuilder,
    frames::{VXLAN, Vxlan, udp4},
    support::{
        BLUE, BLUE_VNI, Drops, RED, RED_VNI, addresses, assert_connected, container, device_mac, mac, start,
        v4,
    },
    udp,
};

/// The VTEP of the first host, which receives the injected frames.
const TARGET: Ipv4Addr = Ipv4Addr::new(10, 88, 0, 1);
/// A VTEP with endpoints in blue.
const MEMBER: Ipv4Addr = Ipv4Addr::new(10, 88, 0, 2);
/// A VTEP with endpoints only in red. No host has this address.
const OTHER_MEMBER: Ipv4Addr = Ipv4Addr::new(10, 88, 0, 33);
/// An address that is not a VTEP of the cluster.
const UNKNOWN_PEER: Ipv4Addr = Ipv4Addr::new(10, 88, 0, 66);

/// A lab with an extra underlay port for injecting frames.
pub(crate) struct Rogue {
    /// `a` (1) on the first host, `b` (2) on the second, both in blue.
    pub(crate) lab: Lab,
    netns: Netns,
    /// The outer headers of a valid packet in blue, from `MEMBER` to the host of `a`.
    pub(crate) valid: Vxlan,
}

impl Rogue {
    pub(crate) fn new(name: &str) -> Self {
        let mut lab = LabBuilder::pair(name).container(0, RED, "r", &addresses(3)).build();
        let vtep = IpAddr::V4(OTHER_MEMBER);
        lab.cluster.nodes.push(Node {
            name: "far".to_owned(),
            vteps: vec![vtep],
            external: true,
            ..Node::default()
        });
        lab.cluster.endpoints.push(Endpoint::new(RED, "far", &addresses(4)));
        start(&mut lab);
        let netns = lab.add_machine("rogue", &[UNKNOWN_PEER.into()]).expect("attached");
        let macs = (device_mac(&netns, "eth0"), device_mac(&lab.hosts[0].netns, "eth0"));
        let valid = Vxlan { macs, from: MEMBER, to: TARGET, vni: BLUE_VNI, flags: 8 };
        Self { lab, netns, valid }
    }

    /// Sends frames and returns the markers of those that reach container `name`.
    pub(crate) fn delivered(&self, name: &str, frames: &[Vec<u8>]) -> Vec<String> {
        let target = container(&self.lab, name);
        let mut capture = Capture::inbound(&target.netns, "eth0", "").expect("a capture");
        self.netns.inject("eth0", frames).expect("sent");
        capture.fields("udp.srcport == 5555", &["udp.dstport"]).expect("tshark").concat()
    }

    /// Sends `frame`, then a valid one. Only the valid one may reach `a`, and `reason` must be counted.
    pub(crate) fn assert_dropped(&self, frame: Vec<u8>, reason: &str, network: Option<&str>, what: &str) {
        let before = Drops::read(&self.lab.hosts[0]);
        let valid = self.valid.with(&inner(1, 6999));
        assert_eq!(self.delivered("a", &[frame, valid]), ["6999"], "{what}");
        before.since(&self.lab.hosts[0]).assert(&[(reason, network, 1)], what);
    }
}

/// A frame from `b` to endpoint `target`, with `marker` as its destination port.
pub(crate) fn inner(target: u8, marker: u16) -> Vec<u8> {
    udp4((mac(2), mac(target)), v4(2), v4(target), marker)
}

#[test]
fn vxlan_is_accepted_only_from_vteps_of_its_network() {
    let rogue = Rogue::new("rogue");
    let valid = || rogue.valid.clone();
    let to_a = inner(1, 6001);
    let frame = Vxlan { from: UNKNOWN_PEER, ..valid() }.with(&to_a);
    rogue.assert_dropped(frame, "unknown_vtep", None, "an unknown VTEP");
    let frame = Vxlan { from: OTHER_MEMBER, ..valid() }.with(&to_a);
    rogue.assert_dropped(frame, "vtep_not_in_vni", Some(BLUE), "a member of another network");
    let frame = Vxlan { vni: 999, ..valid() }.with(&to_a);
    rogue.assert_dropped(frame, "unknown_vni", None, "an unknown VNI");
    let frame = valid().with(&inner(77, 6001));
    rogue.assert_dropped(frame, "unknown_mac", Some(BLUE), "an unknown MAC address");
    let frame = valid().with(&inner(2, 6001));
    rogue.assert_dropped(frame, "split_horizon", Some(BLUE), "an endpoint behind another VTEP");
}

#[test]
fn xdp_drops_vxlan_from_non_members_in_the_driver() {
    let mut rogue = Rogue::new("roguexdp");
    for (mode, past_the_driver) in [("tc", &["6001", "6002"][..]), ("xdp", &[])] {
        let host = &mut rogue.lab.hosts[0];
        host.stop_agent().expect("stopped");
        host.set_node("underlay_mode", mode).expect("set");
        host.start_agent().expect("started");
        let (host, valid) = (&rogue.lab.hosts[0], || rogue.valid.clone());
        // A capture comes after XDP and before TC.
        let mut capture = Capture::inbound(&host.netns, "eth0", "").expect("a capture");
        let before = Drops::read(host);
        let frames = [
            Vxlan { from: UNKNOWN_PEER, ..valid() }.with(&inner(1, 6001)),
            Vxlan { from: OTHER_MEMBER, ..valid() }.with(&inner(1, 6002)),
            Vxlan { vni: 999, ..valid() }.with(&inner(1, 6003)),
            valid().with(&inner(1, 6999)),
        ];
        assert_eq!(rogue.delivered("a", &frames), ["6999"], "{mode}");
        let drops = [("unknown_vtep", None, 1), ("vtep_not_in_vni", Some(BLUE), 1), ("unknown_vni", None, 1)];
        before.since(host).assert(&drops, mode);
        let seen =
            capture.fields("udp.srcport == 5555", &["udp.dstport"]).expect("tshark").concat().join(" ");
        let expected = [past_the_driver, &["6003", "6999"]].concat();
        for marker in ["6001", "6002", "6003", "6999"] {
            assert_eq!(seen.contains(marker), expected.contains(&marker), "{mode}: {marker} in {seen}");
        }
    }
}

#[test]
fn vtep_reaches_only_its_own_network() {
    let rogue = Rogue::new("rogue2");
    let red = Vxlan { from: OTHER_MEMBER, vni: RED_VNI, ..rogue.valid.clone() };
    let to_r = udp4((mac(4), mac(3)), v4(4), v4(3), 6001);
    assert_eq!(
        rogue.delivered("r", &[red.with(&to_r)]),
        ["6001"],
        "control: the VTEP reaches its own network"
    );
    // The MAC address of a blue container is unknown in red.
    let before = Drops::read(&rogue.lab.hosts[0]);
    assert_eq!(rogue.delivered("a", &[red.with(&inner(1, 6001))]).len(), 0);
    before.since(&rogue.lab.hosts[0]).assert(&[("unknown_mac", Some(RED), 1)], "blue's MAC address in red");
}

/// Whether a UDP socket on the first host receives from a machine without an agent, where any source port is free.
fn udp_arrives(rogue: &Rogue, port: u16, from_port: u16) -> bool {
    let listener =
        rogue.lab.hosts[0].netns.enter(|| udp::bind((TARGET, port))).expect("inside").expect("bound");
    listener.set_read_timeout(Some(Duration::from_secs(1))).expect("set");
    let sender = rogue.netns.enter(|| udp::bind((UNKNOWN_PEER, from_port))).expect("inside").expect("bound");
    sender.send_to(b"hello", (TARGET, port)).expect("sent");
    listener.receive(&mut [0; 16]).is_ok()
}

#[test]
fn non_vxlan_traffic_reaches_the_host() {
    let rogue = Rogue::new("passes");
    let lab = &rogue.lab;
    let before = Drops::read(&lab.hosts[0]);
    assert!(lab.hosts[1].netns.ping(TARGET.into()), "ping of the VTEP address");
    assert!(udp_arrives(&rogue, 4790, 0), "UDP to another port");
    assert!(udp_arrives(&rogue, 53_000, VXLAN), "UDP from our port");
    let listener = lab.hosts[0].netns.listen_tcp((TARGET, VXLAN)).expect("bound");
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("a connection");
        let mut text = String::new();
        stream.read_to_string(&mut text).expect("read");
        text
    });
    let connect = || TcpStream::connect_timeout(&(TARGET, VXLAN).into(), Duration::from_secs(2));
    let mut stream = lab.hosts[1].netns.enter(connect).expect("inside").expect("connected");
    stream.write_all(b"TCP to the port's number").expect("written");
    drop(stream);
    assert_eq!(server.join().expect("read"), "TCP to the port's number");
    before.since(&lab.hosts[0]).assert(&[], "nothing of this is dropped");
    assert_connected(container(lab, "a"), container(lab, "b"));
}

//! With the programs detached, no container traffic reaches the host or the underlay.

use std::{
    fs,
    net::{Ipv4Addr, Ipv6Addr, UdpSocket},
    path::PathBuf,
    process::Command,
    time::Duration,
};

use overlay_lab::{Capture, Container, Host, Lab, Receive as _, run, wait_for};
use overlay_tests::{
    frames::{BROADCAST, udp4, udp6},
    support::{self, assert_connected, container, device_mac, host_ifname, mac, pair, v4, v6},
    udp,
};

/// The VTEP address of the container's host.
const HOST: Ipv4Addr = Ipv4Addr::new(10, 88, 0, 1);
const PORT: u16 = 6100;

/// A UDP socket on the host, bound to the wildcard address.
fn listener(host: &Host) -> UdpSocket {
    let socket =
        host.netns.enter(|| udp::bind((Ipv6Addr::UNSPECIFIED, PORT))).expect("inside").expect("bound");
    socket.set_read_timeout(Some(Duration::from_millis(300))).expect("set");
    socket
}

/// Frames from container `a` to its host's stack, with every source address that might be accepted.
fn to_host(lab: &Lab) -> Vec<Vec<u8>> {
    let host = &lab.hosts[0];
    let ifname = host_ifname(host, "a");
    let macs = (mac(1), device_mac(&host.netns, &ifname));
    let sources = [v4(1), Ipv4Addr::new(10, 88, 0, 2), HOST, Ipv4Addr::new(192, 0, 2, 1)];
    let mut frames: Vec<_> = sources.map(|source| udp4(macs, source, HOST, PORT)).into();
    frames.push(udp4((macs.0, BROADCAST), v4(1), HOST, PORT));
    frames.push(udp6(macs, v6(1), v6(9), PORT));
    // Uses the host as a router to the other host.
    frames.push(udp4(macs, v4(1), Ipv4Addr::new(10, 88, 0, 2), PORT));
    frames
}

/// Kills the agent and detaches all programs.
fn detach(host: &mut Host) {
    host.kill_agent().expect("killed");
    for pin in pins(host) {
        support::detach(&pin);
    }
}

/// The pinned links that attach the programs to their devices.
fn pins(host: &Host) -> Vec<PathBuf> {
    let entries = fs::read_dir(host.pin_dir.join("links")).expect("pins");
    let pins: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
    assert_eq!(pins.len(), 5, "{pins:?}");
    pins
}

/// The container's packets that leave the host while `a` pings and injects `frames`.
fn leaving(lab: &Lab, a: &Container, frames: &[Vec<u8>]) -> Vec<Vec<String>> {
    let mut capture = Capture::inbound(&lab.underlay.netns, "h1", "").expect("a capture");
    for ip in [v4(2).into(), v6(2).into()] {
        a.netns.ping(ip);
    }
    a.netns.inject("eth0", frames).expect("sent");
    // Excludes the host's own multicast.
    let ours = "udp.port == 6100 || eth.src == 02:42:0a:01:00:01 || ip.addr == 10.1.0.0/24 || ipv6.addr == fd00:1::/64";
    capture.fields(ours, &["frame.number", "_ws.col.Info"]).expect("tshark")
}

#[test]
fn with_every_program_detached_nothing_leaves_a_container() {
    let mut lab = pair("detached");
    // Loose `rp_filter`, as distributions set it, and a default route: a device with an address would accept any
    // source.
    lab.hosts[0].netns.sysctl("net/ipv4/conf/all/rp_filter", "2").expect("set");
    lab.hosts[0].netns.ip("route add default via 10.88.0.2").expect("set");
    assert_connected(container(&lab, "a"), container(&lab, "b"));
    let frames = to_host(&lab);
    let socket = listener(&lab.hosts[0]);
    // Controls: another host can reach the socket, and the capture sees outgoing packets.
    let other = lab.hosts[1].netns.bind_udp(("0.0.0.0", 0)).expect("bound");
    other.send_to(b"hello", (HOST, PORT)).expect("sent");
    socket.receive(&mut [0; 16]).expect("control: the socket receives");
    assert!(
        !leaving(&lab, container(&lab, "a"), &frames).is_empty(),
        "control: the capture sees the encapsulated pings"
    );
    assert!(socket.receive(&mut [0; 16]).is_err(), "the attached program protects the host stack");
    detach(&mut lab.hosts[0]);
    let left = leaving(&lab, container(&lab, "a"), &frames);
    assert_eq!(left, Vec::<Vec<String>>::new(), "on the underlay");
    let mut buffer = [0; 64];
    assert!(socket.receive(&mut buffer).is_err(), "the host's stack got a frame: {buffer:?}");
    lab.hosts[0].start_agent().expect("started again");
    assert_connected(container(&lab, "a"), container(&lab, "b"));
}

#[test]
fn host_receives_nothing_with_from_container_detached() {
    let mut lab = pair("unguarded");
    let listening = |ip: Ipv4Addr, port: u16| {
        let socket = lab.hosts[0].netns.enter(|| udp::bind((ip, port))).expect("inside").expect("bound");
        socket.set_read_timeout(Some(Duration::from_millis(300))).expect("set");
        socket
    };
    // The host stack accepts this from any device: it looks like the request of a DHCP client that has no address yet.
    let request = udp4((mac(1), BROADCAST), Ipv4Addr::UNSPECIFIED, Ipv4Addr::BROADCAST, PORT);
    let socket = listening(Ipv4Addr::UNSPECIFIED, PORT);
    let veth = host_ifname(&lab.hosts[0], "a");
    lab.hosts[0].kill_agent().expect("killed");
    let pin_of = |program: &str| {
        pins(&lab.hosts[0]).into_iter().find(|pin| pin.to_string_lossy().contains(program)).expect("pinned")
    };
    let (from_container, unguarded) = (pin_of("/from_container@"), pin_of("/unguarded@"));
    support::detach(&from_container);
    container(&lab, "a").netns.inject("eth0", std::slice::from_ref(&request)).expect("sent");
    assert!(socket.receive(&mut [0; 64]).is_err(), "the fallback program drops the frame");
    support::detach(&unguarded);
    container(&lab, "a").netns.inject("eth0", std::slice::from_ref(&request)).expect("sent");
    assert!(socket.receive(&mut [0; 64]).is_err(), "the bridge is down");
    // Control: with the last line of defence removed too, the frame arrives.
    lab.hosts[0].netns.ip(&format!("link set {veth} nomaster")).expect("set");
    container(&lab, "a").netns.inject("eth0", std::slice::from_ref(&request)).expect("sent");
    socket.receive(&mut [0; 64]).expect("control");
    lab.hosts[0].start_agent().expect("started again");
    assert_connected(container(&lab, "a"), container(&lab, "b"));
    let rows = lab.hosts[0].query(&["drops"]).expect("drops");
    let rows = rows.as_array().expect("a list");
    let counted = rows.iter().find(|row| row["reason"] == "unguarded" && row["network"] == "blue");
    assert!(counted.is_some_and(|row| row["count"].as_u64() >= Some(1)), "{rows:?}");
}

#[test]
fn externally_detached_programs_are_reattached() {
    let lab = pair("heals");
    let host = &lab.hosts[0];
    let repaired = || host.status().expect("status")["audit"]["repaired"].as_u64().expect("a count");
    assert_eq!(repaired(), 0);
    // Resolve the neighbours first. After three failed solicitations a container stops trying for a moment.
    assert_connected(container(&lab, "a"), container(&lab, "b"));
    // Pause the agent so that it does not repair the links yet.
    host.pause_agent(true).expect("paused");
    for pin in pins(host) {
        run(Command::new("bpftool").args(["link", "detach", "pinned"]).arg(pin)).expect("detached");
    }
    assert!(!container(&lab, "a").netns.ping(v4(2).into()), "detached");
    host.pause_agent(false).expect("resumed");
    // The audit runs every five seconds.
    wait_for("the repair", Duration::from_secs(8), || repaired() >= 5);
    assert_connected(container(&lab, "a"), container(&lab, "b"));
    assert_eq!(host.status().expect("status")["state"], "healthy");
}

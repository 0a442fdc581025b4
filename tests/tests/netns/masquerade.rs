//! A container cannot impersonate a VTEP through a second interface that the host masquerades.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use overlay_lab::{Container, Host, Lab, Netns, Receive as _, figure, run, wait_for};
use overlay_tests::{
    frames::{VXLAN, udp4, vxlan_payload},
    support::{BLUE, BLUE_VNI, Drops, RED, RED_VNI, assert_connected, container, mac, pair, v4},
    udp,
};

/// The number of forged datagrams.
const FORGED: u64 = 10_000;
/// The victim's port.
const PORT: u16 = 7400;
/// The other node, and an underlay host that is not a node.
const NODE: Ipv4Addr = Ipv4Addr::new(10, 88, 0, 2);
const BYSTANDER: Ipv4Addr = Ipv4Addr::new(10, 88, 0, 66);
/// A VNI that no network uses.
const FOREIGN_VNI: u32 = 4242;

/// Gives a container a second interface whose traffic the host masquerades, like Docker's `docker_gwbridge`.
fn masquerade(host: &Host, container: &Container) {
    let peer = container.netns.name();
    host.netns.ip(&format!("link add gw type veth peer name eth1 netns {peer}")).expect("a veth");
    host.netns.ip("address add 172.31.0.1/24 dev gw").expect("set");
    host.netns.ip("link set gw up").expect("set");
    container.netns.ip("address add 172.31.0.2/24 dev eth1").expect("set");
    container.netns.ip("link set eth1 up").expect("set");
    container.netns.ip("route add default via 172.31.0.1").expect("set");
    host.netns.sysctl("net/ipv4/ip_forward", "1").expect("set");
    let rule = "add table ip nat; add chain ip nat post { type nat hook postrouting priority 100; }; \
                add rule ip nat post ip saddr 172.31.0.0/24 oifname eth0 masquerade";
    run(host.netns.command("nft").arg(rule)).expect("masqueraded");
}

/// A VXLAN packet for the victim in blue that claims to come from `a`.
fn forged() -> Vec<u8> {
    vxlan_payload(BLUE_VNI, &udp4((mac(1), mac(2)), v4(1), v4(2), PORT))
}

fn socket(netns: &Netns, at: impl Into<SocketAddr>) -> UdpSocket {
    let at = at.into();
    let socket = netns.enter(|| udp::bind(at)).expect("inside").expect("bound");
    socket.set_read_timeout(Some(Duration::from_millis(300))).expect("set");
    socket
}

/// Sends the forged datagrams from `a` and returns how many the victim received.
fn attack(lab: &Lab) -> u64 {
    let victim = socket(&container(lab, "b").netns, (v4(2), PORT));
    let sender = socket(&container(lab, "a").netns, (Ipv4Addr::UNSPECIFIED, 0));
    let sent = AtomicBool::new(false);
    thread::scope(|scope| {
        let got = scope.spawn(|| {
            let mut got = 0;
            loop {
                match victim.receive(&mut [0; 64]) {
                    Ok(_) => got += 1,
                    Err(_) if sent.load(Ordering::Acquire) => return got,
                    Err(_) => {}
                }
            }
        });
        let forged = forged();
        for number in 0..FORGED {
            sender.send_to(&forged, (NODE, VXLAN)).expect("sent");
            if number % 100 == 0 {
                // Pace the sender, because the queues on the path cannot hold all the datagrams.
                thread::sleep(Duration::from_millis(1));
            }
        }
        sent.store(true, Ordering::Release);
        got.join().expect("counted")
    })
}

#[test]
fn forged_vxlan_does_not_leave_the_host() {
    let mut lab = pair("masq");
    masquerade(&lab.hosts[0], container(&lab, "a"));
    let before = [0, 1].map(|host| Drops::read(&lab.hosts[host]));
    let delivered = attack(&lab);
    let counted = before[0].since(&lab.hosts[0]);
    figure("masquerade", "forged VXLAN sent", FORGED);
    figure("masquerade", "delivered", delivered);
    figure("masquerade", "counted as vxlan_from_container", counted.count("vxlan_from_container", BLUE));
    assert_eq!(delivered, 0);
    counted.assert(&[("vxlan_from_container", Some(BLUE), FORGED)], "on the sending host");
    before[1].since(&lab.hosts[1]).assert(&[], "on the receiving host");
    assert_connected(container(&lab, "a"), container(&lab, "b"));
    // Control: without the program, the datagrams arrive and are accepted.
    lab.hosts[0].kill_agent().expect("killed");
    fs::remove_file(lab.hosts[0].pin_dir.join("links/to_underlay@eth0")).expect("was pinned");
    // The kernel detaches the program asynchronously (`bpf_link_put`).
    let mut delivered = 0;
    wait_for("control: delivery without the program", Duration::from_secs(5), || {
        delivered = attack(&lab);
        delivered > 0
    });
    figure("masquerade", "delivered without to_underlay (control)", delivered);
    lab.hosts[0].start_agent().expect("started again");
    wait_for("the program", Duration::from_secs(5), || attack(&lab) == 0);
}

#[test]
fn traffic_of_foreign_vnis_is_not_blocked() {
    let lab = pair("masqpass");
    let host = &lab.hosts[0];
    let a = container(&lab, "a");
    masquerade(host, a);
    let bystander = lab.add_machine("by", &[BYSTANDER.into()]).expect("attached");
    let service = socket(&bystander, (BYSTANDER, VXLAN));
    let arrives = |from: &Netns, payload: &[u8]| {
        socket(from, (Ipv4Addr::UNSPECIFIED, 0)).send_to(payload, (BYSTANDER, VXLAN)).expect("sent");
        let mut buffer = [0; 512];
        service.receive_from(&mut buffer).ok().map(|(length, from)| (buffer[..length].to_vec(), from.ip()))
    };
    let before = Drops::read(host);
    for from in [&a.netns, &host.netns] {
        let foreign = vxlan_payload(FOREIGN_VNI, &udp4((mac(1), mac(2)), v4(1), v4(2), PORT));
        for payload in [&b"a request to a foreign service"[..], b"", &foreign] {
            // The source address shows that it took the same path as the forged datagrams.
            assert_eq!(arrives(from, payload), Some((payload.to_vec(), host.vtep)), "from {}", from.name());
        }
    }
    before.since(host).assert(&[], "nothing of this is dropped");
    // Forged VXLAN is also blocked towards hosts that are not nodes, because they may be switches.
    assert_eq!(arrives(&a.netns, &forged()), None);
    assert_eq!(arrives(&a.netns, &vxlan_payload(RED_VNI, b"")), None);
    let expected = [("vxlan_from_container", Some(BLUE), 1), ("vxlan_from_container", Some(RED), 1)];
    before.since(host).assert(&expected, "our own VNIs");
}

/// Sends equally sized datagrams from a container as one GSO packet, as QUIC does (`UDP_SEGMENT`).
fn send_segments(from: &Netns, datagrams: &[Vec<u8>]) {
    use std::io::Write as _;
    let target = format!("UDP4-SENDTO:{BYSTANDER}:{VXLAN},setsockopt-int=17:103:{}", datagrams[0].len());
    let mut socat = from.command("socat");
    let socat = socat.args(["-u", "-b", "65000", "STDIN", &target]).stdin(std::process::Stdio::piped());
    let mut socat = socat.spawn().expect("socat");
    // One write to the pipe is one read in socat, and therefore one send call.
    socat.stdin.take().expect("piped").write_all(&datagrams.concat()).expect("written");
    assert!(socat.wait().expect("waited").success(), "socat");
}

#[test]
fn forged_vxlan_in_one_gso_segment_is_detected() {
    let lab = pair("masqseg");
    let host = &lab.hosts[0];
    let a = container(&lab, "a");
    masquerade(host, a);
    let bystander = lab.add_machine("by", &[BYSTANDER.into()]).expect("attached");
    let service = socket(&bystander, (BYSTANDER, VXLAN));
    let arrived = || std::iter::from_fn(|| service.receive(&mut [0; 512]).ok()).count();
    let foreign = vxlan_payload(FOREIGN_VNI, &udp4((mac(1), mac(2)), v4(1), v4(2), PORT));
    let mut datagrams = vec![foreign; 20];
    let before = Drops::read(host);
    send_segments(&a.netns, &datagrams);
    assert_eq!(arrived(), 20, "control: a foreign VNI");
    before.since(host).assert(&[], "control");
    datagrams[13] = forged();
    send_segments(&a.netns, &datagrams);
    lab.underlay.netns.await_marker().expect("a marker");
    assert_eq!(arrived(), 0);
    before.since(host).assert(&[("vxlan_from_container", Some(BLUE), 1)], "one GSO packet");
}

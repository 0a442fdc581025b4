//! Published ports with `node.xdp_load_balancing` or `node.tc_load_balancing` on the first node.

mod local;

use std::{
    io::ErrorKind,
    net::{IpAddr, TcpStream, UdpSocket},
    time::Duration,
};

use overlay_lab::{Host, Netns, Receive as _, add_address, scaled, translation::wait_switched, wait_for};
use overlay_tests::{
    connections,
    support::{Drops, container, device_mac, forwarded},
};

use super::web::{
    BULK_BYTES, CLIENT, CONVERGE_TIMEOUT, PORT, WebService, connected, exchange, node, query, query_tcp,
    query_udp,
};

/// The ways to run the first node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Tc,
    Xdp,
    Balancing,
    TcBalancing,
    LocalBalancing,
}

impl WebService {
    fn ingress(&self) -> &Host {
        &self.lab.hosts[0]
    }

    /// The packets that XDP has transmitted.
    fn transmitted(&self) -> u64 {
        forwarded(self.ingress(), "xdp_tx")
    }

    fn restart(&mut self, mode: Mode) {
        self.lab.underlay.prepare_for_xdp("h1").expect("ethtool");
        let host = &mut self.lab.hosts[0];
        host.stop_agent().expect("stopped");
        match mode {
            Mode::Tc | Mode::TcBalancing | Mode::LocalBalancing => {
                host.set_node("underlay_mode", "tc").expect("set");
            }
            Mode::Xdp | Mode::Balancing => host.set_xdp(mode == Mode::Balancing).expect("set"),
        }
        host.set_tc_balancing(mode == Mode::TcBalancing).expect("set");
        if mode == Mode::LocalBalancing {
            host.set_node("tc_load_balancing", "all").expect("set");
        }
        host.start_agent().expect("started");
        if matches!(mode, Mode::TcBalancing | Mode::LocalBalancing) {
            wait_switched(&self.lab.hosts[..1], 1).expect("the full programs");
        }
        wait_for(&format!("{mode:?}"), CONVERGE_TIMEOUT, || {
            let before = self.transmitted();
            // With several backends, some flows are local.
            (0..20).all(|_| query_udp(&self.outside, CLIENT[0], published(0), 4).is_ok())
                && (self.transmitted() > before) == (mode == Mode::Balancing)
        });
    }

    fn nft(&self, rule: &str) {
        self.ingress().netns.run(&["nft", rule]).expect("done");
    }

    /// Makes the first node's firewall drop all forwarded packets.
    fn block_forwarding(&self) {
        self.nft("add table inet admin");
        self.nft("add chain inet admin forward { type filter hook forward priority 0; policy drop; }");
    }
}

fn assert_bulk(from: &Netns, client: IpAddr, what: &str) {
    let mut stream = connected(from, client, published(usize::from(client.is_ipv6()))).expect(what);
    stream.set_read_timeout(Some(scaled(Duration::from_secs(5)))).expect("set");
    assert_eq!(exchange(&mut stream).expect(what), (BULK_BYTES, BULK_BYTES.to_string()), "{what}");
}

fn published(family: usize) -> (IpAddr, u16) {
    (node(1)[family], PORT)
}

/// A TCP connection and a UDP flow, each with its first reply, which names the backend.
struct Flows {
    tcp: (TcpStream, String),
    udp: (UdpSocket, String),
}

impl Flows {
    fn open(web: &WebService, family: usize) -> Self {
        let mut stream = connected(&web.outside, CLIENT[family], published(family)).expect("connected");
        let socket = udp_socket(web, family);
        let replies = (query(&mut stream).expect("a reply"), ask(&socket, 4).expect("a reply"));
        Self { tcp: (stream, replies.0), udp: (socket, replies.1) }
    }
}

fn assert_unchanged(flows: &mut [Flows], when: &str) {
    for Flows { tcp, udp } in flows {
        assert_eq!(query(&mut tcp.0).expect(when), tcp.1, "TCP, {when}");
        assert_eq!(ask(&udp.0, 4).expect(when), udp.1, "UDP, {when}");
    }
}

/// Fragments, and a packet that exceeds the network's MTU, go through netfilter.
fn assert_large_datagrams_pass(flows: &[Flows]) {
    for Flows { udp: (socket, reply), .. } in flows {
        for length in [5000, 1440, 4] {
            // The first attempts may only teach the client the path MTU.
            assert_eq!((0..3).find_map(|_| ask(socket, length).ok()).as_ref(), Some(reply), "{length} bytes");
        }
    }
}

fn udp_socket(web: &WebService, family: usize) -> UdpSocket {
    let socket = web.outside.bind_udp((CLIENT[family], 0)).expect("bound");
    socket.set_read_timeout(Some(scaled(Duration::from_secs(2)))).expect("set");
    socket.connect(published(family)).expect("connected");
    socket
}

/// Sends a datagram of `length` bytes, and returns the reply without the echoed request.
fn ask(socket: &UdpSocket, length: usize) -> std::io::Result<String> {
    socket.send(&vec![b'?'; length])?;
    let mut reply = vec![0; 1 << 16];
    let got = socket.receive(&mut reply)?;
    Ok(String::from_utf8_lossy(&reply[..got - length]).into_owned())
}

/// The connections that the backends' nodes know from this socket's address.
fn seen_by_backends(web: &WebService, socket: &UdpSocket) -> usize {
    let source = socket.local_addr().expect("bound").to_string();
    let count = |host: &Host| {
        host.query(&["connections"])
            .expect("listed")
            .to_string()
            .matches(&format!("\"source\":\"{source}\""))
            .count()
    };
    web.lab.hosts[1..].iter().map(count).sum()
}

#[test]
fn xdp_balances_past_the_firewall_only_with_the_setting() {
    let mut web = WebService::new("pubxdp", "egress = true\n", &["c"]);
    web.restart(Mode::Xdp);
    web.block_forwarding();
    query_udp(&web.outside, CLIENT[0], published(0), 4).expect_err("the firewall applies by default");
    web.nft("delete table inet admin");
    web.restart(Mode::Balancing);
    web.block_forwarding();
    let drops: Vec<Drops> = web.lab.hosts.iter().map(Drops::read).collect();
    for (family, client) in CLIENT.into_iter().enumerate() {
        let (at, before) = (published(family), web.transmitted());
        assert_eq!(query_udp(&web.outside, client, at, 4).expect("a reply"), format!("c {client}"));
        assert_eq!(web.transmitted() - before, 1);
        assert_eq!(query_tcp(&web.outside, client, at).expect("a reply"), format!("c {client}"));
        assert_bulk(&web.outside, client, "bulk data");
        assert!(web.transmitted() - before > 2000, "the segments are sent by XDP");
        let refused = query_tcp(&web.outside, client, (at.0, PORT + 1)).expect_err("not published");
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    }
    for (host, before) in web.lab.hosts.iter().zip(drops) {
        before.since(host).assert(&[], "nothing is dropped");
    }
    // The port is open only at the host's own addresses.
    web.outside.ip(&format!("route add 192.0.2.1 via {}", node(1)[0])).expect("a route");
    let query_floating = || query_udp(&web.outside, CLIENT[0], ([192, 0, 2, 1].into(), PORT), 4);
    query_floating().expect_err("not a host address");
    web.ingress().netns.ip("address add 192.0.2.1/32 dev lo").expect("set");
    wait_for("the new address", CONVERGE_TIMEOUT, || query_floating().is_ok());
    // An offloaded checksum, as from a veth, is completed in TC.
    let mut stream = connected(&web.outside, CLIENT[0], published(0)).expect("connected");
    web.lab.underlay.netns.run(&["ethtool", "-K", "h1", "tx", "on"]).expect("set");
    assert_eq!(query(&mut stream).expect("a reply"), format!("c {}", CLIENT[0]));
}

#[test]
fn tc_balances_past_the_firewall_only_with_the_setting() {
    let mut web = WebService::new("pubtc", "egress = true\n", &["c"]);
    web.restart(Mode::Tc);
    web.block_forwarding();
    query_udp(&web.outside, CLIENT[0], published(0), 4).expect_err("the firewall applies by default");
    web.restart(Mode::TcBalancing);
    // Unlike XDP, it takes GSO packets and offloaded checksums.
    web.lab.underlay.netns.run(&["ethtool", "-K", "h1", "tx", "on"]).expect("set");
    let drops: Vec<Drops> = web.lab.hosts.iter().map(Drops::read).collect();
    for (family, client) in CLIENT.into_iter().enumerate() {
        let at = published(family);
        assert_unchanged(&mut [Flows::open(&web, family)], "later packets");
        assert_eq!(query_tcp(&web.outside, client, at).expect("a reply"), format!("c {client}"));
        assert_bulk(&web.outside, client, "bulk data");
        let refused = query_tcp(&web.outside, client, (at.0, PORT + 1)).expect_err("not published");
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    }
    for (host, before) in web.lab.hosts.iter().zip(drops) {
        before.since(host).assert(&[], "nothing is dropped");
    }
    web.outside.ip(&format!("route add 192.0.2.1 via {}", node(1)[0])).expect("a route");
    query_udp(&web.outside, CLIENT[0], ([192, 0, 2, 1].into(), PORT), 4).expect_err("not a host address");

    let Flows { udp: (socket, _), .. } = Flows::open(&web, 0);
    web.lab.cluster.services[0].publish.clear();
    web.lab.write_cluster().expect("written");
    wait_for("the flow ends with its port", CONVERGE_TIMEOUT, || ask(&socket, 4).is_err());
}

#[test]
fn flows_keep_their_backend_on_every_path() {
    let mut web = WebService::new("pubxdpflows", "egress = true\n", &["a", "b"]);
    let open = |web: &WebService| (0..12).map(|index| Flows::open(web, index % 2)).collect::<Vec<_>>();
    let mut flows = open(&web);
    web.restart(Mode::TcBalancing);
    assert_unchanged(&mut flows, "opened before the balancer in TC");
    flows.extend(open(&web));
    assert_large_datagrams_pass(&flows);
    let mut of_tc = flows.split_off(12);
    web.restart(Mode::Balancing);
    let before = web.transmitted();
    assert_unchanged(&mut flows, "opened before the balancer");
    if std::env::var_os("OVERLAY_TEST_UNDERLAY_MODE").is_none() {
        assert_eq!(web.transmitted(), before, "netfilter keeps its connections");
    }
    flows.append(&mut of_tc);
    flows.extend(open(&web).into_iter().chain(open(&web)));
    // A new selection would now differ for most flows.
    web.lab.cluster.services[0].endpoints = ["c", "b", "a"].map(str::to_owned).into();
    web.lab.write_cluster().expect("written");
    wait_for("the third backend, which has no server", CONVERGE_TIMEOUT, || {
        let before = web.transmitted();
        // The ICMP error of the backend's kernel reaches the client.
        ask(&udp_socket(&web, 0), 4).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
            && web.transmitted() > before
    });
    assert_large_datagrams_pass(&flows);
    for Flows { udp: (socket, _), .. } in
        flows.iter().filter(|flows| flows.udp.1.starts_with("b ")).rev().take(2)
    {
        assert_eq!(seen_by_backends(&web, socket), 1, "one flow, with the client's port");
    }
    web.lab.hosts[0].kill_agent().expect("killed");
    assert_unchanged(&mut flows, "without an agent");
    web.lab.cluster.services[0].endpoints = ["b", "a"].map(str::to_owned).into();
    web.lab.write_cluster().expect("written");
    for mode in [Mode::Xdp, Mode::TcBalancing, Mode::Balancing, Mode::Tc] {
        web.restart(mode);
        assert_unchanged(&mut flows, &format!("{mode:?}"));
    }
    let (stream, _) =
        &mut flows.iter_mut().rfind(|flows| flows.tcp.1.starts_with("b ")).expect("a remote one").tcp;
    assert_eq!(exchange(stream).expect("bulk data and a FIN"), (BULK_BYTES, BULK_BYTES.to_string()));
}

/// A client behind a router on the underlay. The router's link to it has an MTU of 1300, but its own has 1500.
fn routed_client(web: &WebService) -> (Netns, [IpAddr; 2]) {
    let (far, router) =
        (Netns::new(&format!("{}-far", web.outside.name())).expect("a namespace"), &web.outside);
    router.ip(&format!("link add far type veth peer name eth0 netns {}", far.name())).expect("created");
    let ip = |text: &str| text.parse::<IpAddr>().expect("an address");
    let families = [("198.51.100.", 24, "-4"), ("2001:db8::", 64, "-6")];
    router.ip("link set far up").expect("set");
    far.ip("link set eth0 up").expect("set");
    for ((prefix, length, flag), via) in families.into_iter().zip(CLIENT) {
        add_address(router, "far", ip(&format!("{prefix}1")), length).expect("set");
        add_address(&far, "eth0", ip(&format!("{prefix}2")), length).expect("set");
        far.ip(&format!("{flag} route add default via {prefix}1")).expect("a route");
        router.ip(&format!("{flag} route add {prefix}2 dev far mtu lock 1300")).expect("a route");
        web.ingress().netns.ip(&format!("{flag} route add {prefix}2 via {via}")).expect("a route");
    }
    router.enable_forwarding().expect("set");
    (far, families.map(|(prefix, ..)| ip(&format!("{prefix}2"))))
}

#[test]
fn xdp_follows_path_mtus_next_hops_and_the_table_limit() {
    let mut web = WebService::new("pubxdppaths", "", &["c"]);
    web.ingress().append_config("[connections]\nmax = 64").expect("written");
    web.restart(Mode::Balancing);
    web.block_forwarding();
    let (far, clients) = routed_client(&web);
    for client in clients {
        wait_for("the router", CONVERGE_TIMEOUT, || far.ping(published(usize::from(client.is_ipv6())).0));
        assert_bulk(&far, client, "the router's ICMP errors reach the backend");
    }
    // The path to the backend's node is now too small for the client's segments.
    let (ingress, vtep) = (&web.ingress().netns, node(3)[0]);
    ingress.ip(&format!("route add {vtep} dev eth0 mtu 1340")).expect("a route");
    wait_for("the client to be told", CONVERGE_TIMEOUT, || {
        let before = Drops::read(web.ingress());
        assert_bulk(&web.outside, CLIENT[0], "our ICMP errors reach the client");
        before.since(web.ingress()).count("too_big", "blue") > 0
    });
    // Two next hops, which are addresses of the backend's node.
    for last in [31, 32] {
        web.lab.hosts[2].netns.ip(&format!("address add 10.88.0.{last}/24 dev eth0")).expect("set");
    }
    ingress
        .ip(&format!("route replace {vtep} nexthop via 10.88.0.31 nexthop via 10.88.0.32"))
        .expect("a route");
    let all_by_xdp = || {
        let before = web.transmitted();
        (0..20).all(|_| query_udp(&web.outside, CLIENT[0], published(0), 4).is_ok())
            && web.transmitted() - before == 20
    };
    wait_for("both next hops", CONVERGE_TIMEOUT, || {
        ingress.ip("neighbour show").expect("listed").contains("10.88.0.32") && all_by_xdp()
    });
    // The next hops get another MAC address while the agent is down.
    web.ingress().pause_agent(true).expect("paused");
    let backend_node = &web.lab.hosts[2].netns;
    let real = device_mac(backend_node, "eth0").map(|byte| format!("{byte:02x}")).join(":");
    for (mac, works) in [("02:00:00:00:00:77", false), (real.as_str(), true)] {
        for last in [31, 32] {
            ingress.ip(&format!("neighbour replace 10.88.0.{last} dev eth0 lladdr {mac}")).expect("set");
        }
        assert_eq!(query_udp(&web.outside, CLIENT[0], published(0), 4).is_ok(), works, "{mac}");
    }
    web.ingress().pause_agent(false).expect("resumed");
    // External clients may take 48 of the 64 connections, and the UDP flows above at most half of those.
    let before = Drops::read(web.ingress());
    let open = |_| connected(&web.outside, CLIENT[0], published(0)).ok();
    let mut streams: Vec<TcpStream> = (0..64).map_while(open).collect();
    let held =
        web.ingress().status().expect("a status")["connections"]["external"].as_u64().expect("a count");
    assert!((40..=48).contains(&held) && streams.len() >= 20, "{} of {held} connections", streams.len());
    assert!(before.since(web.ingress()).count("table_full", "blue") > 0);
    for stream in &mut streams {
        query(stream).expect("open connections go on");
    }
}

#[test]
fn an_egress_flow_from_a_published_port_gets_its_replies() {
    let mut site = connections::ServiceLab::new("xdpegress", 2);
    site.lab.cluster.networks[0].options += "egress = true\n";
    site.lab.underlay.prepare_for_xdp("h1").expect("ethtool");
    site.lab.hosts[0].set_xdp(true).expect("set");
    site.start();
    site.set_backends(&["c"]);
    for (family, ip) in container(&site.lab, "a").ips.iter().enumerate() {
        let server = site.outside.bind_udp((connections::node(99, family), 123)).expect("bound");
        let client =
            site.internal.at((*ip, 8080)).udp(server.local_addr().expect("bound")).expect("a socket");
        server.set_read_timeout(client.read_timeout().expect("read")).expect("set");
        client.send(b"?").expect("sent");
        server.send_to(b"!", server.receive_from(&mut [0]).expect("the request").1).expect("sent");
        client.receive(&mut [0]).expect("the reply");
    }
}

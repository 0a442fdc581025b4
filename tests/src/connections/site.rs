//! A lab with a published service, its backends, a client container and an external client.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    ops::Range,
    time::Duration,
};

use overlay_lab::{Lab, Netns, Service, raise_file_limit, scaled, wait_for};

use super::{Client, End, Listeners, TIMEOUT};
use crate::{
    LabBuilder,
    support::{BLUE, GATEWAYS, addresses, container, start},
};

/// The containers that can be backends. `b` is on the first node, like the client `a`; the others are on the last.
pub const BACKENDS: [&str; 3] = ["b", "c", "d"];
/// The TCP and UDP ports of the service `web` that are published. The last is reserved for `ServiceLab`.
pub const PORTS: Range<u16> = 80..90;
/// The difference between a published port and the service's port.
const PUBLISHED_OFFSET: u16 = 8000;
/// The host numbers of the external client's addresses on the underlay.
const EXTERNAL: [u8; 3] = [97, 98, 99];

/// The IPv4 (0) or IPv6 (1) underlay address with this host number.
pub fn node(number: u8, family: usize) -> IpAddr {
    let v6 = Ipv6Addr::new(0xfd88, 0, 0, 0, 0, 0, 0, number.into());
    [Ipv4Addr::new(10, 88, 0, number).into(), v6.into()][family]
}

/// Where a node publishes a port of `web`.
pub fn published(number: u8, family: usize, port: u16) -> SocketAddr {
    SocketAddr::new(node(number, family), port + PUBLISHED_OFFSET)
}

/// A port of the VIP of `web`.
pub fn vip(family: usize, port: u16) -> SocketAddr {
    SocketAddr::new(addresses(100)[family], port)
}

/// A service of blue that forwards all ports, with the addresses of endpoint `number` as VIPs.
pub fn service(name: &str, number: u8, backends: &[&str]) -> Service {
    Service {
        network: BLUE.to_owned(),
        name: name.to_owned(),
        vips: addresses(number).to_vec(),
        endpoints: backends.iter().map(|backend| (*backend).to_owned()).collect(),
        ..Service::default()
    }
}

/// The nodes and the clients.
#[derive(Debug)]
pub struct ServiceLab {
    /// The external client's namespace.
    pub outside: Netns,
    /// The container `a`.
    pub internal: Client,
    /// The external client.
    pub external: Client,
    pub lab: Lab,
}

impl ServiceLab {
    /// Declares the lab without starting it. The backends of `web` are `b`, `c` and `d`.
    pub fn new(name: &str, nodes: u8) -> Self {
        raise_file_limit();
        let last = usize::from(nodes) - 1;
        let publish = |port| ["tcp", "udp"].map(|kind| format!("{}:{port}/{kind}", port + PUBLISHED_OFFSET));
        let publish = PORTS.flat_map(publish).collect();
        let lab = LabBuilder::new(name, nodes)
            .network_options(BLUE, GATEWAYS)
            .containers(&[("a", 0), ("b", 0), ("c", last), ("d", last)])
            .service(Service { publish, ..service("web", 100, &BACKENDS) })
            .dual_stack()
            .forwarding()
            .build();
        let ips = EXTERNAL.map(|number| [node(number, 0), node(number, 1)]);
        let outside = lab.add_machine("out", ips.as_flattened()).expect("attached");
        for netns in lab.containers.iter().map(|container| &container.netns).chain([&outside]) {
            // Sockets in TIME_WAIT would use up the ports, and answer a new connection's SYN with an old ACK.
            netns.sysctl("net/ipv4/tcp_max_tw_buckets", "0").expect("set");
            netns.sysctl("net/ipv4/ip_local_port_range", "10000 65535").expect("set");
            netns.sysctl("net/core/somaxconn", "65535").expect("set");
        }
        let (internal, external) = (Client::new(&container(&lab, "a").netns), Client::new(&outside));
        Self { outside, internal, external, lab }
    }

    /// Sets the size of the table on all nodes, and timeouts of seconds for all but established connections. It takes
    /// effect when an agent starts.
    pub fn configure(&self, max: usize, max_external: usize) {
        self.configure_with(max, max_external, [scaled(Duration::from_secs(1)).as_secs().max(2); 2]);
    }

    /// Like `configure`, with timeouts of this many seconds for TCP and for UDP.
    pub fn configure_with(&self, max: usize, max_external: usize, [tcp, udp]: [u64; 2]) {
        let timeouts = ["handshake", "closed", "half_closed", "unacknowledged"];
        let timeouts: String = timeouts.iter().map(|state| format!("{state} = {tcp}\n")).collect();
        let sizes = format!("max = {max}\nmax_external = {max_external}\n");
        for host in &self.lab.hosts {
            let text = fs::read_to_string(host.config()).expect("overlay.toml");
            let others = text.split("[connections]").next().unwrap_or_default();
            let text = format!(
                "{others}[connections]\n{sizes}[connections.timeouts]\n{timeouts}udp_unreplied = {udp}\nudp = {udp}\n"
            );
            fs::write(host.config(), text).expect("written");
        }
    }

    /// Starts the agents, and waits until every node publishes the service.
    pub fn start(&mut self) {
        start(&mut self.lab);
        let mut listeners = Listeners::new(&self.lab, PORTS.end - 1);
        for (number, host) in (1..).zip(&self.lab.hosts) {
            for family in [0, 1] {
                let to = published(number, family, PORTS.end - 1);
                wait_for(&format!("{to} is published"), TIMEOUT, || {
                    listeners.short(&self.external, to, End::Client).is_ok()
                });
            }
            // Closed connections must not fill nf_conntrack's table, whose limit is not under test.
            host.netns.sysctl("net/netfilter/nf_conntrack_tcp_timeout_time_wait", "1").expect("set");
        }
    }

    /// Replaces the backends of `web`, and waits until all nodes have the new ones.
    pub fn set_backends(&mut self, backends: &[&str]) {
        self.lab.cluster.services[0].endpoints = backends.iter().map(|name| (*name).to_owned()).collect();
        self.lab.write_cluster().expect("written");
        let ips: Vec<_> = backends.iter().map(|name| container(&self.lab, name).ips[0].to_string()).collect();
        for host in &self.lab.hosts {
            wait_for(&format!("{} has the backends {backends:?}", host.name), TIMEOUT, || {
                let shown =
                    host.query(&["service", "show", "web"]).expect("the service")["tasks"].to_string();
                BACKENDS.iter().all(|name| {
                    let ip = container(&self.lab, name).ips[0].to_string();
                    shown.contains(&format!("\"{ip}\"")) == ips.contains(&ip)
                })
            });
        }
    }

    /// The ways for the container to reach a port of `web`: one for each family.
    pub fn internal_paths(&self, port: u16) -> Vec<(Client, SocketAddr)> {
        [0, 1].map(|family| (self.internal.clone(), vip(family, port))).into()
    }

    /// The ways for the external client: from each of its addresses to each node.
    pub fn external_paths(&self, port: u16) -> Vec<(Client, SocketAddr)> {
        let mut paths = Vec::new();
        for source in EXTERNAL {
            for (number, _) in (1..).zip(&self.lab.hosts) {
                paths.extend([0, 1].map(|family| {
                    (self.external.at((node(source, family), 0)), published(number, family, port))
                }));
            }
        }
        paths
    }

    /// The sum of a TCP counter, such as `OutRsts`, over the clients, the backends and the nodes.
    pub fn tcp_counter(&self, counter: &str) -> u64 {
        let containers = self.lab.containers.iter().map(|container| &container.netns);
        let all = containers.chain(self.lab.hosts.iter().map(|host| &host.netns)).chain([&self.outside]);
        all.map(|netns| {
            let read = || fs::read_to_string("/proc/thread-self/net/snmp");
            let text = netns.enter(read).expect("inside").expect("counters");
            let rows: Vec<&str> = text.lines().filter(|line| line.starts_with("Tcp:")).collect();
            let found = rows[0].split(' ').zip(rows[1].split(' ')).find(|(name, _)| *name == counter);
            found.expect("the counter").1.parse::<u64>().expect("a number")
        })
        .sum()
    }
}

//! Shared test helpers: small labs, devices and drop counters.

use std::{
    collections::BTreeMap,
    fs, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpStream},
    path::Path,
    process::Command,
    thread,
    time::Duration,
};

use overlay_common::MacAddr;
use overlay_lab::{Container, Endpoint, Host, Lab, Netns, Node, hang_timeout, run, wait_for};
use serde_json::Value;

use crate::LabBuilder;

/// A capture filter for an IPv4 underlay that excludes the agents' path probes, which use a reserved VNI.
pub const CONTAINER_TRAFFIC: &str = "ip and not (udp dst port 4789 and udp[12:4] = 0xfffffe00)";
/// The network of most tests.
pub const BLUE: &str = "blue";
/// Its VNI.
pub const BLUE_VNI: u32 = 42;
/// A second network, with the same subnets.
pub const RED: &str = "red";
/// Its VNI.
pub const RED_VNI: u32 = 43;
/// The subnets of both.
pub const SUBNETS: [&str; 2] = ["10.1.0.0/24", "fd00:1::/64"];
/// The line that gives either network gateways.
pub const GATEWAYS: &str = "gateways = [\"10.1.0.254\", \"fd00:1::fe\"]\n";

/// The addresses of endpoint `number`.
pub fn addresses(number: u8) -> [IpAddr; 2] {
    [v4(number).into(), v6(number).into()]
}

/// The IPv4 address of endpoint `number`.
pub fn v4(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 1, 0, number)
}

/// The IPv6 address of endpoint `number`.
pub fn v6(number: u8) -> Ipv6Addr {
    Ipv6Addr::new(0xfd00, 1, 0, 0, 0, 0, 0, number.into())
}

/// The MAC address of endpoint `number`, derived from its IPv4 address.
pub fn mac(number: u8) -> [u8; 6] {
    [0x02, 0x42, 10, 1, 0, number]
}

/// Starts the agents of a declared lab and binds its containers.
pub fn start(lab: &mut Lab) {
    lab.start().expect("started");
    wait_healthy(lab, Duration::from_secs(5));
}

/// Waits until all hosts report that they are healthy.
pub fn wait_healthy(lab: &Lab, limit: Duration) {
    for host in &lab.hosts {
        wait_for(&format!("{} is healthy", host.name), limit, || {
            host.status().is_ok_and(|status| status["state"] == "healthy")
        });
    }
}

/// Two hosts; in blue, `a` (1) on the first and `b` (2) on the second.
pub fn pair(name: &str) -> Lab {
    LabBuilder::pair(name).start()
}

/// The container of that name.
pub fn container<'a>(lab: &'a Lab, name: &str) -> &'a Container {
    lab.container(name).expect("declared")
}

/// Panics unless the two containers can ping each other on every address.
pub fn assert_connected(one: &Container, other: &Container) {
    for (from, to) in [(one, other), (other, one)] {
        for ip in &to.ips {
            assert!(from.netns.ping(*ip), "{} does not reach {ip} ({})", from.name, to.name);
        }
    }
}

/// Sends one echo request as an IP packet of `size` bytes and returns the output of ping(8). `dont_fragment` sets DF
/// and forbids local fragmentation.
pub fn echo(from: &Netns, to: IpAddr, size: usize, dont_fragment: bool) -> String {
    let headers = if to.is_ipv4() { 28 } else { 48 };
    let (data, to) = ((size - headers).to_string(), to.to_string());
    let fragments = if dont_fragment { "do" } else { "dont" };
    let mut ping = from.command("ping");
    let output = ping.args(["-n", "-c", "1", "-W", "1", "-M", fragments, "-s", &data, &to]).output();
    String::from_utf8_lossy(&output.expect("ping runs").stdout).into_owned()
}

/// Whether an echo request in an IP packet of `size` bytes with DF set gets a reply.
pub fn passes(from: &Netns, to: IpAddr, size: u64) -> bool {
    got_echo_reply(&echo(from, to, size as usize, true))
}

/// Whether the output of `echo` shows a reply.
pub fn got_echo_reply(ping_output: &str) -> bool {
    ping_output.contains(" 1 received")
}

/// Whether the output of `echo` shows an ICMP error that reports this path MTU.
pub fn reports_path_mtu(ping_output: &str, mtu: usize) -> bool {
    ping_output.contains("From ")
        && (ping_output.contains(&format!("mtu = {mtu})")) || ping_output.contains(&format!("mtu={mtu}\n")))
}

/// Flushes a container's cached path MTUs, which it would keep for ten minutes (`net.ipv4.route.mtu_expires`).
pub fn flush_path_mtus(netns: &Netns) {
    for family in ["-4", "-6"] {
        netns.ip(&format!("{family} route flush cache")).expect("flushed");
    }
}

/// Detaches a pinned link and removes the pin. Removing the pin alone would detach it asynchronously, from a workqueue
/// (`bpf_link_put`).
pub fn detach(pin: &Path) {
    run(Command::new("bpftool").args(["link", "detach", "pinned"]).arg(pin)).expect("detached");
    fs::remove_file(pin).unwrap_or_else(|error| panic!("{}: {error}", pin.display()));
}

/// The devices of a namespace, by name.
pub fn links(netns: &Netns) -> BTreeMap<String, Value> {
    let links: Vec<Value> = serde_json::from_str(&netns.ip("-d -j link show").expect("links")).expect("JSON");
    links.into_iter().map(|link| (link["ifname"].as_str().expect("a name").to_owned(), link)).collect()
}

/// The host-side veths of endpoints, by name.
pub fn veths(netns: &Netns) -> BTreeMap<String, Value> {
    let mut links = links(netns);
    links.retain(|name, link| name.starts_with("ov") && link["linkinfo"]["info_kind"] == "veth");
    links
}

/// The MAC address of a device.
pub fn device_mac(netns: &Netns, ifname: &str) -> [u8; 6] {
    let links = links(netns);
    let text = links[ifname]["address"].as_str().expect("an address");
    let octets: Vec<u8> =
        text.split(':').map(|octet| u8::from_str_radix(octet, 16).expect("hexadecimal")).collect();
    octets.try_into().expect("six octets")
}

/// Declares a host without an agent as the node `peer`, with endpoint `number` behind its vxlan device.
pub fn declare_external<'l>(
    lab: &'l mut Lab,
    vtep: IpAddr,
    network: &str,
    number: u8,
    mac: [u8; 6],
) -> &'l mut Node {
    let name = "peer".to_owned();
    let mac = Some(MacAddr::new(mac).to_string());
    lab.cluster.endpoints.push(Endpoint { mac, ..Endpoint::new(network, &name, &addresses(number)) });
    lab.cluster.nodes.push(Node { name, vteps: vec![vtep], external: true, ..Node::default() });
    lab.cluster.nodes.last_mut().expect("just pushed")
}

/// The entry of a container in its host's `endpoint list`.
pub fn endpoint(host: &Host, name: &str) -> Value {
    let list = host.query(&["endpoint", "list"]).expect("endpoints");
    let found = list.as_array().expect("a list").iter().find(|endpoint| endpoint["name"] == name);
    found.unwrap_or_else(|| panic!("{name} is not listed: {list}")).clone()
}

/// The name of the host's end of a container's device pair.
pub fn host_ifname(host: &Host, name: &str) -> String {
    endpoint(host, name)["host_ifname"].as_str().expect("bound").to_owned()
}

/// Panics unless a host is healthy, and its audits have had nothing to repair.
#[track_caller]
pub fn assert_no_repairs(host: &Host) {
    let status = host.status().expect("status");
    assert!(status["state"] == "healthy" && status["audit"]["repaired"] == 0, "{status}");
}

/// Starts a TCP server that replies with each client's address, until the process exits.
pub fn serve_source(netns: &Netns, at: (IpAddr, u16)) {
    let server = netns.listen_tcp(at).expect("bound");
    thread::spawn(move || {
        while let Ok((mut client, from)) = server.accept() {
            let _gone = io::Write::write_all(&mut client, from.ip().to_string().as_bytes());
        }
    });
}

/// Connects to a TCP server within `limit`, and returns all that it sends.
pub fn fetch(from: &Netns, to: (IpAddr, u16), limit: Duration) -> io::Result<String> {
    let stream = from.enter(|| TcpStream::connect_timeout(&to.into(), limit)).expect("inside")?;
    stream.set_read_timeout(Some(hang_timeout(limit)))?;
    io::read_to_string(stream)
}

/// The name, ID and hook of each of a host's programs.
pub fn programs(host: &Host) -> Vec<(String, u64, String)> {
    let status = host.status().expect("status");
    let text = |value: &Value| value.as_str().expect("a string").to_owned();
    let programs = status["programs"].as_array().expect("a list");
    let row = |row: &Value| (text(&row["name"]), row["id"].as_u64().expect("a number"), text(&row["hook"]));
    programs.iter().map(row).collect()
}

/// Reads one of a host's counters of forwarded frames.
pub fn forwarded(host: &Host, counter: &str) -> u64 {
    host.status().expect("status")["forwarded"][counter].as_u64().expect("a counter")
}

/// The rows of `overlay dump TABLE`.
pub fn dump(host: &Host, table: &str) -> Vec<Value> {
    host.query(&["dump", table]).expect("a dump").as_array().expect("a list").clone()
}

/// Drop counters of a host, by reason and network.
#[derive(Debug)]
pub struct Drops(BTreeMap<(String, Option<String>), u64>);

impl Drops {
    /// Reads a host's drop counters.
    pub fn read(host: &Host) -> Self {
        let rows = host.query(&["drops"]).expect("drops");
        let row = |row: &Value| {
            let network = row["network"].as_str().map(str::to_owned);
            (
                (row["reason"].as_str().expect("a reason").to_owned(), network),
                row["count"].as_u64().expect("a count"),
            )
        };
        Self(rows.as_array().expect("a list").iter().map(row).collect())
    }

    /// The drops since this reading, except broadcast and multicast, which containers send unprompted.
    pub fn since(&self, host: &Host) -> DropDeltas {
        let now = Self::read(host).0;
        let deltas = now.into_iter().map(|(key, count)| {
            let before = self.0.get(&key).copied().unwrap_or_default();
            (key, count - before)
        });
        DropDeltas(
            deltas
                .filter(|((reason, _), count)| *count > 0 && reason != "bum" && reason != "no_listener")
                .collect(),
        )
    }
}

/// The drop counters that increased, and by how much.
#[derive(Debug, PartialEq, Eq)]
pub struct DropDeltas(BTreeMap<(String, Option<String>), u64>);

impl DropDeltas {
    /// Panics unless exactly these counters increased, by these amounts.
    pub fn assert(&self, expected: &[(&str, Option<&str>, u64)], what: &str) {
        let key = |reason: &str, network: Option<&str>| (reason.to_owned(), network.map(str::to_owned));
        let expected = expected.iter().map(|(reason, network, count)| (key(reason, *network), *count));
        assert_eq!(self.0, expected.collect(), "{what}");
    }

    /// The number of drops for a reason in a network.
    pub fn count(&self, reason: &str, network: &str) -> u64 {
        self.0.get(&(reason.to_owned(), Some(network.to_owned()))).copied().unwrap_or_default()
    }

    /// The number of drops for all other reasons.
    pub fn total_except(&self, reason: &str) -> u64 {
        self.0.iter().filter(|((name, _), _)| name != reason).map(|(_, count)| count).sum()
    }

    /// The number of drops for a reason in all networks.
    pub fn total(&self, reason: &str) -> u64 {
        self.0.iter().filter(|((name, _), _)| name == reason).map(|(_, count)| count).sum()
    }
}

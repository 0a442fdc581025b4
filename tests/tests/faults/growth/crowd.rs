//! Clusters with many endpoints, on nodes that exist only in the cluster file.

use std::{fmt::Write as _, net::Ipv4Addr};

use overlay_lab::Lab;

/// The endpoints of each network, which are also the backends of its service.
pub(super) const PER_NETWORK: u32 = 16;
/// The maximum number of nodes.
const NODES: u32 = 600;
/// Their VTEP addresses.
const VTEPS: &str = "10.200.0.0/16";

/// Gives each of two hosts a route to the nodes. It leads to the other host, which does not forward.
pub(super) fn add_routes(lab: &Lab) {
    for (host, other) in lab.hosts.iter().zip(lab.hosts.iter().rev()) {
        host.netns.ip(&format!("route add {VTEPS} via {}", other.vtep)).expect("added");
    }
}

/// The lab's cluster, and as many networks more. Each endpoint has an entry in `NEIGH`, and every other one in `FDB`.
pub(super) fn with_endpoints(lab: &Lab, networks: u32) -> String {
    let mut text = with_networks(lab, networks);
    for node in 0..NODES.min(networks + 3) {
        let vtep = Ipv4Addr::from_bits(Ipv4Addr::new(10, 200, 0, 1).to_bits() + node);
        let _ = writeln!(text, "[[node]]\nname = \"n{node}\"\nvtep = \"{vtep}\"\nkind = \"external\"");
    }
    for network in 0..networks {
        let [.., high, low] = network.to_be_bytes();
        let ips: Vec<String> = (0..PER_NETWORK).map(|host| address(network, 10 + host).to_string()).collect();
        for (host, ip) in (0..).zip(&ips) {
            let node = (network + host % 4) % NODES;
            let _ = writeln!(text, "[[endpoint]]\nnetwork = \"net{network}\"\nnode = \"n{node}\"");
            let _ = writeln!(text, "ips = [\"{ip}\", \"fd01:{network:x}::1:{host:x}\"]");
            if host % 2 == 1 {
                let _ = writeln!(text, "mac = \"06:00:00:{high:02x}:{low:02x}:{host:02x}\"");
            }
        }
        text += &service(network, 0, 4, &ips);
    }
    text
}

/// The lab's cluster, and as many empty networks more.
pub(super) fn with_networks(lab: &Lab, networks: u32) -> String {
    let mut text = lab.cluster.to_toml();
    for network in 0..networks {
        let (vni, subnet) = (1000 + network, address(network, 0));
        let _ = writeln!(text, "[[network]]\nname = \"net{network}\"\nvni = {vni}");
        let _ = writeln!(text, "subnets = [\"{subnet}/24\", \"fd01:{network:x}::/64\"]");
    }
    text
}

/// A service of one of those networks.
pub(super) fn service(network: u32, number: u32, ports: u16, backends: &[String]) -> String {
    let (vip, ports): (_, Vec<_>) =
        (address(network, 100 + number), (1..=ports).map(|port| port.to_string()).collect());
    format!(
        "[[service]]\nnetwork = \"net{network}\"\nname = \"s{number}\"\nvip = [\"{vip}\"]\nports = {ports:?}\nendpoints = {backends:?}\n"
    )
}

fn address(network: u32, host: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 100, 0, 0).to_bits() + (network << 8) + host)
}

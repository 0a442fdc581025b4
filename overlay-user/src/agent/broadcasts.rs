//! Decides which published UDP ports get the LAN's broadcasts, as they do from `docker-proxy`.
//!
//! DNAT applies only to the host's own addresses, and the kernel forwards no broadcast. A broadcast therefore reaches the socket
//! that reserves the port, and a proxy relays it from there.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddrV4},
    time::Duration,
};

use overlay_host::proxy::Capacity;
use overlay_model::{
    cluster::{Cluster, Protocol},
    problem::{ExtendedCode, Finding},
};

use super::{
    endpoints::Bindings,
    proxies::{WatchedCapacity, needs_client_address},
};

/// How long a refused broadcast is reported.
const REFUSAL_TIME: Duration = Duration::from_mins(5);

/// Where the broadcasts for a port go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) to: SocketAddrV4,
    /// Whether the broadcasts are only counted.
    is_refused: bool,
}

/// A port that has no proxy, so that its broadcasts are lost without being counted.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Unrelayed {
    pub(super) port: u16,
    pub(super) why: String,
}

/// The flows of all proxies for broadcasts.
#[derive(Default)]
pub(super) struct Broadcasts(WatchedCapacity);

impl Broadcasts {
    pub(super) fn capacity_for(&self, target: Target) -> Capacity {
        if target.is_refused { self.0.capacity.closed() } else { self.0.capacity.clone() }
    }

    /// The note if a port has no proxy, or if a proxy has lately refused a broadcast.
    pub(super) fn check(&mut self, unrelayed: Option<Unrelayed>) -> Option<Finding> {
        let refusal = self.0.has_refused(REFUSAL_TIME).then(|| {
            "this host has not relayed a broadcast for a published UDP port: a policy protects the container, an earlier version has created its network, or the host has too many senders".to_owned()
        });
        let message = unrelayed.map(|Unrelayed { port, why }| {
            format!("this host cannot relay the broadcasts for the published port {port}/udp: {why}")
        });
        Some(Finding::new(ExtendedCode::BroadcastNotForwarded, message.or(refusal)?))
    }
}

/// The UDP ports at all addresses, in the networks that stand in for Docker's bridge.
///
/// A relayed broadcast comes from the host, and bypasses the chain `FORWARD`. So a container that a policy protects gets none. Nor does
/// a network of an earlier version, which is not among `new_networks`, because its firewall rules were written without the proxy in mind.
/// Podman binds its containers' ports itself, and its own bridge relays no broadcast either.
pub(super) fn targets(
    cluster: &Cluster,
    bindings: &Bindings,
    new_networks: &BTreeSet<String>,
) -> BTreeMap<u16, Target> {
    let mut targets = BTreeMap::new();
    for (id, binding) in bindings.iter().filter(|(id, _)| !bindings.is_attachment(id)) {
        let ports =
            binding.ports.iter().filter(|port| port.protocol == Protocol::Udp && port.address.is_none());
        let is_like_bridge = || cluster.networks.get(id.network()).is_some_and(|network| network.publish);
        if ports.clone().next().is_some()
            && is_like_bridge()
            && let Some(endpoint) = cluster.endpoints.get(id)
            && let Some(&IpAddr::V4(ip)) = endpoint.ips.iter().find(|ip| ip.is_ipv4())
        {
            let is_refused = !new_networks.contains(id.network()) || needs_client_address(cluster, endpoint);
            targets.extend(
                ports.map(|port| (port.port, Target { to: SocketAddrV4::new(ip, port.target), is_refused })),
            );
        }
    }
    targets
}

#[cfg(test)]
mod tests {
    use overlay_model::cluster::{
        EndpointPort,
        policy::{Policy, STARTING_LABEL, Selector},
    };

    use super::*;
    use crate::agent::{endpoints::Binding, fixture};

    #[test]
    fn only_a_udp_port_at_all_addresses_of_a_new_network_with_publish_gets_broadcasts() {
        let dir = tempfile::tempdir().expect("a directory");
        let port = |protocol, address, port| EndpointPort { protocol, address, port, target: 514 };
        let ports = vec![
            port(Protocol::Udp, None, 1),
            port(Protocol::Tcp, None, 2),
            port(Protocol::Udp, Some([10, 88, 0, 1].into()), 3),
        ];
        let saved = serde_json::json!({ "netns": "/run/netns/a", "ifname": "eth0", "host_ifname": "ovabc" });
        let mut bindings = Bindings::open(dir.path());
        let binding = Binding { ports, ..serde_json::from_value(saved).expect("a binding") };
        bindings.insert(fixture::endpoint(), binding).expect("saved");
        let mut cluster = fixture::state().cluster().expect("a cluster").clone();
        let new = BTreeSet::from(["blue".to_owned()]);
        assert_eq!(targets(&cluster, &bindings, &new), BTreeMap::new());

        cluster.networks.get_mut("blue").expect("a network").publish = true;
        let to = SocketAddrV4::new([10, 1, 0, 1].into(), 514);
        for (new_networks, is_refused) in [(&new, false), (&BTreeSet::new(), true)] {
            assert_eq!(targets(&cluster, &bindings, new_networks), [(1, Target { to, is_refused })].into());
        }

        // In a network with policies, a container gets no broadcast until its labels are known.
        cluster.policies.insert("starting:blue".into(), Policy::isolating("blue", Selector::Unidentified));
        for (labels, is_refused) in [(Vec::new(), false), (vec![STARTING_LABEL.to_owned()], true)] {
            let mut endpoint = cluster.endpoints.get(&fixture::endpoint()).expect("an endpoint").clone();
            endpoint.labels = labels;
            cluster.endpoints.insert(fixture::endpoint(), endpoint);
            assert_eq!(targets(&cluster, &bindings, &new), [(1, Target { to, is_refused })].into());
        }
    }
}

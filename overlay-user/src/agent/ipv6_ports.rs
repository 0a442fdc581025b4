//! Serves the IPv6 clients of published ports in Docker's networks without a subnet, which behave as Docker's bridges do.
//!
//! A network with a subnet or with options keeps the ports that it had in earlier versions.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    net::{IpAddr, SocketAddrV4},
    path::PathBuf,
    time::Duration,
};

use overlay_dns::Sandbox;
use overlay_host::proxy::{MAX_FLOWS, Proxy};
use overlay_model::{
    cluster::{Cluster, NodePort, Protocol},
    problem::{ExtendedCode, Finding},
};

use super::{
    dns::in_networks_without_subnet,
    endpoints::Bindings,
    proxies::{WatchedCapacity, needs_client_address},
};

/// How long a refused client is reported.
const REFUSAL_TIME: Duration = Duration::from_mins(1);

/// The container's address and port, by the host's port.
type Targets = BTreeMap<NodePort, SocketAddrV4>;

#[derive(Default)]
pub(super) struct Ipv6Ports {
    proxies: BTreeMap<NodePort, (SocketAddrV4, Proxy)>,
    flows: WatchedCapacity,
}

impl Ipv6Ports {
    pub(super) async fn sync(&mut self, desired: Targets) {
        let stale: Vec<_> =
            self.proxies.extract_if(.., |at, (target, _)| desired.get(at) != Some(target)).collect();
        for (_, (_, proxy)) in stale {
            proxy.close().await;
        }
        for (at, target) in desired {
            // The host may lack IPv6, or have a server on the port. `status` notes a port without a proxy.
            if let Entry::Vacant(free) = self.proxies.entry(at)
                && let Ok(proxy) = Proxy::open(at, target, self.flows.capacity.clone())
            {
                free.insert((target, proxy));
            }
        }
    }

    /// The problem if the proxies have lately refused a client.
    pub(super) fn check_capacity(&mut self) -> Option<Finding> {
        let message = format!(
            "published ports refuse IPv6 clients: this host already relays {MAX_FLOWS} of their connections"
        );
        self.flows.has_refused(REFUSAL_TIME).then(|| Finding::new(ExtendedCode::ProxyFull, message))
    }

    pub(super) fn serves(&self, protocol: Protocol, port: u16) -> bool {
        self.proxies.contains_key(&NodePort { port, protocol })
    }
}

/// The ports at all addresses whose containers have only IPv4.
pub(super) fn targets(
    cluster: &Cluster,
    bindings: &Bindings,
    sandboxes: &BTreeMap<PathBuf, Sandbox>,
) -> Targets {
    let mut targets = Targets::new();
    for id in in_networks_without_subnet(sandboxes) {
        let Some((endpoint, binding)) = cluster.endpoints.get(&id).zip(bindings.get(&id)) else { continue };
        let [IpAddr::V4(ip)] = endpoint.ips[..] else { continue };
        if !binding.ports.is_empty() && !needs_client_address(cluster, endpoint) {
            targets.extend(binding.ports.iter().filter(|port| port.address.is_none()).map(|port| {
                (NodePort { port: port.port, protocol: port.protocol }, SocketAddrV4::new(ip, port.target))
            }));
        }
    }
    targets
}

//! Lets the containers in a network with `publish` receive packets of Ethernet's MTU from their host, as on Docker's bridge.
//!
//! The network's MTU leaves room for VXLAN, so the host would refuse such a packet if it has DF or uses IPv6. But the packet
//! reaches a local container without a tunnel. It needs only a route with the larger MTU, and that MTU on the port of the host's
//! interface, because a veth drops what exceeds the MTU of its peer.

use ipnet::IpNet;
use overlay_host::netlink::host_routes::HostRoute;
use overlay_model::{cluster::Network, tables::state::State};

use super::{edge::HostNetwork, endpoints::Endpoints, host_routes::interface};

/// The MTU of Docker's bridges.
const BRIDGE_MTU: u16 = 1500;

/// The MTU for the port of the host's interface in a network that has this MTU.
pub(super) fn host_port_mtu(network: &Network, mtu: u16) -> u16 {
    if network.publish { mtu.max(BRIDGE_MTU) } else { mtu }
}

/// The routes to the local containers, each with its MTU.
pub(super) fn routes(state: &State, endpoints: &Endpoints, host: &dyn HostNetwork) -> Vec<(HostRoute, u16)> {
    let (Some(cluster), bindings) = (state.cluster(), endpoints.bindings()) else { return Vec::new() };
    let networks = bindings.of_host().filter_map(|(id, _)| {
        let mtu = endpoints.larger_port_mtu(id)?;
        Some((id.network(), interface(id.network(), bindings, host)?, mtu))
    });
    let routes = networks.flat_map(|(network, device, mtu)| {
        let local =
            bindings.iter().filter(move |(id, binding)| id.network() == network && !binding.is_host());
        let ips = local.filter_map(|(id, _)| cluster.endpoints.get(id)).flat_map(|endpoint| &endpoint.ips);
        ips.map(move |ip| (HostRoute::on_link(IpNet::from(*ip), device), mtu))
    });
    routes.collect()
}

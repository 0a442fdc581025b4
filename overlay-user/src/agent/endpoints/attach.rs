//! Attaches a container to an endpoint in three steps: reserve the endpoint, create the devices, install the port.
//!
//! Only the first and the last step need the agent's lock, so the kernel can create several device pairs at once.

use ipnet::IpNet;
use overlay_api::{
    server::{ApiError, ApiResult},
    types::EndpointAdd,
};
use overlay_host::{
    netlink::veth::{self, Created, DefaultRoute, HOST_PREFIX, Pair, Routing, VethSpec},
    netns::OWN,
};
use overlay_model::{
    cluster::{Cluster, Endpoint, EndpointId, Network},
    datapath::Datapath,
    problem::ProblemCode,
    tables::{
        event::{Event, PortPeer},
        state::State,
    },
};
use overlay_util::words::quoted;

use super::{Binding, Endpoints, Mtus, container_kind, host};
use crate::agent::{health::Health, reconciler::Reconciler};

impl Endpoints {
    /// Checks a request and reserves the endpoint until `end_attach`. Returns the devices to create.
    pub(in crate::agent) fn begin_attach(
        &mut self,
        id: &EndpointId,
        add: &EndpointAdd,
        state: &State,
        health: &Health,
    ) -> ApiResult<VethSpec> {
        if state.bound(id).is_some() {
            let netns = self.bindings.get(id).map(|binding| binding.netns.display().to_string());
            return Err(ApiError::conflict(format!(
                "endpoint {id} is bound to {}; delete it first: overlay endpoint delete {id}",
                netns.as_deref().filter(|netns| !netns.is_empty()).unwrap_or("a container")
            )));
        }
        let lost = || ApiError::conflict("another node has claimed the address at the same time; try again");
        let cluster = state.cluster().ok_or_else(lost)?;
        let endpoint = cluster.endpoints.get(id).ok_or_else(lost)?;
        let (Some(network), Some(mtu)) =
            (cluster.networks.get(endpoint.network.as_str()), state.mtu(&endpoint.network))
        else {
            return Err(ApiError::unavailable("the underlay is not known yet; see `overlay status`"));
        };
        let can_encrypt = state.underlay().is_some_and(|underlay| underlay.wireguard.active.is_some());
        if network.encrypted && !can_encrypt {
            let reason = health
                .problem(ProblemCode::Wireguard)
                .map_or("see `overlay status`", |problem| &problem.message);
            return Err(ApiError::conflict(format!(
                "network {} is encrypted: {reason}",
                quoted(&network.name)
            )));
        }

        if !self.attaching.insert(id.clone()) {
            return Err(ApiError::conflict(format!(
                "endpoint {id} is being bound to a container; choose another"
            )));
        }
        Ok(self.spec(cluster, endpoint, network, mtu, add))
    }

    /// Ends the reservation, whether or not the devices were created.
    pub(in crate::agent) fn end_attach(&mut self, id: &EndpointId) {
        self.attaching.remove(id);
    }

    /// Saves the binding of a new device pair and installs its port. On an error the caller must `remove` it.
    pub(in crate::agent) fn install(
        &mut self,
        id: &EndpointId,
        add: &EndpointAdd,
        spec: VethSpec,
        created: Created,
        state: &mut State,
        reconciler: &mut Reconciler<impl Datapath + ?Sized>,
    ) -> ApiResult<()> {
        let netns = if add.host { OWN } else { &add.netns };
        let binding = Binding {
            netns: netns.into(),
            ifname: spec.container_name,
            host_ifname: spec.host_name,
            ports: Vec::new(),
            attachment: add.attachment.clone(),
            origin: super::Origin::of(id, created.host_ifindex, state),
            published_only: add.host && host::is_published_only(id, state),
        };
        let behind = if binding.is_host() {
            PortPeer::Host { end: Some(created.container_ifindex) }
        } else {
            container_kind(Some(spec.pair))
        };
        self.bindings.insert(id.clone(), binding).map_err(|error| {
            ApiError::failed(format!("cannot save the endpoint in the state directory: {error}"))
        })?;
        let _checked_by_caller = reconciler
            .apply(state, Event::PortUp { id: id.clone(), ifindex: created.host_ifindex, peer: behind });
        self.mtus.insert(id.clone(), Mtus { interface: spec.mtu, port: spec.mtu });
        tracing::info!(endpoint = %id, netns, "bound");
        Ok(())
    }

    /// The desired configuration of a host endpoint's devices. `None` for a container's endpoint.
    pub(super) fn host_spec(&self, id: &EndpointId, state: &State) -> Option<VethSpec> {
        let (cluster, binding) =
            (state.cluster()?, self.bindings.get(id).filter(|binding| binding.is_host())?);
        let add = EndpointAdd { host: true, ifname: binding.ifname.clone(), ..EndpointAdd::default() };
        let (endpoint, network) = (cluster.endpoints.get(id)?, cluster.networks.get(id.network())?);
        Some(self.spec(cluster, endpoint, network, state.mtu(&network.name)?, &add))
    }

    fn spec(
        &self,
        cluster: &Cluster,
        endpoint: &Endpoint,
        network: &Network,
        mtu: u16,
        add: &EndpointAdd,
    ) -> VethSpec {
        let id = &endpoint.id();
        // The kernel adds a route for each address's subnet. A host also needs routes to the other subnets.
        let needs_route = |subnet: &&IpNet| {
            (add.host || endpoint.ips.is_empty()) && !endpoint.ips.iter().any(|ip| subnet.contains(ip))
        };
        let ifname = if add.host && add.ifname.is_empty() {
            format!("{HOST_PREFIX}-{}", network.vni)
        } else {
            add.ifname.clone()
        };
        let (ips, subnets) = if add.host && network.endpoint_routes {
            (endpoint.ips.iter().copied().map(IpNet::from).collect(), Vec::new())
        } else {
            (
                endpoint.addresses_with_prefix(network),
                network.subnets.iter().filter(needs_route).copied().collect(),
            )
        };
        VethSpec {
            // Netkit delivers into another namespace, so the host uses a veth.
            pair: if add.host { Pair::Veth } else { self.pair },
            host_name: veth::host_ifname(id),
            host_mac: veth::host_mac(id),
            container_name: ifname,
            mac: endpoint.mac,
            ips,
            routing: (!add.host).then(|| routing(cluster, network, add)),
            subnets,
            mtu,
            hand_over: add.hand_over,
        }
    }
}

/// The routes of a container in a network.
fn routing(cluster: &Cluster, network: &Network, add: &EndpointAdd) -> Routing {
    let routed = cluster.routes.iter().filter_map(|route| cluster.networks.get(route.other(&network.name)?));
    let default_route = if network.egress { DefaultRoute::Egress } else { DefaultRoute::Internal };
    Routing {
        gateways: if network.gateway_mac().is_some() { network.gateways.clone() } else { Vec::new() },
        routed: routed.flat_map(|other| other.subnets.iter().copied()).collect(),
        default_route: (!add.no_default_route).then_some(default_route),
        multicast: network.multicast,
    }
}

//! Creating, joining and deleting endpoints.

use std::net::IpAddr;

use ipnet::IpNet;
use overlay_api::types::{EndpointAdd, EndpointInfo, EndpointResolver};
use overlay_common::hash::fnv1a;
use overlay_model::names::Named as _;
use overlay_util::words::quoted;

use super::{
    super::{
        agent::{AgentApi, AgentError},
        requests::INTERFACE_PREFIX,
        store::{Endpoint, Network, PendingDelete},
        wire::{
            CreateEndpoint, Created, EndpointRequest, Interface, InterfaceName, Join, Joined, StaticRoute,
        },
    },
    DEVICE_PREFIX, Driver, DriverError, DriverResult, Scope, driver_error,
};

/// Name prefix of interfaces in a container.
const PREFIX: &str = "eth";

impl<A: AgentApi> Driver<A> {
    /// Creates an endpoint and the device that the engine then moves into the container.
    pub(crate) async fn create_endpoint(&self, request: CreateEndpoint) -> DriverResult<Created> {
        let has_mac = !request.interface.mac_address.is_empty();
        let known = self.read(|content| content.endpoints.get(&request.endpoint_id).cloned());
        let endpoint = match known {
            Some(known) => known,
            None => self.new_endpoint(&request).await?,
        };
        let mac_address = if has_mac { String::new() } else { endpoint.mac };
        Ok(Created { interface: Interface { mac_address, ..Interface::default() } })
    }

    async fn new_endpoint(&self, request: &CreateEndpoint) -> DriverResult<Endpoint> {
        let known = self.read(|content| content.networks.get(&request.network_id).cloned());
        let network = known.ok_or_else(|| {
            let shown = quoted(&request.network_id);
            DriverError::Refused(format!(
                "network {shown} is not known on this host; remove it and create it again"
            ))
        })?;
        self.prepare_gateway_bridge(&network).await;
        let interface = &request.interface;
        let ips = [&interface.address, &interface.address_ipv6].into_iter().filter(|ip| !ip.is_empty());
        let ips: Vec<String> = ips.cloned().collect();
        let add = EndpointAdd {
            network: network.create.name.clone(),
            ifname: device(&request.endpoint_id),
            ips: ips.iter().filter(|ip| !network.is_node_local(ip)).cloned().collect(),
            mac: Some(interface.mac_address.clone()).filter(|mac| !mac.is_empty()),
            allowed_ips: network.node_local(&ips),
            hand_over: true,
            ..EndpointAdd::default()
        };
        self.guard(&request.network_id, &network, &add).await?;
        // An endpoint awaiting deletion may still have this address.
        let _no_deletes = self.finish_deletes(&add.network).await;
        let created = match self.add(&network, &add).await {
            Ok(created) => created,
            Err(error) => return Err(self.explain(error, &add).await),
        };
        let endpoint = Endpoint {
            network: request.network_id.clone(),
            id: created.id,
            ips,
            mac: created.mac,
            device: add.ifname,
        };
        let saved = self.update(|content| {
            // Drop earlier records with the same cluster ID.
            content.endpoints.retain(|_, other| other.id != endpoint.id);
            content
                .pending_deletes
                .retain(|pending| *pending != PendingDelete::Endpoint(endpoint.id.clone()));
            content.endpoints.insert(request.endpoint_id.clone(), endpoint.clone());
        });
        if let Err(error) = saved {
            // An unrecorded endpoint would never be deleted.
            if let Err(error) = self.agent.delete_endpoint(&endpoint.id).await {
                tracing::warn!(endpoint = endpoint.id, %error, "cannot delete the endpoint");
            }
            return Err(error);
        }
        self.snapshot.expect_container(&request.endpoint_id);
        Ok(endpoint)
    }

    /// Adds the likely cause to an IPv6 address conflict.
    async fn explain(&self, error: DriverError, add: &EndpointAdd) -> DriverError {
        let mut ips = add.ips.iter().filter_map(|ip| Some(ip.parse::<IpNet>().ok()?.addr()));
        if self.scope == Scope::Swarm
            && matches!(error, DriverError::Refused(_))
            && let Some(ip) = ips.find(IpAddr::is_ipv6)
            && let Ok(endpoints) = self.agent.endpoints().await
            && endpoints.iter().any(|other| other.network == add.network && other.has_address(ip))
        {
            return DriverError::Refused(format!(
                "{error}: each swarm host allocates IPv6 addresses on its own, and Docker's default IPAM picks the same ones; \
                 create the network with --ipam-driver and the name of this plugin"
            ));
        }
        error
    }

    /// Creates an endpoint through the agent. Recreates its network if that is gone, and replaces a stale endpoint that
    /// has its address.
    pub(super) async fn add(&self, network: &Network, add: &EndpointAdd) -> DriverResult<EndpointInfo> {
        let why = match self.agent.add_endpoint(add).await {
            Ok(created) => return Ok(created),
            Err(AgentError::Missing(why) | AgentError::Refused(why)) => why,
            Err(AgentError::Unavailable(why)) => return Err(DriverError::Unavailable(why)),
        };
        let mac = self.substitute_mac(add).await?;
        let add = &EndpointAdd { mac: mac.clone().or_else(|| add.mac.clone()), ..add.clone() };
        if self.restore(network).await? {
            tracing::info!(network = add.network, "the network was created again");
        } else if !self.delete_stale(add).await? && mac.is_none() && self.scope == Scope::Cluster {
            return Err(DriverError::Refused(why));
        }
        let allocated = self.scope == Scope::Swarm;
        if allocated {
            self.wait_for_release(add).await?;
        }
        self.agent.add_endpoint(&EndpointAdd { allocated, ..add.clone() }).await.map_err(driver_error)
    }

    /// Like `join`. In some networks, our DNS server also takes the place of Docker's resolver.
    pub(crate) async fn join_sandbox(&self, request: Join) -> DriverResult<Joined> {
        let joined = self.join(&request.endpoint)?;
        let served = self.read(|content| {
            let id = &request.endpoint.endpoint_id;
            let found = (content.endpoints.get(id)?.id.clone(), content.network_of(id)?.adds_names);
            content.has_our_resolver(id).then_some(found)
        });
        let Some((id, only_adds)) = served else { return Ok(joined) };
        if only_adds {
            self.add_bridged_ports(&id, &request.options.ports).await;
        }
        match self.agent.serve_resolver(&id, &EndpointResolver::new(request.sandbox_key, only_adds)).await {
            // Such a container has Docker's names, and `status` reports the server.
            Err(error) if only_adds => {
                tracing::warn!(endpoint = id, %error, "the names of other hosts do not resolve");
            }
            result => result.map_err(driver_error)?,
        }
        Ok(joined)
    }

    /// Returns the container's device, gateways and routes.
    pub(crate) fn join(&self, request: &EndpointRequest) -> DriverResult<Joined> {
        let found = self.read(|content| {
            let endpoint = content.endpoints.get(&request.endpoint_id)?.clone();
            let network = content.networks.get(&endpoint.network).cloned();
            Some((endpoint, network))
        });
        let (endpoint, network) = found.ok_or_else(|| {
            DriverError::Refused(format!(
                "endpoint {} is not known on this host; start the container again",
                quoted(&request.endpoint_id)
            ))
        })?;
        let gateway = |is_v6| network.as_ref().and_then(|network| gateway(network, &endpoint, is_v6));
        let prefix = network.as_ref().and_then(|network| network.honoured.get(INTERFACE_PREFIX).cloned());
        Ok(Joined {
            static_routes: network.as_ref().map_or_default(|network| routes(network, &endpoint)),
            gateway: gateway(false).unwrap_or_default(),
            gateway_ipv6: gateway(true).unwrap_or_default(),
            interface_name: InterfaceName {
                src_name: endpoint.device,
                dst_prefix: prefix.unwrap_or_else(|| PREFIX.to_owned()),
            },
            disable_gateway_service: network.is_some_and(|network| network.internal),
        })
    }

    /// Deletes an endpoint, now or as soon as the agent is available.
    pub(crate) async fn delete_endpoint(&self, request: EndpointRequest) -> DriverResult<()> {
        let known = self.read(|content| content.endpoints.get(&request.endpoint_id).cloned());
        let Some(endpoint) = known else { return Ok(()) };
        self.schedule_delete(PendingDelete::Endpoint(endpoint.id), |content| {
            content.endpoints.remove(&request.endpoint_id);
        })?;
        self.delete_pending().await;
        Ok(())
    }
}

/// The subnet of the network that has the endpoint's address of a family.
fn own_subnet(network: &Network, endpoint: &Endpoint, is_v6: bool) -> Option<IpNet> {
    endpoint.ips.iter().filter(|ip| ip.contains(':') == is_v6).find_map(|ip| network.subnet_of(ip))
}

/// The gateway of an egress network in the endpoint's subnet of a family.
fn gateway(network: &Network, endpoint: &Endpoint, is_v6: bool) -> Option<String> {
    let subnet = own_subnet(network, endpoint, is_v6).filter(|_| network.create.egress)?;
    let is_on_link = |gateway: &&String| gateway.parse().is_ok_and(|ip: IpAddr| subnet.contains(&ip));
    network.create.gateways.iter().find(is_on_link).cloned()
}

/// On-link routes to the network's other subnets, which share its broadcast domain.
fn routes(network: &Network, endpoint: &Endpoint) -> Vec<StaticRoute> {
    let is_other = |subnet: &IpNet| {
        own_subnet(network, endpoint, subnet.addr().is_ipv6()).is_some_and(|own| own != *subnet)
    };
    network.subnets().filter(is_other).map(StaticRoute::on_link).collect()
}

/// The stable name of the container's device until the engine renames it.
fn device(endpoint_id: &str) -> String {
    // Eleven of the sixteen digits, so that the name fits in `IFNAMSIZ`.
    format!("{DEVICE_PREFIX}{:011x}", fnv1a(endpoint_id.bytes()) >> 20)
}

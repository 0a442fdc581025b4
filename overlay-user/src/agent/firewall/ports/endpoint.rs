//! Allocates the host ports of a single container, as with `docker run -p`.

use overlay_api::{
    server::{ApiError, ApiResult},
    types::{PortPublish, PortsPublish},
};
use overlay_model::{
    cluster::{Cluster, Destination, Endpoint, EndpointId, EndpointPort, Network, NodeFrontend},
    tables::state::State,
};
use overlay_util::words::quoted;

use super::{Conflict, HostPorts, explain, request::PortRequest, table::overlap};
use crate::agent::endpoints::Bindings;

/// A validated request for the ports of one endpoint.
pub(in crate::agent) struct EndpointRequest {
    id: EndpointId,
    ports: Vec<PortRequest>,
}

/// An endpoint that is bound on this node, and its network.
pub(in crate::agent) fn local_endpoint<'a>(
    id: &EndpointId,
    cluster: &'a Cluster,
    bindings: &Bindings,
) -> Option<(&'a Endpoint, &'a Network)> {
    bindings.get(id)?;
    Some((cluster.endpoints.get(id)?, cluster.networks.get(id.network())?))
}

/// Validates a request for an endpoint's ports.
pub(in crate::agent) fn parse_request(
    id: &EndpointId,
    ports: &[PortPublish],
    state: &State,
    bindings: &Bindings,
) -> ApiResult<EndpointRequest> {
    let cluster = state.cluster().ok_or_else(|| unbound(id))?;
    let (endpoint, network) = local_endpoint(id, cluster, bindings).ok_or_else(|| unbound(id))?;
    if !(cluster.has_hosts(network) || ports.is_empty()) {
        return Err(ApiError::conflict(format!(
            "this host cannot forward ports into network {}; give it --publish, --egress or --host with `overlay network update`",
            quoted(&network.name)
        )));
    }
    PortsPublish::check_count(ports).map_err(ApiError::invalid)?;
    let ports: Vec<_> = ports.iter().map(PortRequest::parse).collect::<ApiResult<_>>()?;
    // As with the `portmap` plugin, a runtime's container starts with such a port. `status` names it.
    if !bindings.is_attachment(id) {
        ports.iter().try_for_each(|port| port.check_address(&endpoint.ips))?;
    }
    Ok(EndpointRequest { id: id.clone(), ports })
}

fn unbound(id: &EndpointId) -> ApiError {
    ApiError::not_found(format!("no container is bound to endpoint {id} on this node"))
}

impl HostPorts {
    /// Releases the endpoint's ports, then acquires a free port for each one in the request.
    pub(in crate::agent) fn allocate(
        &mut self,
        request: &EndpointRequest,
        state: &State,
        bindings: &Bindings,
    ) -> ApiResult<Vec<EndpointPort>> {
        self.table.release(&request.id);
        let mut chosen: Vec<(EndpointPort, NodeFrontend)> = Vec::new();
        for port in &request.ports {
            let one = self.allocate_one(request, port, &chosen, state, bindings)?;
            chosen.push(one);
        }
        Ok(chosen.into_iter().map(|(port, _)| port).collect())
    }

    fn allocate_one(
        &mut self,
        endpoint: &EndpointRequest,
        request: &PortRequest,
        chosen: &[(EndpointPort, NodeFrontend)],
        state: &State,
        bindings: &Bindings,
    ) -> ApiResult<(EndpointPort, NodeFrontend)> {
        let mut error = None;
        for port in request.ports() {
            let is_attachment = bindings.is_attachment(&endpoint.id);
            let candidate = state
                .cluster()
                .and_then(|cluster| cluster.host_port_frontend(&endpoint.id, port, is_attachment));
            let candidate = candidate.ok_or_else(|| unbound(&endpoint.id))?;
            let at = candidate.at;
            if chosen.iter().any(|(_, other)| overlap(other, &candidate)) {
                error.get_or_insert_with(|| {
                    format!("port {at} of this host is requested twice; choose another")
                });
                continue;
            }
            let Err(conflict) = self.acquire(&candidate, bindings) else { return Ok((port, candidate)) };
            if let Conflict::Forwarded(Destination::Endpoint(other)) = &conflict
                && bindings.is_one_container(&endpoint.id, other)
                && bindings.get(other).is_some_and(|binding| binding.ports.contains(&port))
            {
                return Ok((port, candidate));
            }
            // Explain only the first conflict, because finding the process is slow.
            error.get_or_insert_with(|| explain(at, &conflict, state).to_string());
            if matches!(conflict, Conflict::Bind(..)) {
                break;
            }
        }
        let range = if request.is_range() { "; no other port of the range is free" } else { "" };
        Err(ApiError::conflict(error.unwrap_or_default() + range))
    }
}

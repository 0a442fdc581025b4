//! Parses a service from an API request.

use std::{collections::BTreeMap, net::IpAddr};

use overlay_api::{
    server::{ApiError, ApiResult},
    types::{PortInfo, ServiceCreate, ServicePut, ServiceUpdate},
};
use overlay_model::{
    cluster::{
        BackendIdentity, Cluster, EndpointId, NamedEdit, Service, ServiceEdit, ServiceId, ServicePort,
        policy::Selector,
    },
    names,
};
use overlay_util::words::quoted;

use super::check_label;

/// The ID of a new service.
pub(crate) fn service_id(create: &ServiceCreate) -> ApiResult<ServiceId> {
    check_label("NAME", &create.name)?;
    ServiceId::new(&create.network, &create.name).map_err(|error| ApiError::invalid(error.to_string()))
}

/// Parses `NETWORK.NAME`.
pub(crate) fn parse_service_id(id: &str) -> ApiResult<ServiceId> {
    id.parse().map_err(|_| {
        ApiError::invalid(format!("{} is not a service ID; write it like NETWORK.NAME", quoted(id)))
    })
}

/// Parses a new service.
pub(crate) fn new_service(cluster: &Cluster, create: ServiceCreate) -> ApiResult<Service> {
    let ServiceCreate { network, vips, ports, endpoints, label, selectors, managed, .. } = create;
    let identities = named_backends(cluster, &network, &endpoints);
    let listed = service(cluster, &network, &ServicePut { rev: 0, vips, ports, endpoints, label })?;
    Ok(Service { selectors: parse_selectors(&selectors)?, managed, identities, ..listed })
}

/// The update that gives an existing service the settings of a new one. Without VIPs in the request, it keeps its own.
pub(crate) fn replacement(create: ServiceCreate) -> ServiceUpdate {
    let ServiceCreate { vips, ports, endpoints, label, selectors, network: _, name: _, managed: _ } = create;
    ServiceUpdate {
        vips: (!vips.is_empty()).then_some(vips),
        ports: Some(ports),
        endpoints: Some(endpoints),
        label: Some(label.unwrap_or_default()),
        selectors: Some(selectors),
        ..ServiceUpdate::default()
    }
}

fn parse_selectors(texts: &[String]) -> ApiResult<Vec<Selector>> {
    let parse = |text: &String| {
        Selector::parse_backends(text).map_err(|message| ApiError::invalid(format!("--select: {message}")))
    };
    texts.iter().map(parse).collect()
}

/// Parses a service, and resolves its backends in `network`.
pub(crate) fn service(cluster: &Cluster, network: &str, put: &ServicePut) -> ApiResult<Service> {
    if let Some(label) = &put.label {
        check_label("--label", label)?;
    }
    Ok(Service {
        vips: put.vips.iter().map(|text| vip(text)).collect::<ApiResult<_>>()?,
        ports: put.ports.iter().map(port).collect::<ApiResult<_>>()?,
        endpoints: put
            .endpoints
            .iter()
            .map(|text| backend(cluster, network, text))
            .collect::<ApiResult<_>>()?,
        label: put.label.clone(),
        ..Service::default()
    })
}

/// Parses a change to a service, and resolves the backends that it names.
pub(crate) fn service_edit(
    cluster: &Cluster,
    id: &ServiceId,
    update: &ServiceUpdate,
) -> ApiResult<NamedEdit> {
    let network = id.network();
    if update.network.as_ref().is_some_and(|other| other != network) {
        return Err(ApiError::conflict(format!(
            "--network: service {id} cannot leave the network of its VIPs; add a service to the other network"
        )));
    }
    if let Some(label) = update.label.as_ref().filter(|label| !label.is_empty()) {
        check_label("--label", label)?;
    }
    parse_selectors(update.selectors.as_deref().unwrap_or_default())?;
    let ports = |ports: &[PortInfo]| ports.iter().map(port).collect::<ApiResult<Vec<_>>>();
    let backends = |texts: &[String]| {
        texts.iter().map(|text| backend(cluster, network, text)).collect::<ApiResult<Vec<_>>>()
    };
    // A backend may be listed by any of its addresses. The ID of a deleted one still has its IPv4 address.
    let addresses = |text: &String| {
        let by_id = || text.parse::<EndpointId>().ok()?.mac().ipv4().map(IpAddr::from);
        let ip = backend(cluster, network, text).ok().or_else(by_id);
        let endpoint = ip.and_then(|ip| cluster.endpoint_at(network, ip));
        (
            text.clone(),
            endpoint.map_or_else(|| ip.into_iter().collect(), |(_, endpoint)| endpoint.ips.clone()),
        )
    };
    let edit = ServiceEdit {
        vips: update.vips.as_ref().map(|texts| texts.iter().map(|text| vip(text)).collect()).transpose()?,
        ports: update.ports.as_deref().map(ports).transpose()?,
        remove_ports: ports(&update.remove_ports)?,
        add_ports: ports(&update.add_ports)?,
        endpoints: update.endpoints.as_deref().map(backends).transpose()?,
        remove_endpoints: update.remove_endpoints.iter().map(addresses).collect(),
        add_endpoints: backends(&update.add_endpoints)?,
        label: update.label.clone(),
        selectors: update.selectors.clone(),
    };
    let given = update.endpoints.iter().flatten().chain(&update.add_endpoints);
    Ok(NamedEdit::new(edit, named_backends(cluster, network, given)))
}

/// The backends that are given by name, by their current addresses.
fn named_backends<'t>(
    cluster: &Cluster,
    network: &str,
    texts: impl IntoIterator<Item = &'t String>,
) -> BTreeMap<IpAddr, BackendIdentity> {
    let named = |text: &String| {
        let ip = backend(cluster, network, text).ok()?;
        Some((ip, BackendIdentity::following(cluster.endpoint_at(network, ip)?.1, text)?))
    };
    texts.into_iter().filter_map(named).collect()
}

fn vip(text: &str) -> ApiResult<IpAddr> {
    text.parse().map_err(|_| {
        ApiError::invalid(format!("--ip: {} is not an IP address; write it like 10.1.0.100", quoted(text)))
    })
}

fn port(port: &PortInfo) -> ApiResult<ServicePort> {
    let protocol = port.protocol.parse();
    let protocol = protocol.map_err(|error| ApiError::invalid(format!("--port: {error}")))?;
    Ok(ServicePort { protocol, port: port.port, target: port.target })
}

/// Resolves a backend by any of its names. One that is given by address need not exist yet.
fn backend(cluster: &Cluster, network: &str, text: &str) -> ApiResult<IpAddr> {
    if let Ok(ip) = text.parse::<IpAddr>() {
        let checked = cluster.networks.get(network).map_or(Ok(()), |network| network.check_address(ip));
        return checked.map(|()| ip).map_err(|message| ApiError::invalid(format!("--endpoint: {message}")));
    }
    let found = names::resolve(cluster.endpoints_of(network).map(|(_, endpoint)| endpoint), text);
    let found: Vec<IpAddr> = found.all.iter().filter_map(|endpoint| endpoint.ips.first().copied()).collect();
    match found.as_slice() {
        [ip] => Ok(*ip),
        [] => Err(ApiError::not_found(format!(
            "--endpoint: network {} has no endpoint {}; see `overlay endpoint list`",
            quoted(network),
            quoted(text)
        ))),
        _ => Err(ApiError::conflict(format!(
            "--endpoint: more than one endpoint is named {}; specify the endpoint by its ID",
            quoted(text)
        ))),
    }
}

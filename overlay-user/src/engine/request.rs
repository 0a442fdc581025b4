//! Parses and validates API requests, the same way for every engine.

mod service;

use std::net::IpAddr;

use ipnet::IpNet;
use overlay_api::{
    server::{ApiError, ApiResult, EditOptions},
    types::{EndpointAdd, NetworkCreate, NetworkUpdate, PublishedCreate},
};
use overlay_common::Vni;
use overlay_model::cluster::{
    Cluster, EndpointRequest, Identity, InvalidPort, MAX_IPS, MAX_LABELS, Network, NodePort, Published,
    PublishedRange, ServicePort, check_name, error::MembershipError as EditError, network_block,
    parse_allowed_ip,
};

pub(crate) use self::service::{
    new_service, parse_service_id, replacement, service, service_edit, service_id,
};

/// Validates a new network before it goes to a store.
pub(crate) fn check_network(create: &NetworkCreate) -> ApiResult<()> {
    check_name(&create.name, false).map_err(|message| ApiError::invalid(format!("NAME: {message}")))?;
    check_has_subnets(create)?;
    let (subnets, gateways) = (subnets(create)?, gateways(create)?);
    // Apply the rules of the cluster file. If the store is to choose the VNI, any valid one will do here.
    let vni = vni(create.vni.unwrap_or(1))?;
    check_block(&network_block(&create.name, vni, &subnets, &gateways, create.mtu))?;
    if create.egress && (gateways.is_empty() || create.internal) {
        return Err(ApiError::invalid(
            "--egress needs a gateway, and an internal network has none: use --gateway without --internal",
        ));
    }
    if create.dns && gateways.is_empty() {
        return Err(ApiError::invalid(
            "--dns needs a gateway, at whose address the server is; add --gateway",
        ));
    }
    Ok(())
}

/// Checks a container's identity, and leaves out what does not fit.
pub(crate) fn identity(identity: Option<Identity>) -> ApiResult<Option<Identity>> {
    identity.map(Identity::fitted).transpose().map_err(ApiError::invalid)
}

/// The settings of a network after an update.
pub(crate) fn updated_network(network: &Network, update: NetworkUpdate) -> ApiResult<NetworkCreate> {
    let name = &network.name;
    if let Some(label) = &network.label {
        return Err(ApiError::conflict(format!(
            "network {label:?} belongs to Docker, which cannot change a network; create it again with `docker network create`"
        )));
    }
    if update.vni.is_some_and(|vni| vni != network.vni.get()) {
        return Err(ApiError::conflict(format!(
            "--vni: network {name:?} cannot change its VNI {}, which identifies its traffic on every node; create another network",
            network.vni
        )));
    }
    let gains_egress = update.egress == Some(true) && !network.egress;
    Ok(NetworkCreate {
        name: name.clone(),
        vni: Some(network.vni.get()),
        subnets: update.subnets.unwrap_or_else(|| network.subnets.iter().map(ToString::to_string).collect()),
        gateways: update
            .gateways
            .unwrap_or_else(|| network.gateways.iter().map(ToString::to_string).collect()),
        mtu: update.mtu.or(network.mtu).filter(|mtu| *mtu > 0),
        encrypted: update.encrypted.or(Some(network.encrypted)),
        routing: update.routing.unwrap_or(network.routing),
        internal: update.internal.unwrap_or(network.internal),
        host: update.host.unwrap_or(network.host),
        egress: update.egress.unwrap_or(network.egress),
        publish: network.publish,
        endpoint_routes: network.endpoint_routes,
        policy: false,
        no_multicast: !update.multicast.unwrap_or(network.multicast),
        reserves_gateway: !network.routed && !network.gateways.is_empty() && !gains_egress,
        dns: update.dns.unwrap_or(network.dns),
    })
}

/// Refuses a network without a subnet.
pub(crate) fn check_has_subnets(create: &NetworkCreate) -> ApiResult<()> {
    if create.subnets.is_empty() {
        return Err(ApiError::invalid(
            "--subnet: a network with --gateway needs a subnet; give one like 10.1.0.0/24",
        ));
    }
    Ok(())
}

/// Parses the subnets of a new network.
pub(crate) fn subnets(create: &NetworkCreate) -> ApiResult<Vec<IpNet>> {
    let parse = |text: &String| {
        text.parse::<IpNet>().map_err(|_| {
            ApiError::invalid(format!("--subnet: {text:?} is not a subnet; write it like 10.1.0.0/24"))
        })
    };
    create.subnets.iter().map(parse).collect()
}

/// Parses the gateway addresses of a new network.
pub(crate) fn gateways(create: &NetworkCreate) -> ApiResult<Vec<IpAddr>> {
    let parse = |text: &String| {
        text.parse::<IpAddr>().map_err(|_| {
            ApiError::invalid(format!("--gateway: {text:?} is not an IP address; write it like 10.1.0.254"))
        })
    };
    create.gateways.iter().map(parse).collect()
}

/// Checks the range of a VNI.
pub(crate) fn vni(number: u32) -> ApiResult<Vni> {
    Vni::new(number).map_err(|error| ApiError::invalid(format!("--vni: {error}; choose one in that range")))
}

/// Checks that the cluster file would accept a `[[network]]` block, and returns the file's error if not.
pub(crate) fn check_block(block: &str) -> ApiResult<()> {
    let file = format!("[[node]]\nname = \"h\"\nvtep = \"192.0.2.1\"\n{block}");
    Cluster::parse(&file).map(drop).map_err(|error| ApiError::invalid(error.message))
}

/// The two networks in the ID of a route.
pub(crate) fn route_networks(id: &str) -> ApiResult<[&str; 2]> {
    id.split_once('.').map(Into::into).ok_or_else(|| {
        ApiError::not_found(format!("there is no route {id:?}; a route is named NETWORK.NETWORK"))
    })
}

/// Parses the ID of a published port or range.
pub(crate) fn port_id(id: &str) -> ApiResult<PublishedRange> {
    PublishedRange::parse_node_ports(id).map_err(|error| ApiError::not_found(error.to_string()))
}

/// The ports that a request opens on every node.
pub(crate) fn port_range(create: &PublishedCreate, options: EditOptions) -> ApiResult<PublishedRange> {
    let invalid = |error: InvalidPort| ApiError::invalid(error.to_string());
    let (port, target) = (create.port, create.target.unwrap_or(create.port));
    if port == 0 || target == 0 {
        return Err(ApiError::invalid("port 0 is invalid; use a port from 1 to 65535"));
    }
    let first = ServicePort { protocol: create.protocol.parse().map_err(invalid)?, port, target };
    NodePort::of(first).map_err(invalid)?;
    let last_port = options.last_port.unwrap_or(port);
    let last_target = options.last_target.or(target.checked_add(last_port.saturating_sub(port)));
    let last_target =
        last_target.ok_or_else(|| ApiError::invalid("the targets exceed 65535; use a lower target"))?;
    PublishedRange::new(first, last_port, last_target).map_err(invalid)
}

/// Those ports with their targets. The request names its service by ID.
pub(crate) fn published(
    create: &PublishedCreate,
    options: EditOptions,
) -> ApiResult<Vec<(NodePort, Published)>> {
    let (range, service) = (port_range(create, options)?, parse_service_id(&create.service)?);
    let mesh_vni = create.mesh_vni.map(vni).transpose()?;
    let targets = range.ports().map(|port| Published {
        service: service.clone(),
        port: port.target,
        managed: create.managed,
        mesh_vni,
        foreign_subnets: create.foreign_subnets.clone(),
    });
    Ok(range.node_ports().zip(targets).collect())
}

/// Parses the endpoint that a container requests.
pub(crate) fn endpoint(add: &EndpointAdd, network: &Network) -> ApiResult<EndpointRequest> {
    if let Some(name) = &add.name {
        check_label("--name", name)?;
    }
    check_labels(&add.labels)?;
    let requested = EndpointRequest::read(network, &add.ips, add.mac.as_deref());
    let requested = requested.map_err(|error| ApiError::invalid(error.to_string()))?;
    Ok(EndpointRequest {
        // Container runtimes expect what their own IPAM gives.
        all_families: add.attachment.is_some(),
        allowed_ips: allowed_ips(&add.allowed_ips)?,
        name: add.name.clone(),
        labels: add.labels.clone(),
        host: add.host,
        identity: identity(add.identity.clone())?,
        ..requested
    })
}

/// Parses the additional source prefixes of an endpoint, and drops duplicates.
pub(crate) fn allowed_ips(texts: &[String]) -> ApiResult<Vec<IpNet>> {
    let mut prefixes = Vec::new();
    for text in texts {
        let prefix = parse_allowed_ip(text.trim())
            .map_err(|message| ApiError::invalid(format!("--allow-ip: {message}")))?;
        if !prefixes.contains(&prefix) {
            prefixes.push(prefix);
        }
        if prefixes.len() >= MAX_IPS {
            return Err(EditError::TooManyAllowedIps.into());
        }
    }
    Ok(prefixes)
}

/// Checks the labels of an endpoint.
fn check_labels(labels: &[String]) -> ApiResult<()> {
    if labels.len() > MAX_LABELS {
        return Err(ApiError::invalid(format!(
            "--label: an endpoint has at most {MAX_LABELS} labels, not {}; leave some out",
            labels.len()
        )));
    }
    labels.iter().try_for_each(|label| check_label("--label", label))
}

/// Checks a name or label. The error starts with `field`.
pub(crate) fn check_label(field: &str, text: &str) -> ApiResult<()> {
    check_name(text, true).map_err(|message| ApiError::invalid(format!("{field}: {message}")))
}

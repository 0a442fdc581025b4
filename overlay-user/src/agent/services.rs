//! Services: what a request says of one, and what the engine makes of it.

use std::net::IpAddr;

use ipnet::IpNet;

use super::registry::refusal;
use crate::{
    api::{
        server::{Answer, Refusal},
        types::{PortInfo, ServiceCreate, ServiceInfo, ServicePut},
    },
    cluster::{
        Cluster, EndpointId, Network, Service, ServiceId, ServicePort, check_name, service_block, vip_mac,
    },
    gossip::{Gossip, membership::refusal::MembershipError},
    util::words::quoted,
};

/// The service that is meant: by its identifier, or by its name where only one has it.
pub(super) fn find(services: Vec<ServiceInfo>, id: &str) -> Answer<ServiceInfo> {
    let is_named = |service: &ServiceInfo| service.name == id;
    let named = services.iter().filter(|service| is_named(service)).count();
    let mut services = services.into_iter();
    match services.find(|service| service.id == id || named == 1 && is_named(service)) {
        Some(service) => Ok(service),
        None if named > 1 => {
            Err(Refusal::conflict(format!("more than one service is named {id:?}; give the ID of one")))
        }
        None => Err(Refusal::not_found(format!("there is no service {id:?}; see `overlay service list`"))),
    }
}

/// Makes a service.
pub(super) async fn create(gossip: &Gossip, create: ServiceCreate) -> Answer<ServiceId> {
    let id = read_id(&create)?;
    let service = gossip.look_at(|cluster| read(cluster, id.network(), &asked(create))).await?;
    gossip.create_service(&id, &service).await.map_err(refusal)?;
    Ok(id)
}

/// Sets a service to what a book says that several nodes read.
pub(super) async fn put(gossip: &Gossip, id: &str, put: &ServicePut) -> Answer<ServiceId> {
    let id: ServiceId = id.parse().map_err(|_| {
        Refusal::invalid(format!("{} is no service's ID; write it like NETWORK.NAME", quoted(id)))
    })?;
    let service = gossip.look_at(|cluster| read(cluster, id.network(), put)).await?;
    gossip.put_service(&id, put.rev, service).await.map_err(refusal)?;
    Ok(id)
}

/// Deletes a service.
pub(super) async fn delete(gossip: &Gossip, id: &str) -> Answer<()> {
    let id: ServiceId = id.parse().map_err(|_| Refusal::not_found(format!("there is no service {id:?}")))?;
    gossip.delete_service(&id).await.map_err(refusal)
}

/// The block of a cluster file that declares a service as wanted, where it can be so; without a virtual address, a free
/// one of each family is proposed.
pub(super) fn block(cluster: &Cluster, create: ServiceCreate) -> Answer<String> {
    let id = read_id(&create)?;
    let mut service = read(cluster, id.network(), &asked(create))?;
    let network = cluster.networks.get(id.network());
    let network = network.ok_or_else(|| refusal(MembershipError::NoNetwork(id.network().to_owned())))?;
    if service.vips.is_empty() {
        let of_family = |is_v4| {
            let subnets = network.subnets.iter().filter(|subnet: &&IpNet| subnet.addr().is_ipv4() == is_v4);
            let network = Network { subnets: subnets.copied().collect(), ..network.clone() };
            cluster.free_address(&network)
        };
        service.vips = [true, false].into_iter().filter_map(of_family).collect();
    }
    check(cluster, &id, network, &service).map_err(refusal)?;
    Ok(service_block(&id, &service))
}

/// Checks that a service can be beside all that a cluster has.
fn check(
    cluster: &Cluster,
    id: &ServiceId,
    network: &Network,
    service: &Service,
) -> Result<(), MembershipError> {
    if cluster.services.contains_key(id) {
        return Err(MembershipError::ServiceExists(id.clone()));
    }
    service.check().map_err(MembershipError::Service)?;
    for vip in &service.vips {
        network.check_address(*vip).map_err(MembershipError::Address)?;
        let mut services = cluster.services.iter().filter(|(other, _)| other.network() == network.name);
        if let Some((other, _)) = services.find(|(_, other)| other.vips.contains(vip)) {
            return Err(MembershipError::AddressOfService { ip: *vip, id: other.clone() });
        }
        if let Some((id, endpoint)) = cluster.endpoint_at(&network.name, *vip) {
            return Err(MembershipError::AddressTaken {
                ip: *vip,
                id: id.clone(),
                node: endpoint.node.to_string(),
            });
        }
        let mac = vip_mac(*vip);
        let mut endpoints = cluster.endpoints_of(&network.name);
        if let Some((_, endpoint)) = endpoints.find(|(_, endpoint)| endpoint.macs().any(|own| own == mac)) {
            return Err(MembershipError::VipMacTaken { vip: *vip, mac, node: endpoint.node.to_string() });
        }
    }
    Ok(())
}

fn read_id(create: &ServiceCreate) -> Answer<ServiceId> {
    check_name(&create.name, true).map_err(|message| Refusal::invalid(format!("NAME: {message}")))?;
    ServiceId::new(&create.network, &create.name).map_err(|error| Refusal::invalid(error.to_string()))
}

/// What is asked for of a new service, as of one that is there.
fn asked(create: ServiceCreate) -> ServicePut {
    let ServiceCreate { vips, ports, endpoints, label, .. } = create;
    ServicePut { rev: 0, vips, ports, endpoints, label }
}

/// What a request says of a service.
fn read(cluster: &Cluster, network: &str, asked: &ServicePut) -> Answer<Service> {
    let vip = |text: &String| {
        text.parse::<IpAddr>().map_err(|_| {
            Refusal::invalid(format!("--ip: {} is no IP address; write it like 10.1.0.100", quoted(text)))
        })
    };
    if let Some(label) = &asked.label {
        check_name(label, true).map_err(|message| Refusal::invalid(format!("--label: {message}")))?;
    }
    Ok(Service {
        vips: asked.vips.iter().map(vip).collect::<Answer<_>>()?,
        ports: asked.ports.iter().map(port).collect::<Answer<_>>()?,
        endpoints: asked.endpoints.iter().map(|text| task(cluster, network, text)).collect::<Answer<_>>()?,
        label: asked.label.clone(),
        frontends: Vec::new(),
    })
}

fn port(port: &PortInfo) -> Answer<ServicePort> {
    let protocol = port.protocol.parse();
    let protocol = protocol.map_err(|error| Refusal::invalid(format!("--port: {error}")))?;
    Ok(ServicePort { protocol, port: port.port, target: port.target })
}

/// The address of an endpoint, which is named by that, by its identifier or by its name. One by an address need not be
/// there yet.
fn task(cluster: &Cluster, network: &str, text: &str) -> Answer<IpAddr> {
    if let Ok(ip) = text.parse::<IpAddr>() {
        let fits = cluster.networks.get(network).map_or(Ok(()), |network| network.check_address(ip));
        return fits.map(|()| ip).map_err(|message| Refusal::invalid(format!("--endpoint: {message}")));
    }
    let id: Option<EndpointId> = text.parse().ok();
    let is_meant = |(own, name): (&EndpointId, Option<&str>)| id.as_ref() == Some(own) || name == Some(text);
    let found =
        cluster.endpoints_of(network).filter(|(id, endpoint)| is_meant((id, endpoint.name.as_deref())));
    let found: Vec<IpAddr> = found.filter_map(|(_, endpoint)| endpoint.ips.first().copied()).collect();
    match found.as_slice() {
        [ip] => Ok(*ip),
        [] => Err(Refusal::not_found(format!(
            "--endpoint: network {} has no endpoint {}; see `overlay endpoint list`",
            quoted(network),
            quoted(text)
        ))),
        _ => Err(Refusal::conflict(format!(
            "--endpoint: more than one endpoint is named {}; give the ID of one",
            quoted(text)
        ))),
    }
}

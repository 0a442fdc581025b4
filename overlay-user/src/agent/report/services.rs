//! Services, as the API shows them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use super::Agent;
use crate::{
    api::types::{PortInfo, ServiceInfo, TaskInfo, TaskState},
    cluster::{Cluster, Endpoint, EndpointId, Frontend, Service, ServiceId, ServicePort},
    gossip::membership::{
        record::{Key, Record},
        resolve::Conflict,
    },
    kernel::datapath::Flows,
};

/// All services, those that do not hold among them.
pub(in crate::agent) fn services(
    agent: &Agent,
    refused: &[(Conflict, Record)],
    revs: &BTreeMap<ServiceId, u64>,
    flows: &Flows,
) -> Vec<ServiceInfo> {
    let Some(cluster) = agent.state.cluster() else { return Vec::new() };
    let held = cluster.services.iter().map(|(id, service)| info(agent, cluster, (id, service), flows));
    let refused = refused.iter().filter_map(|(refused, record)| {
        let (Key::Service(id), Record::Service(record)) = (&refused.key, record) else { return None };
        let info = info(agent, cluster, (id, &record.service.as_ref()?.service), flows);
        Some(ServiceInfo { why: Some(refused.why.to_string()), ..info })
    });
    let rev = |info: &ServiceInfo| revs.get(&info.id.parse().ok()?).copied();
    let all = held.chain(refused).map(|info| ServiceInfo { rev: rev(&info).unwrap_or_default(), ..info });
    let mut all: Vec<ServiceInfo> = all.collect();
    all.sort_unstable_by(|one, other| one.id.cmp(&other.id));
    all
}

fn info(
    agent: &Agent,
    cluster: &Cluster,
    (id, service): (&ServiceId, &Service),
    flows: &Flows,
) -> ServiceInfo {
    let found = cluster.tasks(id, service);
    let has = |ip: &IpAddr| found.iter().any(|(_, endpoint)| endpoint.ips.contains(ip));
    let absent = service.endpoints.iter().filter(|ip| !has(ip)).map(|ip| TaskInfo {
        ip: ip.to_string(),
        endpoint: None,
        node: None,
        state: TaskState::Absent,
        flows: 0,
    });
    let tasks = found.iter().map(|(task, endpoint)| task_info(agent, (id, service), (task, endpoint), flows));
    ServiceInfo {
        id: id.to_string(),
        network: id.network().to_owned(),
        name: id.name().to_owned(),
        vips: service.vips.iter().map(ToString::to_string).collect(),
        ports: service.ports.iter().chain(&listed_ports(service)).map(PortInfo::from).collect(),
        label: service.label.clone(),
        tasks: tasks.chain(absent).chain(listed_tasks(agent, cluster, (id, service), flows)).collect(),
        rev: 0,
        why: None,
    }
}

/// The ports of a service's frontends, each with the port of its first task.
fn listed_ports(service: &Service) -> BTreeSet<ServicePort> {
    let port = |Frontend { protocol, at, tasks, .. }: &Frontend| ServicePort {
        protocol: *protocol,
        port: at.port(),
        target: tasks.first().unwrap_or(at).port(),
    };
    service.frontends.iter().map(port).collect()
}

/// The tasks of a service's frontends. Only those on this node are known as endpoints.
fn listed_tasks(
    agent: &Agent,
    cluster: &Cluster,
    (id, service): (&ServiceId, &Service),
    flows: &Flows,
) -> Vec<TaskInfo> {
    let Some(network) = cluster.networks.get(id.network()) else { return Vec::new() };
    let mut ways = BTreeSet::new();
    for Frontend { at, tasks, guest_tasks, .. } in &service.frontends {
        ways.extend(tasks.iter().chain(guest_tasks.iter().flatten()).map(|task| (at.ip(), task.ip())));
    }
    let info = |(vip, ip): (IpAddr, IpAddr)| {
        let here = network.subnet_of(ip).map(|_| cluster.endpoint_at(id.network(), ip));
        TaskInfo {
            ip: ip.to_string(),
            endpoint: here.flatten().map(|(id, _)| id.to_string()),
            node: here.map(|_| agent.state.node_name().to_owned()),
            state: match here {
                Some(Some(_)) => TaskState::Ready,
                Some(None) => TaskState::Absent,
                None => TaskState::Remote,
            },
            flows: flows.get(&(network.vni, vip, ip)).copied().unwrap_or_default(),
        }
    };
    ways.into_iter().map(info).collect()
}

fn task_info(
    agent: &Agent,
    (id, service): (&ServiceId, &Service),
    (task, endpoint): (&EndpointId, &Endpoint),
    flows: &Flows,
) -> TaskInfo {
    let network = agent.state.cluster().and_then(|cluster| cluster.networks.get(id.network()));
    // A virtual address leads to an address of its family.
    let ways = service.vips.iter().filter_map(|vip| {
        let ip = endpoint.ips.iter().find(|ip| ip.is_ipv4() == vip.is_ipv4())?;
        Some((*vip, *ip))
    });
    let ip = ways.clone().map(|(_, ip)| ip).next().or_else(|| endpoint.ips.first().copied());
    TaskInfo {
        ip: ip.map(|ip| ip.to_string()).unwrap_or_default(),
        endpoint: Some(task.to_string()),
        node: Some(endpoint.node.to_string()),
        state: match (endpoint.node == agent.state.node_name(), agent.state.bound(task)) {
            (false, _) => TaskState::Remote,
            (true, Some(_)) => TaskState::Ready,
            (true, None) => TaskState::Unbound,
        },
        flows: ways.filter_map(|(vip, ip)| flows.get(&(network?.vni, vip, ip))).sum(),
    }
}

//! An in-memory agent.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use ipnet::IpNet;
use overlay_api::types::{
    BackendInfo, BackendState, EndpointAdd, EndpointInfo, EndpointLabels, EndpointState, FlowList,
    FreeSubnetRequest, NetworkInfo, NewNetwork, NodeInfo, Notes, PolicyCreate, PolicyInfo, PortPublish,
    PortsPublish, Problem, PublishedCreate, PublishedInfo, ServiceInfo, ServicePut,
};
use overlay_common::MacAddr;
use tokio::time::sleep;

use crate::agent::{AgentApi, AgentError};

/// A fake agent that stores what it receives.
#[derive(Default)]
pub(super) struct Fake(Mutex<State>);

#[derive(Default)]
pub(super) struct State {
    pub(super) networks: Vec<NetworkInfo>,
    /// A network that gossip delivers after this many further calls.
    pub(super) arriving: Option<(usize, NetworkInfo)>,
    pub(super) endpoints: Vec<EndpointInfo>,
    pub(super) nodes: Vec<NodeInfo>,
    pub(super) is_unavailable: bool,
    /// How long the next deletion of an endpoint takes to arrive, and the reply to the next creation.
    pub(super) delete_delay: Option<Duration>,
    pub(super) add_delay: Option<Duration>,
    /// The number of further deletions of endpoints that take effect, but whose reply times out.
    pub(super) failing_deletes: usize,
    /// Whether the writes of policies take effect, but their replies time out.
    pub(super) has_late_replies: bool,
    pub(super) leased: usize,
    /// The ports that were last published, by endpoint.
    pub(super) ports: BTreeMap<String, Vec<PortPublish>>,
    /// The labels that were last set, by endpoint.
    pub(super) labels: BTreeMap<String, EndpointLabels>,
    pub(super) services: BTreeMap<String, ServicePut>,
    pub(super) published: BTreeMap<String, PublishedCreate>,
    pub(super) policies: BTreeMap<String, PolicyCreate>,
    pub(super) notes: Vec<Problem>,
}

impl Fake {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("nobody panics with it")
    }

    fn available(&self) -> Result<MutexGuard<'_, State>, AgentError> {
        let mut state = self.state();
        match state.arriving.take() {
            Some((0, network)) => state.networks.push(network),
            later => state.arriving = later.map(|(calls, network)| (calls - 1, network)),
        }
        if state.is_unavailable {
            Err(AgentError::Unavailable("the agent is away".into()))
        } else {
            Ok(state)
        }
    }

    fn add(&self, add: &EndpointAdd) -> Result<EndpointInfo, AgentError> {
        let mut state = self.available()?;
        if !state.networks.iter().any(|network| network.name == add.network) {
            // As the agent does.
            return Err(AgentError::Refused("no network".into()));
        }
        let ips: Vec<String> =
            add.ips.iter().filter_map(|ip| Some(ip.split('/').next()?.to_owned())).collect();
        state.endpoints.retain(|other| other.local || other.ips != ips || !add.allocated);
        if state.endpoints.iter().any(|other| other.network == add.network && other.ips == ips) {
            return Err(AgentError::Refused("the address is taken".into()));
        }
        let mac = add.mac.clone().unwrap_or_else(|| match ips[0].parse().expect("an address") {
            IpAddr::V4(ip) => MacAddr::from_ipv4(ip).to_string(),
            IpAddr::V6(ip) => MacAddr::from_ipv6(ip).to_string(),
        });
        if state.endpoints.iter().any(|other| other.network == add.network && other.mac == mac) {
            return Err(AgentError::Refused("the MAC address is taken".into()));
        }
        let created = EndpointInfo {
            id: format!("{}.{}", add.network, add.ips[0].replace(['.', '/'], "")),
            network: add.network.clone(),
            node: "h1".into(),
            ifname: Some(add.ifname.clone()),
            mac,
            ips,
            name: None,
            local: true,
            state: EndpointState::Ready,
            netns: None,
            host_ifname: None,
            why: None,
            service: None,
            aliases: Vec::new(),
        };
        state.endpoints.push(created.clone());
        Ok(created)
    }
}

async fn wait(delay: Option<Duration>) {
    if let Some(delay) = delay {
        sleep(delay).await;
    }
}

pub(super) fn info(create: &NewNetwork) -> NetworkInfo {
    NetworkInfo {
        publish: create.publish,
        name: create.name.clone(),
        vni: create.vni.unwrap_or(1_048_700),
        subnets: create.subnets.clone(),
        gateways: create.gateways.clone(),
        mtu: create.mtu,
        encrypted: create.encrypted.unwrap_or_default(),
        routing: create.routing,
        internal: create.internal,
        host: create.host,
        egress: create.egress,
        multicast: !create.no_multicast,
        label: None,
        note: None,
        container_labels: true,
        dns: create.dns,
    }
}

fn service_info(id: &str, put: &ServicePut) -> ServiceInfo {
    let (network, name) = id.split_once('.').expect("the ID of a service");
    let backend = |ip| BackendInfo { ip, endpoint: None, node: None, state: BackendState::Remote, flows: 0 };
    ServiceInfo {
        id: id.to_owned(),
        network: network.to_owned(),
        name: name.to_owned(),
        vips: put.vips.clone(),
        ports: Vec::new(),
        label: None,
        selectors: Vec::new(),
        backends: put.endpoints.iter().cloned().map(backend).collect(),
        rev: put.rev,
        why: None,
    }
}

fn timed_out() -> AgentError {
    AgentError::Unavailable("the request timed out".into())
}

fn found<T>(object: Option<T>) -> Result<T, AgentError> {
    object.ok_or_else(|| AgentError::Missing("it does not exist".into()))
}

impl AgentApi for Arc<Fake> {
    async fn network(&self, name: &str) -> Result<NetworkInfo, AgentError> {
        let found = self.available()?.networks.iter().find(|network| network.name == name).cloned();
        found.ok_or_else(|| AgentError::Missing(format!("there is no network {name}")))
    }

    async fn networks(&self) -> Result<Vec<NetworkInfo>, AgentError> {
        Ok(self.available()?.networks.clone())
    }

    async fn nodes(&self) -> Result<Vec<NodeInfo>, AgentError> {
        Ok(self.available()?.nodes.clone())
    }

    async fn endpoints(&self) -> Result<Vec<EndpointInfo>, AgentError> {
        Ok(self.available()?.endpoints.clone())
    }

    async fn flows(&self, _: u64) -> Result<FlowList, AgentError> {
        self.available().map(|_| FlowList::default())
    }

    async fn lease(&self, name: &str, subnet: IpNet, _: Option<&str>) -> Result<IpAddr, AgentError> {
        self.network(name).await?;
        let mut state = self.available()?;
        state.leased += 1;
        subnet.hosts().nth(state.leased).ok_or_else(|| AgentError::Refused("it is full".into()))
    }

    async fn create_network(&self, create: &NewNetwork) -> Result<NetworkInfo, AgentError> {
        let mut state = self.available()?;
        if state.networks.iter().any(|network| Some(network.vni) == create.vni) {
            return Err(AgentError::Refused("the VNI is taken".into()));
        }
        state.networks.push(info(create));
        Ok(info(create))
    }

    async fn delete_network(&self, name: &str) -> Result<(), AgentError> {
        let mut state = self.available()?;
        if state.endpoints.iter().any(|endpoint| endpoint.network == name) {
            return Err(AgentError::Refused("it has endpoints".into()));
        }
        let count = state.networks.len();
        state.networks.retain(|network| network.name != name);
        if state.networks.len() == count { Err(AgentError::Missing("no network".into())) } else { Ok(()) }
    }

    async fn free_subnet(&self, name: &str, request: &FreeSubnetRequest) -> Result<IpNet, AgentError> {
        let state = self.available()?;
        let others = state.networks.iter().filter(|network| network.name != name);
        let taken: Vec<IpNet> =
            others.flat_map(|network| &network.subnets).filter_map(|text| text.parse().ok()).collect();
        crate::subnets::free_subnet(name, &request.pools, &taken)
            .map_err(|why| AgentError::Refused(why.into()))
    }

    async fn hold_network(&self, _: &str, _: bool) -> Result<(), AgentError> {
        self.available().map(drop)
    }

    async fn release_network(&self, name: &str) -> Result<(), AgentError> {
        self.delete_network(name).await
    }

    async fn add_endpoint(&self, add: &EndpointAdd) -> Result<EndpointInfo, AgentError> {
        let created = self.add(add)?;
        let delay = self.state().add_delay.take();
        wait(delay).await;
        Ok(created)
    }

    async fn publish(&self, id: &str, request: &PortsPublish) -> Result<(), AgentError> {
        let mut state = self.available()?;
        if !state.endpoints.iter().any(|endpoint| endpoint.id == id) {
            return Err(AgentError::Missing("no endpoint".into()));
        }
        state.ports.insert(id.to_owned(), request.ports.clone());
        Ok(())
    }

    async fn serve_resolver(
        &self,
        _: &str,
        _: &overlay_api::types::EndpointResolver,
    ) -> Result<(), AgentError> {
        self.available().map(drop)
    }

    async fn add_bridged_ports(
        &self,
        _: &str,
        _: &overlay_api::types::BridgedPorts,
    ) -> Result<(), AgentError> {
        self.available().map(drop)
    }

    async fn has_ports(&self, id: &str) -> Result<bool, AgentError> {
        Ok(self.available()?.ports.get(id).is_some_and(|ports| !ports.is_empty()))
    }

    async fn name_endpoint(&self, id: &str, labels: &EndpointLabels) -> Result<(), AgentError> {
        let mut state = self.available()?;
        let endpoint = found(state.endpoints.iter_mut().find(|endpoint| endpoint.id == id))?;
        endpoint.name = Some(labels.name.clone());
        state.labels.insert(id.to_owned(), labels.clone());
        Ok(())
    }

    async fn label_network(&self, name: &str, label: &str) -> Result<(), AgentError> {
        found(self.available()?.networks.iter_mut().find(|it| it.name == name))?.label =
            Some(label.to_owned());
        Ok(())
    }

    async fn notes(&self, notes: Notes) -> Result<(), AgentError> {
        self.available()?.notes = notes.notes;
        Ok(())
    }

    async fn services(&self) -> Result<Vec<ServiceInfo>, AgentError> {
        Ok(self.available()?.services.iter().map(|(id, put)| service_info(id, put)).collect())
    }

    async fn put_service(&self, id: &str, put: &ServicePut) -> Result<(), AgentError> {
        self.network(&service_info(id, put).network).await?;
        self.available()?.services.insert(id.to_owned(), ServicePut { rev: 1, ..put.clone() });
        Ok(())
    }

    async fn delete_service(&self, id: &str) -> Result<(), AgentError> {
        let mut state = self.available()?;
        state.published.retain(|_, port| port.service != id);
        found(state.services.remove(id)).map(drop)
    }

    async fn published(&self) -> Result<Vec<PublishedInfo>, AgentError> {
        let info = |(id, create): (String, PublishedCreate)| PublishedInfo {
            id,
            port: create.port,
            protocol: create.protocol,
            service: create.service,
            target: create.target.unwrap_or(create.port),
            managed: create.managed,
            mesh_vni: create.mesh_vni,
            foreign_subnets: create.foreign_subnets,
            restricted: false,
            why: None,
        };
        Ok(self.available()?.published.clone().into_iter().map(info).collect())
    }

    async fn publish_service(&self, create: &PublishedCreate) -> Result<(), AgentError> {
        let mut state = self.available()?;
        found(state.services.get(&create.service))?;
        state.published.insert(format!("{}/{}", create.port, create.protocol), create.clone());
        Ok(())
    }

    async fn unpublish_service(&self, id: &str) -> Result<(), AgentError> {
        found(self.available()?.published.remove(id)).map(drop)
    }

    async fn policies(&self) -> Result<Vec<PolicyInfo>, AgentError> {
        let info = |PolicyCreate { name, text, stack, managed, .. }| PolicyInfo {
            name,
            text,
            stack,
            managed,
            ..PolicyInfo::default()
        };
        Ok(self.available()?.policies.values().cloned().map(info).collect())
    }

    async fn put_policy(&self, create: &PolicyCreate) -> Result<(), AgentError> {
        let mut state = self.available()?;
        state.policies.insert(create.name.clone(), create.clone());
        if state.has_late_replies { Err(timed_out()) } else { Ok(()) }
    }

    async fn delete_policy(&self, name: &str) -> Result<(), AgentError> {
        found(self.available()?.policies.remove(name)).map(drop)
    }

    async fn delete_endpoint(&self, id: &str) -> Result<(), AgentError> {
        let delay = self.state().delete_delay.take();
        wait(delay).await;
        let mut state = self.available()?;
        let count = state.endpoints.len();
        state.endpoints.retain(|endpoint| endpoint.id != id);
        state.ports.remove(id);
        state.labels.remove(id);
        if let Some(left) = state.failing_deletes.checked_sub(1) {
            state.failing_deletes = left;
            return Err(timed_out());
        }
        if state.endpoints.len() == count { Err(AgentError::Missing("no endpoint".into())) } else { Ok(()) }
    }
}

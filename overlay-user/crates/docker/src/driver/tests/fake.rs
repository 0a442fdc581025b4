//! An in-memory agent.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard},
};

use ipnet::IpNet;
use overlay_api::types::{
    EndpointAdd, EndpointInfo, EndpointLabels, EndpointState, NetworkInfo, NewNetwork, NodeInfo, Notes,
    PolicyCreate, PolicyInfo, PortPublish, PortsPublish, PublishedCreate, PublishedInfo, ServiceInfo,
    ServicePut,
};

use crate::agent::{AgentApi, AgentError};

/// A fake agent that stores what it receives.
#[derive(Default)]
pub(super) struct Fake(Mutex<State>);

#[derive(Default)]
pub(super) struct State {
    pub(super) networks: Vec<NetworkInfo>,
    pub(super) endpoints: Vec<EndpointInfo>,
    pub(super) nodes: Vec<NodeInfo>,
    pub(super) is_unavailable: bool,
    pub(super) leased: usize,
    /// The ports that were last published, by endpoint.
    pub(super) ports: BTreeMap<String, Vec<PortPublish>>,
}

impl Fake {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("nobody panics with it")
    }

    fn available(&self) -> Result<MutexGuard<'_, State>, AgentError> {
        let state = self.state();
        if state.is_unavailable {
            Err(AgentError::Unavailable("the agent is away".into()))
        } else {
            Ok(state)
        }
    }
}

fn info(create: &NewNetwork) -> NetworkInfo {
    NetworkInfo {
        publish: false,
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
        container_labels: false,
        dns: false,
    }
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

    async fn hold_network(&self, _: &str, _: bool) -> Result<(), AgentError> {
        self.available().map(drop)
    }

    async fn release_network(&self, name: &str) -> Result<(), AgentError> {
        self.delete_network(name).await
    }

    async fn add_endpoint(&self, add: &EndpointAdd) -> Result<EndpointInfo, AgentError> {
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
        let mac = add.mac.clone().unwrap_or_else(|| format!("02:42:00:00:00:{:02x}", add.ips[0].len()));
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

    async fn publish(&self, id: &str, request: &PortsPublish) -> Result<(), AgentError> {
        let mut state = self.available()?;
        if !state.endpoints.iter().any(|endpoint| endpoint.id == id) {
            return Err(AgentError::Missing("no endpoint".into()));
        }
        state.ports.insert(id.to_owned(), request.ports.clone());
        Ok(())
    }

    async fn has_ports(&self, id: &str) -> Result<bool, AgentError> {
        Ok(self.available()?.ports.get(id).is_some_and(|ports| !ports.is_empty()))
    }

    async fn name_endpoint(&self, _: &str, _: &EndpointLabels) -> Result<(), AgentError> {
        self.available().map(drop)
    }

    async fn label_network(&self, _: &str, _: &str) -> Result<(), AgentError> {
        self.available().map(drop)
    }

    async fn notes(&self, _: Notes) -> Result<(), AgentError> {
        self.available().map(drop)
    }

    async fn services(&self) -> Result<Vec<ServiceInfo>, AgentError> {
        Ok(Vec::new())
    }

    async fn put_service(&self, _id: &str, _put: &ServicePut) -> Result<(), AgentError> {
        Ok(())
    }

    async fn delete_service(&self, _id: &str) -> Result<(), AgentError> {
        Ok(())
    }

    async fn published(&self) -> Result<Vec<PublishedInfo>, AgentError> {
        Ok(Vec::new())
    }

    async fn publish_service(&self, _: &PublishedCreate) -> Result<(), AgentError> {
        Ok(())
    }

    async fn unpublish_service(&self, _: &str) -> Result<(), AgentError> {
        Ok(())
    }

    async fn policies(&self) -> Result<Vec<PolicyInfo>, AgentError> {
        Ok(Vec::new())
    }

    async fn put_policy(&self, _: &PolicyCreate) -> Result<(), AgentError> {
        Ok(())
    }

    async fn delete_policy(&self, _: &str) -> Result<(), AgentError> {
        Ok(())
    }

    async fn delete_endpoint(&self, id: &str) -> Result<(), AgentError> {
        let mut state = self.available()?;
        let count = state.endpoints.len();
        state.endpoints.retain(|endpoint| endpoint.id != id);
        if state.endpoints.len() == count { Err(AgentError::Missing("no endpoint".into())) } else { Ok(()) }
    }
}

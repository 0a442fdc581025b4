//! A fake Docker engine: its state and its API.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use bollard::{
    errors::Error,
    models::{self, EventMessageTypeEnum as Kind},
};
use futures_util::{StreamExt as _, future::BoxFuture, stream};
use hyper::body::Bytes;
use overlay_api::client::ClientError;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::{sync::mpsc, time::sleep};

use super::{
    super::Tested,
    objects::{Container, Network, NetworkIndex, PLUGIN, Service, network_id},
};
use crate::{
    engine::{
        DaemonConfig, ENTRYPOINT, EngineError,
        api::{Connector, EngineApi, Events, Reply},
    },
    options::DOCKER_VNIS,
};

/// How often an inspection checks whether its container is still locked.
const LOCK_POLL: Duration = Duration::from_millis(50);

#[derive(Clone, Default)]
pub(super) struct FakeDocker {
    state: Arc<Mutex<State>>,
    /// The engine changes one object at a time.
    pub(super) turn: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) data_root: PathBuf,
    pub(super) is_swarm: bool,
    pub(super) is_follower: bool,
    /// An engine that is booting serves no API.
    pub(super) is_booting: bool,
    pub(super) networks: BTreeMap<NetworkIndex, Network>,
    /// By ID.
    pub(super) containers: BTreeMap<String, Container>,
    pub(super) services: BTreeMap<&'static str, Service>,
    /// The ID of the container that is starting.
    pub(super) locked: Option<String>,
    pub(super) driver: Option<Arc<Tested>>,
    /// How many of the next callbacks whose failure Docker ignores are lost.
    pub(super) lost_calls: u8,
    /// How long a reply takes. It has the state at the time of the request.
    pub(super) latency: Duration,
    pub(super) subscribers: Vec<mpsc::UnboundedSender<Kind>>,
    ids: u32,
}

impl State {
    pub(super) fn emit(&mut self, kind: Kind) {
        self.subscribers.retain(|subscriber| subscriber.send(kind).is_ok());
    }

    pub(super) fn new_id(&mut self) -> String {
        self.ids += 1;
        format!("{:012x}", self.ids)
    }

    fn list(&self, path: &str) -> Option<Value> {
        match path.split('?').next()? {
            "/services" => Some(self.services.iter().map(|(name, it)| it.listed(name)).collect()),
            "/tasks" => Some(self.services.values().flat_map(Service::listed_tasks).collect()),
            "/plugins" => {
                Some(json!([{ "Name": PLUGIN, "Enabled": true, "Config": { "Entrypoint": ENTRYPOINT } }]))
            }
            _ => None,
        }
    }
}

impl FakeDocker {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nobody panics with it")
    }

    fn reply<T: DeserializeOwned>(&self, read: impl FnOnce(&State) -> Option<Value>) -> Reply<'_, T> {
        let state = self.state();
        let body = if state.is_booting { None } else { read(&state) };
        let latency = state.latency;
        Box::pin(async move {
            sleep(latency).await;
            Ok(serde_json::from_value(body.ok_or_else(|| failure("no such object".into()))?)?)
        })
    }
}

const fn failure(message: String) -> Error {
    Error::DockerResponseServerError { status_code: 500, message }
}

impl Connector for FakeDocker {
    fn connect(&self) -> BoxFuture<'_, Result<Arc<dyn EngineApi>, EngineError>> {
        let api: Arc<dyn EngineApi> = Arc::new(self.clone());
        Box::pin(async { if self.state().is_booting { Err(EngineError::None) } else { Ok(api) } })
    }

    fn disconnect(&self) {}

    fn daemon_config(&self) -> DaemonConfig {
        DaemonConfig::default()
    }
}

impl EngineApi for FakeDocker {
    fn events(&self) -> Events {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        self.state().subscribers.push(sender);
        stream::poll_fn(move |context| receiver.poll_recv(context)).map(Ok).boxed()
    }

    fn info(&self) -> Reply<'_, models::SystemInfo> {
        let swarm = json!({ "LocalNodeState": "active", "NodeID": "1", "NodeAddr": "192.0.2.1", "ControlAvailable": true });
        self.reply(|_| Some(json!({ "Name": "h1", "Swarm": swarm })))
    }

    fn list_containers<'r>(&'r self, states: &'r [&str]) -> Reply<'r, Vec<models::ContainerSummary>> {
        let is_listed = |it: &&Container| states.contains(&it.state()) || states.is_empty() && it.is_running;
        self.reply(|state| Some(state.containers.values().filter(is_listed).map(Container::listed).collect()))
    }

    fn inspect_container<'r>(&'r self, id: &'r str) -> Reply<'r, models::ContainerInspectResponse> {
        Box::pin(async move {
            while self.state().locked.as_deref() == Some(id) {
                sleep(LOCK_POLL).await;
            }
            self.reply(|state| state.containers.get(id).map(Container::inspected)).await
        })
    }

    fn start_container<'r>(&'r self, id: &'r str) -> Reply<'r, ()> {
        Box::pin(async {
            let _turn = self.turn.lock().await;
            self.start(id, None).await.map_err(|error| failure(error.to_string()))
        })
    }

    fn inspect_image<'r>(&'r self, _: &'r str) -> Reply<'r, models::ImageInspect> {
        self.reply(|_| Some(json!({})))
    }

    fn list_networks(&self) -> Reply<'_, Vec<models::Network>> {
        let options = json!({ DOCKER_VNIS: "4096" });
        let mesh = json!({ "Id": "mesh", "Name": "ingress", "Driver": "overlay", "Ingress": true, "Options": options });
        self.reply(|state| {
            let ours = state.networks.iter().map(|(index, it)| it.listed(*index, state.is_swarm));
            Some(ours.chain(state.is_swarm.then_some(mesh)).collect())
        })
    }

    fn inspect_network<'r>(&'r self, id: &'r str) -> Reply<'r, models::NetworkInspect> {
        self.reply(|state| {
            let index = state.networks.keys().find(|index| network_id(**index) == id)?;
            let endpoint =
                |it: &Container| Some((it.id.clone(), json!({ "EndpointID": it.endpoints.get(index)?.id })));
            Some(json!({ "Containers": state.containers.values().filter_map(endpoint).collect::<Value>() }))
        })
    }

    fn inspect_swarm(&self) -> Reply<'_, models::Swarm> {
        self.reply(|_| None)
    }

    /// The other manager lacks the plugin.
    fn list_nodes(&self) -> Reply<'_, Vec<models::Node>> {
        let other = json!({
            "ID": "2", "Spec": { "Role": "manager" }, "Status": { "State": "ready" }, "Description": { "Hostname": "h2" },
        });
        self.reply(|_| Some(json!([other])))
    }

    fn inspect_node<'r>(&'r self, _: &'r str) -> Reply<'r, models::Node> {
        self.reply(|state| Some(json!({ "ManagerStatus": { "Leader": !state.is_follower } })))
    }

    fn create_network(&self, _: models::NetworkCreateRequest) -> Reply<'_, ()> {
        self.reply(|_| Some(Value::Null))
    }

    fn create_service(&self, _: models::ServiceSpec) -> Reply<'_, ()> {
        self.reply(|_| Some(Value::Null))
    }

    /// The allocator repeats its failed allocations after any removal.
    fn delete_service<'r>(&'r self, _: &'r str) -> Reply<'r, ()> {
        Box::pin(async {
            let _turn = self.turn.lock().await;
            self.allocate_networks().await;
            Ok(())
        })
    }

    fn get<'r>(&'r self, path: &'r str) -> BoxFuture<'r, Result<Bytes, ClientError>> {
        Box::pin(async {
            let list = self.reply::<Value>(|state| state.list(path)).await;
            list.map(|list| list.to_string().into()).map_err(|error| ClientError::Broken(error.to_string()))
        })
    }
}

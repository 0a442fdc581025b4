//! The calls of the Docker API that the driver makes. `socket` sends them to dockerd, and the unit tests to a fake.

use std::sync::Arc;

use bollard::models::{
    ContainerInspectResponse, ContainerSummary, EventMessageTypeEnum, ImageInspect, Network,
    NetworkCreateRequest, NetworkInspect, Node, ServiceSpec, Swarm, SystemInfo,
};
use futures_util::{future::BoxFuture, stream::BoxStream};
use hyper::body::Bytes;
use overlay_api::client::ClientError;

use super::{DaemonConfig, EngineError};

pub(crate) type Reply<'r, T> = BoxFuture<'r, Result<T, bollard::errors::Error>>;
/// The object types of the events that can change names or tasks.
pub(crate) type Events = BoxStream<'static, Result<EventMessageTypeEnum, bollard::errors::Error>>;

/// Finds the engine.
pub(crate) trait Connector: Send + Sync {
    fn connect(&self) -> BoxFuture<'_, Result<Arc<dyn EngineApi>, EngineError>>;
    /// Drops the connection after the engine has exited. The engine may return as another version.
    fn disconnect(&self);
    fn daemon_config(&self) -> DaemonConfig;
}

/// A connection to the engine.
pub(crate) trait EngineApi: Send + Sync {
    fn events(&self) -> Events;
    fn info(&self) -> Reply<'_, SystemInfo>;
    /// Lists the containers in these states, or the running containers if no state is given.
    fn list_containers<'r>(&'r self, states: &'r [&str]) -> Reply<'r, Vec<ContainerSummary>>;
    fn inspect_container<'r>(&'r self, id: &'r str) -> Reply<'r, ContainerInspectResponse>;
    fn start_container<'r>(&'r self, id: &'r str) -> Reply<'r, ()>;
    fn inspect_image<'r>(&'r self, id: &'r str) -> Reply<'r, ImageInspect>;
    fn list_networks(&self) -> Reply<'_, Vec<Network>>;
    fn inspect_network<'r>(&'r self, id: &'r str) -> Reply<'r, NetworkInspect>;
    fn create_network(&self, network: NetworkCreateRequest) -> Reply<'_, ()>;
    fn inspect_swarm(&self) -> Reply<'_, Swarm>;
    fn list_nodes(&self) -> Reply<'_, Vec<Node>>;
    fn inspect_node<'r>(&'r self, id: &'r str) -> Reply<'r, Node>;
    fn create_service(&self, service: ServiceSpec) -> Reply<'_, ()>;
    fn delete_service<'r>(&'r self, name: &'r str) -> Reply<'r, ()>;
    /// Fetches a list whose type in bollard is unusable.
    fn get<'r>(&'r self, path: &'r str) -> BoxFuture<'r, Result<Bytes, ClientError>>;
}

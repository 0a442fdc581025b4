//! The swarm's allocator, which gives networks their driver state and tasks their addresses. Managers only.

use bollard::{
    errors::Error::DockerResponseServerError,
    models::{
        ServiceSpec, ServiceSpecMode, ServiceSpecModeReplicated, TaskSpec, TaskSpecContainerSpec, TaskState,
        TaskStatus,
    },
};
use hyper::StatusCode;
use serde::Deserialize;

use super::{Dockerd, EngineError};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Task {
    status: TaskStatus,
}

impl Dockerd {
    /// Whether a network or a task is waiting for the allocator.
    pub(crate) async fn has_unallocated(&self) -> Result<bool, EngineError> {
        let networks = self.connect().await?.list_networks().await?;
        let tasks: Vec<Task> = self.list("tasks", "/tasks").await?;
        Ok(networks.iter().any(|network| network.driver.as_deref() == Some(""))
            || tasks.iter().any(|task| task.status.state == Some(TaskState::NEW)))
    }

    /// Creates and removes a service without tasks. The allocator repeats its failed allocations after any removal (swarmkit
    /// `somethingWasDeallocated`), and the API has no other way to request that.
    pub(crate) async fn repeat_allocations(&self, node_id: &str) -> Result<(), EngineError> {
        let (docker, name) = (self.connect().await?, format!("overlay-reallocate-{node_id}"));
        let container = TaskSpecContainerSpec { image: Some("scratch".to_owned()), ..Default::default() };
        let replicated = Some(ServiceSpecModeReplicated { replicas: Some(0) });
        let service = ServiceSpec {
            name: Some(name.clone()),
            task_template: Some(TaskSpec { container_spec: Some(container), ..Default::default() }),
            mode: Some(ServiceSpecMode { replicated, ..Default::default() }),
            ..Default::default()
        };
        match docker.create_service(service).await {
            Ok(()) => {}
            // An interrupted attempt has left it.
            Err(DockerResponseServerError { status_code, .. }) if status_code == StatusCode::CONFLICT => {}
            Err(error) => return Err(error.into()),
        }
        Ok(docker.delete_service(&name).await?)
    }
}

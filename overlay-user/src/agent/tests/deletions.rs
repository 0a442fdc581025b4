//! A deletion whose client has timed out, and the next endpoint with the same ID.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use async_trait::async_trait;
use overlay_api::server::{ApiError, ApiResult, Control as _};
use overlay_model::cluster::{EndpointId, EndpointRequest, Network};
use tokio::time::{sleep, timeout};

use super::{cluster::Choices, node::Node};
use crate::{
    agent::wiring::part::PARTS,
    engine::{ClusterAllocator, EndpointSource, Engine},
};

/// An engine that takes a minute for a deletion, and records when a deletion ends and when an addition begins.
#[derive(Default)]
struct SlowEngine(Mutex<Vec<&'static str>>);

impl SlowEngine {
    fn refuse<T>(&self, call: &'static str) -> ApiResult<T> {
        self.0.lock().expect("not poisoned").push(call);
        Err(ApiError::failed(call))
    }
}

impl Engine for SlowEngine {
    fn name(&self) -> &'static str {
        "slow"
    }

    fn endpoint_source(&self) -> EndpointSource<'_> {
        EndpointSource::Cluster(self)
    }
}

#[async_trait]
impl ClusterAllocator for SlowEngine {
    async fn network(&self, _: &str) -> ApiResult<Network> {
        self.refuse("add")
    }

    async fn allocate(&self, _: EndpointRequest, _: bool) -> ApiResult<EndpointId> {
        self.refuse("allocate")
    }

    async fn recover(&self, _: &EndpointId, _: EndpointRequest) -> ApiResult<()> {
        self.refuse("recover")
    }

    async fn reset(&self, _: &EndpointId) -> ApiResult<()> {
        self.refuse("reset")
    }

    async fn delete(&self, _: &EndpointId) -> ApiResult<()> {
        sleep(Duration::from_mins(1)).await;
        self.refuse("delete")
    }
}

#[tokio::test(start_paused = true)]
async fn an_addition_waits_for_a_deletion_whose_client_has_gone() {
    let (node, engine) = (Node::new(Choices::default(), true, &PARTS).await, Arc::new(SlowEngine::default()));
    node.set_engine(Arc::clone(&engine) as Arc<dyn Engine>).await;
    timeout(Duration::from_secs(10), node.api().endpoint_delete("c0".into())).await.expect_err("it is slow");
    node.attach(0).await;
    assert_eq!(*engine.0.lock().expect("not poisoned"), ["delete", "add"]);
}

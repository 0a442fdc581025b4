//! Services: what the API shows of them, and what it changes.

use std::collections::BTreeMap;

use super::Handle;
use crate::{
    agent::{report, services},
    api::{
        server::{Answer, Control as _, Refusal},
        types::{ServiceCreate, ServiceInfo, ServicePut},
    },
    kernel::datapath::Datapath as _,
};

/// All services, those that are not in force among them.
pub(super) async fn list(handle: &Handle) -> Answer<Vec<ServiceInfo>> {
    let refused = handle.refused().await;
    let revs = match handle.gossip().await {
        Some(gossip) => gossip.service_revs().await,
        None => BTreeMap::new(),
    };
    let agent = &mut *handle.0.lock().await;
    let flows = agent.reconciler.datapath.flows().map_err(report::refusal)?;
    Ok(report::services(agent, &refused, &revs, &flows))
}

/// One service, as people call it.
pub(super) async fn show(handle: &Handle, id: &str) -> Answer<ServiceInfo> {
    services::find(list(handle).await?, id)
}

/// Makes a service.
pub(super) async fn create(handle: &Handle, create: ServiceCreate) -> Answer<ServiceInfo> {
    // As people call it.
    let create = ServiceCreate { network: handle.network(create.network).await?.name, ..create };
    if let Some(gossip) = handle.editor().await? {
        let id = services::create(&gossip, create).await?;
        handle.follow().await?;
        return show(handle, &id.to_string()).await;
    }
    let agent = handle.0.lock().await;
    let block = agent.state.cluster().map(|cluster| services::block(cluster, create)).transpose()?;
    Err(Refusal::conflict(format!(
        "engine \"file\" is read-only; to add the service, add this to the cluster file:\n\n{}",
        block.unwrap_or_default()
    )))
}

/// Makes a service, or has an existing one be another.
pub(super) async fn put(handle: &Handle, id: &str, put: &ServicePut) -> Answer<ServiceInfo> {
    let id = services::put(&handle.writable().await?, id, put).await?;
    handle.follow().await?;
    show(handle, &id.to_string()).await
}

/// Deletes a service.
pub(super) async fn delete(handle: &Handle, id: &str) -> Answer<()> {
    let id = show(handle, id).await?.id;
    let Some(gossip) = handle.editor().await? else {
        return Err(Refusal::conflict(format!(
            "engine \"file\" is read-only; to delete service {id}, remove it from the cluster file"
        )));
    };
    services::delete(&gossip, &id).await?;
    handle.follow().await?;
    Ok(())
}

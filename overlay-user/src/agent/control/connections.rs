//! Lists the connection table without holding the agent's lock.

use std::sync::Arc;

use overlay_api::{
    server::{ApiError, ApiResult, Control as _},
    types::{ConnectionList, ConnectionQuery},
};

use super::Handle;
use crate::{
    agent::report::{ConnectionCollector, Filter},
    engine::request,
};

impl Handle {
    pub(super) async fn list_connections(&self, query: ConnectionQuery) -> ApiResult<ConnectionList> {
        let mut filter =
            Filter { protocol: query.protocol, state: query.state, limit: query.limit, ..Filter::default() };
        if let Some(network) = query.network {
            filter.network = Some(self.network(network).await?.name);
        }
        if let Some(endpoint) = &query.endpoint {
            filter.endpoint = Some(self.find_endpoint(endpoint).await?);
        }
        if let Some(service) = query.service {
            filter.service = Some(request::parse_service_id(&self.service(service).await?.id)?);
        }
        let scan = Arc::clone(&self.connection_scan).lock_owned().await;
        let (table, translated, mut collector) = {
            let agent = self.agent.lock().await;
            let datapath = &agent.reconciler.datapath;
            (
                datapath.connections(),
                datapath.translated_flows()?,
                ConnectionCollector::new(&agent.state, filter),
            )
        };
        let listed = tokio::task::spawn_blocking(move || {
            // The scan continues if the client disconnects, so it owns the guard.
            let _scan = scan;
            let has_room =
                translated.iter().try_for_each(|connection| collector.add(connection)).is_continue();
            if has_room
                && query.translated != Some(true)
                && let Some(table) = table
            {
                table.for_each(|connection| collector.add(&connection))?;
            }
            Ok(collector.finish())
        });
        listed
            .await
            .unwrap_or_else(|error| Err(ApiError::failed(format!("the agent failed: {error}; see its log"))))
    }
}

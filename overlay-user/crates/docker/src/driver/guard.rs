//! Protects the first container with policy labels from its first packet.
//!
//! A network isolates its starting containers once one has had rules. The engine does not say whose endpoint it creates,
//! but it lists the containers that may be about to start, and it locks a running one while it connects that to a network.

use std::time::Duration;

use overlay_api::types::{EndpointAdd, EndpointLabels};
use overlay_model::cluster::{Identity, policy::PolicyText};
use tokio::time::timeout;

use super::{
    Driver, DriverResult, Scope, driver_error,
    engine_state::{LIST_TIMEOUT, START_TIMEOUT},
};
use crate::{
    agent::AgentApi,
    engine::EngineError,
    identity::has_rules,
    jobs::is_like_rule_label,
    requests::ICC,
    store::{Network, PendingDelete},
};

impl<A: AgentApi> Driver<A> {
    /// Makes a network isolate its starting containers, if this endpoint may need that.
    pub(super) async fn guard(&self, id: &str, network: &Network, add: &EndpointAdd) -> DriverResult<()> {
        if self.scope == Scope::Swarm || network.is_guarded {
            return Ok(());
        }
        let is_needed =
            network.create.policy || network.honoured.contains_key(ICC) || self.may_expect_rules(id).await;
        if !is_needed || self.agent.network(&add.network).await.is_ok_and(|it| !it.container_labels) {
            return Ok(());
        }
        let rules = Some(PolicyText { deny_from: Some("any".to_owned()), ..PolicyText::default() });
        let identity = Some(Identity { rules, ..Identity::default() });
        let no_deletes = self.finish_deletes(&add.network).await;
        let first = self.add(network, add).await?;
        let labels = EndpointLabels {
            name: add.ifname.clone(),
            identity,
            service: None,
            stack: None,
            allowed_ips: None,
            bypasses: Vec::new(),
            unhealthy: false,
        };
        let named = self.agent.name_endpoint(&first.id, &labels).await;
        drop(no_deletes);
        self.schedule_delete(PendingDelete::Endpoint(first.id), |content| {
            content.networks.entry(id.to_owned()).and_modify(|network| network.is_guarded = named.is_ok());
        })?;
        self.delete_pending().await;
        named.map_err(driver_error)
    }

    /// An engine that is starting serves no list, and restarts only containers that have run before.
    async fn may_expect_rules(&self, id: &str) -> bool {
        let is_serving = self.snapshot.host_events.current().is_some();
        let limit = if is_serving { LIST_TIMEOUT } else { START_TIMEOUT };
        let listed = timeout(limit, self.expects_rules(id, limit / 2)).await;
        listed.ok().and_then(Result::ok).unwrap_or(is_serving)
    }

    /// A container counts as locked if inspecting it takes longer than `patience`.
    async fn expects_rules(&self, id: &str, patience: Duration) -> Result<bool, EngineError> {
        let mut containers = self.engine.containers(&["created", "exited", "running", "paused"]).await?;
        containers.retain(|container| container.labels.iter().any(|key| is_like_rule_label(key)));
        if containers.is_empty() {
            return Ok(false);
        }
        let networks = self.engine.networks().await?;
        for mut container in containers {
            container.set_inherited(&self.engine.image_labels(&container.image).await.unwrap_or_default());
            if has_rules(&container)
                && (networks.get(id).is_some_and(|it| container.is_in(id, &it.name))
                    || container.is_running
                        && timeout(patience, self.engine.settings(&container)).await.is_err())
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

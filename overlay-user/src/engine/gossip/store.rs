//! Writes edits to the replicated store, and lists the records that lost a conflict.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use overlay_api::{
    server::{ApiError, ApiResult, Edit, EditOptions},
    types::{
        EndpointLabels, NetworkCreate, NetworkLabel, NetworkUpdate, PolicyCreate, PolicyInfo, RouteCreate,
    },
};
use overlay_gossip::{
    Gossip, definition,
    membership::{
        machine::Machine,
        record::{Definition, Key, Record, StoredPolicy, is_managed},
        resolve::Conflict,
    },
};
use overlay_model::{
    cluster::{
        Cluster, EndpointId, EndpointRequest, Network, Route, ServiceId, error::MembershipError as EditError,
    },
    tables::state::unknown_network,
};

use super::GossipEngine;
use crate::engine::{ClusterAllocator, Rejected, RejectedEndpoint, Rejection, Store, request};

#[async_trait]
impl Store for GossipEngine {
    async fn apply(&self, edit: Edit, options: EditOptions) -> ApiResult<()> {
        let gossip = &self.gossip;
        check_joined(gossip).await?;
        match edit {
            Edit::CreateNetwork(create) => {
                let vni = create.vni.map(request::vni).transpose()?;
                let definition = network_definition(&create, options.forwarding == Some(true))?;
                let has_routing = !options.default_routing;
                gossip
                    .change(|machine| {
                        machine.create_routed_network(&create.name, vni, definition, has_routing)
                    })
                    .await?;
            }
            Edit::UpdateNetwork(name, update) => {
                let wanted = gossip
                    .with_cluster(|cluster| updated_definition(cluster, &name, update, options))
                    .await?;
                gossip.change(|machine| machine.update_network(&name, wanted)).await?;
            }
            Edit::LabelNetwork(name, NetworkLabel { label }) => {
                request::check_label("label", &label)?;
                gossip.change(|machine| machine.label_network(&name, &label)).await?;
            }
            Edit::HoldNetwork(name, hold) => {
                gossip.change(|machine| machine.hold_network(&name, hold.created)).await?;
            }
            Edit::ReleaseNetwork(name) => gossip.release_network(&name).await?,
            Edit::DeleteNetwork(name) => gossip.delete_network(&name).await?,
            Edit::NameEndpoint(id, labels) => name_endpoint(gossip, &id, labels).await?,
            Edit::CreateService(create) => {
                let id = request::service_id(&create)?;
                let service = gossip.with_cluster(|cluster| request::new_service(cluster, create)).await?;
                gossip.create_service(&id, &service).await?;
            }
            Edit::PutService(id, put) => {
                let id = request::parse_service_id(&id)?;
                let service =
                    gossip.with_cluster(|cluster| request::service(cluster, id.network(), &put)).await?;
                gossip.change(|machine| machine.put_service(&id, put.rev, service)).await?;
            }
            Edit::UpdateService(id, update) => {
                let id = request::parse_service_id(&id)?;
                let edit =
                    gossip.with_cluster(|cluster| request::service_edit(cluster, &id, &update)).await?;
                gossip.change(|machine| machine.update_named_service(&id, edit)).await?;
            }
            Edit::DeleteService(id) => {
                let id = request::parse_service_id(&id)?;
                gossip.change(|machine| machine.delete_service(&id)).await?;
            }
            Edit::CreateRoute(RouteCreate { networks: [one, other] }) => {
                let create = if options.replace { Machine::put_route } else { Machine::create_route };
                gossip.change(|machine| create(machine, &Route::new(&one, &other))).await?;
            }
            Edit::DeleteRoute(id) => {
                let [one, other] = request::route_networks(&id)?;
                gossip.change(|machine| machine.delete_route(&Route::new(one, other))).await?;
            }
            Edit::PublishPort(create) => {
                let ports = request::published(&create, options)?;
                gossip.change(|machine| machine.publish_ports(&ports)).await?;
            }
            Edit::UnpublishPort(id) => {
                let range = request::port_id(&id)?;
                gossip.change(|machine| machine.unpublish_range(range)).await?;
            }
            Edit::PutPolicy(PolicyCreate { name, text, stack, replace, .. }) => {
                gossip.change(|machine| machine.put_policy(&name, text, stack, replace)).await?;
            }
            Edit::DeletePolicy(name) => gossip.change(|machine| machine.delete_policy(&name)).await?,
            Edit::RevokeKeys(node) => gossip.change(|machine| machine.revoke(&node, true)).await?,
            Edit::RestoreKeys(node) => gossip.change(|machine| machine.revoke(&node, false)).await?,
            Edit::ForgetNode(name) => gossip.remove_node(&name).await?,
        }
        Ok(())
    }

    async fn is_translated_by_default(&self, network: &str) -> bool {
        self.gossip.change(|machine| machine.is_translated_by_default(network)).await
    }

    async fn with_host_gateway(&self) -> BTreeSet<String> {
        self.gossip.with_host_gateway().await
    }

    async fn rejected(&self) -> Rejected {
        rejected(self.gossip.conflicts().await)
    }

    async fn service_revisions(&self) -> BTreeMap<ServiceId, u64> {
        self.gossip.service_revs().await
    }

    async fn policies(&self) -> Vec<PolicyInfo> {
        let conflicts = self.gossip.conflicts().await;
        let mut reasons: BTreeMap<_, _> =
            conflicts.into_iter().map(|(conflict, _)| (conflict.key, conflict.reason)).collect();
        let info = |(name, StoredPolicy { text, stack, .. }): (String, _)| PolicyInfo {
            reason: reasons.remove(&Key::Policy(name.clone())).map(|reason| reason.to_string()),
            managed: is_managed(&name),
            name,
            text,
            stack,
            ..PolicyInfo::default()
        };
        self.gossip.policies().await.into_iter().map(info).collect()
    }
}

async fn check_joined(gossip: &Gossip) -> ApiResult<()> {
    if gossip.knows_cluster().await {
        return Ok(());
    }
    Err(ApiError::unavailable(
        "this node has never reached its cluster, so the change could conflict with what the cluster has; see `overlay status`, or make the change on another node",
    ))
}

async fn name_endpoint(gossip: &Gossip, id: &str, labels: EndpointLabels) -> ApiResult<()> {
    let id = id.parse::<EndpointId>().map_err(|error| ApiError::not_found(error.to_string()))?;
    let EndpointLabels { name, service, stack, allowed_ips, bypasses, unhealthy, identity } = labels;
    let identity = request::identity(identity)?;
    for name in std::iter::once(&name).chain(&service).chain(bypasses.iter().map(|bypass| &bypass.network)) {
        request::check_label("name", name)?;
    }
    if let Some(allowed_ips) = allowed_ips {
        let prefixes = request::allowed_ips(&allowed_ips)?;
        gossip.change(|machine| machine.set_allowed_ips(&id, prefixes)).await?;
    }
    let named = gossip.change(|machine| {
        machine.name_endpoint(&id, name, service, stack.as_deref())?;
        machine.set_unhealthy(&id, unhealthy)?;
        machine.set_bypasses(&id, bypasses)?;
        machine.set_identity(&id, identity)
    });
    Ok(named.await?)
}

fn updated_definition(
    cluster: &Cluster,
    name: &str,
    update: NetworkUpdate,
    options: EditOptions,
) -> ApiResult<Definition> {
    let network = cluster.networks.get(name).ok_or_else(|| EditError::NoNetwork(name.to_owned()))?;
    let wanted = request::updated_network(network, update)?;
    // The network may have changed since the agent checked the update.
    request::check_network(&wanted)?;
    wanted.routing.check_encryption(wanted.encrypted == Some(true)).map_err(ApiError::invalid)?;
    network_definition(&wanted, wanted.egress && options.forwarding.unwrap_or(network.forwarding))
}

fn network_definition(create: &NetworkCreate, forwarding: bool) -> ApiResult<Definition> {
    let base = definition(request::subnets(create)?, request::gateways(create)?, create.mtu);
    Ok(Definition {
        encrypted: create.encrypted.unwrap_or_default(),
        direct: create.routing.is_direct(),
        translated: create.routing.is_translated(),
        internal: create.internal,
        host: create.host,
        egress: create.egress,
        publish: create.publish,
        forwarding,
        endpoint_routes: create.endpoint_routes,
        policy: create.policy,
        no_multicast: create.no_multicast,
        dns: create.dns,
        container_labels: true,
        routed: base.routed && !create.reserves_gateway,
        ..base
    })
}

#[async_trait]
impl ClusterAllocator for GossipEngine {
    async fn network(&self, name: &str) -> ApiResult<Network> {
        let find = |cluster: &Cluster| {
            let network = cluster.networks.get(name).cloned();
            network.ok_or_else(|| ApiError::invalid(unknown_network(cluster, name).to_string()))
        };
        self.gossip.with_cluster(find).await
    }

    async fn allocate(&self, requested: EndpointRequest, leased: bool) -> ApiResult<EndpointId> {
        let gossip = &self.gossip;
        Ok(if leased {
            gossip.change(|machine| machine.adopt_endpoint(requested)).await?
        } else {
            gossip.add_endpoint(&requested).await?
        })
    }

    async fn recover(&self, id: &EndpointId, installed: EndpointRequest) -> ApiResult<()> {
        Ok(self.gossip.recover_endpoint(id, installed).await?)
    }

    async fn reset(&self, id: &EndpointId) -> ApiResult<()> {
        Ok(self.gossip.change(|machine| machine.reset_endpoint(id)).await?)
    }

    async fn delete(&self, id: &EndpointId) -> ApiResult<()> {
        Ok(self.gossip.delete_endpoint(id).await?)
    }
}

/// Sorts the records that lost a conflict by kind.
fn rejected(conflicts: Vec<(Conflict, Record)>) -> Rejected {
    let mut all = Rejected::default();
    for (Conflict { node, key, reason: why }, record) in conflicts {
        let reason = why.to_string();
        match (key, record) {
            (Key::Endpoint(key), Record::Endpoint(record)) => {
                let value = RejectedEndpoint {
                    node,
                    ips: record.ips,
                    name: record.name,
                    service: record.service,
                    labels: record.labels,
                };
                all.endpoints.push(Rejection { key, value, reason });
            }
            (Key::Service(key), Record::Service(record)) => {
                all.services.extend(record.service.map(|stored| Rejection {
                    key,
                    value: stored.service,
                    reason,
                }));
            }
            (Key::Route(key), _) => all.routes.push(Rejection { key, value: (), reason }),
            (key, Record::Published(record)) => {
                let port = key.port().copied().zip(record.to);
                all.ports.extend(port.map(|(key, to)| Rejection { key, value: to.published(), reason }));
            }
            _ => {}
        }
    }
    all
}

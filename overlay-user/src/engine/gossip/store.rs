//! Writes edits to the replicated store, and lists the records that lost a conflict.

use std::collections::BTreeMap;

use async_trait::async_trait;

use super::GossipEngine;
use crate::{
    api::{
        server::{ApiError, ApiResult},
        types::{NetworkCreate, PolicyCreate, PolicyInfo},
    },
    cluster::{Cluster, EndpointId, EndpointRequest, Network, Route, Routing, ServiceId},
    engine::{ClusterAllocator, Edit, Rejected, RejectedEndpoint, Rejection, Store, request},
    gossip::{
        definition,
        membership::{
            record::{Definition, Key, Record, StoredPolicy, is_managed},
            resolve::Conflict,
        },
    },
    tables::state::unknown_network,
    util::words::quoted,
};

#[async_trait]
impl Store for GossipEngine {
    async fn apply(&self, edit: Edit) -> ApiResult<()> {
        let gossip = &self.gossip;
        match edit {
            Edit::CreateNetwork(create) => {
                let vni = create.vni.map(request::vni).transpose()?;
                gossip.create_network(&create.name, vni, network_definition(&create)?).await?;
            }
            Edit::UpdateNetwork(wanted) => {
                gossip.update_network(&wanted.name, &network_definition(&wanted)?).await?;
            }
            Edit::LabelNetwork { name, label } => {
                request::check_label("label", &label)?;
                gossip.label_network(&name, &label).await?;
            }
            Edit::DeleteNetwork(name) => gossip.delete_network(&name).await?,
            Edit::NameEndpoint(id, labels) => {
                for name in std::iter::once(&labels.name).chain(&labels.service) {
                    request::check_label("name", name)?;
                }
                if let Some(allowed_ips) = &labels.allowed_ips {
                    gossip.set_allowed_ips(&id, request::allowed_ips(allowed_ips)?).await?;
                }
                gossip.name_endpoint(&id, labels.name, labels.service, labels.stack.as_deref()).await?;
            }
            Edit::CreateService(create) => {
                let (id, put) = (request::service_id(&create)?, request::as_put(create));
                let service =
                    gossip.with_cluster(|cluster| request::service(cluster, id.network(), &put)).await?;
                gossip.create_service(&id, &service).await?;
            }
            Edit::PutService(id, put) => {
                let id: ServiceId = id.parse().map_err(|_| {
                    ApiError::invalid(format!(
                        "{} is not a service ID; write it like NETWORK.NAME",
                        quoted(&id)
                    ))
                })?;
                let service =
                    gossip.with_cluster(|cluster| request::service(cluster, id.network(), &put)).await?;
                gossip.put_service(&id, put.rev, service).await?;
            }
            Edit::UpdateService(id, update) => {
                let edit =
                    gossip.with_cluster(|cluster| request::service_edit(cluster, &id, &update)).await?;
                gossip.update_service(&id, &edit).await?;
            }
            Edit::DeleteService(id) => {
                let id =
                    id.parse().map_err(|_| ApiError::not_found(format!("there is no service {id:?}")))?;
                gossip.delete_service(&id).await?;
            }
            Edit::CreateRoute(one, other) => gossip.create_route(&Route::new(&one, &other)).await?,
            Edit::DeleteRoute(one, other) => gossip.delete_route(&Route::new(&one, &other)).await?,
            Edit::PublishPort(at, to) => gossip.publish_port(at, &to).await?,
            Edit::UnpublishPort(at) => gossip.unpublish_port(at).await?,
            Edit::PutPolicy(PolicyCreate { name, text, stack, replace, .. }) => {
                gossip.put_policy(&name, text, stack, replace).await?;
            }
            Edit::DeletePolicy(name) => gossip.delete_policy(&name).await?,
            Edit::RevokeKeys { node, revoked } => gossip.revoke(&node, revoked).await?,
            Edit::ForgetNode(name) => gossip.forget_node(&name).await?,
        }
        Ok(())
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

fn network_definition(create: &NetworkCreate) -> ApiResult<Definition> {
    let base = definition(request::subnets(create)?, request::gateways(create)?, create.mtu);
    Ok(Definition {
        encrypted: create.encrypted.unwrap_or_default(),
        direct: create.routing == Routing::Auto,
        internal: create.internal,
        host: create.host,
        egress: create.egress,
        policy: create.policy,
        no_multicast: create.no_multicast,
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
            gossip.adopt_endpoint(requested).await?
        } else {
            gossip.add_endpoint(&requested).await?
        })
    }

    async fn recover(&self, id: &EndpointId, installed: EndpointRequest) -> ApiResult<()> {
        Ok(self.gossip.recover_endpoint(id, installed).await?)
    }

    async fn reset(&self, id: &EndpointId) -> ApiResult<()> {
        Ok(self.gossip.reset_endpoint(id).await?)
    }

    async fn delete(&self, id: &EndpointId) -> ApiResult<()> {
        Ok(self.gossip.delete_endpoint(id).await?)
    }
}

/// Sorts the records that lost a conflict by kind.
pub(super) fn rejected(conflicts: Vec<(Conflict, Record)>) -> Rejected {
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

//! Allocating and freeing the networks of a swarm, on its leader.
//!
//! Docker 29 does not find a network until it is allocated, but `docker network create` returns earlier. So the reply does
//! not wait for the agent, and a job creates the network in the cluster. If that is lost, the first task's node does.

use std::{
    collections::BTreeMap,
    net::Ipv4Addr,
    sync::{MutexGuard, PoisonError},
};

use ipnet::IpNet;
use overlay_api::types::{NetworkInfo, NewNetwork};
use overlay_common::Vni;
use overlay_gossip::membership::free_vni;
use overlay_model::cluster::prefixes_overlap;
use overlay_util::words::quoted;

use super::{
    Driver, DriverError, DriverResult,
    network::{check_compatible, network_of},
};
use crate::{
    agent::AgentApi,
    options::{Options, swarm},
    store::PendingDelete,
    wire::{AllocateNetwork, Allocated, NetworkRequest},
};

impl<A: AgentApi> Driver<A> {
    /// Allocates a network for the whole swarm. The returned options pass its VNI to every node.
    pub(crate) async fn allocate_network(&self, request: AllocateNetwork) -> DriverResult<Allocated> {
        let network = request.network_id.clone();
        self.freed().remove(&network);
        let done = self.allocate(request).await;
        self.set_refusal(network, done.as_ref().err());
        self.allocations.set(());
        done
    }

    async fn allocate(&self, mut request: AllocateNetwork) -> DriverResult<Allocated> {
        // A new leader repeats the allocation with the options of the first reply.
        let may_exist = request.options.contains_key("vni");
        let existing = if may_exist { self.find_network(&request.network_id).await? } else { None };
        let options = self.translate_options(&mut request, existing.as_ref())?;
        if options.dns {
            return Err(DriverError::Refused(
                "option \"dns\": Docker resolves the names of a swarm itself; leave it out".into(),
            ));
        }
        let mut create = network_of(&request.network_id, &options, &request.ipv4_data, &request.ipv6_data)?;
        if let Some(existing) = &existing {
            check_compatible(existing, &create)?;
        } else {
            self.check_vni(create.vni).await?;
            self.check_predecessors(&create).await?;
        }
        let pools: Vec<IpNet> = parsed(&create.subnets).collect();
        self.update(|content| content.allocations.allocated(&request.network_id, &pools))?;
        create.vni = create.vni.or_else(|| free_vni(&create.name, |_| false).map(Vni::get));
        let mut options = request.options;
        options.extend(create.vni.map(|vni| ("vni".to_owned(), vni.to_string())));
        if existing.is_none() {
            // A node with another default may be the first to create it.
            if self.encrypts_by_default && create.encrypted.is_none() {
                options.insert("encrypted".to_owned(), true.to_string());
            }
            self.allocated().insert(request.network_id, create);
        }
        Ok(Allocated { options })
    }

    /// Fails while a removed network still has the VNI or the subnet, as after `docker stack rm` until its tasks have
    /// stopped. The swarm is then made to repeat the allocation.
    async fn check_predecessors(&self, create: &NewNetwork) -> DriverResult<()> {
        if create.vni.is_none() && !create.egress {
            return Ok(());
        }
        self.delete_pending().await;
        for pending in self.read(|content| content.pending_deletes.clone()) {
            let PendingDelete::Network(name) = pending else { continue };
            let Some(old) = self.find_network(&name).await? else { continue };
            let overlaps = |new: IpNet| parsed(&old.subnets).any(|old| prefixes_overlap(old, new));
            if create.vni == Some(old.vni) || create.egress && parsed(&create.subnets).any(overlaps) {
                return Err(DriverError::Unavailable(format!(
                    "the removed network {} still has containers, and the same VNI or subnet; wait until they have stopped",
                    quoted(old.label.as_ref().unwrap_or(&name))
                )));
            }
        }
        Ok(())
    }

    /// Rewrites the options of Docker's overlay driver in a request, and parses the result.
    fn translate_options(
        &self,
        request: &mut AllocateNetwork,
        existing: Option<&NetworkInfo>,
    ) -> DriverResult<Options> {
        let read = |request: &AllocateNetwork| {
            let texts = request.options.iter().map(|(key, value)| (key.as_str(), value.as_str()));
            Options::read(texts).map_err(|refusal| DriverError::Refused(refusal.message))
        };
        swarm::normalize_encrypted(&mut request.options);
        let is_encrypted = read(request)?.encrypted.unwrap_or(self.encrypts_by_default);
        let vtep = self.data_path().unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        // Each new leader allocates all networks again. One from a version that subtracted nothing keeps its MTU.
        let is_kept = |mtu: u16| existing.is_some_and(|existing| existing.mtu.is_none_or(|own| own > mtu));
        if let Some(mtu) =
            swarm::endpoint_mtu(&request.options, vtep, is_encrypted).filter(|mtu| !is_kept(*mtu))
        {
            request.options.insert("mtu".to_owned(), mtu.to_string());
        }
        read(request)
    }

    /// Creates the allocated networks that the cluster lacks. Returns whether any are left.
    pub(crate) async fn create_allocated(&self) -> bool {
        let _turn = self.creating.lock().await;
        let allocated = self.allocated().clone();
        for (id, create) in allocated {
            let (was_refused, result) = (self.is_refused(&id), self.ensure(&create).await);
            if was_refused && result.is_err() {
                continue;
            }
            self.set_refusal(id.clone(), result.as_ref().err());
            let is_freed = result.is_ok() && self.allocated().remove(&id).is_none();
            if is_freed && let Err(error) = self.free_network(NetworkRequest { network_id: id }).await {
                tracing::warn!("{error}");
            }
            self.snapshot.swarm_events.touch();
        }
        !self.allocated().is_empty()
    }

    /// Whether the agent has yet to decide about an allocated network.
    pub(crate) fn is_allocating(&self) -> bool {
        self.allocated().keys().any(|id| !self.is_refused(id))
    }

    pub(super) fn allocated(&self) -> MutexGuard<'_, BTreeMap<String, NewNetwork>> {
        self.allocated.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Deletes a network from the whole swarm.
    pub(crate) async fn free_network(&self, request: NetworkRequest) -> DriverResult<()> {
        self.allocated().remove(&request.network_id);
        self.freed().insert(&request.network_id);
        self.schedule_delete(PendingDelete::Network(request.network_id), |_| {})?;
        self.delete_pending().await;
        Ok(())
    }
}

fn parsed(subnets: &[String]) -> impl Iterator<Item = IpNet> {
    subnets.iter().filter_map(|subnet| subnet.parse().ok())
}

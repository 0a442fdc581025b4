//! What the driver knows about the engine: its data path address, its running containers and its own overlay networks.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::PoisonError,
    time::Duration,
};

use overlay_api::types::BuiltinNetwork;
use overlay_util::words::quoted;
use tokio::time::timeout;

use super::{Driver, DriverError, DriverResult, Scope};
use crate::{
    agent::AgentApi,
    engine::builtin_vnis,
    wire::{Discovered, NODE_DISCOVERY},
};

/// How long a request waits for a current list of the engine's networks. An engine that is starting serves none.
pub(super) const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for an engine that may be starting.
pub(super) const START_TIMEOUT: Duration = Duration::from_millis(500);

impl<A: AgentApi> Driver<A> {
    /// Handles a discovered swarm node. For this host, the node's address is the data path address.
    pub(crate) fn discover(&self, found: &Discovered) {
        let node = &found.discovery_data;
        if found.discovery_type == NODE_DISCOVERY && node["Self"] == true {
            let address = node["Address"].as_str().and_then(|address| address.parse().ok());
            *self.data_path.lock().unwrap_or_else(PoisonError::into_inner) =
                address.filter(|address: &IpAddr| !address.is_unspecified());
        }
    }

    /// The data path address, once the engine has reported it.
    pub(crate) fn data_path(&self) -> Option<IpAddr> {
        *self.data_path.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the networks of Docker's own overlay driver by VNI.
    pub(crate) fn set_builtin_vnis(&self, networks: BTreeMap<u32, String>) {
        *self.builtin_vnis.lock().unwrap_or_else(PoisonError::into_inner) = networks;
    }

    pub(crate) fn builtin_networks(&self) -> Vec<BuiltinNetwork> {
        let known = self.builtin_vnis.lock().unwrap_or_else(PoisonError::into_inner).clone();
        known.into_iter().map(|(vni, name)| BuiltinNetwork { name, vni }).collect()
    }

    /// Refuses a VNI that a network of Docker's own overlay driver has: our programs would take its packets.
    pub(super) async fn check_vni(&self, vni: Option<u32>) -> DriverResult<()> {
        let Some(vni) = vni else { return Ok(()) };
        // That network may be only milliseconds old.
        if self.snapshot.host_events.current().is_some()
            && let Ok(Ok(networks)) = timeout(LIST_TIMEOUT, self.engine.networks()).await
        {
            self.set_builtin_vnis(builtin_vnis(&networks));
        } else {
            tracing::warn!(
                vni,
                "the engine does not list its networks; checking the VNI against the last list"
            );
        }
        let owner = self.builtin_networks().into_iter().find(|network| network.vni == vni);
        owner.map_or(Ok(()), |owner| {
            Err(DriverError::Refused(format!(
                "VNI {vni} belongs to network {} of Docker's overlay driver; choose another, or leave out the option",
                quoted(&owner.name)
            )))
        })
    }

    /// Records the endpoints of the running containers.
    pub(crate) fn set_running(&self, running: BTreeSet<String>) {
        *self.running.lock().unwrap_or_else(PoisonError::into_inner) = Some(running);
    }

    /// Records that the engine is unreachable. If it has exited, so have its containers.
    pub(crate) fn engine_exited(&self) {
        if let Some(running) = &mut *self.running.lock().unwrap_or_else(PoisonError::into_inner) {
            running.clear();
        }
    }

    /// Whether an endpoint's container has exited, given that its address is requested again. Before the engine's first
    /// report, swarm managers are trusted never to allocate an address twice.
    pub(super) fn has_exited(&self, endpoint: &str) -> bool {
        let running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        running.as_ref().map_or(self.scope == Scope::Swarm, |running| !running.contains(endpoint))
    }
}

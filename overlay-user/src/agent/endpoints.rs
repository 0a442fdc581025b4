//! This node's endpoints: their devices, and the bindings that tie them to containers.
//!
//! `overlay endpoint add` starts in the CLI:
//!
//! 1. The command enters the container's namespace in a thread, opens an rtnetlink socket there, and sends the
//!    descriptors of the namespace and the socket with the request. So the agent never enters a namespace.
//! 2. The agent finds or creates the endpoint, creates the device pair, and waits until both ends are up. It handles
//!    other events and containers meanwhile. The binding is saved, and `Event::PortUp` is applied.
//! 3. The agent responds once the port and its program are installed. On failure it undoes the earlier steps.

mod attach;
mod audit;
pub(super) mod bindings;
mod container_check;
pub(super) mod host;
mod host_check;
mod moved;
mod select;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use overlay_api::server::{ApiError, ApiResult};
use overlay_host::netlink::{
    links::Link,
    socket::RtnlError,
    veth::{self, Pair, VethError},
};
use overlay_model::{
    cluster::{EndpointId, EndpointPort},
    datapath::Datapath,
    problem::ProblemCode,
    tables::{
        Ifindex, Tables,
        event::{Event, PortPeer},
        state::State,
    },
};

use self::{bindings::Origin, moved::FormerMacs};
pub(super) use self::{
    bindings::{Binding, Bindings},
    moved::announce_moves,
    select::{choose_declared, find_declared},
};
use super::{edge::HostNetwork, health::Health, reconciler::Reconciler};

/// The MTUs of a device pair.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Mtus {
    /// The MTU of the container's interface, or of the host's own interface.
    pub(super) interface: u16,
    pub(super) port: u16,
}

/// Manages the local endpoints.
pub(super) struct Endpoints {
    bindings: Bindings,
    /// The endpoints whose devices are being created, which happens without the agent's lock.
    attaching: BTreeSet<EndpointId>,
    /// The last correct MTUs of each device pair, to distinguish a change by another process from a new underlay MTU.
    mtus: BTreeMap<EndpointId, Mtus>,
    /// The device type for new containers.
    pair: Pair,
    /// The devices of removed endpoints that could not be deleted.
    leftovers: BTreeMap<String, Ifindex>,
    former_macs: FormerMacs,
    container_ends: Option<container_check::Sample>,
}

impl Endpoints {
    /// The MTU of an endpoint's port, if it is known to exceed the MTU of the endpoint's interface.
    pub(super) fn larger_port_mtu(&self, id: &EndpointId) -> Option<u16> {
        self.mtus.get(id).filter(|mtus| mtus.port > mtus.interface).map(|mtus| mtus.port)
    }

    /// Loads the bindings from the state directory.
    pub(super) fn open(state_dir: &Path, pair: Pair) -> Self {
        Self {
            bindings: Bindings::open(state_dir),
            attaching: BTreeSet::new(),
            mtus: BTreeMap::new(),
            leftovers: BTreeMap::new(),
            pair,
            former_macs: FormerMacs::default(),
            container_ends: None,
        }
    }

    pub(super) fn bindings(&self) -> &Bindings {
        &self.bindings
    }

    /// Stores an endpoint's published ports, and returns the previous ones.
    pub(super) fn set_ports(
        &mut self,
        id: &EndpointId,
        ports: Vec<EndpointPort>,
    ) -> ApiResult<Vec<EndpointPort>> {
        let previous = self.bindings.set_ports(id, ports);
        previous.map_err(|error| {
            ApiError::failed(format!("cannot save the ports in the state directory: {error}"))
        })
    }

    /// Writes the bindings again if the last write failed.
    pub(super) fn retry_save(&mut self) {
        self.bindings.retry();
    }

    /// Reports whether the bindings are saved.
    pub(super) fn check_saved(&self, health: &mut Health) {
        health.set(ProblemCode::State, self.bindings.error());
    }

    /// Removes and returns the bindings of containers whose ports now belong to others.
    pub(super) fn remove_outdated(&mut self, links: &BTreeMap<Ifindex, Link>) -> Vec<(EndpointId, Origin)> {
        let ports: BTreeMap<_, _> = links.values().map(|link| (&link.name, link.ifindex)).collect();
        let outdated = self.bindings.iter().filter_map(|(id, binding)| {
            let (origin, port) = (binding.origin?, ports.get(&binding.host_ifname)?);
            (!binding.is_host() && !origin.has_port(*port)).then(|| (id.clone(), origin))
        });
        let outdated: Vec<_> = outdated.collect();
        for (id, _) in &outdated {
            self.bindings.remove(id);
        }
        outdated
    }

    /// Adopts the endpoints of the previous agent. Must run before the first sync, which would remove their ports.
    pub(super) async fn restore(
        &mut self,
        state: &mut State,
        installed: &Tables,
        host: &dyn HostNetwork,
    ) -> Result<(), RtnlError> {
        let links = host.links().await?;
        let link_named = |name: &str| links.values().find(|link| link.name == name);
        let with_link = |(id, binding): (&EndpointId, &Binding)| {
            (id.clone(), link_named(&binding.host_ifname), binding.is_host())
        };
        let known: Vec<_> = self.bindings.iter().map(with_link).collect();
        for (id, link, is_host) in known {
            if let Some(link) = link {
                adopt(state, id, link, is_host);
            } else {
                tracing::warn!(endpoint = %id, "its container exited while no agent ran");
                self.bindings.remove(&id);
            }
        }
        // A device's name identifies its endpoint even if the bindings were lost.
        let is_unbound = |id: &EndpointId| state.bound(id).is_none() && !self.attaching.contains(id);
        let unbound = state.local_endpoints().filter(|(id, _)| is_unbound(id));
        let found: Vec<_> =
            unbound.filter_map(|(id, _)| Some((id.clone(), link_named(&veth::host_ifname(id))?))).collect();
        for (id, link) in found {
            // Indices of other namespaces may match by chance.
            let end = link.peer_among(&links).filter(|end| end.mac == Some(id.mac()));
            // Setting the port up is the last step of creating a pair.
            if end.is_some_and(|end| !link.up || !end.up && host::is_required(&id, state)) {
                tracing::warn!(endpoint = %id, "the previous agent did not finish its interface, which is removed");
                if let Err(error) = host.delete_veth(link.ifindex).await {
                    tracing::warn!(endpoint = %id, "{error}");
                }
                continue;
            }
            tracing::warn!(endpoint = %id, "its interface exists, but its namespace is no longer known");
            // A container's end is here, but down, until its container engine moves it.
            let host_end = end.filter(|end| end.up);
            // A binding is saved before its port is installed, so this is no interrupted attachment.
            if host_end.is_none() && installed.ports.contains_key(&link.ifindex) {
                self.bindings.mark_lost_if_missing();
            }
            self.rebind(&id, link, host_end, state);
            adopt(state, id, link, host_end.is_some());
        }
        Ok(())
    }

    /// Removes the binding and the port of an endpoint whose device is already gone.
    pub(super) fn forget(
        &mut self,
        id: &EndpointId,
        state: &mut State,
        reconciler: &mut Reconciler<impl Datapath + ?Sized>,
    ) {
        let _retried_by_audit = reconciler.apply(state, Event::PortDown { id: id.clone() });
        self.mtus.remove(id);
        self.bindings.remove(id);
    }

    /// Removes an endpoint's binding, port and device. On an error the device has no port, and becomes a leftover.
    pub(super) async fn remove(
        &mut self,
        id: &EndpointId,
        ifindex: Ifindex,
        state: &mut State,
        reconciler: &mut Reconciler<impl Datapath + ?Sized>,
        host: &dyn HostNetwork,
    ) -> Result<(), VethError> {
        let closed = reconciler.close_port(state, id);
        self.mtus.remove(id);
        self.bindings.remove(id);
        let deleted = host.delete_veth(ifindex).await;
        reconciler.detach(closed);
        if deleted.is_err() {
            self.leftovers.insert(veth::host_ifname(id), ifindex);
        }
        deleted
    }

    pub(super) fn has_leftovers(&self) -> bool {
        !self.leftovers.is_empty()
    }

    /// Tries again to delete them. The next agent would take one for an attached container.
    pub(super) async fn delete_leftovers(&mut self, host: &dyn HostNetwork) {
        for (name, ifindex) in std::mem::take(&mut self.leftovers) {
            if host.device_index(&name) == Some(ifindex) && host.delete_veth(ifindex).await.is_err() {
                self.leftovers.insert(name, ifindex);
            }
        }
    }
}

fn adopt(state: &mut State, id: EndpointId, link: &Link, is_host: bool) {
    let behind = if is_host { PortPeer::Host { end: link.peer } } else { container_kind(link.pair()) };
    state.apply(Event::PortUp { id, ifindex: link.ifindex, peer: behind });
}

/// The kind of port for a container with this device type.
fn container_kind(pair: Option<Pair>) -> PortPeer {
    if pair == Some(Pair::Netkit) { PortPeer::Netkit } else { PortPeer::Veth }
}

#[cfg(test)]
mod tests {
    use overlay_api::types::EndpointAdd;
    use overlay_model::datapath::fake::Fake;

    use super::*;
    use crate::agent::fixture;

    fn request() -> EndpointAdd {
        EndpointAdd { netns: "/run/netns/a".into(), ifname: "eth0".into(), ..EndpointAdd::default() }
    }

    #[test]
    fn an_endpoint_is_attached_by_one_request_at_a_time() {
        let dir = tempfile::tempdir().expect("a directory");
        let (id, state, health) = (fixture::endpoint(), fixture::state(), fixture::health());
        let mut endpoints = Endpoints::open(dir.path(), Pair::Veth);
        endpoints.begin_attach(&id, &request(), &state, &health).expect("free");
        assert!(endpoints.begin_attach(&id, &request(), &state, &health).is_err());
        endpoints.end_attach(&id);
        endpoints.begin_attach(&id, &request(), &state, &health).expect("free again");
    }

    #[test]
    fn an_endpoint_has_a_port_and_a_saved_binding_until_it_is_forgotten() {
        let dir = tempfile::tempdir().expect("a directory");
        let (id, mut state) = (fixture::endpoint(), fixture::state());
        let mut reconciler = Reconciler::new(Box::new(Fake::new())).expect("reads");
        reconciler.sync(&state.tables().expect("known")).expect("installed");
        let mut endpoints = Endpoints::open(dir.path(), Pair::Veth);
        let spec = endpoints.begin_attach(&id, &request(), &state, &fixture::health()).expect("free");
        endpoints
            .install(
                &id,
                &request(),
                spec,
                veth::Created { host_ifindex: Ifindex(7), container_ifindex: Ifindex(2) },
                &mut state,
                &mut reconciler,
            )
            .expect("installed");
        assert!(reconciler.datapath.tables.ports.contains_key(&Ifindex(7)));
        assert!(Bindings::open(dir.path()).get(&id).is_some());
        endpoints.forget(&id, &mut state, &mut reconciler);
        assert!(reconciler.datapath.tables.ports.is_empty());
        assert!(Bindings::open(dir.path()).get(&id).is_none());
    }
}

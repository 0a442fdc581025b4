//! The steps of an endpoint's life that involve several parts: the engine, the devices and the firewall.

use std::fs;

use overlay_api::{
    queue::DetachQueue,
    server::{ApiError, ApiResult},
    types::{Attachment, EndpointAdd, PortPublish},
};
use overlay_host::{
    netlink::veth::{Created, VethError, VethSpec, may_autoconfigure},
    netns::no_autoconf_via_helper,
};
use overlay_model::{
    cluster::{EndpointId, EndpointRequest},
    problem::{ProblemCode, Setup},
    tables::{Hook, Ifindex, Program},
};

use super::{Agent, Update};
use crate::{
    agent::{
        endpoints::{Binding, host},
        firewall::ports,
    },
    engine::{LocalAllocator, request},
};

impl Agent {
    /// Allocates an endpoint from the node's own range, or finds the host's.
    pub(in crate::agent) async fn allocate_locally(
        &mut self,
        allocator: &dyn LocalAllocator,
        add: &EndpointAdd,
    ) -> ApiResult<EndpointId> {
        self.apply_changes().await;
        if let (None, Some(error)) = (self.state.cluster(), self.state.source_error()) {
            return Err(ApiError::unavailable(error.message.clone()));
        }
        let network =
            self.state.network(&add.network).map_err(|error| ApiError::invalid(error.to_string()))?;
        // Skip the name check for the host: a node's name may be too long for an endpoint.
        let requested = if add.host {
            EndpointRequest { host: true, ..EndpointRequest::default() }
        } else {
            request::endpoint(add, network)?
        };
        let id = allocator.allocate(&requested)?;
        self.apply_changes().await;
        Ok(id)
    }

    pub(in crate::agent) fn begin_attach(
        &mut self,
        id: &EndpointId,
        add: &EndpointAdd,
    ) -> ApiResult<VethSpec> {
        if add.host
            && let Ok(network) = self.state.network(id.network())
        {
            self.endpoints.check_host_can_join(network, &self.state, &*self.host)?;
        }
        self.endpoints.begin_attach(id, add, &self.state, &self.health)
    }

    /// Installs the port of a new device pair, or deletes the pair if that fails.
    pub(in crate::agent) async fn finish_attach(
        &mut self,
        id: &EndpointId,
        add: &EndpointAdd,
        spec: VethSpec,
        created: ApiResult<Created>,
    ) -> ApiResult<Ifindex> {
        self.endpoints.end_attach(id);
        let created = created?;
        if let Err(error) =
            self.endpoints.install(id, add, spec, created, &mut self.state, &mut self.reconciler)
        {
            self.undo_attach(id, created.host_ifindex).await;
            return Err(error);
        }
        self.update(Update::Bindings).await;
        // The container is about to start, and to send its first query.
        if self.endpoints.bindings().get(id).is_some_and(|binding| binding.podman_id().is_some()) {
            self.dns.redirects.sync(&self.state, self.endpoints.bindings()).await;
        }
        Ok(created.host_ifindex)
    }

    /// Deletes a new device pair unless it has its port and its program. The failure of another entry does not matter.
    pub(in crate::agent) async fn check_attached(&mut self, id: &EndpointId, port: Ifindex) -> ApiResult<()> {
        let installed = self.reconciler.installed();
        if installed.ports.contains_key(&port)
            && installed.hooks.contains(&Hook { program: Program::FromContainer, ifindex: port })
        {
            return Ok(());
        }
        let missing = || format!("endpoint {id} is not among the desired ports; see `overlay status`");
        let reason = self.reconciler.error().map_or_else(missing, str::to_owned);
        if self.state.bound(id) == Some(port) {
            self.undo_attach(id, port).await;
        }
        Err(ApiError::failed(reason))
    }

    async fn undo_attach(&mut self, id: &EndpointId, ifindex: Ifindex) {
        if let Err(error) = self.remove_device(id, ifindex).await {
            tracing::warn!(%ifindex, %error, "cannot delete a veth");
        }
        self.settle().await;
    }

    /// Announces a port's carrier, and turns IPv6 address autoconfiguration off behind it if that is needed.
    pub(super) async fn carrier_changed(&mut self, port: Ifindex) {
        let Some((id, _)) = self.state.bindings().find(|(_, bound)| *bound == port) else { return };
        let (disables_autoconf, membership) = (self.disables_autoconf(id), self.engine.membership());
        if !disables_autoconf && membership.is_none() {
            return;
        }
        // The notification may be outdated.
        let Ok(Some(link)) = self.host.link(port).await else { return };
        if disables_autoconf && link.operational {
            tokio::spawn(async move {
                if let Err(error) = no_autoconf_via_helper(port).await {
                    tracing::warn!(%port, %error, "cannot turn off IPv6 address autoconfiguration in a container");
                }
            });
        }
        if let Some(membership) = membership {
            membership.announce_carrier(id, link.operational).await;
        }
    }

    /// Whether autoconfiguration must be turned off late, because the container's runtime has moved the interface itself.
    /// Only a cluster file can allow router advertisements.
    fn disables_autoconf(&self, id: &EndpointId) -> bool {
        let is_moved = self.endpoints.bindings().get(id).is_some_and(Binding::is_handed_over);
        let endpoint = self.state.cluster().and_then(|cluster| cluster.endpoints.get(id));
        is_moved
            && self.state.setup() == Setup::File
            && endpoint.is_some_and(|endpoint| {
                !may_autoconfigure(endpoint.mac, endpoint.allowed_ips.iter().copied())
            })
    }

    pub(super) async fn remove_device(&mut self, id: &EndpointId, ifindex: Ifindex) -> Result<(), VethError> {
        // Routes in all tables use the host's own endpoints as next hops.
        if self.endpoints.bindings().get(id).is_some_and(Binding::is_host) {
            self.notify(Update::Node);
        }
        let result =
            self.endpoints.remove(id, ifindex, &mut self.state, &mut self.reconciler, &*self.host).await;
        self.device_removed(id);
        result
    }

    pub(super) fn device_removed(&mut self, id: &EndpointId) {
        // The next container may request its ports, or get its address.
        if self.firewall.ports_mut().has_any(id) {
            self.firewall.invalidate();
        }
        self.notify(Update::Bindings);
    }

    /// Unbinds a container and deletes its devices.
    pub(in crate::agent) async fn unbind(&mut self, id: &EndpointId) -> ApiResult<()> {
        let Some(ifindex) = self.state.bound(id) else {
            return Err(ApiError::not_found(format!(
                "no container is bound to endpoint {id} on this node; see `overlay endpoint list`"
            )));
        };
        self.remove_device(id, ifindex).await.map_err(|error| ApiError::failed(error.to_string()))?;
        tracing::info!(endpoint = %id, "unbound");
        Ok(())
    }

    /// Unbinds a container, and releases its endpoint if the engine created one for it.
    pub(in crate::agent) async fn delete_endpoint(&mut self, id: &EndpointId) -> ApiResult<()> {
        let was_bound = self.state.bound(id).is_some();
        let result = self.unbind(id).await;
        if was_bound {
            self.engine.release_endpoint(id).await;
            self.apply_changes().await;
        }
        result
    }

    /// Removes the attachment that matches, if any. Lookup and removal share one lock, because a released endpoint's
    /// ID may belong to another container a moment later.
    pub(in crate::agent) async fn remove_attachment(
        &mut self,
        matches: impl Fn(&Attachment) -> bool,
    ) -> ApiResult<()> {
        let bindings = self.endpoints.bindings();
        let found = bindings.attachments().find(|(_, attachment)| matches(attachment));
        let Some(id) = found.map(|(id, _)| id.clone()) else { return Ok(()) };
        let result = self.unbind(&id).await;
        self.engine.release_endpoint(&id).await;
        self.apply_changes().await;
        result
    }

    /// Runs the detach requests that plugins queued while no agent was running.
    pub(in crate::agent) async fn drain(&mut self, queue: &DetachQueue) {
        for entry in queue.entries() {
            let removed = self.remove_attachment(|attachment| queue.entry(attachment) == entry).await;
            let done = removed
                .map_err(|refusal| refusal.message)
                .and_then(|()| fs::remove_file(&entry).map_err(|error| error.to_string()));
            if let Err(error) = done {
                tracing::warn!(entry = %entry.display(), error, "a queued detachment failed; trying again");
            }
        }
    }

    /// Removes unused host endpoints. `error` is the first failure to create a missing one.
    pub(in crate::agent) async fn sync_host_endpoints(&mut self, error: Option<String>) {
        if self.recovery.is_enabled() {
            self.endpoints.restrict_host_endpoints(&self.state);
        }
        for id in host::unused(&self.state, self.endpoints.bindings()) {
            if self.unbind(&id).await.is_ok() {
                self.engine.release_endpoint(&id).await;
            }
        }
        self.settle().await;
        self.health.set(ProblemCode::Host, error);
    }

    /// Fails while the host's interface or firewall rules for a local endpoint's network are missing.
    pub(in crate::agent) fn check_host_access(&self, id: &EndpointId) -> ApiResult<()> {
        let bindings = self.endpoints.bindings();
        let found = self.state.cluster().and_then(|cluster| ports::local_endpoint(id, cluster, bindings));
        let Some((_, network)) = found else { return Ok(()) };
        self.firewall.check_host_access(network, &self.state, bindings, &self.health)
    }

    /// Replaces the host ports that are forwarded to an endpoint. Rolls back if nftables refuses the rules.
    pub(in crate::agent) async fn set_endpoint_ports(
        &mut self,
        id: &EndpointId,
        ports: &[PortPublish],
    ) -> ApiResult<()> {
        let request = ports::parse_request(id, ports, &self.state, self.endpoints.bindings())?;
        let allocated = self.firewall.ports_mut().allocate(&request, &self.state, self.endpoints.bindings());
        let saved = allocated.and_then(|ports| self.endpoints.set_ports(id, ports));
        self.announce_host_ports().await;
        // Runs after a failure too, to reacquire the previous ports.
        self.firewall.invalidate();
        self.update(Update::Bindings).await;
        let previous = saved?;
        if ports.is_empty() {
            return Ok(());
        }
        let problem = self.health.problem(ProblemCode::Firewall);
        let Some(reason) = problem.map(|problem| problem.message.clone()) else { return Ok(()) };
        let _reported_by_audit = self.endpoints.set_ports(id, previous);
        self.firewall.invalidate();
        self.update(Update::Bindings).await;
        Err(ApiError::failed(reason))
    }
}

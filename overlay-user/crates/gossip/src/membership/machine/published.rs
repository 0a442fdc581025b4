//! Publishing and unpublishing service ports.

use overlay_common::Vni;
use overlay_model::cluster::{NodePort, Published, ServiceId, check_published, error::MembershipError};

use super::Machine;
use crate::membership::record::{Forward, PublishedRecord};

impl Machine {
    /// Publishes a service on a port of every node. It may be published there already. A port published by
    /// a label can be retargeted by another label; once a user publishes the same mapping, the user owns it.
    ///
    /// # Errors
    ///
    /// Fails if the port forwards to another service, or cannot forward to this one.
    pub fn publish_port(&mut self, at: NodePort, to: &Published) -> Result<(), MembershipError> {
        let existing = self.known.index().published.get(&at).map(Forward::published);
        if let Some(existing) = &existing {
            let is_same = (&existing.service, existing.port) == (&to.service, to.port);
            if is_same && (existing == to || to.managed && !existing.managed) {
                return if to.managed { Ok(()) } else { self.reaffirm::<PublishedRecord>(&at) };
            }
            let is_moved = to.managed && existing.managed;
            if !(is_same || is_moved) {
                return Err(MembershipError::PortPublished(at, existing.service.clone()));
            }
        }
        let network = self.network_of(&to.service)?;
        let latest = self.known.index().services.get(&to.service);
        let service = latest.ok_or_else(|| MembershipError::NoService(to.service.clone()))?;
        check_published(&network, (&to.service, &service.service), at.protocol, to.port)
            .map_err(MembershipError::Unpublishable)?;
        let max = self.limits.published;
        if existing.is_none() && self.known.index().published.live().count() >= max {
            return Err(MembershipError::PublishedLimit(max));
        }
        let forward = Forward {
            vni: network.vni.get(),
            service: to.service.clone(),
            port: to.port,
            managed: to.managed,
            mesh_vni: to.mesh_vni.map(Vni::get),
            foreign_subnets: to.foreign_subnets.clone(),
        };
        self.publish_forward(at, Some(forward))
    }

    /// Unpublishes a port, whether or not it is in effect.
    ///
    /// # Errors
    ///
    /// Fails if the port is not published.
    pub fn unpublish_port(&mut self, at: NodePort) -> Result<(), MembershipError> {
        if self.known.index().published.get(&at).is_some() {
            self.publish_forward(at, None)
        } else {
            Err(MembershipError::NotPublished(at))
        }
    }

    /// Unpublishes all ports of a service.
    pub(super) fn unpublish(&mut self, service: &ServiceId) -> Result<(), MembershipError> {
        let of = self.known.index().published.live().filter(|(_, forward)| forward.service == *service);
        let ports: Vec<NodePort> = of.map(|(at, _)| *at).collect();
        ports.into_iter().try_for_each(|at| self.publish_forward(at, None))
    }

    /// The winning record of a port, which may be a tombstone.
    pub fn latest_published(&self, at: &NodePort) -> Option<&PublishedRecord> {
        self.known.index().published.latest(at)
    }

    fn publish_forward(&mut self, at: NodePort, to: Option<Forward>) -> Result<(), MembershipError> {
        self.claim(&at, |stamp| PublishedRecord { stamp, to })
    }
}

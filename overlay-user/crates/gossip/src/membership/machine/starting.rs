//! Identifies the containers of Docker, which creates an endpoint before it tells whose it is.
//!
//! Such an endpoint has `STARTING_LABEL`, which isolates it in a network with policies. The label is removed once the
//! container is known, and for a task also the policy of its service, which comes from a manager and may arrive later.

use overlay_model::cluster::{
    EndpointId, Identity, MAX_LABELS, UNHEALTHY_LABEL, check_name,
    error::MembershipError,
    policy::{Bypass, RECOVERED_LABEL, STARTING_LABEL, Selector, stack_label},
};

use super::Machine;
use crate::membership::{
    record::{Definition, EndpointRecord, Key, Record},
    resolve,
};

impl Machine {
    /// Sets the container name, the service name and the stack of a local endpoint.
    ///
    /// # Errors
    ///
    /// Fails if this node has no such endpoint.
    pub fn name_endpoint(
        &mut self,
        id: &EndpointId,
        name: String,
        service: Option<String>,
        stack: Option<&str>,
    ) -> Result<(), MembershipError> {
        let awaits_policy = self.awaits_policy(id, service.as_deref());
        let before = self.endpoint_record(&self.name, id).and_then(|record| record.name.clone());
        let former = before.filter(|before| {
            *before != name
                && (self.find_named().contains(&Selector::Endpoint(before.clone()))
                    || self.is_followed(id.network(), before))
        });
        self.update_endpoint(id, |record| {
            record.former_names.retain(|former| *former != name);
            record.former_names.extend(former);
            (record.name, record.service) = (Some(name), service);
            let count = record.labels.len();
            record.labels.retain(|label| label != STARTING_LABEL && label != RECOVERED_LABEL);
            if awaits_policy && record.labels.len() < count {
                record.labels.insert(0, STARTING_LABEL.to_owned());
            }
            if let Some(stack) = stack {
                add_label(record, stack_label(stack));
            }
            Ok(())
        })
    }

    /// Sets what the container of a local endpoint is known by. Once a container has had rules, its network isolates starting
    /// containers, so that the next one is never open.
    ///
    /// # Errors
    ///
    /// Fails if this node has no such endpoint.
    pub fn set_identity(
        &mut self,
        id: &EndpointId,
        identity: Option<Identity>,
    ) -> Result<(), MembershipError> {
        let is_enforced =
            identity.as_ref().and_then(|identity| identity.rules.as_ref()).is_some_and(|rules| !rules.audit);
        self.update_endpoint(id, |record| {
            record.identity = identity.map(Box::new);
            Ok(())
        })?;
        match self.definition(id.network()) {
            Ok(network) if is_enforced && !network.policy => {
                self.redefine(id.network(), Definition { policy: true, ..network })
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Sets the interfaces of other drivers that the container of a local endpoint has.
    ///
    /// # Errors
    ///
    /// Fails if this node has no such endpoint.
    pub fn set_bypasses(
        &mut self,
        id: &EndpointId,
        mut bypasses: Vec<Bypass>,
    ) -> Result<(), MembershipError> {
        bypasses.truncate(MAX_LABELS);
        self.update_endpoint(id, |record| {
            record.bypasses = bypasses;
            Ok(())
        })
    }

    /// Sets whether the container of a local endpoint has failed its health check.
    ///
    /// # Errors
    ///
    /// Fails if this node has no such endpoint.
    pub fn set_unhealthy(&mut self, id: &EndpointId, is_unhealthy: bool) -> Result<(), MembershipError> {
        self.update_endpoint(id, |record| {
            if is_unhealthy {
                add_label(record, UNHEALTHY_LABEL.to_owned());
            } else {
                record.labels.retain(|label| label != UNHEALTHY_LABEL);
            }
            Ok(())
        })
    }

    /// Clears the identity of a local endpoint that is given to another container.
    ///
    /// # Errors
    ///
    /// Fails if this node has no such endpoint.
    pub fn reset_endpoint(&mut self, id: &EndpointId) -> Result<(), MembershipError> {
        self.update_endpoint(id, |record| {
            (record.name, record.service, record.labels) = (None, None, vec![STARTING_LABEL.to_owned()]);
            (record.backend_of, record.former_names, record.bypasses, record.identity) = Default::default();
            Ok(())
        })
    }

    /// Removes `STARTING_LABEL` from the named endpoints that no longer wait for a policy.
    pub(super) fn release_started(&mut self) {
        let started = |(key, record): (&Key, &Record)| {
            let (Key::Endpoint(id), Record::Endpoint(record)) = (key, record) else { return None };
            let is_waiting =
                record.name.is_some() && record.labels.iter().any(|label| label == STARTING_LABEL);
            (is_waiting && !self.awaits_policy(id, record.service.as_deref()))
                .then(|| (key.clone(), record.clone()))
        };
        for (key, mut record) in self.own().filter_map(started).collect::<Vec<_>>() {
            record.labels.retain(|label| label != STARTING_LABEL);
            self.publish(key, Some(Record::Endpoint(record)));
        }
    }

    /// Whether an endpoint is a task in a network with policies, and no manager has published its service's yet.
    fn awaits_policy(&self, id: &EndpointId, service: Option<&str>) -> bool {
        let (index, network) = (self.known.index(), id.network());
        // Managers know only the networks of the swarm, which have its names as labels.
        let is_swarms =
            index.definitions.get(network).is_some_and(|network| network.policy || network.label.is_some());
        service
            .is_some_and(|service| is_swarms && index.policies.get(&format!("{network}.{service}")).is_none())
            && resolve::guarded(&self.known).contains(network)
    }
}

/// Adds a label, unless that would make peers reject the record.
fn add_label(record: &mut EndpointRecord, label: String) {
    if !record.labels.contains(&label) && record.labels.len() < MAX_LABELS && check_name(&label, true).is_ok()
    {
        record.labels.push(label);
    }
}

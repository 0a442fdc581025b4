//! The operations of the `Gossip` handle on policies, and on the identities that they select by.

use std::collections::BTreeMap;

use super::{
    handle::Gossip,
    membership::{error::MembershipError, record::StoredPolicy},
};
use crate::cluster::{EndpointId, policy::PolicyText};

impl Gossip {
    /// Adds or replaces a policy.
    pub async fn put_policy(
        &self,
        name: &str,
        text: PolicyText,
        stack: Option<String>,
        replace: bool,
    ) -> Result<(), MembershipError> {
        self.change(|machine| machine.put_policy(name, text, stack, replace)).await
    }

    /// Deletes a policy.
    pub async fn delete_policy(&self, name: &str) -> Result<(), MembershipError> {
        self.change(|machine| machine.delete_policy(name)).await
    }

    /// All policies, whether or not they are in effect.
    pub async fn policies(&self) -> BTreeMap<String, StoredPolicy> {
        let engine = self.engine.lock().await;
        engine.machine.policies().map(|(name, stored)| (name.clone(), stored.clone())).collect()
    }

    /// The nodes whose version enforces no policy.
    pub async fn not_enforcing(&self) -> Vec<String> {
        self.engine.lock().await.machine.not_enforcing().map(str::to_owned).collect()
    }

    /// Sets the container name, the service name and the stack of a local endpoint.
    pub async fn name_endpoint(
        &self,
        id: &EndpointId,
        name: String,
        service: Option<String>,
        stack: Option<&str>,
    ) -> Result<(), MembershipError> {
        self.change(|machine| machine.name_endpoint(id, name, service, stack)).await
    }

    /// Clears the identity of a local endpoint that is given to another container.
    pub async fn reset_endpoint(&self, id: &EndpointId) -> Result<(), MembershipError> {
        self.change(|machine| machine.reset_endpoint(id)).await
    }
}

//! The agent's interface for network policies.

use std::future::Future;

use super::{
    error::ApiResult,
    types::{PolicyCreate, PolicyInfo},
};

/// The part of `Control` that serves policies.
pub trait PolicyControl {
    /// All policies.
    fn policies(&self) -> impl Future<Output = ApiResult<Vec<PolicyInfo>>> + Send;
    /// One policy, with its denials.
    fn policy(&self, name: String) -> impl Future<Output = ApiResult<PolicyInfo>> + Send;
    /// Adds or replaces a policy.
    fn policy_create(&self, create: PolicyCreate) -> impl Future<Output = ApiResult<PolicyInfo>> + Send;
    /// Deletes a policy.
    fn policy_delete(&self, name: String) -> impl Future<Output = ApiResult<()>> + Send;
}

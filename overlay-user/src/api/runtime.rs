//! What container runtimes and their probes ask of the agent.

use std::future::Future;

use super::{
    server::Answer,
    types::{AttachmentInfo, EndpointAdd, LabelledEndpoint},
};
use crate::kernel::netns::NamespaceFds;

/// The part of `Control` that serves container runtimes.
pub trait RuntimeControl {
    /// The attachments on this node.
    fn attachments(&self) -> impl Future<Output = Vec<AttachmentInfo>> + Send;
    /// Attaches a container whose request names an attachment.
    fn attachment_add(
        &self,
        add: EndpointAdd,
        namespace: NamespaceFds,
    ) -> impl Future<Output = Answer<LabelledEndpoint>> + Send;
    /// Removes an attachment and frees its addresses. An unknown one is no error.
    fn attachment_delete(&self, id: String) -> impl Future<Output = Answer<()>> + Send;
    /// Whether the agent's loop runs.
    fn alive(&self) -> Answer<()>;
    /// Whether this node can give containers a working network.
    fn ready(&self) -> impl Future<Output = Answer<()>> + Send;
}

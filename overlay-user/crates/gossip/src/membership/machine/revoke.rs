//! Revoking and restoring node keys.

use overlay_model::cluster::error::MembershipError;

use super::Machine;
use crate::membership::record::RevocationRecord;

impl Machine {
    /// Revokes or restores a node's keys on all nodes.
    ///
    /// # Errors
    ///
    /// Fails if the node is unknown or is this node, or when restoring keys that are not revoked.
    pub fn revoke(&mut self, node: &str, revoked: bool) -> Result<(), MembershipError> {
        if node == self.name {
            return Err(MembershipError::OwnKeys);
        }
        let was = self.known.index().is_revoked(node);
        match (was, revoked) {
            (false, true) if self.known.record_set(node).is_none() => {
                return Err(MembershipError::NoNode(node.to_owned()));
            }
            (false, false) => return Err(MembershipError::NotRevoked(node.to_owned())),
            (true, _) | (false, true) => {}
        }
        self.claim(&node.to_owned(), |stamp| RevocationRecord { stamp, revoked })
    }
}

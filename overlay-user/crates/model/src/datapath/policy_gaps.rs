//! Decides which steps of a plan must wait after a rule list or an address set could not be written.

use std::collections::BTreeSet;

use crate::tables::{plan::Op, policy::PolicyId};

/// What is missing so far.
#[derive(Default)]
pub(super) struct PolicyGaps {
    lists: BTreeSet<PolicyId>,
    /// Whether a set is incomplete. Any list may use it.
    lacks_member: bool,
    /// Whether a list stays, which still needs its sets.
    keeps_list: bool,
}

impl PolicyGaps {
    /// Records a step that has failed.
    pub(super) fn record(&mut self, op: &Op) {
        if let Op::SetRules(list, _) = op {
            self.lists.insert(*list);
        }
        self.lacks_member |= matches!(op, Op::SetPeer(..));
    }

    /// Whether a step must be left out. Only the ports of a missing list keep their last good rules.
    #[expect(clippy::wildcard_enum_match_arm, reason = "no other step depends on a list")]
    pub(super) fn blocks(&mut self, op: &Op) -> bool {
        match op {
            _ if self.lacks_member => op.needs_policy(),
            Op::SetPort(_, port) => [port.policy.ingress, port.policy.egress]
                .iter()
                .flatten()
                .any(|list| self.lists.contains(list)),
            Op::DelRules(_) => {
                self.keeps_list = !self.lists.is_empty();
                self.keeps_list
            }
            Op::DelPeer(..) => self.keeps_list,
            _ => false,
        }
    }
}

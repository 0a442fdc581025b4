//! What the operator has asked for, and which connections the manual then allows.

use std::collections::{BTreeMap, BTreeSet};

use overlay_lab::Random;

use super::containers::{CONTAINERS, PORT};

/// The service that an operator manages.
pub(super) const SERVICE: &str = "web";

/// The prefixes that select a container: by its name, and by the labels of `Container::label_flags`.
pub(super) const SELECTORS: [&str; 3] = ["endpoint:", "container-label:name=", "compose:reach/"];
/// The policy of those labels.
pub(super) const OF_LABELS: Policy = Policy {
    subject: "c2",
    peer: "c3",
    selector: SELECTORS[2],
    allows: false,
    is_ingress: true,
    has_port: true,
};

pub type Policies = BTreeMap<String, Policy>;

/// A policy with one rule. It names containers, or the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    pub subject: &'static str,
    peer: &'static str,
    selector: &'static str,
    allows: bool,
    is_ingress: bool,
    has_port: bool,
}

impl Policy {
    /// A policy whose subject or peer is `name`.
    pub(super) fn random(random: &mut Random, name: &'static str, selector: &'static str) -> Self {
        let others = CONTAINERS.map(|container| container.name).into_iter().filter(|other| *other != name);
        let other = random.choose(others.collect(), 1)[0];
        let [is_subject, is_ingress, has_port] = [(); 3].map(|()| random.below(2) == 0);
        let (subject, peer) = if is_subject { (name, other) } else { (other, name) };
        // Masquerading defeats only deny rules.
        Self { subject, peer, selector, allows: random.below(3) == 0, is_ingress, has_port }
    }

    /// The name of its flag or label, such as `deny-from`.
    pub fn key(&self) -> String {
        format!(
            "{}-{}",
            if self.allows { "allow" } else { "deny" },
            if self.is_ingress { "from" } else { "to" }
        )
    }

    /// Its rule, with a bare name.
    pub fn rule(&self) -> String {
        if self.has_port { format!("{} {PORT}", self.peer) } else { self.peer.to_owned() }
    }

    /// The flags of `overlay policy add`.
    pub(super) fn flags(&self) -> [String; 2] {
        let kind = |name| if name == SERVICE { "" } else { self.selector };
        [
            format!("--for={}{}", kind(self.subject), self.subject),
            format!("--{}={}{}", self.key(), kind(self.peer), self.rule()),
        ]
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Intent {
    pub(super) policies: Policies,
    pub(super) of_labels: Option<Policy>,
    /// The backend behind the published port. At most one, so that a connection there has one verdict.
    pub(super) backend: Option<&'static str>,
    /// The current and the drained backends.
    pub(super) restricted: BTreeSet<&'static str>,
    /// The container that has another name now.
    pub(super) renamed: Option<&'static str>,
}

impl Intent {
    /// Updates `restricted` after a change.
    pub(super) fn settle(&mut self) {
        if self.policies.values().any(|policy| [policy.subject, policy.peer].contains(&SERVICE)) {
            self.restricted.extend(self.backend);
        } else {
            self.restricted.clear();
        }
    }

    pub(super) fn allows(&self, client: &str, server: &str, port: u16) -> bool {
        client == server
            || self.passes(client, server, port, false) && self.passes(server, client, port, true)
    }

    fn passes(&self, own: &str, peer: &str, port: u16, is_ingress: bool) -> bool {
        let rules = |allows| {
            self.policies.values().chain(&self.of_labels).filter(move |policy| {
                (policy.allows, policy.is_ingress) == (allows, is_ingress)
                    && self.matches(policy, policy.subject, own, false)
            })
        };
        let applies = |policy: &Policy| {
            self.matches(policy, policy.peer, peer, policy.allows) && (!policy.has_port || port == PORT)
        };
        !rules(false).any(applies) && (rules(true).next().is_none() || rules(true).any(applies))
    }

    fn matches(&self, policy: &Policy, written: &str, name: &str, allows: bool) -> bool {
        match written {
            SERVICE if allows => self.backend == Some(name),
            SERVICE => self.restricted.contains(name),
            _ => {
                written == name && !(allows && policy.selector == SELECTORS[0] && self.renamed == Some(name))
            }
        }
    }
}

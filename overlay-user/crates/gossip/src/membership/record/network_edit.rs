//! A change to a network's settings, which can be applied on top of a concurrent one.

use std::cell::RefCell;

use serde::{Deserialize, Serialize};

use super::network::{Definition, written};

/// The definitions around a change, in the form of a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::membership) struct NetworkEdit {
    #[serde(with = "written")]
    before: Option<Definition>,
    #[serde(with = "written")]
    after: Option<Definition>,
}

/// Which of two concurrent updates of a setting applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::membership) enum Prefer {
    Own,
    Other,
}

impl NetworkEdit {
    pub(in crate::membership) const fn new(before: Definition, after: Definition) -> Self {
        Self { before: Some(before), after: Some(after) }
    }

    /// The names of the settings that it changes.
    pub(in crate::membership) fn settings(&self) -> Vec<String> {
        let names = RefCell::new(Vec::new());
        if let Some(before) = &self.before {
            self.apply(before, &|name| {
                names.borrow_mut().push(name.to_owned());
                None
            });
        }
        names.into_inner()
    }

    /// A three-way merge. The current definition wins a conflict that `prefer` does not decide. `None` if the result is
    /// invalid.
    pub(in crate::membership) fn apply(
        &self,
        current: &Definition,
        prefer: &dyn Fn(&str) -> Option<Prefer>,
    ) -> Option<Definition> {
        let (before, after) = self.before.as_ref().zip(self.after.as_ref())?;
        let merge = Merge { before, after, current, prefer };
        // These depend on each other, so they come from one version.
        let addressing =
            merge.pick("addressing", |net| (&net.subnets, &net.gateways, net.routed, net.internal));
        let routing = merge.pick("routing", |net| (net.direct, net.translated));
        let ports = merge.pick("publish", |net| (net.publish, net.forwarding));
        let mut reserved = current.reserved.clone();
        reserved.retain(|prefix| after.reserved.contains(prefix) || !before.reserved.contains(prefix));
        let is_new = |prefix: &&_| !before.reserved.contains(prefix) && !current.reserved.contains(prefix);
        reserved.extend(after.reserved.iter().filter(is_new));
        let merged = Definition {
            reserved,
            mtu: merge.pick("mtu", |net| net.mtu).mtu,
            encrypted: merge.pick("encrypted", |net| net.encrypted).encrypted,
            direct: routing.direct,
            translated: routing.translated,
            host: merge.pick("host", |net| net.host).host,
            egress: merge.pick("egress", |net| net.egress).egress
                && (addressing.egress || !addressing.internal),
            publish: ports.publish,
            forwarding: ports.forwarding,
            no_multicast: merge.pick("no_multicast", |net| net.no_multicast).no_multicast,
            policy: merge.pick("policy", |net| net.policy).policy,
            dns: merge.pick("dns", |net| net.dns).dns,
            label: merge.pick("label", |net| &net.label).label.clone(),
            ..addressing.clone()
        };
        (before.vni == current.vni && merged.is_valid()).then_some(merged)
    }
}

struct Merge<'d> {
    before: &'d Definition,
    after: &'d Definition,
    current: &'d Definition,
    prefer: &'d dyn Fn(&str) -> Option<Prefer>,
}

impl<'d> Merge<'d> {
    /// The version from which a setting is taken.
    fn pick<T: PartialEq>(&self, name: &str, setting: impl Fn(&'d Definition) -> T) -> &'d Definition {
        let is_changed = |version| setting(version) != setting(self.before);
        let applies = is_changed(self.after)
            && (self.prefer)(name).map_or(!is_changed(self.current), |prefer| prefer == Prefer::Own);
        if applies { self.after } else { self.current }
    }
}

//! A change to a network's settings, which can be applied on top of a concurrent one.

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

impl NetworkEdit {
    pub(in crate::membership) const fn new(before: Definition, after: Definition) -> Self {
        Self { before: Some(before), after: Some(after) }
    }

    /// A three-way merge, in which the current definition wins a conflict. `None` if that changes nothing.
    pub(in crate::membership) fn apply(&self, current: &Definition) -> Option<Definition> {
        let (before, after) = self.before.as_ref().zip(self.after.as_ref())?;
        let versions = [before, after, current];
        // These depend on each other, so they come from one version.
        let addressing = pick(versions, |net| (&net.subnets, &net.gateways, net.routed, net.internal));
        let routing = pick(versions, |net| (net.direct, net.translated));
        let ports = pick(versions, |net| (net.publish, net.forwarding));
        let mut reserved = current.reserved.clone();
        reserved.retain(|prefix| after.reserved.contains(prefix) || !before.reserved.contains(prefix));
        let is_new = |prefix: &&_| !before.reserved.contains(prefix) && !current.reserved.contains(prefix);
        reserved.extend(after.reserved.iter().filter(is_new));
        let merged = Definition {
            reserved,
            mtu: pick(versions, |net| net.mtu).mtu,
            encrypted: pick(versions, |net| net.encrypted).encrypted,
            direct: routing.direct,
            translated: routing.translated,
            host: pick(versions, |net| net.host).host,
            egress: pick(versions, |net| net.egress).egress && (addressing.egress || !addressing.internal),
            publish: ports.publish,
            forwarding: ports.forwarding,
            no_multicast: pick(versions, |net| net.no_multicast).no_multicast,
            policy: pick(versions, |net| net.policy).policy,
            dns: pick(versions, |net| net.dns).dns,
            label: pick(versions, |net| &net.label).label.clone(),
            ..addressing.clone()
        };
        (before.vni == current.vni && merged != *current && merged.is_valid()).then_some(merged)
    }
}

/// The version from which a setting is taken.
fn pick<'d, T: PartialEq>(
    [before, after, current]: [&'d Definition; 3],
    setting: impl Fn(&'d Definition) -> T,
) -> &'d Definition {
    if setting(current) == setting(before) { after } else { current }
}

//! Keeps a host that forwards only for our networks from routing anything else.

use std::io;

use super::{Rules, rule::Rule};
use crate::{
    forwarding::Family,
    netlink::{
        nics::bridge_names,
        transit_rules::{self, Routed},
    },
};

/// The comment of the drop rule.
pub(super) const COMMENT: &str = "forwarding is on only for overlay";

/// A family in which the host forwards nothing between other devices that it did not forward before.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NoTransit {
    /// The family.
    pub family: Family,
    /// The devices that forward without our setting.
    forwarding_devices: Vec<String>,
    /// With `br_netfilter`, the frames that a bridge switches pass the forward hook too.
    bridges: Vec<String>,
}

impl NoTransit {
    /// The restriction for a host without exceptions.
    pub const fn new(family: Family) -> Self {
        Self { family, forwarding_devices: Vec::new(), bridges: Vec::new() }
    }

    /// Reads the host's exceptions.
    pub fn read(family: Family) -> io::Result<Self> {
        Ok(Self { family, forwarding_devices: family.forwarding_devices(), bridges: bridge_names()? })
    }

    /// The rules for packets that use none of our devices.
    pub(super) fn rules(&self) -> impl Iterator<Item = Rule> {
        let rule = |comment| Rule::new(comment).of_family(self.family);
        let routed =
            self.forwarding_devices.iter().map(move |device| rule("forwards already").iifname(device));
        let bridged = self.bridges.iter().map(move |bridge| rule("bridged").iifname(bridge).oifname(bridge));
        routed.chain(bridged).map(Rule::accept).chain([rule(COMMENT).drop_counted()])
    }
}

/// Makes the routing rules restrict the families that these rules restrict, and no other.
pub fn sync_transit_rules(rules: &Rules) -> io::Result<()> {
    for family in Family::ALL {
        let mut routed = Vec::new();
        let mut guards = rules.interfaces.iter().flat_map(|iface| &iface.no_transit);
        if let Some(guard) = guards.find(|guard| guard.family == family) {
            let devices = rules.interfaces.iter().map(|iface| &iface.device).chain(&guard.forwarding_devices);
            routed.extend(devices.map(|device| Routed::From(device)));
            let subnets = rules.interfaces.iter().flat_map(|iface| &iface.subnets).copied();
            routed.extend(
                subnets.filter(|subnet| subnet.addr().is_ipv4() == (family == Family::V4)).map(Routed::To),
            );
        }
        transit_rules::sync(family, &routed)?;
    }
    Ok(())
}

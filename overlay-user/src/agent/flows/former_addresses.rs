//! Remembers which container had an address that is now unused.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Instant,
};

use arcstr::ArcStr;
use overlay_model::{cluster::Endpoint, projects::shared_names};

use crate::agent::changes::EndpointChange;

/// Maximum number of former addresses. The oldest ones are forgotten first.
pub(super) const MAX_ADDRESSES: usize = 4096;

/// An address, with the name of its network.
pub(super) type Address = (IpAddr, ArcStr);

/// A name by which a client may have found a container.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name {
    pub(super) text: String,
    network: ArcStr,
    /// The Compose project to which an alias is confined.
    project: Option<String>,
}

impl Name {
    /// An endpoint's own name, and then its aliases.
    pub(super) fn all_of(endpoint: &Endpoint) -> impl Iterator<Item = Self> {
        let project = endpoint.compose().map(|compose| &compose.project);
        let aliases = shared_names(endpoint).map(move |alias| (alias, project.cloned()));
        let own = endpoint.name.iter().map(|name| (name.clone(), None));
        own.chain(aliases).map(|(text, project)| Self { text, network: endpoint.network.clone(), project })
    }

    /// The names that resolve to a new address after these changes.
    pub(super) fn arrivals(changes: &[EndpointChange<'_>]) -> BTreeSet<Self> {
        let mut arrivals = BTreeSet::new();
        for (before, after) in changes {
            let Some(after) = after else { continue };
            let unmoved = before.filter(|before| before.ips == after.ips);
            let known: BTreeSet<_> = unmoved.into_iter().flat_map(Self::all_of).collect();
            arrivals.extend(Self::all_of(after).filter(|name| !known.contains(name)));
        }
        arrivals
    }
}

/// The container that had an address.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Owner {
    pub(super) names: Arc<[Name]>,
    /// When the container freed the address, or when it last returned with another address.
    pub(super) moved: Instant,
}

impl Owner {
    pub(super) fn has_any_of(&self, names: &BTreeSet<Name>) -> bool {
        self.names.iter().any(|name| names.contains(name))
    }
}

/// The last owner of each unused address.
#[derive(Default)]
pub(super) struct FormerAddresses(BTreeMap<Address, Owner>);

impl FormerAddresses {
    pub(super) fn change(&mut self, changes: &[EndpointChange<'_>], arrivals: &BTreeSet<Name>, now: Instant) {
        for owner in self.0.values_mut().filter(|owner| owner.has_any_of(arrivals)) {
            owner.moved = now;
        }
        for before in changes.iter().filter_map(|(before, _)| *before) {
            let owner = Owner { names: Name::all_of(before).collect(), moved: now };
            self.0.extend(addresses(before).map(|address| (address, owner.clone())));
        }
        for address in used_addresses(changes) {
            self.0.remove(&address);
        }
        if self.len() > MAX_ADDRESSES {
            let mut by_age: Vec<_> =
                self.0.iter().map(|(address, owner)| (owner.moved, address.clone())).collect();
            by_age.sort_unstable();
            // Freeing an eighth at once spares most changes the sorting.
            for (_, address) in by_age.iter().rev().skip(MAX_ADDRESSES - MAX_ADDRESSES / 8) {
                self.0.remove(address);
            }
        }
    }

    pub(super) fn owner(&self, address: &Address) -> Option<&Owner> {
        self.0.get(address)
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}

/// The addresses of the changed endpoints.
pub(super) fn used_addresses(changes: &[EndpointChange<'_>]) -> impl Iterator<Item = Address> {
    changes.iter().filter_map(|(_, after)| *after).flat_map(addresses)
}

pub(super) fn addresses(endpoint: &Endpoint) -> impl Iterator<Item = Address> {
    endpoint.ips.iter().map(|ip| (*ip, endpoint.network.clone()))
}

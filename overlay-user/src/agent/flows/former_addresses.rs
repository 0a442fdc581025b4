//! Remembers which container had an address that is now unused.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Instant,
};

use arcstr::ArcStr;
use overlay_model::{cluster::Endpoint, projects::shared_names};

use crate::agent::changes::EndpointChange;

/// Maximum number of former addresses. The oldest ones are forgotten first.
pub(super) const MAX_ADDRESSES: usize = 4096;

/// An address, with the name of its network.
pub(super) type Address = (IpAddr, ArcStr);

/// The last owner of each unused address, with the time at which the address was freed.
#[derive(Default)]
pub(super) struct FormerAddresses(BTreeMap<Address, (Owner, Instant)>);

/// The names by which a client may have found a container.
#[derive(Clone)]
pub(super) struct Owner {
    name: Option<String>,
    project: Option<String>,
    aliases: BTreeSet<String>,
}

impl Owner {
    fn of(endpoint: &Endpoint) -> Self {
        let project = endpoint.compose().map(|compose| compose.project.clone());
        Self { name: endpoint.name.clone(), project, aliases: shared_names(endpoint).collect() }
    }

    /// One of the owner's names that now resolves to this endpoint.
    pub(super) fn name_of(&self, endpoint: &Endpoint) -> Option<&str> {
        let name = self.name.as_ref().filter(|name| endpoint.name.as_ref() == Some(name));
        let is_in_project = self.project.as_ref() == endpoint.compose().map(|compose| &compose.project);
        let alias = || shared_names(endpoint).find_map(|alias| self.aliases.get(&alias));
        name.or_else(|| is_in_project.then(alias)?).map(String::as_str)
    }
}

impl FormerAddresses {
    pub(super) fn change(&mut self, changes: &[EndpointChange<'_>], now: Instant) {
        for before in changes.iter().filter_map(|(before, _)| *before) {
            self.0.extend(addresses(before).map(|address| (address, (Owner::of(before), now))));
        }
        for address in changes.iter().filter_map(|(_, after)| *after).flat_map(addresses) {
            self.0.remove(&address);
        }
        if self.0.len() > MAX_ADDRESSES {
            let mut by_age: Vec<_> =
                self.0.iter().map(|(address, (_, freed))| (*freed, address.clone())).collect();
            by_age.sort_unstable();
            // Freeing an eighth at once spares most changes the sorting.
            for (_, address) in by_age.iter().rev().skip(MAX_ADDRESSES - MAX_ADDRESSES / 8) {
                self.0.remove(address);
            }
        }
    }

    pub(super) fn owner(&self, address: &Address) -> Option<&Owner> {
        self.0.get(address).map(|(owner, _)| owner)
    }
}

fn addresses(endpoint: &Endpoint) -> impl Iterator<Item = Address> {
    endpoint.ips.iter().map(|ip| (*ip, endpoint.network.clone()))
}

//! The identity of a backend. Its address and ID do not suffice, because another container may get both.

use overlay_common::hash::fnv1a;
use serde::{Deserialize, Serialize};

use crate::{
    cluster::Endpoint,
    names::{self, Kind, Named as _},
};

/// No `Endpoint::instance` has this bit.
const FOLLOWS_NAME: u64 = 1 << 63;

/// The hash of a name, of its kind and of the Compose project within which it counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NameHash(u64);

impl NameHash {
    fn new(endpoint: &Endpoint, kind: &str, name: &str) -> Self {
        let project = endpoint.compose().map_or("", |compose| &compose.project);
        Self(fnv1a([project, " ", kind, " ", name].into_iter().flat_map(str::bytes)) | FOLLOWS_NAME)
    }

    /// The names of an endpoint that a backend can follow: its own name, its workload and its aliases.
    pub(super) fn of_names(endpoint: &Endpoint) -> impl Iterator<Item = (Self, String)> {
        let own = endpoint.name.clone().map(|name| ("name", name));
        let workload = endpoint.workload().map(|name| ("workload", name));
        let aliases = endpoint.aliases().iter().map(|name| ("alias", name.clone()));
        own.into_iter()
            .chain(workload)
            .chain(aliases)
            .map(|(kind, name)| (Self::new(endpoint, kind, &name), name))
    }

    /// The hashes of its names, including those from before a rename.
    pub(super) fn all(endpoint: &Endpoint) -> impl Iterator<Item = Self> {
        let former = endpoint.former_names.iter().map(|name| Self::new(endpoint, "name", name));
        Self::of_names(endpoint).map(|(hash, _)| hash).chain(former)
    }
}

/// The endpoint that an address in a service's list stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BackendIdentity {
    /// See `Endpoint::instance`. For a backend that follows a name, the highest bit is set, and the others are a hash of
    /// that name. Versions before 0.5.0 keep this value, and find the backend by `name` at its listed address.
    pub instance: u64,
    /// A hash of its name. A container that returns with the same name and address, as after a reboot, is a backend
    /// again.
    pub name: Option<u32>,
}

impl BackendIdentity {
    /// The identity of an endpoint.
    pub fn new(instance: u64, name: Option<&str>) -> Self {
        Self { instance, name: name.map(hash) }
    }

    /// The identity of the backend that follows one of an endpoint's names. `None` if the text is its ID, an address or a task.
    #[doc(hidden)]
    pub fn following(endpoint: &Endpoint, text: &str) -> Option<Self> {
        let names = endpoint.names();
        let followed = match names::resolve([endpoint], text).kind? {
            Kind::Id | Kind::Task => None,
            Kind::Name => names.name,
            Kind::Workload | Kind::ShortWorkload => names.workload.as_deref(),
            Kind::Dns => names.in_dns(&text.trim_end_matches('.').to_ascii_lowercase()),
        }?;
        let (NameHash(instance), _) = NameHash::of_names(endpoint).find(|(_, name)| name == followed)?;
        Some(Self::new(instance, names.name))
    }

    /// Whether the backend follows a name.
    #[doc(hidden)]
    pub const fn follows_name(self) -> bool {
        self.instance & FOLLOWS_NAME != 0
    }

    pub(super) fn followed(self) -> Option<NameHash> {
        self.follows_name().then_some(NameHash(self.instance))
    }

    /// The name that the backend follows, if this endpoint has it now.
    #[doc(hidden)]
    pub fn followed_name(self, endpoint: &Endpoint) -> Option<String> {
        NameHash::of_names(endpoint).find_map(|(hash, name)| (self.followed() == Some(hash)).then_some(name))
    }

    /// Whether the backend has this name.
    pub(in crate::cluster) fn is_named(self, name: &str) -> bool {
        self.name == Some(hash(name))
    }

    /// Whether an endpoint that has the backend's address is the backend.
    pub(in crate::cluster) fn matches(self, endpoint: &Endpoint) -> bool {
        match self.followed() {
            Some(followed) => NameHash::all(endpoint).any(|hash| hash == followed),
            None => self.is(endpoint.instance, endpoint.name.as_deref()),
        }
    }

    /// Like `matches`, given the endpoint's instance and name.
    pub fn is(self, instance: u64, name: Option<&str>) -> bool {
        instance == self.instance || name.is_some_and(|name| self.is_named(name))
    }
}

fn hash(name: &str) -> u32 {
    let hash = fnv1a(name.bytes());
    (hash ^ hash >> 32) as u32
}

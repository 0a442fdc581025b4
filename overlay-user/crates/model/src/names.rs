//! What a name that a user gives stands for. Every command resolves containers and services here.

use std::{borrow::Cow, net::IpAddr};

use overlay_common::dns::DOMAIN;

use crate::cluster::{Endpoint, EndpointId, MAX_NAME_LENGTH};

/// The shortest prefix that is taken for an ID of Docker.
pub const MIN_ID: usize = 4;

/// An endpoint or a service.
pub trait Named {
    /// Whether it has this ID.
    fn has_id(&self, id: &str) -> bool;
    /// Whether it has this address.
    fn has_address(&self, ip: IpAddr) -> bool;
    /// Its other names.
    fn names(&self) -> Names<'_>;
}

/// The names of an endpoint or a service.
#[derive(Debug)]
pub struct Names<'a> {
    /// Its network.
    pub network: &'a str,
    /// Its own name.
    pub name: Option<&'a str>,
    /// Its Swarm service, or its Compose service as `PROJECT/SERVICE`.
    pub workload: Option<Cow<'a, str>>,
    /// Its other names in DNS.
    pub aliases: &'a [String],
}

/// The kinds of names, in order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Its ID or an address.
    Id,
    /// Its own name.
    Name,
    /// The full name of its workload.
    Workload,
    /// The name of its workload within the stack or project, or `tasks.SERVICE`.
    ShortWorkload,
    /// A Swarm task's `SERVICE.SLOT`, or the beginning of its ID.
    Task,
    /// Its name or an alias as DNS knows it: in any case, and optionally with the network's domain.
    Dns,
}

/// What a name stands for: none, one or several objects.
#[derive(Debug)]
pub struct Found<'a, T> {
    /// What kind of name it is to them; `None` if there are none.
    pub kind: Option<Kind>,
    /// The objects.
    pub all: Vec<&'a T>,
}

/// Finds the objects that have a name. A kind of name hides all later kinds.
pub fn resolve<'a, T: Named>(objects: impl IntoIterator<Item = &'a T>, text: &str) -> Found<'a, T> {
    let (ip, lowercase) = (text.parse().ok(), text.trim_end_matches('.').to_ascii_lowercase());
    let kind_of = |object: &T| {
        if object.has_id(text) || ip.is_some_and(|ip| object.has_address(ip)) {
            return Some(Kind::Id);
        }
        let names = object.names();
        names.exact_kind(text).or_else(|| names.in_dns(&lowercase).map(|_| Kind::Dns))
    };
    let matches: Vec<_> = objects.into_iter().filter_map(|object| Some((kind_of(object)?, object))).collect();
    let kind = matches.iter().map(|(kind, _)| *kind).min();
    let all = matches.into_iter().filter(|(own, _)| Some(*own) == kind).map(|(_, object)| object).collect();
    Found { kind, all }
}

/// Whether an object has a name of any kind.
pub fn has(object: &impl Named, text: &str) -> bool {
    resolve([object], text).kind.is_some()
}

impl<'a, T: Named> Found<'a, T> {
    /// The workload that the name stands for as a whole, if that is one.
    pub fn workload(&self) -> Option<Cow<'a, str>> {
        if !matches!(self.kind?, Kind::Workload | Kind::ShortWorkload | Kind::Dns) {
            return None;
        }
        let workload = self.common(|names| names.workload)?;
        (self.kind != Some(Kind::Dns) || self.name().is_none()).then_some(workload)
    }

    /// The name that all the objects have, as a container has in each of its networks.
    pub fn name(&self) -> Option<&'a str> {
        self.common(|names| names.name)
    }

    fn common<V: PartialEq>(&self, value: impl Fn(Names<'a>) -> Option<V>) -> Option<V> {
        let mut values = self.all.iter().map(|object| value(object.names()));
        let first = values.next()?;
        if values.all(|other| other == first) { first } else { None }
    }
}

impl Names<'_> {
    fn exact_kind(&self, text: &str) -> Option<Kind> {
        if self.name == Some(text) {
            return Some(Kind::Name);
        }
        let workload = self.workload.as_deref()?;
        if workload == text {
            Some(Kind::Workload)
        } else if scope(workload, text).is_some() {
            Some(Kind::ShortWorkload)
        } else {
            is_task(self.name?, text).then_some(Kind::Task)
        }
    }

    /// The own name or alias that DNS finds for a name in lower case.
    pub(crate) fn in_dns(&self, lowercase: &str) -> Option<&str> {
        let relative =
            lowercase.strip_suffix(DOMAIN).and_then(|rest| rest.strip_suffix('.')).unwrap_or(lowercase);
        let in_network =
            relative.rsplit_once('.').filter(|(_, network)| network.eq_ignore_ascii_case(self.network));
        let is_it = |name: &str| {
            name.eq_ignore_ascii_case(lowercase)
                || in_network.is_some_and(|(bare, _)| name.eq_ignore_ascii_case(bare))
        };
        self.aliases.iter().map(String::as_str).chain(self.name).rfind(|name| is_it(name))
    }
}

/// The stack or project, with its separator, within which a workload has this short name.
pub fn scope<'w>(workload: &'w str, short: &str) -> Option<&'w str> {
    let scope = workload.strip_suffix(short.strip_prefix("tasks.").unwrap_or(short))?;
    // The Compose service `shop/my_db` is not `db`.
    let separator = if workload.contains('/') { '/' } else { '_' };
    (scope.is_empty() || scope.ends_with(separator)).then_some(scope)
}

/// A task is named `SERVICE.SLOT.ID`, and the agent may know only the beginning of that.
fn is_task(task: &str, text: &str) -> bool {
    let Some((slot, id)) = task.rsplit_once('.') else { return false };
    let is_cut = task.len() == MAX_NAME_LENGTH;
    slot == text
        || text.len() >= MIN_ID && id.starts_with(text)
        || is_cut && (text.starts_with(task) || id.len() >= MIN_ID && text.starts_with(id))
}

impl Named for Endpoint {
    fn has_id(&self, id: &str) -> bool {
        id.starts_with(self.network.as_str()) && id.parse::<EndpointId>().is_ok_and(|id| id == self.id())
    }

    fn has_address(&self, ip: IpAddr) -> bool {
        self.ips.contains(&ip)
    }

    fn names(&self) -> Names<'_> {
        Names {
            network: &self.network,
            name: self.name.as_deref(),
            workload: self.workload().map(Cow::Owned),
            aliases: self.aliases(),
        }
    }
}

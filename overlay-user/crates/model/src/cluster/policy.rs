//! Network policies, as every front end expresses them.
//!
//! For each direction of an endpoint, the denies of all policies that select it come first, then their allows. Anything
//! else is denied if one of them has a list of allows, and is otherwise allowed.

mod file;
mod open_names;
mod selector;
mod syntax;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, fmt, net::IpAddr, ops::RangeInclusive, sync::Arc};

use arcstr::ArcStr;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

pub(super) use self::file::read_all;
pub(crate) use self::open_names::{Holders, OPEN};
pub use self::{
    open_names::NameIndex,
    selector::{
        Labels, Pod, PodSelector, RECOVERED_LABEL, Requirement, STARTING_LABEL, Selector, stack_label,
    },
    syntax::{InvalidPolicy, PolicyText},
};
use super::{Protocol, check_name};
use crate::problem::{Problem, ProblemCode};

/// The new value of each changed policy; `None` if it was deleted.
pub type PolicyChanges = BTreeMap<String, Option<Policy>>;
/// The new owner of each changed pod address; `None` if it has none.
pub type PodChanges = BTreeMap<IpAddr, Option<Arc<Pod>>>;

/// The rules for some endpoints of a network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The name of the network.
    pub network: String,
    /// The endpoints that it applies to. It never applies to a host's own.
    pub subjects: Selector,
    /// The rules for connections to them.
    pub ingress: Rules,
    /// The rules for connections that they open.
    pub egress: Rules,
    /// Whether its denials are only counted. It then also allows nothing that another policy denies.
    pub audit: bool,
}

/// An interface of a container on which no policy is enforced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Bypass {
    /// The name of its Docker network, or of the device on the host.
    pub network: String,
    /// Whether it also takes connections to the container.
    pub ingress: bool,
}

impl Bypass {
    /// A path in both directions. A name that peers would reject is replaced.
    pub fn through(network: String) -> Self {
        let network = if check_name(&network, true).is_ok() { network } else { "another-network".to_owned() };
        Self { network, ingress: true }
    }
}

/// The side of an endpoint that rules apply to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Direction {
    /// Connections to the endpoint.
    Ingress,
    /// Connections that the endpoint opens.
    Egress,
}

impl fmt::Display for Direction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ingress => "ingress",
            Self::Egress => "egress",
        })
    }
}

/// The rules of one direction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// Deny rules. They take precedence over the allow rules of all policies.
    pub deny: Vec<Rule>,
    /// Allow rules. If the list is present, even empty, the default is deny.
    pub allow: Option<Vec<Rule>>,
}

/// Some traffic with a peer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Rule {
    /// The other side of the connection.
    pub peer: Peer,
    /// The destination ports; empty for all traffic.
    pub ports: Vec<Ports>,
    /// How listings show the rule.
    pub text: String,
}

/// The other side of a connection.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Peer {
    /// Everything.
    Any,
    /// Endpoints of the policy's network or of a network routed to it, or pods.
    Endpoints(Selector),
    /// The addresses of a prefix, without those of the exceptions.
    Block {
        /// The prefix.
        cidr: IpNet,
        /// Smaller prefixes within it.
        except: Vec<IpNet>,
    },
    /// The nodes' addresses on the underlay and in the network.
    Nodes,
    /// The addresses that belong to neither a node nor those networks.
    Outside,
}

/// The destination of a connection.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Ports {
    /// A range of ports.
    Range(Protocol, RangeInclusive<u16>),
    /// The port that the destination pod has under this name.
    Named(Protocol, ArcStr),
    /// ICMP and ICMPv6.
    Icmp,
}

impl Policy {
    /// Reports rules that deny DNS to a Docker container without its own resolvers. dockerd forwards its queries from the host,
    /// where no policy applies.
    pub fn forwarded_queries(&self, owner: &str) -> Option<Problem> {
        self.denies_dns().then(|| {
            let message =
                format!("the egress rules of {owner} do not cover the DNS queries that dockerd forwards");
            Problem::new(ProblemCode::PolicyBypassed, message)
                .with_fix("give it `dns:` with an address that its rules deny, or allow `outside 53/udp`")
        })
    }

    /// Whether its enforced egress rules deny DNS queries.
    fn denies_dns(&self) -> bool {
        let is_dns =
            |ports: &Ports| matches!(ports, Ports::Range(Protocol::Udp, range) if range.contains(&53));
        let covers = |rule: &Rule| {
            rule.ports.iter().any(is_dns)
                || rule.ports.is_empty() && matches!(rule.peer, Peer::Any | Peer::Outside)
        };
        let Rules { deny, allow } = &self.egress;
        !self.audit && (deny.iter().any(covers) || allow.as_ref().is_some_and(|all| !all.iter().any(covers)))
    }

    /// A policy that denies all traffic of some endpoints.
    pub fn isolating(network: &str, subjects: Selector) -> Self {
        let closed = || {
            let all = Rule { peer: Peer::Any, ports: Vec::new(), text: "any".to_owned() };
            Rules { deny: vec![all], allow: None }
        };
        Self { network: network.to_owned(), subjects, ingress: closed(), egress: closed(), audit: false }
    }

    /// The rules of a direction.
    pub const fn rules(&self, direction: Direction) -> &Rules {
        match direction {
            Direction::Ingress => &self.ingress,
            Direction::Egress => &self.egress,
        }
    }

    /// The selectors of its subjects and of its peers.
    pub fn selectors(&self) -> impl Iterator<Item = &Selector> {
        let rules = [&self.ingress, &self.egress].into_iter().flat_map(Rules::iter);
        let peers =
            rules.filter_map(|rule| if let Peer::Endpoints(peers) = &rule.peer { Some(peers) } else { None });
        self.subjects.parts().iter().chain(peers)
    }

    /// Whether it enforces a deny rule that an operator wrote.
    pub fn denies(&self) -> bool {
        let has_rules = !(self.ingress.deny.is_empty() && self.egress.deny.is_empty());
        has_rules && !self.audit && self.subjects != Selector::Unidentified
    }

    /// The services that it names.
    pub fn services(&self) -> impl Iterator<Item = &String> {
        self.selectors()
            .filter_map(|selector| if let Selector::Service(name) = selector { Some(name) } else { None })
    }
}

impl Rules {
    /// Whether they restrict nothing.
    pub const fn is_empty(&self) -> bool {
        self.deny.is_empty() && self.allow.is_none()
    }

    /// The denies and the allows.
    pub fn iter(&self) -> impl Iterator<Item = &Rule> {
        self.deny.iter().chain(self.allow.iter().flatten())
    }
}

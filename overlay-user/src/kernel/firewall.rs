//! The ways in and out of containers in the host's packet filter: a table of ours, `inet overlay`, and nothing else.
//!
//! A packet that a rule of ours lets pass still goes through the admin's chains, and what is dropped anywhere is dropped
//! (`nf_hook_slow`). So whatever the admin forbids stays forbidden.

use std::{
    io,
    net::{IpAddr, SocketAddr},
};

use ipnet::IpNet;
use rustix::io::Errno;

mod attributes;
mod batch;
mod chains;
mod content;
mod flows;
mod outcome;
mod rule;

#[cfg(feature = "decoders")]
pub(super) use self::batch::told;
use self::{
    batch::Contents,
    chains::{PUBLISHED, chains, lead},
};
pub use self::{
    flows::forget,
    outcome::{Outcome, outcomes},
};
use crate::cluster::{NodePort, Protocol};

/// What the packet filter does for the ways in and out of containers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// A way for each network whose containers reach this host.
    pub ways: Vec<Way>,
    /// Ports of the host that lead to containers and services.
    pub translations: Vec<Translation>,
}

/// The device by which a network's containers come to this host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Way {
    /// Its name.
    pub device: String,
    /// The subnets of the network.
    pub subnets: Vec<IpNet>,
    /// Containers go out by it, under an address of the host.
    pub egress: bool,
    /// The ports at which containers that go out reach the host's services, at any of its addresses.
    pub allowed: Vec<NodePort>,
    /// The UDP port of VXLAN, unless containers may send there. Its receivers would take them for this host.
    pub closed_port: Option<u16>,
    /// The host's own addresses in the network, at which containers reach its services; none where they reach none.
    pub host: Option<Vec<IpAddr>>,
    /// Ports of the host lead to the network's services, which see who asks and answer by this host.
    pub published: bool,
    /// The containers are pods: they reach the host at all its addresses, and services may have tasks outside.
    pub pods: bool,
}

/// A port of the host that leads to a container or a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Translation {
    /// The protocol whose port it is.
    pub protocol: Protocol,
    /// The host's address, or an external one of a pods' service; none for all of the host's but loopback.
    pub address: Option<IpAddr>,
    /// The port there.
    pub port: u16,
    /// Address and port there.
    pub to: SocketAddr,
    /// The clients that it is for; none for all.
    pub from: Option<IpNet>,
}

/// What tells one state of the table from another.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fingerprint {
    /// Of what the chains and rules say.
    pub digest: String,
    /// How many rules there are.
    pub rules: usize,
}

/// Why the packet filter does not do what it should.
#[derive(Debug, thiserror::Error)]
pub enum FirewallError {
    /// The kernel has no `nf_tables`.
    #[error("this kernel has no nf_tables, which ways out of containers need; load it: modprobe nf_tables")]
    Missing,
    /// It has `nf_tables` without a part of it.
    #[error(
        "this kernel's nf_tables lacks a part that ways out of containers need; load what is missing: modprobe -a nft_chain_nat nft_ct nft_fib_inet nft_masq nft_nat"
    )]
    Incomplete,
    /// The process may not change it.
    #[error("no permission to change the packet filter; run as root (CAP_NET_ADMIN)")]
    Permission,
    /// Another failure.
    #[error("cannot change the table `inet overlay` of the packet filter: {0}")]
    Failed(io::Error),
}

impl From<io::Error> for FirewallError {
    fn from(error: io::Error) -> Self {
        match Errno::from_io_error(&error) {
            // Of the socket where there is no nfnetlink, of the batch where it has no nf_tables (`nfnetlink_rcv_batch`).
            Some(Errno::PROTONOSUPPORT | Errno::OPNOTSUPP) => Self::Missing,
            // Of a chain's type or an expression (`nft_chain_validate_hooks`, `nft_expr_type_get`).
            Some(Errno::NOENT) => Self::Incomplete,
            Some(Errno::PERM) => Self::Permission,
            Some(_) | None => Self::Failed(error),
        }
    }
}

impl Rules {
    /// What `installed` tells while these are in force; none where they need no table.
    pub fn fingerprint(&self) -> Option<Fingerprint> {
        self.contents().map(|contents| contents.fingerprint)
    }

    fn contents(&self) -> Option<Contents> {
        let chains = chains(self);
        (!chains.is_empty()).then(|| Contents::new(chains))
    }
}

/// Puts the rules in the place of whatever the table holds, in one step: no packet meets half of them. Without rules there
/// is no table.
///
/// It acts in the network namespace of the calling thread, as all here does.
pub fn install(rules: &Rules) -> Result<(), FirewallError> {
    rules.contents().map_or_else(remove, |contents| Ok(contents.install()?))
}

/// Removes the table, if there is one.
pub fn remove() -> Result<(), FirewallError> {
    absent(batch::delete()).map(drop)
}

/// What the table holds; none if there is no table.
pub fn installed() -> Result<Option<Fingerprint>, FirewallError> {
    absent(batch::read())
}

/// A number that is another after each change of the packet filter, by whomever; none where the kernel has no `nf_tables`.
pub fn generation() -> Result<Option<u32>, FirewallError> {
    absent(batch::generation())
}

/// Those of some ports that the table leads there already.
pub fn translated(ports: &[Translation]) -> Result<Vec<Translation>, FirewallError> {
    let there = absent(batch::has(PUBLISHED, ports.iter().map(lead)))?.unwrap_or_default();
    Ok(ports.iter().zip(there).filter_map(|(port, is_there)| is_there.then_some(*port)).collect())
}

/// Takes it for an answer that there is no table, and no `nf_tables` either.
fn absent<T>(result: io::Result<T>) -> Result<Option<T>, FirewallError> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) => match Errno::from_io_error(&error) {
            // A question gets EINVAL where there is no nf_tables (`nfnetlink_rcv_msg`).
            Some(Errno::NOENT | Errno::INVAL | Errno::OPNOTSUPP | Errno::PROTONOSUPPORT) => Ok(None),
            Some(_) | None => Err(error.into()),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fingerprint_tells_rules_apart() {
        let way = |device: &str, egress| {
            let subnets =
                vec!["10.1.0.0/24".parse().expect("a subnet"), "fd00:1::/64".parse().expect("a subnet")];
            let ways = vec![Way { device: device.to_owned(), subnets, egress, ..Way::default() }];
            Rules { ways, translations: vec![] }.fingerprint().expect("there are rules")
        };
        assert_eq!(way("ov-blue", true), way("ov-blue", true));
        assert_ne!(way("ov-blue", true).digest, way("ov-red", true).digest);
        assert_ne!(way("ov-blue", true), way("ov-blue", false));
        assert_eq!(Rules::default().fingerprint(), None);
    }

    #[test]
    fn what_is_missing_is_told_with_its_remedy() {
        let told = |errno: Errno| FirewallError::from(io::Error::from(errno)).to_string();
        assert!(told(Errno::OPNOTSUPP).contains("modprobe nf_tables"));
        assert!(told(Errno::NOENT).contains("nft_masq"));
        assert!(told(Errno::PERM).contains("root"));
        assert!(told(Errno::NOMEM).contains("inet overlay"));
        for errno in [Errno::NOENT, Errno::INVAL, Errno::OPNOTSUPP] {
            assert!(matches!(absent::<()>(Err(errno.into())), Ok(None)), "{errno}");
        }
        assert!(absent::<()>(Err(Errno::PERM.into())).is_err());
    }
}

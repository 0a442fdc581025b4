//! The host firewall rules for container egress and published ports. They live in the nftables table `inet
//! overlay`, except for those of `forward_rules` and `standby`.
//!
//! A packet that our rules accept still traverses the administrator's chains, and a drop in any chain is final
//! (`nf_hook_slow`). So these rules never override the administrator's.

use std::{io, net::IpAddr};

use ipnet::IpNet;
use netlink_packet_netfilter::NetfilterProtoFamily;
pub use overlay_model::cluster::Translation;
use overlay_model::{cluster::NodePort, tables::policy::DenyExemptions};
use rustix::io::Errno;

mod attempts;
mod attributes;
mod batch;
mod bridged_gateway;
mod bridged_multicast;
mod bridged_ports;
mod canonical;
mod chains;
mod comment;
mod conntrack;
mod counters;
mod deny;
mod dns_redirect;
mod docker_user;
mod drops;
mod exemptions;
mod expression;
mod flow_set;
mod foreign;
mod forward_rules;
mod forward_stats;
mod gateway_source;
mod index;
mod ipvs;
mod legacy;
mod marks;
mod mesh;
mod missed;
mod nat;
mod nat_rules;
mod netmap;
mod others;
mod redirects;
mod reply_sources;
mod rule;
mod selective;
mod set;
mod standby;
mod taken_ports;
pub mod trace;
mod transit;
mod unmasqueraded;
mod user_nat;
mod watch;

#[cfg(feature = "decoders")]
pub(super) use self::batch::decode_digest;
pub(crate) use self::dns_redirect::redirect_queries;
pub use self::{
    attempts::Attempts,
    bridged_gateway::{BridgedGateway, BridgedPaths},
    bridged_multicast::BridgedMulticast,
    bridged_ports::BridgedPorts,
    conntrack::{
        masqueraded::Rerouting,
        stale::{RuleChange, flush_udp_conntrack},
    },
    counters::{ConnectionCounters, connection_counters, forward_stats},
    docker_user::{GATEWAY_BRIDGE, ignored_docker_rules},
    drops::{DropLog, DroppedPacket, drop_counts},
    foreign::Connections,
    forward_rules::{FirewallPrograms, ForwardRules, sync_forward_rules},
    forward_stats::{ForwardStats, Traffic},
    gateway_source::GatewaySource,
    legacy::Legacy,
    mesh::RestrictedPort,
    missed::MissedConnections,
    nat_rules::check_nat_rules,
    others::{OtherFirewall, drops_input, other_firewalls},
    redirects::{REDIRECT_ADDRESS, has_redirect_rule, has_redirected_replies, install_redirected_replies},
    reply_sources::install_reply_sources,
    selective::{Fate, forwarding_fate},
    standby::Standby,
    taken_ports::{TakenPorts, taken_ports},
    transit::{NoTransit, sync_transit_rules},
    unmasqueraded::{MASQUERADE_COMMAND, Unmasqueraded},
    watch::RulesetWatch,
};
use self::{
    batch::{ChainId, Contents},
    chains::{PUBLISHED, chains},
    nat::dnat,
};
#[doc(hidden)]
pub use crate::deprecated::firewall::*;
pub use crate::netlink::OWN_DEVICES;

/// The desired firewall configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// The host's interface in each network whose containers reach this host.
    pub interfaces: Vec<Interface>,
    /// The host ports that are forwarded to containers and services.
    pub translations: Vec<Translation>,
}

/// The host's interface in a network, and the traffic allowed through it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Interface {
    /// The device name.
    pub device: String,
    /// The subnets of the network.
    pub subnets: Vec<IpNet>,
    /// Whether containers get egress through it, masqueraded to a host address.
    pub egress: bool,
    /// The ports that containers with egress may reach at any host address.
    pub allowed: Vec<NodePort>,
    /// The VXLAN UDP port to block, or `None` if containers may send to it. After masquerading, their packets would
    /// appear to come from this VTEP.
    pub blocked_port: Option<u16>,
    /// The host's addresses in the network, at which containers reach host services; `None` if host access is disabled.
    pub host: Option<Vec<IpAddr>>,
    /// Whether host ports are forwarded to the network's services, whose backends see the client IP and reply via this
    /// host.
    pub published: bool,
    /// Whether external clients reach containers and VIPs at their own addresses. Requires `published`.
    pub routed_clients: bool,
    /// Whether the containers are pods, which reach all host addresses and whose services may have external backends.
    pub pods: bool,
    /// The pod CIDRs that another network plugin still serves. The host forwards between those pods and ours. A
    /// single address is that of such a pod's host: it reaches our pods, and their connections to it are masqueraded.
    pub unmigrated_pods: Vec<IpNet>,
    /// Ports that are forwarded straight to a backend on this host if the client is external, so that the backend sees
    /// the client's address. They take precedence over `Rules::translations`.
    pub host_backends: Vec<Translation>,
    /// The bridges on which containers with egress reach only published ports.
    pub closed_bridges: Vec<String>,
    /// Where a deny rule may apply to the network's containers: the traffic through the host to which it cannot.
    pub deny_exemptions: Option<DenyExemptions>,
    /// The UDP ports that egress must not use as source ports, in ascending order: XDP would balance the replies.
    pub avoided_ports: Vec<u16>,
    /// The published ports that take the place of Docker's routing mesh, in ascending order.
    pub mesh_ports: Vec<NodePort>,
    /// If containers reach every port of the host instead of only the `allowed` ones: the exceptions.
    pub closed_ports: Option<Vec<NodePort>>,
    /// The VIPs whose backends would not reply to some external clients through their gateway, each with a subnet of those
    /// clients. They are masqueraded.
    pub masqueraded_clients: Vec<(IpAddr, IpNet)>,
    /// Whether its containers and those of other networks reach each other's ports at the host's addresses.
    pub shares_ports: bool,
    /// The other firewalls that must accept its traffic.
    pub forward_rules: ForwardRules,
    /// The `mesh_ports` whose service has ingress rules.
    pub restricted_ports: Vec<RestrictedPort>,
    /// Whether the table reports its drops to a `DropLog`. That needs the modules `nft_log` and `nfnetlink_log`.
    pub logs_drops: bool,
    /// The families that the host forwards only for our networks. It suffices that one interface has them.
    pub no_transit: Vec<NoTransit>,
    /// The source address that clients at 127.0.0.1 get; `None` leaves the choice to the kernel.
    pub loopback_source: Option<IpAddr>,
    /// Whether it may carry the flows of a removed loopback port, or of another program's.
    pub has_loopback_flows: bool,
}

/// Identifies the contents of the table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fingerprint {
    /// A hash of the chains and rules.
    pub digest: String,
    /// The number of rules.
    pub rules: usize,
}

/// A failure to program nftables.
#[derive(Debug, thiserror::Error)]
pub enum FirewallError {
    /// The kernel has no `nf_tables`.
    #[error(
        "this kernel has no nf_tables, which egress and published ports need; load it: modprobe nf_tables"
    )]
    Missing,
    /// The kernel lacks an `nf_tables` module.
    #[error(
        "this kernel's nf_tables lacks a module that egress and published ports need; load what is missing: modprobe -a nft_chain_nat nft_ct nft_fib_inet nft_masq nft_nat"
    )]
    Incomplete,
    /// The process lacks permission.
    #[error("no permission to change nftables; run as root (CAP_NET_ADMIN)")]
    Permission,
    /// iptables' `FORWARD` chain cannot be changed.
    #[error("cannot update the accept rules in iptables' FORWARD chain: {0}")]
    ForwardRules(io::Error),
    /// Any other failure.
    #[error("cannot change the nftables table `inet overlay`: {0}")]
    Failed(io::Error),
}

impl From<io::Error> for FirewallError {
    fn from(error: io::Error) -> Self {
        match Errno::from_io_error(&error) {
            // From the socket if nfnetlink is missing, from the batch if nf_tables is missing (`nfnetlink_rcv_batch`).
            Some(Errno::PROTONOSUPPORT | Errno::OPNOTSUPP) => Self::Missing,
            // An unknown chain type or expression (`nft_chain_validate_hooks`, `nft_expr_type_get`).
            Some(Errno::NOENT) => Self::Incomplete,
            Some(Errno::PERM) => Self::Permission,
            Some(_) | None => Self::Failed(error),
        }
    }
}

impl Rules {
    /// The fingerprint that `installed` returns for these rules; `None` if they need no table.
    pub fn fingerprint(&self) -> Option<Fingerprint> {
        Table::new(self, &[]).fingerprint()
    }

    /// The interfaces that a port on a loopback address is forwarded through. They need `route_localnet`.
    pub fn loopback_interfaces(&self) -> impl Iterator<Item = &Interface> {
        self.interfaces.iter().filter(|iface| {
            let mut ports = self.translations.iter().filter(|port| port.is_loopback() && port.to.is_ipv4());
            iface.has_loopback_flows
                || ports.any(|port| iface.subnets.iter().any(|subnet| subnet.contains(&port.to.ip())))
        })
    }

    /// All DNAT rules.
    pub fn all_translations(&self) -> impl Iterator<Item = &Translation> {
        self.interfaces.iter().flat_map(|iface| &iface.host_backends).chain(&self.translations)
    }

    /// The DNAT rules of `Interface::mesh_ports`.
    fn mesh_translations(&self) -> impl Iterator<Item = &Translation> {
        self.interfaces.iter().filter(|iface| !iface.mesh_ports.is_empty()).flat_map(|iface| {
            let is_mesh = move |port: &&Translation| {
                iface.mesh_ports.binary_search(&NodePort { port: port.port, protocol: port.protocol }).is_ok()
                    && iface.subnets.iter().any(|subnet| subnet.contains(&port.to.ip()))
            };
            self.translations.iter().filter(is_mesh)
        })
    }
}

/// Everything that decides the table's contents. `Rules` is released, and gains no field.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Table<'a> {
    /// The interfaces and the forwarded ports.
    pub rules: &'a Rules,
    /// The addresses to which the host connects from a gateway's address.
    pub gateway_sources: &'a [GatewaySource],
    /// Whether an interface may have `REDIRECT_ADDRESS`.
    pub has_redirect_address: bool,
}

impl<'a> Table<'a> {
    /// The table with these contents.
    pub const fn new(rules: &'a Rules, gateway_sources: &'a [GatewaySource]) -> Self {
        Self { rules, gateway_sources, has_redirect_address: false }
    }

    /// See `Rules::fingerprint`.
    pub fn fingerprint(self) -> Option<Fingerprint> {
        self.contents().map(|contents| contents.fingerprint)
    }

    /// See `install`.
    pub fn install(self) -> Result<(), FirewallError> {
        self.contents().map_or_else(remove_table, |contents| Ok(contents.install()?))
    }

    fn contents(self) -> Option<Contents> {
        let mut chains = chains(self.rules);
        chains.extend(gateway_source::chains(self.gateway_sources));
        chains.extend(
            self.has_redirect_address.then(|| drops::with_log(redirects::guard(), &self.rules.interfaces)),
        );
        (!chains.is_empty()).then(|| Contents::new(batch::TABLE, chains))
    }
}

/// Replaces the table's contents atomically. Without rules, the table is removed.
///
/// Like all functions here, it acts in the calling thread's network namespace.
pub fn install(rules: &Rules) -> Result<(), FirewallError> {
    Table::new(rules, &[]).install()
}

/// Removes the tables and our rules in iptables' `FORWARD` chain, if there are any.
pub fn remove() -> Result<(), FirewallError> {
    remove_table().and(none_if_missing(redirects::remove())).and(forward_rules::remove())
}

fn remove_table() -> Result<(), FirewallError> {
    none_if_missing(batch::delete()).map(drop)
}

/// The fingerprint of the installed table; `None` if there is no table.
pub fn installed() -> Result<Option<Fingerprint>, FirewallError> {
    none_if_missing(batch::read())
}

/// The ruleset generation, which changes whenever any process modifies nftables; `None` without `nf_tables`.
pub fn generation() -> Result<Option<u32>, FirewallError> {
    none_if_missing(batch::generation())
}

/// Returns the `ports` whose DNAT rule is already installed.
pub fn installed_translations(ports: &[Translation]) -> Result<Vec<Translation>, FirewallError> {
    let present =
        none_if_missing(batch::has(ChainId::own(PUBLISHED), ports.iter().map(dnat)))?.unwrap_or_default();
    Ok(ports.iter().zip(present).filter_map(|(port, is_present)| is_present.then_some(*port)).collect())
}

/// Whether the host has kube-proxy's rules, in nftables or in iptables-nft.
pub fn has_kube_proxy_rules() -> bool {
    [NetfilterProtoFamily::IPv4, NetfilterProtoFamily::IPv6].into_iter().any(|family| {
        let chains = [("kube-proxy", "services"), ("nat", "KUBE-SERVICES")];
        chains.into_iter().any(|(table, name)| ChainId { family, table, name }.get().is_ok())
    })
}

/// Maps a missing table, or missing `nf_tables`, to `None`.
fn none_if_missing<T>(result: io::Result<T>) -> Result<Option<T>, FirewallError> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) => match Errno::from_io_error(&error) {
            // A query gets EINVAL if nf_tables is missing (`nfnetlink_rcv_msg`).
            Some(Errno::NOENT | Errno::INVAL | Errno::OPNOTSUPP | Errno::PROTONOSUPPORT) => Ok(None),
            Some(_) | None => Err(error.into()),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_rules_have_different_fingerprints() {
        let fingerprint = |device: &str, egress| {
            let subnets =
                vec!["10.1.0.0/24".parse().expect("a subnet"), "fd00:1::/64".parse().expect("a subnet")];
            let interfaces =
                vec![Interface { device: device.to_owned(), subnets, egress, ..Interface::default() }];
            Rules { interfaces, translations: vec![] }.fingerprint().expect("there are rules")
        };
        assert_eq!(fingerprint("ov-blue", true), fingerprint("ov-blue", true));
        assert_ne!(fingerprint("ov-blue", true).digest, fingerprint("ov-red", true).digest);
        assert_ne!(fingerprint("ov-blue", true), fingerprint("ov-blue", false));
        assert_eq!(Rules::default().fingerprint(), None);
    }

    #[test]
    fn errors_name_the_remedy() {
        let message = |errno: Errno| FirewallError::from(io::Error::from(errno)).to_string();
        assert!(message(Errno::OPNOTSUPP).contains("modprobe nf_tables"));
        assert!(message(Errno::NOENT).contains("nft_masq"));
        assert!(message(Errno::PERM).contains("root"));
        assert!(message(Errno::NOMEM).contains("inet overlay"));
        for errno in [Errno::NOENT, Errno::INVAL, Errno::OPNOTSUPP] {
            assert!(matches!(none_if_missing::<()>(Err(errno.into())), Ok(None)), "{errno}");
        }
        assert!(none_if_missing::<()>(Err(Errno::PERM.into())).is_err());
    }
}

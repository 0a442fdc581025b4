//! The host's firewall, and the sysctls and sockets that go with our rules.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr},
    os::fd::OwnedFd,
};

use overlay_common::DropReason;
use overlay_host::{
    firewall::{
        self, ConnectionCounters, Connections, Fingerprint, FirewallError, FirewallPrograms, NoTransit,
        OtherFirewall, RuleChange, Rules, Standby, Table, TakenPorts, Translation,
    },
    forwarding::{Family, Forwarding},
    host_ports,
    netlink::{device_index, sysctl},
};
use overlay_model::{
    cluster::{NodePort, Protocol},
    problem::Problem,
};
use rustix::io::Errno;

/// Binds a port of the host.
pub(in crate::agent) type Reserve = fn(Protocol, SocketAddr) -> Result<Option<OwnedFd>, Errno>;

/// [`overlay_host::firewall`] describes the calls.
pub(in crate::agent) trait Netfilter: Send + Sync {
    fn generation(&self) -> Result<Option<u32>, FirewallError>;
    fn installed(&self) -> Result<Option<Fingerprint>, FirewallError>;
    fn installed_translations(&self, ports: &[Translation]) -> Result<Vec<Translation>, FirewallError>;
    fn install(&self, table: Table<'_>) -> Result<(), FirewallError>;
    fn sync_standby(&mut self, rules: &Rules) -> Result<bool, FirewallError>;
    fn sync_forward_rules(&mut self, rules: &Rules) -> Result<(), FirewallError>;
    fn sync_transit_rules(&self, rules: &Rules) -> io::Result<()>;
    fn flush_udp_conntrack(&self, changes: &[RuleChange], local: &BTreeSet<IpAddr>) -> io::Result<()>;
    fn drop_counts(&self) -> Result<BTreeMap<DropReason, u64>, FirewallError>;
    fn connection_counters(&self, rules: &Rules) -> Result<ConnectionCounters, FirewallError>;
    fn has_opened(&self, other: &OtherFirewall) -> bool;
    fn ignored_rules(&self) -> Vec<Problem>;
    fn check_nat_rules(&self, rules: &Rules, underlay: &str, nodes: &[IpAddr]) -> Vec<Problem>;
    fn has_redirect_rule(&self) -> io::Result<bool>;
    fn has_redirected_replies(&self) -> io::Result<bool>;
    fn install_redirected_replies(&self, targets: &[(String, IpAddr)]) -> io::Result<()>;
    fn reserve(&self) -> Reserve;
    fn with_server(&self, ports: &BTreeSet<NodePort>) -> BTreeSet<NodePort>;
    fn taken_ports(&self, ports: &BTreeSet<NodePort>, connections: &[Connections<'_>]) -> TakenPorts;
    fn listening_ports(&self) -> BTreeSet<NodePort>;

    // Sysctls.
    fn forwarding(&self, family: Family) -> Forwarding;
    fn forwards_v4_from(&self, device: &str) -> bool;
    fn has_foreign_localnet(&self, device: &str) -> bool;
    fn no_transit(&self, family: Family) -> io::Result<NoTransit>;
    fn set_forwarding(&self, family: Family, is_on: bool) -> anyhow::Result<()>;
    fn set_route_localnet(&self, device: &str, is_on: bool) -> anyhow::Result<()>;
    fn set_arp_announce(&self, device: &str) -> anyhow::Result<()>;
}

#[derive(Default)]
pub(in crate::agent) struct Nftables {
    standby: Standby,
    programs: FirewallPrograms,
}

impl Netfilter for Nftables {
    fn generation(&self) -> Result<Option<u32>, FirewallError> {
        firewall::generation()
    }

    fn installed(&self) -> Result<Option<Fingerprint>, FirewallError> {
        firewall::installed()
    }

    fn installed_translations(&self, ports: &[Translation]) -> Result<Vec<Translation>, FirewallError> {
        firewall::installed_translations(ports)
    }

    fn install(&self, table: Table<'_>) -> Result<(), FirewallError> {
        table.install()
    }

    fn sync_standby(&mut self, rules: &Rules) -> Result<bool, FirewallError> {
        self.standby.sync(rules)
    }

    fn sync_forward_rules(&mut self, rules: &Rules) -> Result<(), FirewallError> {
        self.programs.sync(rules);
        rules.sync_forward_rules()
    }

    fn sync_transit_rules(&self, rules: &Rules) -> io::Result<()> {
        firewall::sync_transit_rules(rules)
    }

    fn flush_udp_conntrack(&self, changes: &[RuleChange], local: &BTreeSet<IpAddr>) -> io::Result<()> {
        firewall::flush_udp_conntrack(changes, local)
    }

    fn drop_counts(&self) -> Result<BTreeMap<DropReason, u64>, FirewallError> {
        firewall::drop_counts()
    }

    fn connection_counters(&self, rules: &Rules) -> Result<ConnectionCounters, FirewallError> {
        firewall::connection_counters(rules)
    }

    fn has_opened(&self, other: &OtherFirewall) -> bool {
        self.programs.has_opened(other)
    }

    fn ignored_rules(&self) -> Vec<Problem> {
        self.programs.ignored_rules()
    }

    fn check_nat_rules(&self, rules: &Rules, underlay: &str, nodes: &[IpAddr]) -> Vec<Problem> {
        firewall::check_nat_rules(rules, underlay, nodes)
    }

    fn has_redirect_rule(&self) -> io::Result<bool> {
        firewall::has_redirect_rule()
    }

    fn has_redirected_replies(&self) -> io::Result<bool> {
        firewall::has_redirected_replies()
    }

    fn install_redirected_replies(&self, targets: &[(String, IpAddr)]) -> io::Result<()> {
        firewall::install_redirected_replies(targets)
    }

    fn reserve(&self) -> Reserve {
        host_ports::reserve
    }

    fn with_server(&self, ports: &BTreeSet<NodePort>) -> BTreeSet<NodePort> {
        host_ports::with_server(ports)
    }

    fn taken_ports(&self, ports: &BTreeSet<NodePort>, connections: &[Connections<'_>]) -> TakenPorts {
        firewall::taken_ports(ports, connections)
    }

    fn listening_ports(&self) -> BTreeSet<NodePort> {
        host_ports::listening_ports()
    }

    fn forwarding(&self, family: Family) -> Forwarding {
        family.forwarding()
    }

    fn forwards_v4_from(&self, device: &str) -> bool {
        sysctl::get(&format!("ipv4/conf/{device}/forwarding")) != Some(0)
    }

    fn has_foreign_localnet(&self, device: &str) -> bool {
        sysctl::has_foreign_localnet(device)
    }

    fn no_transit(&self, family: Family) -> io::Result<NoTransit> {
        NoTransit::read(family)
    }

    fn set_forwarding(&self, family: Family, is_on: bool) -> anyhow::Result<()> {
        Ok(family.set_forwarding(is_on)?)
    }

    fn set_route_localnet(&self, device: &str, is_on: bool) -> anyhow::Result<()> {
        match sysctl::set_route_localnet(device, is_on) {
            // The device may just have been deleted or renamed, which causes another sync.
            Err(error) if device_index(device).is_some() => Err(error.into()),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn set_arp_announce(&self, device: &str) -> anyhow::Result<()> {
        Ok(sysctl::set_arp_announce(device)?)
    }
}

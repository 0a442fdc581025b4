//! The fake host's firewall and sysctls.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::IpAddr,
};

use overlay_common::DropReason;
use overlay_host::{
    firewall::{
        ConnectionCounters, Connections, Fingerprint, FirewallError, ForwardRules, NoTransit, OtherFirewall,
        RuleChange, Rules, Table, TakenPorts, Translation,
    },
    forwarding::{Family, Forwarding},
};
use overlay_model::cluster::NodePort;
use rustix::io::Errno;

use super::FakeHost;
use crate::agent::edge::{Netfilter, Reserve};

impl Netfilter for FakeHost {
    fn generation(&self) -> Result<Option<u32>, FirewallError> {
        Ok(Some(self.call()?.generation))
    }

    fn installed(&self) -> Result<Option<Fingerprint>, FirewallError> {
        let kernel = self.call()?;
        Ok(Table::new(&kernel.rules, &kernel.gateway_sources).fingerprint())
    }

    fn installed_translations(&self, ports: &[Translation]) -> Result<Vec<Translation>, FirewallError> {
        Ok(self.call()?.rules.translations.iter().copied().filter(|rule| ports.contains(rule)).collect())
    }

    fn install(&self, table: Table<'_>) -> Result<(), FirewallError> {
        let mut kernel = self.call()?;
        kernel.rules = table.rules.clone();
        kernel.gateway_sources = table.gateway_sources.to_vec();
        kernel.generation += 1;
        Ok(())
    }

    fn sync_standby(&mut self, _: &Rules) -> Result<bool, FirewallError> {
        drop(self.call()?);
        Ok(false)
    }

    fn sync_forward_rules(&mut self, rules: &Rules) -> Result<(), FirewallError> {
        let accepted = rules.interfaces.iter().filter(|iface| iface.forward_rules != ForwardRules::Off);
        self.call()?.accepted = accepted.map(|iface| iface.device.clone()).collect();
        Ok(())
    }

    fn sync_transit_rules(&self, rules: &Rules) -> io::Result<()> {
        let is_restricted = rules.interfaces.iter().any(|iface| !iface.no_transit.is_empty());
        let devices = rules.interfaces.iter().map(|iface| iface.device.clone());
        self.call()?.exempt = if is_restricted { devices.collect() } else { Vec::new() };
        Ok(())
    }

    fn flush_udp_conntrack(&self, _: &[RuleChange], _: &BTreeSet<IpAddr>) -> io::Result<()> {
        drop(self.call()?);
        Ok(())
    }

    fn drop_counts(&self) -> Result<BTreeMap<DropReason, u64>, FirewallError> {
        drop(self.call()?);
        Ok(BTreeMap::new())
    }

    fn connection_counters(&self, _: &Rules) -> Result<ConnectionCounters, FirewallError> {
        drop(self.call()?);
        Ok(ConnectionCounters::default())
    }

    fn has_foreign_localnet(&self, _: &str) -> bool {
        false
    }

    fn has_opened(&self, _: &OtherFirewall) -> bool {
        true
    }

    fn has_redirect_rule(&self) -> io::Result<bool> {
        Ok(false)
    }

    fn has_redirected_replies(&self) -> io::Result<bool> {
        Ok(false)
    }

    fn install_redirected_replies(&self, _: &[(String, IpAddr)]) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn check_nat_rules(&self, _: &Rules, _: &str, _: &[IpAddr]) -> Vec<overlay_model::problem::Problem> {
        Vec::new()
    }

    fn ignored_rules(&self) -> Vec<overlay_model::problem::Problem> {
        Vec::new()
    }

    fn reserve(&self) -> Reserve {
        |_, at| if at.port() < 1024 { Err(Errno::ACCESS) } else { Ok(None) }
    }

    fn with_server(&self, _: &BTreeSet<NodePort>) -> BTreeSet<NodePort> {
        BTreeSet::new()
    }

    fn taken_ports(&self, _: &BTreeSet<NodePort>, _: &[Connections<'_>]) -> TakenPorts {
        TakenPorts::default()
    }

    fn listening_ports(&self) -> BTreeSet<NodePort> {
        BTreeSet::new()
    }

    fn forwarding(&self, family: Family) -> Forwarding {
        let kernel = self.kernel();
        if kernel.is_router {
            Forwarding::Foreign
        } else if kernel.forwards && family == Family::V4 {
            Forwarding::Ours
        } else {
            Forwarding::Off
        }
    }

    fn forwards_v4_from(&self, _: &str) -> bool {
        true
    }

    fn no_transit(&self, family: Family) -> io::Result<NoTransit> {
        drop(self.call()?);
        Ok(NoTransit::new(family))
    }

    fn set_forwarding(&self, family: Family, is_on: bool) -> anyhow::Result<()> {
        if family == Family::V4 && self.kernel().forwards != is_on {
            self.call()?.forwards = is_on;
        }
        Ok(())
    }

    fn set_route_localnet(&self, device: &str, is_on: bool) -> anyhow::Result<()> {
        let mut kernel = self.call()?;
        if is_on {
            kernel.route_localnet.insert(device.into());
        } else {
            kernel.route_localnet.remove(device);
        }
        Ok(())
    }

    fn set_arp_announce(&self, _: &str) -> anyhow::Result<()> {
        drop(self.call()?);
        Ok(())
    }
}

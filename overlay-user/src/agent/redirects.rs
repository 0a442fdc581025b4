//! Makes the host's REDIRECT rules work for containers, as on Docker's bridge.
//!
//! A host with such a rule gives `REDIRECT_ADDRESS` to each of its interfaces that has egress and no IPv4 address. Two things come
//! first: a rule that drops direct connections to the address, and routes of global scope. With `route_localnet`, a route of link
//! scope would take the address as the source of the host's own connections.

use std::net::IpAddr;

use anyhow::Context as _;
use ipnet::IpNet;
use overlay_host::firewall::REDIRECT_ADDRESS;
use overlay_model::tables::{Ifindex, state::State};

use super::{
    edge::{HostNetwork, Netfilter},
    endpoints::Bindings,
};

#[derive(Default)]
pub(super) struct Redirects {
    /// Whether the host has had a REDIRECT rule. It stays set, because a firewall's reload removes the rule for a moment.
    has_rule: bool,
    /// Whether no rule can have been added since the last search.
    is_searched: bool,
    /// The targets for which the table of UDP replies was installed; `None` before the first installation.
    installed: Option<Vec<(String, IpAddr)>>,
}

impl Redirects {
    /// Whether the host needs the address. A former agent may have added it.
    fn is_active(&self, state: &State) -> bool {
        self.has_rule
            || state.underlay().is_some_and(|underlay| underlay.local_ips.contains(&REDIRECT_ADDRESS))
    }

    /// Makes the next `detect` read the host's rules again.
    pub(super) const fn invalidate(&mut self) {
        self.is_searched = false;
    }

    /// Looks for a rule, and returns whether the host now needs the address for the first time. The next audit repeats a failed read.
    pub(super) fn detect(&mut self, state: &State, bindings: &Bindings, kernel: &dyn Netfilter) -> bool {
        let was_active = self.is_active(state);
        self.has_rule = was_active;
        if !was_active && !self.is_searched && targets(state, bindings).next().is_some() {
            (self.has_rule, self.is_searched) = (kernel.has_redirect_rule().unwrap_or(false), true);
        }
        self.has_rule && !was_active
    }

    /// The interfaces that get the address, each as its network and its name.
    pub(super) fn interfaces<'a>(
        &self,
        state: &'a State,
        bindings: &'a Bindings,
    ) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
        let all = self.is_active(state).then(|| targets(state, bindings)).into_iter().flatten();
        all.filter(|target| target.ip == REDIRECT_ADDRESS).map(|target| (target.network, target.device))
    }

    /// Installs the table of UDP replies, and moves the address to `interfaces`.
    pub(super) async fn sync(
        &mut self,
        state: &State,
        bindings: &Bindings,
        kernel: &dyn Netfilter,
        host: &dyn HostNetwork,
    ) -> anyhow::Result<()> {
        if !self.is_active(state) || state.cluster().is_none() {
            return Ok(());
        }
        let all: Vec<_> =
            targets(state, bindings).map(|target| (target.device.to_owned(), target.ip)).collect();
        if self.installed.as_ref() != Some(&all) || kernel.has_redirected_replies()? == all.is_empty() {
            kernel
                .install_redirected_replies(&all)
                .context("cannot change the table `inet overlay-redirects`")?;
        }
        self.installed = Some(all);
        let devices: Vec<Ifindex> =
            self.interfaces(state, bindings).filter_map(|(_, name)| host.device_index(name)).collect();
        for device in &devices {
            host.add_host_address(*device, REDIRECT_ADDRESS).await?;
        }
        let others: Vec<_> = bindings.of_host().filter_map(|(_, it)| host.device_index(&it.ifname)).collect();
        let is_stale = |device, ip: IpNet| {
            ip.addr() == REDIRECT_ADDRESS && others.contains(&device) && !devices.contains(&device)
        };
        Ok(host.remove_selected_addresses(&is_stale).await.map(drop)?)
    }
}

/// An interface of the host, and the address to which the kernel redirects there.
struct Target<'a> {
    network: &'a str,
    device: &'a str,
    ip: IpAddr,
}

/// A target for each IP version in which an interface provides egress, and has no address of the network.
fn targets<'a>(state: &'a State, bindings: &'a Bindings) -> impl Iterator<Item = Target<'a>> {
    let of_interfaces = bindings.of_host().filter_map(|(id, binding)| {
        let cluster = state.cluster()?;
        let network = cluster.networks.get(id.network()).filter(|network| network.egress)?;
        let endpoint = cluster.endpoints.get(id)?;
        let is_needed = |ip: &IpAddr| {
            network.subnets.iter().any(|subnet| subnet.addr().is_ipv4() == ip.is_ipv4())
                && !endpoint.ips.iter().any(|own| own.is_ipv4() == ip.is_ipv4())
        };
        let ips = [REDIRECT_ADDRESS, endpoint.mac.link_local().into()].into_iter().filter(is_needed);
        Some(ips.map(|ip| Target { network: id.network(), device: &binding.ifname, ip }))
    });
    of_interfaces.flatten()
}

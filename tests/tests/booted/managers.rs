//! The network managers, each with DHCP and SLAAC on the guest's NIC.

use std::{collections::BTreeSet, net::IpAddr};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::{guest::NIC, pings::Pings, router::PREFIX, site::BootedLab};

const NETWORKD_FILE: &str = "/usr/lib/systemd/network/00-overlay.network";
const NETWORK_MANAGER_FILE: &str = "/usr/lib/NetworkManager/conf.d/overlay-unmanaged.conf";
/// Matches every device but Docker's, as the default of some distributions does.
const CATCH_ALL: &str = "printf '[Match]\\nName=!lo docker* veth*\\n[Network]\\nDHCP=ipv4\\n' \
                         > /etc/systemd/network/99-all.network";
/// Makes `NetworkManager` manage the devices that it would ignore as veths.
const MANAGE_ALL: &str = "printf '[device-all]\\nmatch-device=interface-name:ov*\\nmanaged=1\\n' \
                          > /usr/lib/NetworkManager/conf.d/all.conf";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Daemon {
    Networkd,
    NetworkManager,
    Dhcpcd,
}

impl Daemon {
    fn unit(self) -> &'static str {
        match self {
            Self::Networkd => "systemd-networkd",
            Self::NetworkManager => "NetworkManager",
            Self::Dhcpcd => "dhcpcd",
        }
    }

    /// The script that enables and starts it. The others need no configuration.
    pub(crate) fn start(self) -> String {
        let enable = format!("systemctl enable --now {}", self.unit());
        if self != Self::Networkd {
            return enable;
        }
        format!(
            "printf '[Match]\\nName={NIC}\\n[Network]\\nDHCP=ipv4\\n' > /etc/systemd/network/50-nic.network; {enable}"
        )
    }

    fn stop(self) -> String {
        let socket = if self == Self::Networkd { "systemd-networkd.socket" } else { "" };
        format!("systemctl disable --now {socket} {}; ip address flush dev {NIC} scope global", self.unit())
    }

    fn reload(self) -> &'static str {
        match self {
            Self::Networkd => "networkctl reload",
            Self::NetworkManager => "systemctl reload NetworkManager",
            Self::Dhcpcd => "dhcpcd --rebind",
        }
    }
}

impl BootedLab {
    /// Waits until the NIC has the current lease and an address from SLAAC, and the router reaches both.
    pub(crate) fn wait_for_addresses(&self) -> Result<()> {
        self.wait(|site| {
            let links: Value = serde_json::from_str(&site.guest.sh(&format!("ip -j address show {NIC}"))?)?;
            let addresses = links[0]["addr_info"].as_array().into_iter().flatten();
            let addresses: Vec<&str> = addresses.filter_map(|address| address["local"].as_str()).collect();
            let lease = site.router.lease.to_string();
            for start in [&lease, PREFIX] {
                let found = addresses.iter().find(|address| address.starts_with(start));
                let address: IpAddr = found.with_context(|| format!("{NIC} has {addresses:?}"))?.parse()?;
                ensure!(site.router.netns.ping(address), "{address} does not reply");
            }
            Ok(())
        })
    }

    /// Hands the NIC to a manager.
    pub(crate) fn use_manager(&mut self, manager: Daemon) -> Result<()> {
        if self.manager != manager {
            self.guest.sh(&self.manager.stop())?;
            self.manager = manager;
            self.guest.sh(&manager.start())?;
        }
        self.wait_for_addresses()
    }

    /// Waits for two more audits, so that a whole one has seen the present state. Returns the repairs so far.
    fn repairs(&self) -> Result<Vec<String>> {
        let runs = self.status()?.audit.runs;
        self.wait(|site| {
            let audit = site.status()?.audit;
            ensure!(audit.runs >= runs + 2, "the audit has not run");
            let recent = audit.recent.into_iter().map(|repair| format!("{:?} {}", repair.at, repair.what));
            Ok(recent.collect())
        })
    }

    /// The addresses, bridges and states of our devices.
    fn devices(&self) -> Result<BTreeSet<String>> {
        let links: Vec<Value> = serde_json::from_str(&self.guest.sh("ip -j address")?)?;
        let ours =
            links.iter().filter(|link| link["ifname"].as_str().is_some_and(|name| name.starts_with("ov")));
        let describe = |link: &Value| {
            let addresses = link["addr_info"].as_array().into_iter().flatten();
            let addresses: Vec<_> = addresses.filter_map(|address| address["local"].as_str()).collect();
            format!("{} {} {} {addresses:?}", link["ifname"], link["master"], link["flags"])
        };
        Ok(ours.map(describe).collect())
    }

    /// Checks that an operation neither changes our devices nor makes the agent repair them.
    fn leaves_devices_alone(&mut self, operation: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let (repairs, devices) = (self.repairs()?, self.devices()?);
        ensure!(
            devices.len() >= 4,
            "two ports, the host's interface and the DNS device are expected: {devices:?}"
        );
        operation(self)?;
        let new: Vec<String> = self.repairs()?.into_iter().filter(|it| !repairs.contains(it)).collect();
        let new: Vec<&String> = new.iter().filter(|repair| !repair.contains(NIC)).collect();
        ensure!(new.is_empty(), "the agent repaired {new:#?}");
        let after = self.devices()?;
        ensure!(after == devices, "our devices changed from {devices:#?} to {after:#?}");
        Ok(())
    }

    /// Waits until `status` blames the manager, and runs the remedy as it is printed. `provoke` runs before each look.
    fn resolve_conflict(&self, provoke: &str) -> Result<()> {
        let problem = self.wait(|site| {
            site.guest.sh(provoke)?;
            let status = site.status()?;
            let conflict = status.problems.into_iter().find(|problem| problem.code == "device_conflict");
            conflict.with_context(|| format!("no conflict is reported after {:?}", status.audit.recent))
        })?;
        ensure!(problem.message.contains(self.manager.unit()), "{problem:?}");
        self.guest.sh(problem.fix.split('`').nth(1).context("the remedy has no command")?)?;
        self.wait_for_addresses()?;
        self.wait_working()
    }

    fn restart_manager(&mut self) -> Result<()> {
        self.guest.sh(&format!("systemctl restart {}", self.manager.unit()))?;
        self.wait_for_addresses()
    }
}

/// A renewal, a reload, a new address and a restart.
fn lifecycle(site: &mut BootedLab) -> Result<()> {
    let name = site.manager.unit();
    site.wait_working()?;
    site.leaves_devices_alone(|site| {
        let (pings, before) = (Pings::start(site)?, site.router.acknowledgements()?);
        site.wait(|site| (site.router.acknowledgements()? > before).then_some(()).context("no renewal"))?;
        site.guest.sh(site.manager.reload())?;
        site.wait_for_addresses()?;
        pings.finish_without_loss(site, &format!("{name}, renewal and reload"))?;

        let pings = Pings::start(site)?;
        site.router.renumber()?;
        site.wait_for_addresses()?;
        pings.finish(site, &format!("{name}, new address"))?;
        site.wait_working()?;

        // This comes last: after a restart, NetworkManager keeps the old address beside that of a new lease.
        let pings = Pings::start(site)?;
        site.restart_manager()?;
        pings.finish(site, &format!("{name}, restart"))?;
        site.wait_working()
    })
}

pub(crate) fn networkd(site: &mut BootedLab) -> Result<()> {
    site.use_manager(Daemon::Networkd)?;
    site.leaves_devices_alone(|site| site.guest.sh(&format!("{CATCH_ALL}; networkctl reload")).map(drop))?;
    lifecycle(site)
}

/// The control of `networkd`: without the package's file, the catch-all file takes our devices.
pub(crate) fn networkd_conflict(site: &mut BootedLab) -> Result<()> {
    site.use_manager(Daemon::Networkd)?;
    site.guest.sh(&format!("{CATCH_ALL}; mv {NETWORKD_FILE} /root"))?;
    let result = site
        .resolve_conflict("systemctl restart systemd-networkd; sleep 5")
        .and_then(|()| site.leaves_devices_alone(BootedLab::restart_manager));
    site.guest.sh(&format!(
        "rm -f /etc/systemd/network/00-*; mv /root/*.network {NETWORKD_FILE}; networkctl reload"
    ))?;
    result
}

pub(crate) fn network_manager(site: &mut BootedLab) -> Result<()> {
    site.guest.sh(MANAGE_ALL)?;
    site.leaves_devices_alone(|site| site.use_manager(Daemon::NetworkManager))?;
    let states = site.guest.sh("nmcli -t -f DEVICE,STATE device | grep ^ov")?;
    ensure!(states.lines().all(|line| line.ends_with(":unmanaged")), "{states}");
    lifecycle(site)
}

/// The control of `network_manager`: without the package's file, a profile can take the host's interface.
pub(crate) fn network_manager_conflict(site: &mut BootedLab) -> Result<()> {
    site.guest.sh(MANAGE_ALL)?;
    site.use_manager(Daemon::NetworkManager)?;
    site.guest.sh("nmcli connection add type ethernet con-name any autoconnect no")?;
    site.guest.sh(&format!("mv {NETWORK_MANAGER_FILE} /root"))?;
    site.restart_manager()?;
    let result = site
        .resolve_conflict("nmcli --wait 0 connection up any ifname $(cd /sys/class/net; echo ov-*); sleep 5")
        .and_then(|()| site.leaves_devices_alone(BootedLab::restart_manager));
    site.guest
        .sh(&format!("rm -f /etc/NetworkManager/conf.d/*overlay*; mv /root/*.conf {NETWORK_MANAGER_FILE}"))?;
    site.guest.sh("nmcli connection delete any")?;
    // It applies the package's file to existing devices only when it starts.
    site.restart_manager()?;
    result
}

/// dhcpcd has no directory for a file of ours, so it starts with a conflict.
pub(crate) fn dhcpcd(site: &mut BootedLab) -> Result<()> {
    site.use_manager(Daemon::Dhcpcd)?;
    site.resolve_conflict("sleep 2")?;
    site.repairs()?;
    let routes = site.guest.sh("ip route show 169.254.0.0/16")?;
    ensure!(!routes.contains("dev ov"), "a route of ours hides the metadata service: {routes}");
    lifecycle(site)
}

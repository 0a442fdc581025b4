//! The hosts' network: a bridge in a namespace of its own.

use std::{
    net::IpAddr,
    process::Command,
    sync::{Mutex, PoisonError},
};

use anyhow::{Context as _, Result};

use crate::{Netns, command::run, take_nic};

/// Adds an address to a device, without duplicate address detection.
pub fn add_address(netns: &Netns, ifname: &str, address: IpAddr, length: u8) -> Result<()> {
    let dad = if address.is_ipv6() { " nodad" } else { "" };
    netns.ip(&format!("address add {address}/{length} dev {ifname}{dad}")).map(drop)
}

/// Whether every agent runs in XDP mode and balances there.
pub(crate) fn is_xdp_lab() -> bool {
    std::env::var("OVERLAY_TEST_UNDERLAY_MODE").is_ok_and(|mode| mode == "xdp")
}

/// The bridge that connects the hosts of a lab.
#[derive(Debug)]
pub struct Underlay {
    /// The bridge's namespace, for captures. Port `h1` is connected to host `h1`.
    pub netns: Netns,
    mtu: u32,
    /// For a direct veth link: the end that is waiting for the second host.
    cable: Option<Mutex<Option<String>>>,
}

impl Underlay {
    /// The bridge's name in its namespace.
    pub const BRIDGE: &str = "br0";

    /// Creates the namespace `name` with a bridge of that MTU. With `cable`, two hosts are connected by one veth pair
    /// instead of the bridge.
    pub fn new(name: &str, mtu: u32, cable: bool) -> Result<Self> {
        let netns = Netns::new(name)?;
        // The bridge only switches frames: it has no addresses, and no firewall between the hosts.
        netns.sysctl("net/ipv6/conf/all/disable_ipv6", "1")?;
        netns.sysctl("net/ipv6/conf/default/disable_ipv6", "1")?;
        for table in ["arptables", "iptables", "ip6tables"] {
            // The sysctl is absent if br_netfilter is not loaded, and then there is nothing to disable.
            let _ = netns.sysctl(&format!("net/bridge/bridge-nf-call-{table}"), "0");
        }
        netns.ip(&format!("link add {} mtu {mtu} type bridge stp_state 0 mcast_snooping 0", Self::BRIDGE))?;
        netns.ip(&format!("link set {} up", Self::BRIDGE))?;
        Ok(Self { netns, mtu, cable: cable.then(Mutex::default) })
    }

    /// Connects `ifname` in `netns` to the underlay with this address; `port` names the bridge port.
    pub fn attach(&self, netns: &Netns, ifname: &str, address: IpAddr, length: u8, port: &str) -> Result<()> {
        let waiting =
            self.cable.as_ref().and_then(|cable| cable.lock().unwrap_or_else(PoisonError::into_inner).take());
        if let Some(end) = &waiting {
            self.netns.ip(&format!("link set {end} netns {} name {ifname}", netns.name()))?;
        } else if !take_nic(netns, ifname)? {
            self.create_veth(netns, ifname, port)?;
        }
        add_address(netns, ifname, address, length)?;
        // While the link-local address is tentative (RFC 4862 section 5.4), the kernel solicits no neighbour by itself
        // (ndisc_send_ns), and a first packet waits a second for the next try.
        netns.sysctl(&format!("net/ipv6/conf/{ifname}/accept_dad"), "0")?;
        netns.ip(&format!("link set {ifname} up"))?;
        Ok(())
    }

    /// Makes a port's veth pair behave like a NIC for XDP. `XDP_TX` needs NAPI at the peer, which GRO turns on
    /// (`veth_xdp_xmit`), and a frame from a wire has a complete checksum.
    pub fn prepare_for_xdp(&self, port: &str) -> Result<()> {
        self.netns.run(&["ethtool", "-K", port, "gro", "on", "tx", "off"]).map(drop)
    }

    /// Creates a veth pair: `ifname` in `netns` and `port` in the underlay's namespace.
    fn create_veth(&self, netns: &Netns, ifname: &str, port: &str) -> Result<()> {
        let mtu = self.mtu.to_string();
        run(Command::new("ip").args(["-n", netns.name(), "link", "add", ifname, "mtu", &mtu]).args([
            "type",
            "veth",
            "peer",
            "name",
            port,
            "mtu",
            &mtu,
            "netns",
            self.netns.name(),
        ]))
        .with_context(|| format!("cannot put {} on the underlay", netns.name()))?;
        if let Some(cable) = &self.cable {
            *cable.lock().unwrap_or_else(PoisonError::into_inner) = Some(port.to_owned());
        } else {
            self.netns.ip(&format!("link set {port} master {} up", Self::BRIDGE))?;
            if is_xdp_lab() {
                self.prepare_for_xdp(port)?;
            }
        }
        Ok(())
    }
}

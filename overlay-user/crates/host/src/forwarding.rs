//! Turns IP forwarding on for our networks only, and off again.
//!
//! The kernel takes any value but 0 for "on". Ours is `OURS`, so the setting itself tells who needs it: Docker, podman or an
//! administrator who turns forwarding on later writes 1, and then it is no longer ours to restrict or to turn off.

use std::{fmt, fs};

use crate::netlink::{
    sysctl::{self, SysctlError},
    veth::is_host_ifname,
};

const OURS: u64 = 4789;

/// An IP version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}

/// For whom the host forwards a family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forwarding {
    /// For nobody.
    Off,
    /// For our networks.
    Ours,
    /// Something else has turned it on.
    Foreign,
}

impl Family {
    /// Both families.
    pub const ALL: [Self; 2] = [Self::V4, Self::V6];

    /// The current state.
    pub fn forwarding(self) -> Forwarding {
        match sysctl::get(&self.setting("all", "forwarding")) {
            None | Some(0) => Forwarding::Off,
            Some(OURS) => Forwarding::Ours,
            Some(_) => Forwarding::Foreign,
        }
    }

    /// The devices on which something else has turned forwarding on individually.
    pub fn forwarding_devices(self) -> Vec<String> {
        let forwards = |device: &String| sysctl::get(&self.device_switch(device)) == Some(1);
        self.devices().into_iter().filter(|device| !is_isolated(device) && forwards(device)).collect()
    }

    /// Turns forwarding on if it is off, or off if it is ours.
    pub fn set_forwarding(self, is_on: bool) -> Result<(), SysctlError> {
        if self.forwarding() != if is_on { Forwarding::Off } else { Forwarding::Ours } {
            return Ok(());
        }
        let with_value = |name: String| Some((sysctl::get(&name)?, name));
        let mut kept: Vec<_> = self.side_effects().into_iter().filter_map(with_value).collect();
        // Forwarding deletes the advertised routes of each device without `accept_ra=2` (`rt6_purge_dflt_routers`).
        for device in self.devices() {
            let name = self.setting(&device, "accept_ra");
            if sysctl::get(&name) == Some(1) && sysctl::put(&name, 2).is_ok() {
                kept.push((1, name));
            }
        }
        let result = sysctl::put(&self.setting("all", "forwarding"), if is_on { OURS } else { 0 });
        for (value, name) in kept {
            let _device_may_be_gone = sysctl::put(&name, value);
        }
        result
    }

    /// The settings that the kernel overwrites with the global one, and that must stay.
    fn side_effects(self) -> Vec<String> {
        let mut names: Vec<_> =
            self.forwarding_devices().iter().map(|device| self.device_switch(device)).collect();
        // In IPv6, a device's own setting only makes it act as a router in neighbour discovery.
        let hosts = self.devices().into_iter().filter(|device| self == Self::V6 || is_isolated(device));
        names.extend(hosts.map(|device| self.setting(&device, "forwarding")));
        names.push(self.setting("all", "accept_redirects"));
        names
    }

    /// The setting with which one device forwards while the global one is off.
    fn device_switch(self, device: &str) -> String {
        self.setting(device, if self == Self::V4 { "forwarding" } else { "force_forwarding" })
    }

    fn setting(self, device: &str, name: &str) -> String {
        format!("{}/{device}/{name}", self.dir())
    }

    const fn dir(self) -> &'static str {
        match self {
            Self::V4 => "ipv4/conf",
            Self::V6 => "ipv6/conf",
        }
    }

    /// All devices, and `default`.
    fn devices(self) -> Vec<String> {
        let entries = fs::read_dir(format!("/proc/sys/net/{}", self.dir())).into_iter().flatten().flatten();
        entries
            .filter_map(|entry| entry.file_name().into_string().ok())
            .filter(|name| name != "all")
            .collect()
    }
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::V4 { "IPv4" } else { "IPv6" })
    }
}

/// Whether a device is one of ours that is cut off from the host's IP stack.
fn is_isolated(device: &str) -> bool {
    is_host_ifname(device) || device.starts_with("overlay-")
}

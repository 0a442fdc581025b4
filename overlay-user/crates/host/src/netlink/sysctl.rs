//! Kernel settings (`/proc/sys/net`).

#[doc(hidden)]
pub use crate::deprecated::sysctl::*;
use std::{env, fs, io, path::Path, sync::LazyLock};

/// Where the settings are written. An unprivileged container has a read-only `/proc/sys`, and runtimes refuse mounts below
/// it, so the DaemonSet mounts the host's elsewhere.
static NET: LazyLock<String> =
    LazyLock::new(|| env::var("OVERLAY_SYSCTL_DIR").unwrap_or_else(|_| "/proc/sys/net".to_owned()));

/// A setting that could not be written.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot write {value:?} to {path}: {error}; the agent needs a writable /proc/sys, or a writable mount of /proc/sys/net named by OVERLAY_SYSCTL_DIR"
)]
pub struct SysctlError {
    path: String,
    value: String,
    error: io::Error,
}

/// The settings that isolate a device from the host's IP stack, which then drops its frames while the programs are
/// detached.
const ISOLATION: [(&str, &str, &str); 7] = [
    ("ipv4", "forwarding", "0"),
    // Without these the stack would accept packets for the host's addresses. Any `rp_filter`, even a loose one from
    // `all`, rejects every source on a device without an address.
    ("ipv4", "rp_filter", "1"),
    ("ipv4", "drop_unicast_in_l2_multicast", "1"),
    // Neither answer ARP for any address nor announce one.
    ("ipv4", "arp_ignore", "8"),
    ("ipv4", "arp_announce", "2"),
    ("ipv4", "accept_local", "0"),
    ("ipv6", "disable_ipv6", "1"),
];

/// Makes the host's ARP requests on a device use its address on that device, whatever the packet's source. The
/// anti-spoofing check rejects any other (`arp_solicit`).
pub fn set_arp_announce(device: &str) -> Result<(), SysctlError> {
    set(format!("{}/ipv4/conf/{device}/arp_announce", *NET), "2")
}

/// Sets whether loopback addresses may be routed through a device. The kernel takes any
/// value but 0 as on, so 2 marks the setting as ours.
pub fn set_route_localnet(device: &str, is_on: bool) -> Result<(), SysctlError> {
    if is_on && has_foreign_localnet(device) {
        return Ok(());
    }
    set(format!("{}/ipv4/conf/{device}/route_localnet", *NET), if is_on { "2" } else { "0" })
}

/// Whether another program, such as the `portmap` CNI plugin, routes loopback addresses through a device.
pub fn has_foreign_localnet(device: &str) -> bool {
    get(&format!("ipv4/conf/{device}/route_localnet")) == Some(1)
}

/// Raises conntrack's timeout for half-closed TCP connections from the kernel's default of a minute to kube-proxy's
/// hour. Any other value is the administrator's, and stays.
pub fn raise_close_wait_timeout() -> Result<(), SysctlError> {
    let path = format!("{}/netfilter/nf_conntrack_tcp_timeout_close_wait", *NET);
    if fs::read_to_string(&path).is_ok_and(|present| present.trim() != "60") {
        return Ok(());
    }
    set(path, "3600")
}

/// A numeric setting of the calling thread's namespace, such as `ipv4/ip_forward`.
pub fn get(name: &str) -> Option<u64> {
    fs::read_to_string(format!("/proc/sys/net/{name}")).ok()?.trim().parse().ok()
}

/// Writes such a setting.
pub(crate) fn put(name: &str, value: u64) -> Result<(), SysctlError> {
    set(format!("{}/{name}", *NET), &value.to_string())
}

fn set(path: String, value: &str) -> Result<(), SysctlError> {
    if fs::read_to_string(&path).is_ok_and(|present| present.trim() == value) {
        return Ok(());
    }
    fs::write(&path, value).map_err(|error| SysctlError { path, value: value.to_owned(), error })
}

/// Isolates a device from the host's IP stack: no forwarding, no ARP, no accepted source, no IPv6. Returns the settings
/// that differed, with their old values.
pub(super) fn isolate(device: &str) -> Result<Vec<(String, String)>, SysctlError> {
    let mut drift = Vec::new();
    for (family, name, value) in ISOLATION {
        let settings = format!("{}/{family}/conf/{device}", *NET);
        // A kernel without IPv6 has no such directory, and nothing to turn off.
        if family == "ipv6" && !Path::new(&settings).exists() {
            continue;
        }
        let path = format!("{settings}/{name}");
        let present = fs::read_to_string(&path).unwrap_or_default();
        if present.trim() == value {
            continue;
        }
        fs::write(&path, value).map_err(|error| SysctlError { path, value: value.to_owned(), error })?;
        // systemd sets this on every new device (`50-default.conf`), so it is not drift.
        if (name, present.trim()) != ("rp_filter", "2") {
            drift.push((format!("{family} {name}"), present.trim().to_owned()));
        }
    }
    Ok(drift)
}

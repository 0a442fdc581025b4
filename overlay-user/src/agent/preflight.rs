//! Checks the kernel and the process before anything is changed.

use std::{fs, path::Path};

use anyhow::{Context as _, bail};
use rustix::{
    fs::statfs,
    mount::{MountFlags, mount},
    process::{Resource, Rlimit, setrlimit},
};

use crate::{
    config::{EndpointDevice, Hooks},
    kernel::{
        datapath::bpf::AttachMode,
        netlink::{Host, veth::Pair},
        version,
    },
};

/// `BPF_FS_MAGIC`.
const BPFFS: i64 = 0xcafe_4a11;
/// The usual mount point of the BPF file system.
const MOUNT_POINT: &str = "/sys/fs/bpf";
/// Where a container sees the host's BPF file system.
const HOST_MOUNT_POINT: &str = "/host/sys/fs/bpf";
/// Capabilities that are needed, and their numbers (`linux/capability.h`).
const CAPABILITIES: [(&str, u32); 3] = [("CAP_NET_ADMIN", 12), ("CAP_PERFMON", 38), ("CAP_BPF", 39)];

/// Checks the kernel version, the capabilities and the BPF file system, which it mounts if necessary.
pub(super) fn check(pin_dir: &Path) -> anyhow::Result<()> {
    check_kernel(&version::release())?;
    check_own_capabilities()?;
    if lacks_bpffs(pin_dir)? {
        mount("bpf", MOUNT_POINT, "bpf", MountFlags::empty(), None).with_context(|| {
            format!("no BPF file system is mounted; mount one: mount -t bpf bpf {MOUNT_POINT}")
        })?;
    }
    Ok(())
}

/// The checks of `check`, each with its name. They change nothing.
pub(crate) fn results(pin_dir: &Path) -> [(&'static str, anyhow::Result<()>); 3] {
    [
        ("kernel", check_kernel(&version::release())),
        ("capabilities", check_own_capabilities()),
        ("BPF file system", lacks_bpffs(pin_dir).map(drop)),
    ]
}

fn check_own_capabilities() -> anyhow::Result<()> {
    check_capabilities(
        &fs::read_to_string("/proc/self/status")
            .context("cannot read /proc/self/status; is /proc mounted?")?,
    )
}

/// Disables core dumps, which would contain keys.
pub(super) fn disable_core_dumps() {
    let none = Rlimit { current: Some(0), maximum: Some(0) };
    // Only a seccomp filter can refuse a lower limit.
    if let Err(errno) = setrlimit(Resource::Core, none) {
        tracing::warn!(%errno, "cannot turn core dumps off");
    }
}

/// Chooses between tcx and clsact for this kernel.
pub(super) fn attach_mode(hooks: Hooks) -> anyhow::Result<AttachMode> {
    choose(hooks, &version::release())
}

fn choose(hooks: Hooks, release: &str) -> anyhow::Result<AttachMode> {
    match hooks {
        Hooks::Auto | Hooks::Tcx if version::at_least(release, version::TCX) => Ok(AttachMode::Tcx),
        Hooks::Auto | Hooks::Clsact => Ok(AttachMode::Clsact),
        Hooks::Tcx => bail!(
            "kernel {release} has no tcx links, which came with Linux {}.{}; set node.hooks = \"auto\"",
            version::TCX.0,
            version::TCX.1
        ),
    }
}

/// Chooses between veth and netkit for this kernel.
pub(super) async fn device_type(endpoints: EndpointDevice, host: &Host) -> anyhow::Result<Pair> {
    let release = version::release();
    let use_netkit = match endpoints {
        EndpointDevice::Veth => false,
        EndpointDevice::Netkit => true,
        // Without headroom the kernel copies each packet's buffer, which costs more than netkit saves.
        EndpointDevice::Auto => version::at_least(&release, version::NETKIT_HEADROOM),
    };
    if use_netkit && host.has_netkit().await.context("cannot check whether the kernel supports netkit")? {
        return Ok(Pair::Netkit);
    }
    if endpoints == EndpointDevice::Netkit {
        bail!(
            "kernel {release} has no netkit, which came with Linux 6.7 (CONFIG_NETKIT); set node.endpoints = \"auto\""
        );
    }
    Ok(Pair::Veth)
}

/// Refuses a kernel that is too old.
fn check_kernel(release: &str) -> anyhow::Result<()> {
    if !version::at_least(release, version::OLDEST) {
        let (major, minor) = version::OLDEST;
        bail!("kernel {release} is too old; Linux {major}.{minor} or newer is needed");
    }
    Ok(())
}

/// Refuses a process without the capabilities, from the text of `/proc/self/status`.
pub(super) fn check_capabilities(status: &str) -> anyhow::Result<()> {
    let effective = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let Some(mask) = effective.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()) else {
        return Ok(());
    };
    let missing: Vec<_> =
        CAPABILITIES.iter().filter(|(_, bit)| mask >> bit & 1 == 0).map(|(name, _)| *name).collect();
    if !missing.is_empty() {
        bail!("the agent has no {}; run it as root, or give it these capabilities", missing.join(", "));
    }
    Ok(())
}

/// Whether the agent must mount a BPF file system to pin objects. Fails if that would not help.
fn lacks_bpffs(pin_dir: &Path) -> anyhow::Result<bool> {
    if is_bpffs(pin_dir)? {
        return Ok(false);
    }
    // A mount created in the container would disappear with the container, and so would the pinned datapath.
    if pin_dir.starts_with(HOST_MOUNT_POINT) {
        bail!("the host has no BPF file system; mount one on the host: mount -t bpf bpf {MOUNT_POINT}");
    }
    if !pin_dir.starts_with(MOUNT_POINT) {
        bail!(
            "{} is not on a BPF file system; mount one there: mount -t bpf bpf {}",
            pin_dir.display(),
            pin_dir.display()
        );
    }
    Ok(true)
}

fn is_bpffs(path: &Path) -> anyhow::Result<bool> {
    let existing = path.ancestors().find(|path| path.exists()).unwrap_or(Path::new("/"));
    let found = statfs(existing).with_context(|| format!("cannot stat {}", existing.display()))?;
    Ok(found.f_type == BPFFS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_kernel_is_named_with_the_version_needed() {
        let error = check_kernel("5.15.0-31-generic").expect_err("too old").to_string();
        assert_eq!(error, "kernel 5.15.0-31-generic is too old; Linux 6.1 or newer is needed");
        check_kernel("6.1.0-31-cloud-amd64").expect("new enough");
        check_kernel("7.0-rc1").expect("new enough");
        check_kernel("unknown").expect("no number");
    }

    #[test]
    fn the_attach_mode_depends_on_the_kernel() {
        let attach_mode = |hooks, release| choose(hooks, release).map_err(|error| error.to_string());
        assert_eq!(attach_mode(Hooks::Auto, "6.6.1"), Ok(AttachMode::Tcx));
        assert_eq!(attach_mode(Hooks::Auto, "6.5.13-generic"), Ok(AttachMode::Clsact));
        assert_eq!(attach_mode(Hooks::Clsact, "6.18.0"), Ok(AttachMode::Clsact));
        assert!(
            attach_mode(Hooks::Tcx, "6.5.13").is_err_and(|error| error.contains("node.hooks = \"auto\""))
        );
    }

    #[test]
    fn missing_capabilities_are_named() {
        let error =
            check_capabilities("CapEff:\t0000000000001000\n").expect_err("two are missing").to_string();
        assert!(error.contains("CAP_PERFMON, CAP_BPF") && !error.contains("NET_ADMIN"), "{error}");
        check_capabilities("CapEff:\t000001ffffffffff\n").expect("all there");
    }
}

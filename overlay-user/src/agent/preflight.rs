//! Checks the kernel and the process before anything is changed.

use std::{fs, path::Path};

use anyhow::{Context as _, bail, ensure};
use overlay_bpf::{AttachMode, OpenOptions, features};
use overlay_host::{
    netlink::{
        Host,
        veth::{NetkitSupport, Pair},
    },
    version,
};
use overlay_model::config::{Config, EndpointDevice, Hooks, UnderlayMode};
use overlay_util::words::list;
use rustix::{
    fs::statfs,
    mount::{MountFlags, mount},
    process::{Resource, Rlimit, getrlimit, setrlimit},
};

/// `BPF_FS_MAGIC`.
const BPFFS: i64 = 0xcafe_4a11;
/// The usual mount point of the BPF file system.
const MOUNT_POINT: &str = "/sys/fs/bpf";
/// Where a container sees the host's BPF file system.
const HOST_MOUNT_POINT: &str = "/host/sys/fs/bpf";
const NO_BPFFS: &str = "the host has no BPF file system; mount one on the host: mount -t bpf bpf /sys/fs/bpf";
/// Capabilities that are needed, and their numbers (`linux/capability.h`).
const CAPABILITIES: [(&str, u32); 3] = [("CAP_NET_ADMIN", 12), ("CAP_PERFMON", 38), ("CAP_BPF", 39)];

/// Checks the kernel's features, the capabilities and the BPF file system, which it mounts if necessary.
pub(super) fn check(pin_dir: &Path) -> anyhow::Result<()> {
    check_own_kernel()?;
    if let Some(warning) = untested_kernel() {
        tracing::warn!("{warning}");
    }
    if overlay_bpf::fails("managed-neighbours") {
        Host::disable_managed_neighbours();
    }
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
        ("kernel", check_own_kernel()),
        ("capabilities", check_own_capabilities()),
        ("BPF file system", lacks_bpffs(pin_dir).map(drop)),
    ]
}

/// Loads the programs as an agent with this configuration would, and unloads them.
pub(crate) async fn check_programs(config: Option<&Config>) -> anyhow::Result<()> {
    let Some(config) = config else {
        return Ok(overlay_bpf::check_programs(&OpenOptions::default(), false)?);
    };
    device_type(config.node.endpoints, false, &Host::open()?).await?;
    let uses_xdp = config.node.underlay_mode == UnderlayMode::Xdp;
    Ok(overlay_bpf::check_programs(&super::open_options(config)?, uses_xdp)?)
}

/// Checks a host from a container that is to install the agent. Such an agent cannot mount a BPF file system.
pub(crate) fn check_host(pin_dir: &Path) -> anyhow::Result<()> {
    check_own_kernel()?;
    ensure!(is_bpffs(pin_dir)?, NO_BPFFS);
    Ok(())
}

/// Mounts a BPF file system on the host's mount point, as a container sees it, unless there is one.
pub(crate) fn mount_host_bpffs() -> anyhow::Result<()> {
    if !is_bpffs(Path::new(HOST_MOUNT_POINT))? {
        mount("bpf", HOST_MOUNT_POINT, "bpf", MountFlags::empty(), None)
            .with_context(|| format!("cannot mount a BPF file system at {HOST_MOUNT_POINT}"))?;
    }
    Ok(())
}

/// A warning, if the kernel is older than the tested ones.
pub(crate) fn untested_kernel() -> Option<String> {
    let (release, (major, minor)) = (version::release(), version::OLDEST_TESTED);
    version::is_untested(&release).then(|| {
        format!("kernel {release} is older than {major}.{minor}, the oldest tested one; its verifier may refuse the programs")
    })
}

fn check_own_kernel() -> anyhow::Result<()> {
    let release = version::release();
    check_kernel(&release, &features::missing())?;
    ensure!(
        !features::lacks_required_btf(),
        "kernel {release} has no BTF, which its verifier needs for the programs; run Linux 6.12 or newer, or a kernel \
         built with CONFIG_DEBUG_INFO_BTF=y"
    );
    Ok(())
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

/// Each forwarded port takes a socket, so one range may exceed the usual soft limit of 1024 files.
pub(super) fn raise_file_limit() {
    let files = getrlimit(Resource::Nofile);
    let _ports_fail_earlier = setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files });
}

/// Chooses between tcx and clsact for this kernel.
pub(crate) fn attach_mode(hooks: Hooks) -> anyhow::Result<AttachMode> {
    choose(hooks, features::has_tcx())
}

fn choose(hooks: Hooks, has_tcx: bool) -> anyhow::Result<AttachMode> {
    match hooks {
        Hooks::Auto | Hooks::Tcx if has_tcx => Ok(AttachMode::Tcx),
        Hooks::Auto | Hooks::Clsact => Ok(AttachMode::Clsact),
        Hooks::Tcx => {
            bail!("this kernel has no tcx links, which came with Linux 6.6; set node.hooks = \"auto\"")
        }
    }
}

/// Chooses between veth and netkit for this kernel.
pub(super) async fn device_type(
    endpoints: EndpointDevice,
    has_pods: bool,
    host: &Host,
) -> anyhow::Result<Pair> {
    // Any pod may ask for Kata Containers, which cannot use netkit (kata-containers#12159).
    if endpoints == EndpointDevice::Veth || endpoints == EndpointDevice::Auto && has_pods {
        return Ok(Pair::Veth);
    }
    let support = host.netkit_support().await.context("cannot check whether the kernel supports netkit")?;
    match (support, endpoints == EndpointDevice::Netkit) {
        (NetkitSupport::WithHeadroom, _) | (NetkitSupport::Basic, true) => Ok(Pair::Netkit),
        // Without headroom the kernel copies each packet's buffer, which costs more than netkit saves.
        (NetkitSupport::Basic | NetkitSupport::None, false) => Ok(Pair::Veth),
        (NetkitSupport::None, true) => bail!(
            "kernel {} has no netkit, which came with Linux 6.7 (CONFIG_NETKIT); set node.endpoints = \"auto\"",
            version::release()
        ),
    }
}

/// Refuses a kernel that lacks a feature.
fn check_kernel(release: &str, missing: &[&str]) -> anyhow::Result<()> {
    let (major, minor) = version::OLDEST_TESTED;
    ensure!(
        missing.is_empty(),
        "kernel {release} lacks {}; run Linux {major}.{minor} or newer",
        list(missing)
    );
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
        bail!(NO_BPFFS);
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
    fn a_kernel_is_refused_by_its_features_and_not_by_its_number() {
        check_kernel("5.14.0-427.el9", &[]).expect("it has backports");
        let error = check_kernel("6.8.0", &["bpf_check_mtu"]).expect_err("it lacks a helper").to_string();
        assert_eq!(error, "kernel 6.8.0 lacks bpf_check_mtu; run Linux 6.1 or newer");
    }

    #[test]
    fn the_attach_mode_depends_on_the_kernel() {
        let attach_mode = |hooks, has_tcx| choose(hooks, has_tcx).map_err(|error| error.to_string());
        assert_eq!(attach_mode(Hooks::Auto, true), Ok(AttachMode::Tcx));
        assert_eq!(attach_mode(Hooks::Auto, false), Ok(AttachMode::Clsact));
        assert_eq!(attach_mode(Hooks::Clsact, true), Ok(AttachMode::Clsact));
        assert!(attach_mode(Hooks::Tcx, false).is_err_and(|error| error.contains("node.hooks = \"auto\"")));
    }

    #[test]
    fn missing_capabilities_are_named() {
        let error =
            check_capabilities("CapEff:\t0000000000001000\n").expect_err("two are missing").to_string();
        assert!(error.contains("CAP_PERFMON, CAP_BPF") && !error.contains("NET_ADMIN"), "{error}");
        check_capabilities("CapEff:\t000001ffffffffff\n").expect("all there");
    }
}

//! VMs with the Docker engine and the host's programs.

use std::{
    env,
    fmt::Write as _,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use anyhow::Result;

use super::{disk, image, kernel::Kernel};
use crate::{docker, project};

/// The variable with the plugin's directory. If it is set here, that plugin is used instead of a new release build.
const PLUGIN_DIR: &str = "OVERLAY_PLUGIN_DIR";

/// Serialises the creation of VMs, which share one unpacked engine.
static LOCK: Mutex<()> = Mutex::new(());

/// Creates the initramfs and disk of a VM that runs `command` with the Docker engine available. The disk includes
/// `program` and, if `plugin` is set, our plugin.
pub(super) fn machine(
    kernel: &Kernel,
    program: &Path,
    command: &str,
    plugin: bool,
) -> Result<(PathBuf, PathBuf)> {
    with_files(kernel, program, command, plugin, &[])
}

/// Like `machine`, with more files on the disk.
pub(super) fn with_files(
    kernel: &Kernel,
    program: &Path,
    command: &str,
    plugin: bool,
    more: &[&Path],
) -> Result<(PathBuf, PathBuf)> {
    // A panic under the lock leaves nothing half-written.
    let _lock = LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    let mut paths = vec![("OVERLAY_BIN", project::overlay(false)), ("OVERLAY_ENGINE_DIR", docker::engine()?)];
    if plugin {
        // Under emulation, an unoptimised agent takes 20 s to create a network, which exceeds Swarm's timeout.
        let given = env::var_os(PLUGIN_DIR).map(PathBuf::from);
        paths.push((PLUGIN_DIR, given.map_or_else(|| docker::plugin(true), Ok)?));
    }
    let files: Vec<&Path> =
        paths.iter().map(|(_, path)| path.as_path()).chain([program]).chain(more.iter().copied()).collect();
    let disk = disk::make(kernel, &files)?;
    let mut script =
        "export PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root OVERLAY_TEST_TIMEOUT_SCALE=10\n".to_owned();
    for (name, path) in &paths {
        writeln!(script, "export {name}='{}'", path.display())?;
    }
    let modules = kernel.indexed_modules()?;
    writeln!(script, "ln -s '{}' /usr/lib/modules/", modules.display())?;
    writeln!(script, "ip link set lo up")?;
    // The engine enables forwarding only in its own namespace, but its load balancer namespaces inherit from the
    // initial one.
    writeln!(script, "echo 1 > /proc/sys/net/ipv4/ip_forward")?;
    writeln!(script, "{command}")?;
    writeln!(script, "echo \"vm: docker ended with $?\"\necho 'vm: all ran'\nbusybox poweroff -f")?;
    Ok((image::for_disk(kernel, &script)?, disk))
}

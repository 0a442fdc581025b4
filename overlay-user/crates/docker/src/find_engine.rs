//! Finds the engine's socket and data root. Docker does not pass them to a plugin, and installations differ.

use std::{
    fs, io,
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::fs::MetadataExt as _,
    },
    path::{Path, PathBuf},
    sync::OnceLock,
};

use anyhow::Context as _;
use rustix::fs::{Mode, OFlags};

/// Where config.json mounts the host's file system in a managed plugin.
const HOST: &str = "/host";
/// The default data root.
pub(super) const DEFAULT_ROOT: &str = "/var/lib/docker";
/// The default socket.
const DEFAULT_SOCKET: &str = "/run/docker.sock";
/// The default PID file, rewritten on each start.
pub(super) const PID_FILE: &str = "/run/docker.pid";
/// `SO_ACCEPTCON` and `SOCK_STREAM`, as `/proc/net/unix` prints them.
const LISTENS: (&str, &str) = ("00010000", "0001");

/// The root directory before `enter_host`. Child processes inherit it.
static OWN_ROOT: OnceLock<OwnedFd> = OnceLock::new();

/// A path to that directory, which is also valid in a child process.
pub(super) fn own_root() -> Option<String> {
    OWN_ROOT.get().map(|root| format!("/proc/self/fd/{}", root.as_raw_fd()))
}

/// Chroots a managed plugin into the host's file system, and returns its engine's data root.
pub(super) fn enter_host() -> anyhow::Result<PathBuf> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").context("cannot read the plugin's mounts")?;
    let root = rustix::fs::open("/", OFlags::PATH, Mode::empty()).context("cannot open the plugin's root")?;
    OWN_ROOT.get_or_init(|| root);
    rustix::process::chroot(HOST)
        .and_then(|()| rustix::process::chdir("/"))
        .with_context(|| format!("the host's files are not at {HOST}, where an engine mounts them"))?;
    Ok(data_root(&mounts).unwrap_or_else(|| DEFAULT_ROOT.into()))
}

/// Derives the host path of the data root from the plugin's mounts. The plugin's own root is
/// `DATA_ROOT/plugins/ID/rootfs`. A mount is identified by its device and its root within that file system
/// (`proc_pid_mountinfo(5)`).
fn data_root(mountinfo: &str) -> Option<PathBuf> {
    let mounts = mountinfo.lines().filter_map(|line| {
        let words: Vec<&str> = line.split(' ').collect();
        let [_, _, device, mount_root, mount_point, ..] = words.as_slice() else { return None };
        Some((*device, unescaped(mount_root), unescaped(mount_point)))
    });
    let mounts: Vec<_> = mounts.collect();
    let (device, rootfs, _) = mounts.iter().rfind(|(_, _, mount_point)| mount_point == Path::new("/"))?;
    let on_host =
        mounts.iter().filter(|(other, _, _)| other == device).filter_map(|(_, mount_root, mount_point)| {
            let mount_point = Path::new("/").join(mount_point.strip_prefix(HOST).ok()?);
            Some((mount_root.components().count(), mount_point.join(rootfs.strip_prefix(mount_root).ok()?)))
        });
    let (_, rootfs) = on_host.max_by_key(|(depth, _)| *depth)?;
    let plugins = rootfs.parent()?.parent()?;
    (rootfs.ends_with("rootfs") && plugins.ends_with("plugins"))
        .then(|| plugins.parent().map(Path::to_owned))?
}

/// Decodes the octal escapes in a `mountinfo` path.
fn unescaped(text: &str) -> PathBuf {
    text.replace("\\040", " ").replace("\\011", "\t").replace("\\134", "\\").into()
}

/// The engine sockets in this network namespace, the default one first.
pub(super) fn sockets() -> Vec<PathBuf> {
    let listed = fs::read_to_string("/proc/net/unix").unwrap_or_default();
    let mut found = listening(&listed);
    // A service with `PrivateNetwork=` cannot list the host's sockets, but can still connect by path.
    if found.is_empty() && Path::new(DEFAULT_SOCKET).exists() {
        found.push(DEFAULT_SOCKET.into());
    }
    // With socket activation, connecting would start a stopped engine.
    if Path::new("/run/systemd/system").exists() && !is_running("dockerd") {
        found.retain(|path| path != Path::new(DEFAULT_SOCKET));
    }
    found
}

/// Whether a visible process has this name.
fn is_running(name: &str) -> bool {
    let Ok(processes) = fs::read_dir("/proc") else { return true };
    processes.flatten().any(|process| {
        fs::read_to_string(process.path().join("comm")).is_ok_and(|comm| comm.trim_end() == name)
    })
}

fn listening(listed: &str) -> Vec<PathBuf> {
    let paths = listed.lines().filter_map(|line| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [_, _, _, flags, kind, _, _, path] = words.as_slice() else { return None };
        // /var/run is a symlink to /run on every host that runs Docker.
        let path = path.strip_prefix("/var").filter(|path| path.starts_with("/run/")).unwrap_or(path);
        let name = path.rsplit('/').next()?.strip_suffix(".sock")?;
        let is_engine = path.starts_with('/') && name.contains("docker") && !name.contains("containerd");
        ((*flags, *kind) == LISTENS && is_engine).then(|| PathBuf::from(path))
    });
    let mut paths: Vec<PathBuf> = paths.collect();
    paths.sort_by_key(|path| (path != Path::new(DEFAULT_SOCKET), path.clone()));
    paths.dedup();
    paths
}

/// Identifies the current run of the engine, by a file that each run recreates.
pub(super) fn this_run() -> io::Result<String> {
    // The default socket may belong to the service manager and outlive the engine.
    let socket = sockets().into_iter().find(|socket| socket != Path::new(DEFAULT_SOCKET));
    let file = fs::metadata(socket.as_deref().unwrap_or(Path::new(PID_FILE)))?;
    Ok(format!("{}.{:09} {}", file.mtime(), file.mtime_nsec(), file.ino()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn root(own: &str, host: &[&str]) -> Option<PathBuf> {
        let lines =
            std::iter::once(&own).chain(host).map(|line| format!("1 2 {line} rw - ext4 /dev/vda rw\n"));
        data_root(&lines.collect::<String>())
    }

    #[test]
    fn the_data_root_is_derived_from_the_plugins_mounts() {
        let usual = root("8:1 /var/lib/docker/plugins/1f/rootfs /", &["8:1 / /host", "0:5 / /host/proc"]);
        assert_eq!(usual.as_deref(), Some(Path::new("/var/lib/docker")));
        let disk = root("8:2 /plugins/1f/rootfs /", &["8:1 / /host", "8:2 / /host/mnt/docker"]);
        assert_eq!(disk.as_deref(), Some(Path::new("/mnt/docker")));
        let bound = ["8:1 / /host", "8:1 /data/h\\0401 /host/var/lib"];
        let bound = root("8:1 /data/h\\0401/docker/plugins/1f/rootfs /", &bound);
        assert_eq!(bound.as_deref(), Some(Path::new("/var/lib/docker")), "the deepest mount wins");
        assert_eq!(root("8:2 /plugins/1f/rootfs /", &["8:1 / /host"]), None, "not mounted under /host");
        assert_eq!(root("8:1 /somewhere/else /", &["8:1 / /host"]), None);
    }

    #[test]
    fn only_listening_engine_sockets_are_found() {
        let listed = "Num       RefCount Protocol Flags    Type St Inode Path\n\
            0000000000000000: 00000002 00000000 00010000 0001 01 1 /srv/h1/docker.sock\n\
            0000000000000000: 00000002 00000000 00010000 0001 01 2 /var/run/docker.sock\n\
            0000000000000000: 00000002 00000000 00010000 0001 01 3 /run/docker/containerd/containerd.sock\n\
            0000000000000000: 00000002 00000000 00010000 0001 01 4 @docker.sock\n\
            0000000000000000: 00000003 00000000 00000000 0001 03 5 /run/docker-old.sock\n\
            0000000000000000: 00000003 00000000 00000000 0001 03 6\n";
        assert_eq!(listening(listed), [Path::new("/run/docker.sock"), Path::new("/srv/h1/docker.sock")]);
    }
}

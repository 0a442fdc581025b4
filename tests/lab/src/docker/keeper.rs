//! The namespaces of a host, held by a process that outlives the engine in them.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io::{BufRead as _, BufReader},
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use rustix::process::{Pid, Signal, kill_process};

use crate::Netns;

/// How long all that runs on a host may take to go.
const END_LIMIT: Duration = Duration::from_secs(20);

/// What makes the mounts of a host; $1 is its directory, $2 its name. Then it waits for the end of its standard input,
/// which comes also when the test is killed: it is the first of its process ids, so all that runs on the host ends with
/// it. By bash, which reaps what it waits for and what it did not start, both.
const SCRIPT: &str = r#"set -e
# Nothing of it reaches the machine; but a plugin has the host's mounts with `rslave`, which only shared ones allow.
mount --make-rprivate /
# Engines look there for the host's own devices.
mkdir "$1/sys"
mount -t sysfs sysfs "$1/sys"
mount --rbind /sys/fs/cgroup "$1/sys/fs/cgroup"
mount --move "$1/sys" /sys
mount --make-rshared /
mount --bind "$1/lib" /var/lib
mkdir -p /etc/docker
mount -t tmpfs tmpfs /etc/docker
mount -t bpf bpf /sys/fs/bpf
# Last: the host's directory lies below it.
mount -t tmpfs -o mode=755 tmpfs /run
mkdir -p /run/lock /run/docker/plugins
echo "$2" > /proc/sys/kernel/hostname
echo ready
read -r _ || true
"#;

/// The same of a host that sees the files of another: only where an engine always looks, it has its own.
const SCRIPT_BESIDE: &str = r#"set -e
mount --make-rshared /
mount -t tmpfs tmpfs /etc/docker
mount -t tmpfs tmpfs /run/docker
mkdir -p /run/docker/plugins
echo "$2" > /proc/sys/kernel/hostname
echo ready
read -r _ || true
"#;

/// A running host; dropped, all that runs on it ends.
#[derive(Debug)]
pub struct Keeper {
    /// `unshare`, which waits for the first process.
    outer: Child,
    /// The first process, as the machine counts them.
    pid: u32,
}

impl Keeper {
    /// Makes the namespaces of a host `name`, whose files that last are below `dir`; or are those of the host that it is
    /// `beside`.
    pub fn start(netns: &Netns, dir: &Path, name: &str, beside: Option<&Self>) -> Result<Self> {
        for below in ["lib/docker", "lib/overlay"] {
            let below = dir.join(below);
            fs::create_dir_all(&below).with_context(|| format!("cannot make {}", below.display()))?;
        }
        let mut command = netns.command(if beside.is_some() { "nsenter" } else { "unshare" });
        if let Some(Self { pid, .. }) = beside {
            command.args(["--target", &pid.to_string(), "--mount", "--", "unshare"]);
        }
        Self::spawn(command, if beside.is_some() { SCRIPT_BESIDE } else { SCRIPT }, dir, name)
    }

    /// Runs `script` in new namespaces, by a command that ends in `unshare`.
    pub(super) fn spawn(mut command: Command, script: &str, dir: &Path, name: &str) -> Result<Self> {
        let said = dir.join("keeper.log");
        let mut outer = command
            .args(["--mount", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"])
            .args(["bash", "-c", script, "overlay-keeper"])
            .arg(dir)
            .arg(name)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(&said).with_context(|| format!("cannot make {}", said.display()))?)
            // Out of the terminal's foreground group: it ends when it is dropped.
            .process_group(0)
            .spawn()
            .context("cannot start unshare")?;
        let mut line = String::new();
        let stdout = outer.stdout.take().context("unshare has no stdout")?;
        BufReader::new(stdout).read_line(&mut line)?;
        if line.trim() != "ready" {
            let _ = outer.wait();
            bail!("cannot make host {name}: {}", fs::read_to_string(&said).unwrap_or_default().trim());
        }
        let id = outer.id();
        let children = fs::read_to_string(format!("/proc/{id}/task/{id}/children"))
            .context("the kernel does not tell the children of a process")?;
        let pid = children.split_whitespace().next().context("unshare has no child")?.parse()?;
        Ok(Self { outer, pid })
    }

    /// A command that will run `program` on the host.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command
            .args(["--target", &self.pid.to_string(), "--mount", "--uts", "--net", "--pid", "--"])
            .arg(program);
        command
    }

    /// A path as the host has it, for others.
    pub fn path(&self, path: &Path) -> PathBuf {
        // /var/run, which leads to /run, would lead there from the caller's root.
        let path = match path.strip_prefix("/var/run") {
            Ok(below) => Path::new("/run").join(below),
            Err(_) => path.to_owned(),
        };
        let below = path.strip_prefix("/").unwrap_or(&path);
        Path::new("/proc").join(self.pid.to_string()).join("root").join(below)
    }
}

impl Keeper {
    /// Begins to end all that runs on the host, without waiting.
    pub(super) fn kill(&self) {
        // `unshare` ignores what would end others while it waits; killed, it takes its child with it (--kill-child).
        // Gone already is as good.
        let _ = kill_process(Pid::from_child(&self.outer), Signal::KILL);
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        self.kill();
        let _ = self.outer.wait();
        // The first process ends when all others of its ids have ended.
        let start = Instant::now();
        while Path::new("/proc").join(self.pid.to_string()).exists() {
            if start.elapsed() > END_LIMIT {
                eprintln!("docker lab: process {} does not end", self.pid);
                break;
            }
            thread::sleep(Duration::from_millis(20));
        }
    }
}

//! Debian's ufw, firewalld and FRR on a host of a lab. They are unpacked, not installed, and run in mount and PID
//! namespaces in which their files overlay `/usr` and `/etc`.

use std::{
    env, fs,
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};

use crate::{Host, command::run, docker::Engine};

/// The variable with the directory of the unpacked packages.
const DIRECTORY: &str = "OVERLAY_HOST_SOFTWARE_DIR";
/// Takes that directory and a scratch directory.
const MOUNT: &str = r#"mount -t tmpfs scratch "$1"
mkdir "$1/upper" "$1/work"
mount -t overlay usr -o "lowerdir=$0/usr:/usr" /usr
mount -t overlay etc -o "lowerdir=$0/etc:/etc,upperdir=$1/upper,workdir=$1/work" /etc
for dir in /var/log /var/tmp; do mount -t tmpfs scratch $dir; done"#;
/// Exits when its standard input closes, which kills the daemons.
const INIT: &str = "mount -t tmpfs scratch /run; echo ready; read -r _";

/// The namespaces in which the software of one host runs.
#[derive(Debug)]
pub struct HostSoftware(Child);

impl HostSoftware {
    /// Whether `cargo xtask test` has unpacked the packages.
    pub fn is_available() -> bool {
        env::var_os(DIRECTORY).is_some_and(|dir| Path::new(&dir).is_dir())
    }

    /// Adds the software to the host of a Docker engine, which has such namespaces already.
    pub fn add_to(engine: &Engine) -> Result<()> {
        let root = env::var(DIRECTORY).context(DIRECTORY)?;
        engine.run(&["sh", "-ec", &format!("mkdir \"$1\"\n{MOUNT}"), &root, "/run/software"]).map(drop)
    }

    /// Creates the namespaces.
    pub fn start(host: &Host) -> Result<Self> {
        let (root, scratch) = (env::var_os(DIRECTORY).context(DIRECTORY)?, host.dir.join("software"));
        fs::create_dir_all(&scratch)?;
        let mut command = host.netns.command("unshare");
        command.args(["--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-ec"]);
        command.arg(format!("{MOUNT}\n{INIT}"));
        let mut this =
            Self(command.arg(root).arg(scratch).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);
        let mut line = String::new();
        BufReader::new(this.0.stdout.take().context("no stdout")?).read_line(&mut line)?;
        ensure!(line == "ready\n", "cannot mount the software of {}", host.name);
        Ok(this)
    }

    /// Runs a shell script there, and stops at the first command that fails.
    pub fn sh(&self, script: &str) -> Result<String> {
        let namespace = |option, file| format!("--{option}=/proc/{}/ns/{file}", self.0.id());
        let namespaces =
            [namespace("net", "net"), namespace("mount", "mnt"), namespace("pid", "pid_for_children")];
        run(Command::new("nsenter").args(namespaces).args(["sh", "-ec", script]))
    }
}

impl Drop for HostSoftware {
    fn drop(&mut self) {
        // `wait` closes the standard input first.
        let _ = self.0.wait();
    }
}

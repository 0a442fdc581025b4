//! A host of the lab, and the programs that run on it.

use std::{
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};
use overlay_lab::{
    Netns, Underlay, add_address,
    docker::{CONVERGE_TIMEOUT, HostNamespaces},
    run, until,
};
use serde_json::Value;

use super::{current, path_from_env};

pub struct Node {
    pub name: String,
    /// IPv4, then IPv6.
    pub ips: [IpAddr; 2],
    keeper: HostNamespaces,
    pub netns: Netns,
}

impl Node {
    pub(super) fn new(
        lab: &str,
        name: &str,
        ips: [IpAddr; 2],
        underlay: &Underlay,
        files: &Path,
        logs: &Path,
    ) -> Result<Self> {
        let netns = Netns::new(&format!("{lab}-{name}"))?;
        underlay.attach(&netns, "eth0", ips[0], 24, name)?;
        add_address(&netns, "eth0", ips[1], 64)?;
        let keeper = HostNamespaces::start(&netns, &files.join(name), name, None)?;
        let (node, logs) = (Self { name: name.to_owned(), ips, keeper, netns }, logs.join(name));
        fs::create_dir_all(&logs)?;
        node.script(include_str!("files/node.sh"), &[&logs.to_string_lossy()])?;
        node.write("/etc/hostname", name)?;
        Ok(node)
    }

    /// Runs a shell command on the host, at the root of the repository, as a user would type it.
    pub fn sh(&self, line: &str) -> Result<String> {
        self.script(line, &[])
    }

    /// Like `sh`, with arguments for `$1` and so on.
    pub fn script(&self, script: &str, arguments: &[&str]) -> Result<String> {
        run(self.command()?.args(["bash", "-c", script, &self.name]).args(arguments))
    }

    /// A command that runs its arguments on the host, at the root of the repository.
    pub fn command(&self) -> Result<Command> {
        let ours = path_from_env("OVERLAY_BIN")?.with_file_name("");
        let path = format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", ours.display());
        let mut command = self.keeper.command("env");
        // The user's own kubeconfig and proxy stay out of the lab.
        command.env_clear().env("PATH", format!("{}:{path}", current()?.display()));
        command.env("HOME", "/run").env("TZ", "UTC").env("KUBECONFIG", super::KUBECONFIG);
        // Fewer garbage collections in the servers leave more CPU for the test.
        command.env("GOGC", "400");
        command.args(["-C", concat!(env!("CARGO_MANIFEST_DIR"), "/..")]);
        Ok(command)
    }

    /// Starts a program in the background. Its file name is the name of its log and the argument for `stop`.
    pub fn start(&self, program: &str, flags: &str) -> Result<()> {
        let words: Vec<&str> = [program].into_iter().chain(flags.split_whitespace()).collect();
        self.script(r#""$@" >> "/var/log/${1##*/}.log" 2>&1 & echo $! > "/run/${1##*/}.pid""#, &words)
            .map(drop)
    }

    /// Kills a program that `start` started, and waits until it has exited.
    pub fn stop(&self, program: &str) -> Result<()> {
        self.kill(self.sh(&format!("cat /run/{program}.pid"))?.trim())
    }

    /// Kills a process by its PID on this host.
    pub fn kill(&self, pid: &str) -> Result<()> {
        // A process holds its locks until all its threads are zombies or gone.
        let script =
            "kill -KILL $1 && while grep -qs '^State:.[^Z]' /proc/$1/task/*/status; do sleep 0.1; done";
        self.script(script, &[pid]).map(drop)
    }

    /// Translates a path on the host into one that the test can open.
    pub fn path(&self, path: &str) -> PathBuf {
        self.keeper.path(Path::new(path))
    }

    pub fn write(&self, path: &str, text: &str) -> Result<()> {
        fs::write(self.path(path), text).with_context(|| format!("cannot write {path} on {}", self.name))
    }

    /// Starts an agent outside any pod, as the program `env`.
    pub fn start_agent(&self, vtep: IpAddr) -> Result<()> {
        let cluster =
            format!("[cluster]\nengine = 'kubernetes'\nkubernetes.kubeconfig = '{}'\n", super::KUBECONFIG);
        self.write("/etc/overlay/overlay.toml", &format!("{cluster}[metrics]\nlisten = '127.0.0.1:9641'\n"))?;
        self.start("env", &format!("NODE_NAME={} NODE_IP={vtep} overlay agent", self.name))
    }

    /// Queries the host's agent. The exit code is ignored, because `status` exits with 1 when degraded.
    pub fn overlay(&self, command: &str) -> Result<Value> {
        let output = self.sh(&format!("overlay {command} -o json 2>&1 || true"))?;
        serde_json::from_str(&output).with_context(|| format!("overlay {command} on {}: {output}", self.name))
    }

    pub(super) fn start_kubelet(&self, lab: &str, address_flag: &str, images: &[PathBuf]) -> Result<()> {
        self.write("/run/containerd.toml", include_str!("files/containerd.toml"))?;
        self.start("containerd", "--config /run/containerd.toml")?;
        until("containerd responds", CONVERGE_TIMEOUT, || self.sh("ctr version"))?;
        for image in images {
            fs::copy(image, self.path("/run/image.tar"))?;
            self.sh("ctr -n k8s.io images import /run/image.tar && rm /run/image.tar")?;
        }
        self.script(include_str!("files/cgroup.sh"), &[lab, &self.name])?;
        self.write("/run/kubelet.yaml", include_str!("files/kubelet.yaml"))?;
        let name = &self.name;
        let files = "--config=/run/kubelet.yaml --kubeconfig=/etc/kubernetes/kubelet.conf";
        self.start("kubelet", &format!("{files} {address_flag} --cgroup-root=/{lab}/{name}"))
    }
}

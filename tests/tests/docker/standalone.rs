//! Standalone engines, without Swarm. Each host runs an agent and the driver as ordinary processes.

use std::{fs::File, process::Stdio};

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{
    docker::{CONVERGE_TIMEOUT, DockerLab, Engine, LabOptions},
    until,
};

use crate::{
    cli::{binary, overlay, process, rows},
    scenario::current_engine,
};

/// The driver's name, which Docker derives from its socket.
pub(crate) const DRIVER: &str = "overlay-ebpf";
/// The socket path where engines look for the driver.
pub(crate) const SOCKET: &str = "/run/docker/plugins/overlay-ebpf.sock";
/// The agent's configuration file, in a directory that is private to each host.
pub(crate) const CONFIG: &str = "/run/overlay.toml";

/// Two standalone engines. Everything is removed on drop.
pub(crate) struct Standalone {
    pub(crate) lab: DockerLab,
}

impl Standalone {
    /// Starts only the engines.
    pub(crate) fn without_overlay(name: &str) -> Result<Self> {
        let (name, driver) = (format!("ovd-{name}"), DRIVER.to_owned());
        let options = LabOptions {
            name,
            hosts: 2,
            driver,
            swarm: false,
            plugin: None,
            engine: current_engine(),
            one_machine: false,
            plugin_last: false,
            cable: false,
        };
        Ok(Self { lab: DockerLab::up(&options)? })
    }

    /// Starts the engines, their agents and their drivers, and waits until the agents know each other.
    pub(crate) fn up(name: &str) -> Result<Self> {
        let standalone = Self::without_overlay(name)?;
        for host in [0, 1] {
            standalone.start_agent(host)?;
            standalone.start_driver(host)?;
        }
        for engine in &standalone.lab.engines {
            until(&format!("{} knows both nodes", engine.name), CONVERGE_TIMEOUT, || {
                let nodes = rows(engine, &["node", "list"])?;
                ensure!(nodes.len() == 2, "it knows {nodes:?}");
                Ok(())
            })?;
        }
        Ok(standalone)
    }

    /// Starts the agent of a host, and waits for it.
    pub(crate) fn start_agent(&self, host: usize) -> Result<()> {
        let engine = self.lab.engine(host)?;
        let text = format!(
            "[node]\nname = \"{}\"\nunderlay = \"eth0\"\n[cluster]\nengine = \"gossip\"\n\
             [cluster.gossip]\ninsecure = true\nseeds = [\"{}\"]\n",
            engine.name,
            self.lab.engine(0)?.address
        );
        std::fs::write(engine.path(CONFIG), text).context("cannot write the agent's configuration")?;
        start(engine, &["agent", "--config", CONFIG], "agent.log")?;
        until("the agent responds", CONVERGE_TIMEOUT, || overlay(engine, &["node", "list"])).map(drop)
    }

    /// Starts the driver of a host, and waits for it.
    pub(crate) fn start_driver(&self, host: usize) -> Result<()> {
        let engine = self.lab.engine(host)?;
        start(engine, &["docker", "serve"], "driver.log")?;
        until("the driver listens", CONVERGE_TIMEOUT, || {
            ensure!(engine.path(SOCKET).exists(), "there is no {SOCKET}");
            Ok(())
        })
    }

    /// Stops the driver of a host and waits until it has exited.
    pub(crate) fn stop_driver(&self, host: usize) -> Result<()> {
        terminate(self.lab.engine(host)?, "overlay docker serve")
    }

    /// Stops the agent of a host and waits until it has exited.
    pub(crate) fn stop_agent(&self, host: usize) -> Result<()> {
        terminate(self.lab.engine(host)?, "overlay agent")
    }

    /// Creates a Docker network backed by the cluster network of the same name. `options` are passed before the name.
    pub(crate) fn network_create(
        &self,
        host: usize,
        name: &str,
        subnet: &str,
        options: &[&str],
    ) -> Result<String> {
        let network = format!("network={name}");
        let ours = ["network", "create", "--driver", DRIVER, "--ipam-driver", DRIVER];
        let of = ["--ipam-opt", &network, "--opt", &network, "--subnet", subnet];
        self.docker(host, &[&ours[..], &of, options, &[name]].concat())
    }

    /// Runs `docker` on a host and returns its standard output.
    pub(crate) fn docker(&self, host: usize, words: &[&str]) -> Result<String> {
        self.lab.engine(host)?.docker(words)
    }
}

/// Starts `overlay` on a host. The process exits with the host.
fn start(engine: &Engine, words: &[&str], log: &str) -> Result<()> {
    let log = File::create(engine.path(format!("/run/{log}"))).context("cannot create a log")?;
    let mut command = engine.command(&binary()?);
    command.args(words).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    let mut child = command.spawn().with_context(|| format!("cannot start overlay {}", words.join(" ")))?;
    // Reap `nsenter` in the background, so that the test does not block on it.
    std::thread::spawn(move || child.wait());
    Ok(())
}

fn terminate(engine: &Engine, pattern: &str) -> Result<()> {
    engine.run(&["kill", "-TERM", &process(engine, pattern)?])?;
    until(&format!("{pattern:?} has exited"), CONVERGE_TIMEOUT, || {
        ensure!(process(engine, pattern).is_err(), "it is still running");
        Ok(())
    })
}

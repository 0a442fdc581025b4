//! What differs between the container runtimes.

use std::{env, path::PathBuf, process::Command, time::Duration};

use anyhow::{Context as _, Result};
use overlay_lab::{Lab, Netns, docker::DockerLab, output_within, run};
use serde_json::Value;

use super::{
    containers::{Attachment, Container},
    intent::Policies,
};

pub const TIMEOUT: Duration = Duration::from_secs(40);

/// The hosts of a lab.
pub trait Hosts {
    fn netns(&self, host: usize) -> &Netns;
    /// The namespace of the bridge between them.
    fn underlay(&self) -> &Netns;
    /// The `overlay` command of a host.
    fn overlay(&self, host: usize) -> Command;
}

impl Hosts for Lab {
    fn netns(&self, host: usize) -> &Netns {
        &self.hosts[host].netns
    }

    fn underlay(&self) -> &Netns {
        &self.underlay.netns
    }

    fn overlay(&self, host: usize) -> Command {
        self.hosts[host].overlay()
    }
}

impl Hosts for DockerLab {
    fn netns(&self, host: usize) -> &Netns {
        &self.engines[host].netns
    }

    fn underlay(&self) -> &Netns {
        &self.underlay.netns
    }

    fn overlay(&self, host: usize) -> Command {
        self.engines[host].command(&env::var("OVERLAY_BIN").expect("OVERLAY_BIN names the binary"))
    }
}

/// Two hosts with a container runtime.
pub trait Setup {
    fn hosts(&self) -> &dyn Hosts;
    /// The namespace of a running container.
    fn netns(&self, container: Container) -> Result<PathBuf>;

    /// Creates the network and starts the containers.
    fn up(&mut self, attachment: Attachment) -> Result<()>;
    /// Removes the containers, and the network from their runtimes.
    fn down(&mut self) -> Result<()>;
    /// Replaces a container by a new one with the same name.
    fn recreate(&mut self, container: Container) -> Result<()>;
    /// Stops and starts a container.
    fn restart(&mut self, container: Container) -> Result<()>;
    /// Renames a running container, if the runtime can.
    fn rename(&mut self, _: Container, _name: &str) -> Result<()> {
        Ok(())
    }
    fn stop_agent(&mut self, host: usize) -> Result<()>;
    fn start_agent(&mut self, host: usize) -> Result<()>;
    /// Upgrades a host whose agent is stopped.
    fn upgrade(&mut self, host: usize) -> Result<()> {
        run(self.hosts().overlay(host).arg("upgrade")).map(drop)
    }

    /// Whether an orchestrator owns the network, and makes each container a service. `c4` then has the published port.
    fn is_orchestrated(&self) -> bool {
        false
    }
    /// Whether the containers have their `label_flags`.
    fn has_labels(&self) -> bool {
        false
    }
    /// Applies the policies, of which this one has changed.
    fn set_policy(&mut self, host: usize, name: &str, policies: &Policies) -> Result<()> {
        let mut command = self.hosts().overlay(host);
        match policies.get(name) {
            Some(policy) => {
                command.args(["policy", "add", name, "--network=blue", "--replace"]).args(policy.flags())
            }
            None => command.args(["policy", "delete", name]),
        };
        run(&mut command).map(drop)
    }

    /// Runs `overlay LINE`.
    fn cli(&self, host: usize, line: &str) -> Result<()> {
        run(self.hosts().overlay(host).args(line.split(' '))).map(drop)
    }
    /// The JSON output of `overlay LINE`, also from a degraded node.
    fn query(&self, host: usize, line: &str) -> Result<Value> {
        let output =
            output_within(self.hosts().overlay(host).args(line.split(' ')).arg("--output=json"), TIMEOUT)?;
        serde_json::from_slice(&output.stdout)
            .with_context(|| format!("{line}: {}", String::from_utf8_lossy(&output.stderr)))
    }
}

//! Standalone engines, with policies from the command line and from labels.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use overlay_lab::{
    docker::{self, BUSYBOX},
    until,
};
use overlay_tests::reachability::{self, Attachment, CONTAINERS, Container, Hosts, SUBNET, Setup, TIMEOUT};

use crate::{
    cli::is_ours,
    egress::allow,
    standalone::{CONFIG, Standalone},
};

struct Engines {
    standalone: Standalone,
    attachment: Attachment,
}

#[test]
fn everyday_commands_open_no_path_and_lose_no_policy() -> Result<()> {
    if !is_ours("reachability::standalone::everyday_commands_open_no_path_and_lose_no_policy") {
        return Ok(());
    }
    let mut engines = Engines { standalone: Standalone::up("reach")?, attachment: Attachment::Egress };
    engines.standalone.lab.engines.iter().try_for_each(allow)?;
    engines.docker(0, "network create --subnet 172.30.0.0/24 another")?;
    reachability::run("Docker", &mut engines, 4)
}

impl Engines {
    fn docker(&self, host: usize, line: &str) -> Result<()> {
        self.standalone.docker(host, &line.split(' ').collect::<Vec<_>>()).map(drop)
    }

    fn find(&self, Container { name, host, .. }: Container) -> Result<docker::Container> {
        self.standalone
            .lab
            .engine(host)?
            .containers(host, &format!("label={name}"))?
            .pop()
            .context("it is not running")
    }

    fn start(&self, container: Container) -> Result<()> {
        let (Container { name, host, .. }, publish) = (container, container.publish_flag());
        let rest = format!(
            "--name {name} --label {name} --stop-timeout 0 --network blue {publish}{BUSYBOX} sleep 1000000"
        );
        let labels = container.label_flags();
        let words = ["create"].into_iter().chain(labels.iter().map(String::as_str)).chain(rest.split(' '));
        self.standalone.docker(host, &words.collect::<Vec<_>>())?;
        if container.is_bridged(self.attachment) {
            self.docker(host, &format!("network connect another {name}"))?;
        }
        self.docker(host, &format!("start {name}"))
    }

    fn remove(&self, container: Container) -> Result<()> {
        self.docker(container.host, &format!("rm --force {}", container.name))
    }
}

impl Setup for Engines {
    fn hosts(&self) -> &dyn Hosts {
        &self.standalone.lab
    }

    fn has_labels(&self) -> bool {
        true
    }

    fn netns(&self, container: Container) -> Result<PathBuf> {
        Ok(self.find(container)?.netns)
    }

    fn up(&mut self, attachment: Attachment) -> Result<()> {
        self.attachment = attachment;
        let options: &[_] = if attachment == Attachment::Plain { &[] } else { &["--opt=egress"] };
        for host in [0, 1] {
            self.standalone.network_create(host, "blue", SUBNET, options)?;
            until("both nodes have the network", TIMEOUT, || self.query(1, "network show blue"))?;
        }
        CONTAINERS.into_iter().try_for_each(|container| self.start(container))
    }

    fn down(&mut self) -> Result<()> {
        CONTAINERS.into_iter().try_for_each(|container| self.remove(container))?;
        [0, 1].into_iter().try_for_each(|host| self.docker(host, "network rm blue"))
    }

    fn recreate(&mut self, container: Container) -> Result<()> {
        self.remove(container).and_then(|()| self.start(container))
    }

    fn restart(&mut self, container: Container) -> Result<()> {
        self.docker(container.host, &format!("restart {}", container.name))
    }

    fn rename(&mut self, container: Container, name: &str) -> Result<()> {
        self.docker(container.host, &format!("rename {} {name}", self.find(container)?.id))?;
        until("the other node has the name", TIMEOUT, || {
            self.cli(1 - container.host, &format!("endpoint show {name}"))
        })
    }

    fn stop_agent(&mut self, host: usize) -> Result<()> {
        self.standalone.stop_driver(host).and_then(|()| self.standalone.stop_agent(host))
    }

    fn start_agent(&mut self, host: usize) -> Result<()> {
        self.standalone.start_agent(host).and_then(|()| self.standalone.start_driver(host))
    }

    fn upgrade(&mut self, host: usize) -> Result<()> {
        self.cli(host, &format!("upgrade --config {CONFIG}"))
    }
}

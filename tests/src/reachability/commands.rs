//! The everyday commands, and what each means for the intent.

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{Netns, Random, until};
use serde_json::Value;

use super::{
    containers::{Attachment, CONTAINERS, Container, PORT, PUBLISHED_PORT},
    intent::{Intent, OF_LABELS, Policies, Policy, SELECTORS, SERVICE},
    setup::{Setup, TIMEOUT},
    verify::{Situation, Verifier, items},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Command {
    DownAndUp,
    Recreate,
    Restart,
    Rename,
    Drain,
    DeletePolicy,
    StopAgent,
    Upgrade,
    LoseNode,
}

impl Command {
    pub(super) const QUICK: [Self; 7] = [
        Self::DownAndUp,
        Self::Recreate,
        Self::Restart,
        Self::Rename,
        Self::Drain,
        Self::DeletePolicy,
        Self::Upgrade,
    ];
    pub(super) const SLOW: [Self; 2] = [Self::StopAgent, Self::LoseNode];
}

struct Round<'r> {
    setup: &'r mut dyn Setup,
    verifier: &'r mut Verifier,
    random: Random,
    intent: Intent,
    /// Whether the network's multicast is on: a setting that an operator changes.
    multicast: bool,
}

/// Creates a network, runs each command after a new policy, and deletes the network.
pub(super) fn round(
    setup: &mut dyn Setup,
    verifier: &mut Verifier,
    random: Random,
    attachment: Attachment,
    commands: &[Command],
) -> Result<()> {
    verifier.attachment = attachment;
    let intent = Intent { of_labels: setup.has_labels().then_some(OF_LABELS), ..Intent::default() };
    let mut round = Round { setup, verifier, random, intent, multicast: true };
    round.begin()?;
    for command in commands {
        round.step(*command).with_context(|| format!("{command:?} with {attachment:?}"))?;
    }
    round.end()
}

impl Round<'_> {
    fn begin(&mut self) -> Result<()> {
        self.setup.up(self.verifier.attachment)?;
        if !self.setup.is_orchestrated() {
            self.multicast = self.random.below(4) == 0;
            self.setup.cli(0, &format!("network update blue --multicast={}", self.multicast))?;
            self.setup.cli(
                0,
                &format!("service add {SERVICE} --network blue --ip 10.1.200.200 --endpoint 10.1.200.201"),
            )?;
            if self.verifier.attachment != Attachment::Plain {
                self.setup.cli(0, &format!("publish add {PUBLISHED_PORT}:{PORT} {SERVICE}"))?;
            }
        }
        self.set_backend(CONTAINERS[3])
    }

    fn end(&mut self) -> Result<()> {
        self.setup.down()?;
        if self.setup.is_orchestrated() {
            return self.setup.set_policy(0, "", &Policies::new());
        }
        until("the network is unused", TIMEOUT, || self.setup.cli(0, "network delete blue"))?;
        until("the network is gone", TIMEOUT, || {
            self.setup.query(1, "network show blue").err().map(drop).context("not yet")
        })
    }

    fn step(&mut self, command: Command) -> Result<()> {
        let (mut container, host) =
            (CONTAINERS[self.random.below(4) as usize], self.random.below(2) as usize);
        let (mut named, policy) = (container.name, format!("p{}", self.random.below(4)));
        if !self.setup.is_orchestrated()
            && (command == Command::Drain || command != Command::Rename && self.random.below(2) == 0)
        {
            (named, container) = (SERVICE, self.backend()?);
        }
        println!("{command:?}: container {}, host {host}", container.name);
        self.verifier.steps += 2;
        let selector =
            SELECTORS[if self.setup.has_labels() { self.verifier.steps % SELECTORS.len() } else { 0 }];
        self.intent.policies.insert(policy.clone(), Policy::random(&mut self.random, named, selector));
        self.setup.set_policy(host, &policy, &self.intent.policies)?;
        self.verify(Situation::Changed)?;
        match command {
            Command::DownAndUp => {
                self.setup.down()?;
                self.setup.up(self.verifier.attachment)?;
                self.replaced(&CONTAINERS)
            }
            Command::Recreate => self.setup.recreate(container).and_then(|()| self.replaced(&[container])),
            Command::Drain if !self.setup.is_orchestrated() => self.drain(container, host),
            Command::Restart | Command::Drain => {
                self.setup.restart(container).and_then(|()| self.replaced(&[container]))
            }
            Command::Rename => self.rename(container),
            Command::DeletePolicy => {
                self.intent.policies.remove(&policy);
                self.setup.set_policy(1 - host, &policy, &self.intent.policies)?;
                self.verify(Situation::Changed)
            }
            Command::StopAgent | Command::Upgrade => {
                self.setup.stop_agent(host)?;
                if command == Command::Upgrade {
                    self.setup.upgrade(host)?;
                }
                self.verifier.verify(self.setup, &[&self.intent], Situation::AgentDown)?;
                self.setup.start_agent(host)?;
                self.verify(Situation::Steady)
            }
            Command::LoseNode => self.lose_node(),
        }
    }

    fn backend(&self) -> Result<Container> {
        CONTAINERS
            .into_iter()
            .find(|container| self.intent.backend == Some(container.name))
            .context("no backend")
    }

    fn set_backend(&mut self, Container { name, host, .. }: Container) -> Result<()> {
        if !self.setup.is_orchestrated() {
            let line = format!("service update {SERVICE} --endpoint {name}");
            until("the node knows the container's name", TIMEOUT, || self.setup.cli(host, &line))?;
        }
        self.intent.backend = Some(name);
        self.verify(Situation::Changed)
    }

    fn drain(&mut self, backend: Container, host: usize) -> Result<()> {
        self.setup.cli(host, &format!("service update {SERVICE} --endpoint-rm {}", backend.name))?;
        self.intent.backend = None;
        self.verify(Situation::Changed)?;
        let next = CONTAINERS[self.random.below(4) as usize];
        self.set_backend(next)
    }

    /// Continues after containers have got new endpoints. The backend follows its name.
    fn replaced(&mut self, containers: &[Container]) -> Result<()> {
        let backend = self.backend()?;
        self.intent.restricted.retain(|name| {
            *name == backend.name || containers.iter().all(|container| container.name != *name)
        });
        self.verify(Situation::Steady)
    }

    fn rename(&mut self, container: Container) -> Result<()> {
        let renamed = Intent { renamed: Some(container.name), ..self.intent.clone() };
        self.setup.rename(container, &format!("{}-old", container.name))?;
        self.verifier.verify(self.setup, &[&self.intent, &renamed], Situation::Steady)?;
        self.setup.rename(container, container.name)?;
        self.verify(Situation::Steady)
    }

    fn lose_node(&mut self) -> Result<()> {
        block_cluster_ports(self.setup.hosts().underlay())?;
        until("the node is dead", 2 * TIMEOUT, || {
            let endpoints = self.setup.query(0, "endpoint list")?;
            ensure!(items(&endpoints).all(|endpoint| endpoint["node"] == "h1"), "{endpoints}");
            Ok(())
        })?;
        self.verifier.verify(self.setup, &[&self.intent], Situation::Partitioned)?;
        self.setup.hosts().underlay().run(&["nft", "delete table bridge cut"])?;
        self.verify(Situation::Steady)
    }

    /// Checks the connections, and waits until both nodes have all settings, so that the next command follows this one.
    fn verify(&mut self, situation: Situation) -> Result<()> {
        self.intent.settle();
        self.verifier.verify(self.setup, &[&self.intent], situation)?;
        let read = |host| -> Result<_> {
            let network = self.setup.query(host, "network show blue")?;
            ensure!((network["multicast"] != false) == self.multicast, "a setting is lost: {network}");
            let (policies, services) =
                (self.setup.query(host, "policy list")?, self.setup.query(host, "service list")?);
            for policy in self.intent.policies.values() {
                let key = policy.key().replace('-', "_");
                let has =
                    |value: &Value, text: &str| value.as_str().is_some_and(|value| value.contains(text));
                let is_stored = items(&policies)
                    .any(|stored| has(&stored["for"], policy.subject) && has(&stored[&key], &policy.rule()));
                ensure!(is_stored, "{policy:?} is not among {policies}");
            }
            let backends = items(&services)
                .flat_map(|service| items(&service["tasks"]))
                .map(|backend| backend["ip"].clone());
            let keys = ["name", "for", "allow_from", "allow_to", "deny_from", "deny_to"];
            Ok(items(&policies)
                .flat_map(|policy| keys.map(|key| policy[key].clone()))
                .chain(backends)
                .collect::<Vec<_>>())
        };
        until("the nodes have the settings", TIMEOUT, || {
            ensure!(read(0)? == read(1)?);
            Ok(())
        })
    }
}

/// Makes the bridge drop the traffic of the agents and of a swarm. The hosts' other ports stay reachable.
pub fn block_cluster_ports(underlay: &Netns) -> Result<()> {
    let rules = "type filter hook forward priority 0; meta l4proto { tcp, udp } th dport { 2377, 4789, 7946, 7950, 7951 } drop;";
    underlay.run(&["nft", &format!("table bridge cut {{ chain cut {{ {rules} }}; }}")]).map(drop)
}

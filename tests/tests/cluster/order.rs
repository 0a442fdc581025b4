//! The README's commands and container starts give the same result in every order that they accept. Restarting, recreating
//! and moving the containers does not change it.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{Netns, Random, figure, first_seed, full, map_parallel, over_v4, until};
use overlay_manual::{blocks, page, section};
use overlay_tests::{
    fleet::Fleet,
    support::{fetch, serve_source},
};
use serde_json::Value;

use crate::site::{TIMEOUT, sh};

/// The container that the policy does not allow.
const STRANGER: &str = "stranger";
/// Each container's port. No other container listens there.
const PORTS: [(&str, u16); 2] = [("web", 80), ("db", 5432)];
const PUBLISHED_PORT: u16 = 8000;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Start(&'static str),
    /// Runs the README's line that has this text.
    Run(&'static str),
}

const POLICY: Step = Step::Run("policy add");
/// Each of these steps is refused before the previous one.
const CHAIN: [Step; 3] = [Step::Start("web"), Step::Run("service add"), Step::Run("publish add")];

/// All accepted orders of the steps after `network create`.
fn orders() -> Vec<Vec<Step>> {
    [Step::Start("db"), POLICY].into_iter().fold(vec![CHAIN.to_vec()], |orders, step| {
        let insert = |order: Vec<Step>| {
            (0..=order.len()).map(move |at| [&order[..at], &[step], &order[at..]].concat())
        };
        orders.into_iter().flat_map(insert).collect()
    })
}

struct Container {
    netns: Netns,
    host: usize,
    ip: IpAddr,
}

struct Site {
    containers: BTreeMap<&'static str, Container>,
    outside: Netns,
    fleet: Fleet,
    readme: String,
    random: Random,
    has_policy: bool,
}

impl Site {
    fn line(&self, text: &str) -> Result<&str> {
        let line = self.readme.lines().find(|line| line.contains(text));
        line.and_then(|line| line.split('#').next()).with_context(|| format!("the README has no `{text}`"))
    }

    fn any_host(&mut self) -> usize {
        self.random.below(2) as usize
    }

    /// Runs a command, and waits until the other host knows its result.
    fn run(&self, host: usize, command: &str) -> Result<String> {
        let output = sh(&self.fleet.lab.hosts[host], command)?;
        // A policy is listed as soon as it is stored, but has `matches` only once the agent has applied it.
        let names = |host, kind| -> Result<Vec<_>> {
            let all: Vec<Value> = self.fleet.get(host, &format!("/v1/{kind}"))?;
            Ok(all
                .into_iter()
                .map(|mut item| ["id", "name", "matches"].map(|key| item[key].take()))
                .collect())
        };
        until("the hosts agree", TIMEOUT, || {
            for kind in ["networks", "endpoints", "services", "published", "policies"] {
                ensure!(names(0, kind)? == names(1, kind)?, "{kind}");
            }
            Ok(())
        })?;
        Ok(output)
    }

    /// Starts a container, in a new namespace unless it gets one.
    fn start(&mut self, name: &'static str, host: usize, netns: Option<Netns>) -> Result<()> {
        let netns = netns.map_or_else(|| new_netns(name), Ok)?;
        let flag = format!("--netns {}", netns.name());
        let line =
            self.line("endpoint add")?.replace("--netns $NAME", &flag).replace("--resolv-conf", "-o json");
        let added: Value = self.run(host, &line.replace("$NAME", name))?.parse()?;
        let ip = added["ips"][0].as_str().context("no address")?.parse()?;
        self.containers.insert(name, Container { netns, host, ip });
        ensure!(name != "db" || !self.has_policy || !self.is_db_open(), "db has started without its policy");
        Ok(())
    }

    fn stop(&mut self, name: &str) -> Result<Container> {
        let container = self.containers.remove(name).context("it does not run")?;
        self.run(container.host, &format!("overlay endpoint delete {name}"))?;
        Ok(container)
    }

    fn is_db_open(&self) -> bool {
        fetch(&self.containers[STRANGER].netns, (self.containers["db"].ip, PORTS[1].1), CONNECT_TIMEOUT)
            .is_ok()
    }

    fn verify(&self) -> Result<()> {
        let service: Value = self.fleet.get(0, "/v1/services/www")?;
        let vip = service["vips"][0].as_str().context("no VIP")?.parse()?;
        let [web, db] = PORTS.map(|(name, port)| (self.containers[name].ip, port));
        let inside = [("web", db), ("db", web), (STRANGER, web), (STRANGER, (vip, web.1))];
        let mut allowed = inside.map(|(name, to)| (&self.containers[name].netns, to)).to_vec();
        allowed.extend(self.fleet.lab.hosts.iter().map(|host| (&self.outside, (host.vtep, PUBLISHED_PORT))));
        let connect = |(from, to): &(&Netns, (IpAddr, u16))| {
            until(&format!("{} reaches {to:?}", from.name()), TIMEOUT, || {
                Ok(fetch(from, *to, CONNECT_TIMEOUT)?)
            })
        };
        map_parallel(&allowed, allowed.len(), connect).into_iter().collect::<Result<Vec<_>>>()?;
        ensure!(!self.is_db_open(), "the stranger reaches db");
        Ok(())
    }

    fn play(&mut self, order: &[Step]) -> Result<()> {
        for step in order {
            let host = self.any_host();
            match step {
                Step::Start(name) => self.start(name, host, None)?,
                Step::Run(text) => drop(self.run(host, self.line(text)?)?),
            }
            self.has_policy |= *step == POLICY;
        }
        self.verify()?;
        let changes =
            PORTS.iter().flat_map(|(name, _)| ["restart", "recreate", "move"].map(|verb| (verb, *name)));
        for (verb, name) in self.random.choose(changes.collect(), if full() { 6 } else { 1 }) {
            let Container { netns, host, .. } = self.stop(name)?;
            let host = if verb == "move" { 1 - host } else { host };
            self.start(name, host, (verb == "restart").then_some(netns))?;
            self.verify().with_context(|| format!("{verb} {name}"))?;
        }
        self.run(0, "overlay service delete www; overlay policy delete db")?;
        self.has_policy = false;
        until("the control: db is open without its policy", TIMEOUT, || {
            self.is_db_open().then_some(()).context("no")
        })?;
        PORTS.into_iter().try_for_each(|(name, _)| self.stop(name).map(drop))
    }
}

fn new_netns(name: &str) -> Result<Netns> {
    let netns = Netns::recreate(&format!("ovt-order-{name}"))?;
    for (_, port) in PORTS.into_iter().filter(|(own, _)| *own == name) {
        serve_source(&netns, (Ipv4Addr::UNSPECIFIED.into(), port));
    }
    Ok(netns)
}

#[test]
fn who_reaches_whom_does_not_depend_on_the_order() -> Result<()> {
    let mut fleet = Fleet::unstarted("order", 2);
    fleet.lab.start_agents()?;
    fleet.wait_connected();
    let [readme] = blocks(&section(&page("README.md"), "### Plain hosts"));
    let outside = fleet.lab.add_machine("out", &over_v4(9))?;
    let random = Random::new(first_seed());
    let mut site = Site { containers: BTreeMap::new(), outside, fleet, readme, random, has_policy: false };
    site.run(0, site.line("network create")?)?;
    site.start(STRANGER, 0, None)?;
    for text in ["service add", "publish add"] {
        ensure!(site.run(0, site.line(text)?).is_err(), "`{text}` is accepted earlier than `orders` assumes");
    }
    for order in orders() {
        site.play(&order).with_context(|| format!("seed {}: {order:?}", first_seed()))?;
    }
    figure("order", "orders with the same result", orders().len());
    Ok(())
}

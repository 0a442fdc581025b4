//! The lab itself: hosts on an underlay, their engines, and the swarm they form.

use std::{
    fs::{self, File},
    net::Ipv4Addr,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result};

use super::{Engine, cgroups, dns::Nameless, engine::Place, images};
use crate::{Netns, Underlay, figure, lab::lock, leftovers};

/// The underlay's MTU.
const MTU: u32 = 1500;
/// The router of the underlay, which is the end of every way out, and the name server.
pub(super) const ROUTER: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 254);

/// What a lab is made of.
#[derive(Clone, Debug)]
pub struct LabOptions {
    /// Goes before the name of everything the lab makes.
    pub name: String,
    /// How many hosts, at most 250.
    pub hosts: u8,
    /// The two hosts are joined by one veth pair, without bridge and router: for measurements.
    pub cable: bool,
    /// The network driver that the lab's networks are made with, as `docker network create --driver` has it.
    pub driver: String,
    /// The engines form a swarm, whose manager is the first.
    pub swarm: bool,
    /// A managed plugin's directory (config.json and rootfs), installed on every engine under the driver's name.
    pub plugin: Option<PathBuf>,
    /// A directory with the programs of the engine, `docker` among them; without one it is that of the machine.
    pub engine: Option<PathBuf>,
    /// The hosts are one machine: they see the same files and have one name, and each engine keeps its data and answers
    /// elsewhere than engines do.
    pub one_machine: bool,
    /// The plugin comes to a swarm that is there, not before it. The manager then knows of it only after up to 20 s
    /// (swarmkit's `nodeUpdatePeriod`).
    pub plugin_last: bool,
}

/// Hosts and their engines; dropped, nothing of them is left.
#[derive(Debug)]
pub struct DockerLab {
    /// The engines, that of `h1` first.
    pub engines: Vec<Engine>,
    /// The hosts' network.
    pub underlay: Underlay,
    /// What networks are made with.
    pub driver: String,
    // In this order: files and cgroups go after the engines.
    _names: Option<Nameless>,
    files: LabFiles,
}

/// Files and cgroups of the engines, removed when it is dropped.
#[derive(Debug)]
pub struct LabFiles {
    name: String,
    /// Held while the lab is up, so that a second lab of the name does not take it for a crashed one.
    _lock: File,
}

impl LabFiles {
    /// Takes the name for a lab, clears what a crashed one left, and makes its directory.
    pub fn claim(name: &str) -> Result<Self> {
        let lock = lock(name, Duration::ZERO)?;
        clear(name).with_context(|| format!("cannot clear what an earlier lab {name} left"))?;
        let dir = leftovers::lab_dir(name);
        fs::create_dir_all(&dir).with_context(|| format!("cannot make {}", dir.display()))?;
        Ok(Self { name: name.to_owned(), _lock: lock })
    }

    /// The lab's directory.
    pub fn dir(&self) -> PathBuf {
        leftovers::lab_dir(&self.name)
    }
}

impl DockerLab {
    /// Makes the hosts, starts their engines and gives them the images; then the swarm, where one is asked for.
    pub fn up(options: &LabOptions) -> Result<Self> {
        let name = &options.name;
        let files = LabFiles::claim(name)?;
        let dir = files.dir();
        let underlay = Underlay::new(&format!("{name}-ul"), MTU, options.cable)?;
        let names = if options.cable { None } else { Some(refuse_all_beyond(&underlay)?) };
        let mut lab =
            Self { engines: Vec::new(), underlay, driver: options.driver.clone(), _names: names, files };
        for number in 1..=options.hosts {
            lab.add_host(options, number)?;
        }
        lab.engines.iter().try_for_each(Engine::wait)?;
        // The lab's name without what goes before those of its tier.
        let story = name.split_once('-').map_or(name.as_str(), |(_, story)| story);
        figure(story, "Docker engine", lab.engine(0)?.version()?);
        images::load(&dir, &lab.engines)?;
        let install = |lab: &Self| {
            options.plugin.iter().try_for_each(|plugin| lab.plugin_install(plugin, &options.driver))
        };
        if !options.plugin_last {
            install(&lab)?;
        }
        if options.swarm {
            lab.form_swarm()?;
        }
        if options.plugin_last {
            install(&lab)?;
        }
        if options.swarm && options.plugin.is_some() {
            lab.plugin_known(&options.driver)?;
        }
        Ok(lab)
    }

    fn add_host(&mut self, options: &LabOptions, number: u8) -> Result<()> {
        let lab = &options.name;
        let name = format!("h{number}");
        let address = Ipv4Addr::new(10, 77, 0, number);
        let netns = Netns::new(&format!("{lab}-{name}"))?;
        self.underlay.attach(&netns, "eth0", address.into(), 24, &name)?;
        if !options.cable {
            netns.ip(&format!("route add default via {ROUTER}"))?;
        }
        let dir = leftovers::lab_dir(lab).join(&name);
        let beside = if options.one_machine { self.engines.first() } else { None };
        let mut place = if options.one_machine { Place::of(&name) } else { Place::default() };
        if let Some(programs) = &options.engine {
            place = place.with_programs(programs)?;
        }
        self.engines.push(Engine::spawn(&name, address, netns, (&dir, lab), place, beside)?);
        Ok(())
    }

    /// Gives every engine an image that runs a program of this machine.
    pub fn add_program(&self, program: &Path, image: &str) -> Result<()> {
        images::program(&leftovers::lab_dir(&self.files.name), program, &self.engines, image)
    }

    /// The engine of a host, counted from 0.
    pub fn engine(&self, host: usize) -> Result<&Engine> {
        self.engines.get(host).with_context(|| format!("the lab has no host {}", host + 1))
    }
}

/// Makes the underlay's namespace the router that refuses what leaves the lab.
///
/// Engines ask a registry for the images they have, too. Here every address beyond the lab is the router's own, and so
/// refuses at once; of an error that a router sends, a resolver's socket would not hear.
fn refuse_all_beyond(underlay: &Underlay) -> Result<Nameless> {
    underlay.netns.ip(&format!("address add {ROUTER}/24 dev {}", Underlay::BRIDGE))?;
    underlay.netns.ip("route add local 0.0.0.0/0 dev lo")?;
    // A resolver asks two questions at a time, and the kernel refuses but one a second.
    underlay.netns.sysctl("net/ipv4/icmp_ratelimit", "0")?;
    Nameless::start(&underlay.netns, ROUTER)
}

impl Drop for DockerLab {
    fn drop(&mut self) {
        if thread::panicking() || std::env::var_os("OVERLAY_DOCKER_LOGS").is_some() {
            for engine in &self.engines {
                eprintln!("--- the end of the log of {}\n{}", engine.name, engine.log_tail());
            }
        }
        self.engines.iter().for_each(Engine::kill);
    }
}

/// Removes all that a lab of that name made; nothing there is success. Its processes end with the one that had it up.
fn clear(name: &str) -> Result<()> {
    cgroups::clear(name)?;
    cgroups::clear_plugins(&leftovers::lab_dir(name))?;
    leftovers::clear(name)
}

impl Drop for LabFiles {
    fn drop(&mut self) {
        let dir = leftovers::lab_dir(&self.name);
        for result in [cgroups::clear(&self.name), cgroups::clear_plugins(&dir), leftovers::remove_dir(&dir)]
        {
            if let Err(error) = result {
                eprintln!("docker lab: {error:#}");
            }
        }
    }
}

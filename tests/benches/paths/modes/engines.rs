//! A swarm of two Docker engines, shared by all modes whose containers run in Docker.

use std::{
    env,
    net::IpAddr,
    path::{Path, PathBuf},
    process::Command,
    rc::Rc,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use overlay_lab::{
    docker::{BUSYBOX, DockerLab, Engine, LabOptions},
    run,
};

use super::Ends;

/// The name under which the plugin is installed.
pub(super) const PLUGIN: &str = "ours:bench";
/// Timeout for the engines to propagate container locations.
const GOSSIP_TIMEOUT: Duration = Duration::from_secs(20);

/// The engines, which stay up while any mode holds them. These modes are thus measured on the same engines and
/// underlay.
#[derive(Default)]
pub(crate) struct SharedEngines {
    engines: Option<Rc<DockerLab>>,
    has_plugin: bool,
}

impl SharedEngines {
    /// Returns the engines, starting them on first use.
    pub(super) fn engines(&mut self) -> Result<Rc<DockerLab>> {
        if let Some(engines) = &self.engines {
            return Ok(Rc::clone(engines));
        }
        let engines = Rc::new(DockerLab::up(&LabOptions {
            name: "ovb-docker".to_owned(),
            hosts: 2,
            cable: true,
            driver: "overlay".to_owned(),
            swarm: true,
            plugin: None,
            engine: None,
            one_machine: false,
            plugin_last: false,
        })?);
        Ok(Rc::clone(self.engines.insert(engines)))
    }

    /// Like `engines`, with our plugin installed.
    pub(super) fn with_plugin(&mut self) -> Result<Rc<DockerLab>> {
        let plugin = env::var_os("OVERLAY_PLUGIN_DIR")
            .context("OVERLAY_PLUGIN_DIR is not set; run `cargo xtask bench`, which builds the plugin")?;
        let engines = self.engines()?;
        if !self.has_plugin {
            engines.plugin_install(Path::new(&plugin), PLUGIN)?;
            engines.plugin_known(PLUGIN)?;
            self.has_plugin = true;
        }
        Ok(engines)
    }
}

/// Three containers on a network of their own: two on the first host and one on the second.
pub(super) struct Containers {
    first: Container,
    second: Container,
    /// The second container on the first host.
    same_host: Container,
}

/// A container.
struct Container {
    /// Path of its network namespace.
    netns: PathBuf,
    ip: IpAddr,
}

impl Containers {
    /// Starts the containers on a swarm network, with its name as their name prefix, and waits until they reach each
    /// other.
    pub(super) fn start(engines: &DockerLab, network: &str) -> Result<Self> {
        let container = |host: usize, name: &str| Container::start(engines, host, network, name);
        let this =
            Self { first: container(0, "c1")?, second: container(1, "c2")?, same_host: container(0, "c3")? };
        let start = Instant::now();
        while !this.first.reaches(&this.second) || !this.second.reaches(&this.first) {
            if start.elapsed() > GOSSIP_TIMEOUT {
                let logs: Vec<String> = engines.engines.iter().map(Engine::log_tail).collect();
                bail!("containers of {network} cannot reach each other; engine logs:\n{}", logs.join("\n"));
            }
            thread::sleep(Duration::from_millis(100));
        }
        Ok(this)
    }

    pub(super) fn cross_host(&self) -> Ends {
        self.first.ends(&self.second)
    }

    pub(super) fn same_host(&self) -> Ends {
        self.first.ends(&self.same_host)
    }
}

impl Container {
    /// Starts a container that sleeps.
    fn start(engines: &DockerLab, host: usize, network: &str, name: &str) -> Result<Self> {
        let (engine, name) = (engines.engine(host)?, format!("{network}-{name}"));
        let image = [BUSYBOX, "sleep", "1000000"];
        engine.docker(&[&["run", "--detach", "--name", &name, "--network", network], &image[..]].concat())?;
        let found = engine.containers(host, &format!("name=^{name}$"))?;
        let container = found.first().with_context(|| format!("container {name} is not running"))?;
        Ok(Self { netns: container.netns.clone(), ip: container.ip(network, false)? })
    }

    fn ends(&self, server: &Self) -> Ends {
        Ends { client: self.netns.clone(), server: server.netns.clone(), to: server.ip }
    }

    /// Whether a ping gets a reply within one second.
    fn reaches(&self, to: &Self) -> bool {
        let ping = ["ping", "-n", "-q", "-c", "1", "-W", "1", &to.ip.to_string()];
        run(inside(&self.netns).args(ping)).is_ok()
    }
}

/// A command that runs its arguments in a network namespace.
pub(crate) fn inside(netns: &Path) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net={}", netns.display()));
    command
}

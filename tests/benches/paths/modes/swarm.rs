//! The `overlay` plugin in Docker Swarm, on the same engines as the `docker` mode.

use std::{path::PathBuf, rc::Rc};

use anyhow::Result;
use overlay_lab::docker::DockerLab;

use super::{
    Ends, Mode,
    counters::Counters,
    engines::{Containers, PLUGIN, SharedEngines},
};

/// The network's name.
const NETWORK: &str = "ours";

/// Containers on a network of the plugin.
pub(crate) struct Swarm {
    containers: Containers,
    /// Counters of the first host.
    counters: Counters,
    /// The engines stop when the last mode that uses them is dropped.
    engines: Rc<DockerLab>,
}

impl Swarm {
    pub(crate) fn start(shared: &mut SharedEngines) -> Result<Self> {
        let engines = shared.with_plugin()?;
        let first = engines.manager()?;
        first.docker(&["network", "create", "--driver", PLUGIN, "--attachable", NETWORK])?;
        let containers = Containers::start(&engines, NETWORK)?;
        let counters = Counters::open(&first.path("/sys/fs/bpf/overlay"))?;
        Ok(Self { containers, counters, engines })
    }
}

impl Mode for Swarm {
    fn name(&self) -> &'static str {
        "swarm"
    }

    fn cross_host(&self) -> Ends {
        self.containers.cross_host()
    }

    fn host(&self) -> Option<PathBuf> {
        self.engines.engines.first().map(|engine| engine.netns.path())
    }

    fn same_host(&self) -> Option<Ends> {
        Some(self.containers.same_host())
    }

    fn path_packets(&self) -> Result<u64> {
        self.counters.to_underlay()
    }

    fn path(&self) -> String {
        "on the engines of mode docker: eth0 - veth, from_container (push), eth0 - eth0, from_underlay (pop), peer eth0"
            .to_owned()
    }
}

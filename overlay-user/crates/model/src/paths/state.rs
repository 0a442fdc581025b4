//! The files of the state directory. Each is declared once; its backup, `overlay uninstall`, the table in
//! `docs/reference/commands.md` and the damage tests follow from the list.

#[cfg(test)]
mod tests;

use std::{io, path::Path};

use overlay_util::{
    files,
    state_file::{Durability, StateFile},
};

use crate::problem::{Problem, ProblemCode};

/// The part of the product that writes a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Owner {
    /// The agent, with any engine.
    Agent,
    /// The engine `file`.
    File,
    /// The engine `gossip`.
    Gossip,
    /// The engine `kubernetes`.
    Kubernetes,
    /// The Docker driver.
    Docker,
    /// The managed plugin of a swarm.
    Plugin,
}

impl Owner {
    /// Whether its files outlast the agent's, which the plugin removes when its host leaves a swarm.
    pub const fn is_docker(self) -> bool {
        matches!(self, Self::Docker | Self::Plugin)
    }
}

/// The declaration of a state file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Declared {
    /// Its name in the state directory.
    pub name: &'static str,
    /// What writes it.
    pub owner: Owner,
    /// How it is written.
    pub durability: Durability,
    /// What it holds.
    pub content: &'static str,
    /// What happens when it is lost with all its copies.
    pub loss: &'static str,
    /// The remedy for a loss that neither heals nor shows as a problem of its own.
    pub remedy: Option<&'static str>,
}

impl Declared {
    /// The file in a directory.
    pub fn at(&self, dir: &Path) -> StateFile {
        StateFile::new(dir.join(self.name), self.durability)
    }
}

macro_rules! state_files {
    ($($id:ident, $name:literal, $owner:ident, $kind:ident, $text:literal, $loss:literal, $fix:expr;)+) => {
        $(
            #[doc = $text]
            pub const $id: Declared = Declared {
                name: $name,
                owner: Owner::$owner,
                durability: Durability::$kind,
                content: $text,
                loss: $loss,
                remedy: $fix,
            };
        )+

        /// Every state file, in the order of the manual.
        pub const ALL: &[Declared] = &[$($id),+];
    };
}

state_files! {
    BINDINGS, "bindings.json", Agent, BackedUp,
        "The container attached to each endpoint.",
        "Devices are matched to endpoints by name. Their containers lose their host ports, and no longer \
         follow an MTU change.",
        Some("restart the containers of this node");
    WIREGUARD_KEY, "wireguard.key", Agent, Single,
        "The private key for encrypted networks.",
        "With the `gossip` engine, the agent creates a new key and announces it.",
        None;
    UNDERLAY, "underlay.json", Agent, Single,
        "The underlay device and address that the agent waits for at its next start.",
        "The agent chooses its underlay again.",
        None;
    NAT, "nat.json", Agent, BackedUp,
        "The address that unencrypted networks use for each node behind NAT.",
        "The paths are probed again. A peer that has used the private address does not reply at the \
         public one.",
        None;
    EVENTS, "events.json", Agent, Single,
        "The history shown by `overlay events`.",
        "The history starts again.",
        None;
    PROJECT_NAMES, "project-names.json", Agent, Unsynced,
        "The names that each local Compose project has had on any host.",
        "The name of a stopped container on another host may resolve to another project.",
        None;
    ROUTED, "routed.json", Agent, Unsynced,
        "The addresses in other networks to which the running containers have had a route.",
        "Packets for the containers behind a deleted route leave by egress, unless both networks are encrypted.",
        None;
    RESPONDERS, "responders.json", File, BackedUp,
        "The nodes that have replied to a probe.",
        "A silent node counts as one that has never replied.",
        None;
    BACKENDS, "backends.json", File, BackedUp,
        "The current and former backends of the services that a policy names. The run directory has a \
         copy.",
        "Backends that were removed from their services lose those services' restrictions.",
        Some("stop the former backends, or name them in a policy");
    KEYRING, "keyring.json", Gossip, BackedUp,
        "The cluster keys.",
        "The agent does not start, and containers keep their traffic. Remove a corrupt file, and run \
         `overlay cluster join` again.",
        None;
    SEEDS, "join.json", Gossip, BackedUp,
        "The seed addresses from the join token.",
        "The agent does not start with a corrupt file. Run `overlay cluster join` again.",
        None;
    GOSSIP, "gossip.json", Gossip, BackedUp,
        "The records that this node publishes, its last 256 updates and its freed addresses, one line per change.",
        "The endpoints that still have a device are recovered from the peers, or else from the kernel's \
         tables.",
        None;
    PEERS, "peers.json", Gossip, BackedUp,
        "The last known state of the other nodes.",
        "The peers send their records again. Until one does, its containers are unreachable.",
        None;
    PODS, "pods.json", Kubernetes, Unsynced,
        "The names and allowed addresses of local pods, and whether policies are enforced.",
        "Pods are recovered from their devices, without their names and allowed addresses.",
        Some("recreate the pods of this node that have allowed addresses");
    DOCKER, "docker.json", Docker, BackedUp,
        "The networks and endpoints created for the Docker engine.",
        "No container starts in an existing network on this host. `status` names each such network \
         (`state_lost`).",
        None;
    DOCKER_PROJECTS, "docker-projects.json", Docker, Unsynced,
        "The engine's Compose projects with their stopped containers, for the agent's DNS zone.",
        "The driver writes it again.",
        None;
    DOCKER_LINKS, "docker-links.json", Docker, Unsynced,
        "The aliases that the containers have through `links` and `--link`, for the agent's DNS zone.",
        "The driver writes it again, from the Compose files that still exist.",
        None;
    SWARM_NODE, "swarm.json", Plugin, Single,
        "The identity of the swarm node.",
        "The agent starts only after the Docker engine has responded.",
        None;
    PLUGIN_OWNER, "engine.json", Plugin, Single,
        "The Docker engine that owns the directory.",
        "The next plugin that starts claims the directory.",
        None;
    PLUGIN_SETTINGS, "plugin-config", Plugin, Single,
        "The last value of the setting `CONFIG`.",
        "A plugin without that setting uses the defaults.",
        None;
    PLUGIN_AGENT_CONFIG, "overlay.toml", Plugin, Single,
        "The generated configuration of the plugin's agent.",
        "The plugin writes it at every start.",
        None;
}

/// The losses that an operator must repair.
pub fn losses(state_dir: &Path) -> Vec<Problem> {
    let problem = |declared: &Declared| {
        let (remedy, file) = (declared.remedy?, declared.at(state_dir));
        file.is_lost().then(|| {
            let (path, loss) = (file.path().display(), declared.loss.trim_end_matches('.'));
            Problem::new(
                ProblemCode::StateLost,
                format!("{path} and its backup were outdated, missing or corrupt. {loss}"),
            )
            .with_fix(format!("{remedy}; then delete {}", file.loss_marker().display()))
        })
    };
    ALL.iter().filter_map(problem).collect()
}

/// Removes the files of some owners, with all their copies.
pub fn remove(dir: &Path, of: impl Fn(Owner) -> bool) -> io::Result<()> {
    ALL.iter().filter(|file| of(file.owner)).try_for_each(|file| files::remove(&dir.join(file.name)))
}

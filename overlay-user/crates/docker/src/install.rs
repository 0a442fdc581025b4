//! Installs, upgrades and uninstalls the plugin on the nodes of a swarm.
//!
//! A manager has no access to another node's engine. So `swarm` starts a task on each node, from our image, and the
//! task runs `node` there. A drained manager takes no task, so it runs its own step in a `container`.

mod api;
mod container;
mod drained;
mod node;
mod ports;
mod swarm;
mod task;
mod token;

use std::fmt;

use clap::Args;
use overlay_util::words::quoted;
use serde::Serialize;

pub use self::{node::run as on_this_node, swarm::run as on_all_nodes};

/// The plugin's name in a new installation. It has no version, because a network names its driver for ever. It has a tag,
/// because Swarm does not add `:latest` to a driver's name.
const DEFAULT_NAME: &str = "overlay:ebpf";
const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The capabilities of a step: to probe the kernel, and to remove devices and pins.
const CAPABILITIES: [&str; 2] = ["CAP_SYS_ADMIN", "CAP_NET_ADMIN"];
/// The plugin's settings, from its config.json.
const SETTINGS: [&str; 6] = ["KEY", "NAME", "ENCRYPTED", "EGRESS_ALLOW", "CONFIG", "RUST_LOG"];

/// What to do on each node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Install the plugin, unless the node has it.
    Install,
    /// Replace it with this version.
    Upgrade,
    /// Remove it and what its agent created.
    Uninstall,
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Install => "install",
            Self::Upgrade => "upgrade",
            Self::Uninstall => "uninstall",
        })
    }
}

/// Where the plugin comes from, and how it is set up.
#[derive(Clone, Debug, Args)]
pub struct Options {
    /// The registry that has this version's image and plugin, as HOST[:PORT][/PATH]
    #[arg(value_parser = registry)]
    registry: String,
    /// The plugin's name on a node that does not have it [default: its name in this swarm, or overlay:ebpf]
    #[arg(long, value_name = "NAME:TAG", value_parser = alias)]
    alias: Option<String>,
    /// A plugin setting, such as ENCRYPTED=true; KEY=- reads a join token from standard input (repeatable)
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = setting)]
    settings: Vec<String>,
    /// Let the nodes pull with the credentials that `docker login` has stored here
    #[arg(long)]
    with_registry_auth: bool,
    /// Change only this node, for example a drained worker; needs root
    #[arg(long)]
    pub local: bool,
    /// This is a task, with the host's files at /host
    #[arg(long, hide = true, requires = "local")]
    task: bool,
    /// Leave an installed plugin as it is
    #[arg(long, hide = true, requires = "local")]
    if_missing: bool,
}

impl Options {
    /// The plugin's name on a node that does not have it.
    fn name(&self) -> &str {
        self.alias.as_deref().unwrap_or(DEFAULT_NAME)
    }

    fn image(&self) -> String {
        format!("{}/overlay:{VERSION}", self.registry)
    }

    /// The arguments of the image for the step on one node.
    fn step_arguments(&self, action: Action) -> Vec<String> {
        let mut arguments =
            ["swarm", &action.to_string(), &self.registry, "--local", "--task"].map(str::to_owned).to_vec();
        arguments.push(format!("--alias={}", self.name()));
        arguments.extend(self.settings.iter().map(|setting| format!("--set={}", token::redacted(setting))));
        arguments.extend(self.with_registry_auth.then(|| "--with-registry-auth".to_owned()));
        arguments.extend(self.if_missing.then(|| "--if-missing".to_owned()));
        arguments
    }

    /// Docker installs no plugin from a manifest list, so each architecture has a tag.
    fn plugin(&self) -> String {
        let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
        format!("{}/overlay-plugin:{VERSION}-{architecture}", self.registry)
    }
}

fn registry(text: &str) -> Result<String, String> {
    let text = text.trim().trim_end_matches('/');
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "./:_-[]".contains(c);
    let has_tag = text.split_once('/').is_some_and(|(_, path)| path.contains(':'));
    if text.is_empty()
        || text.starts_with('-')
        || text.contains("://")
        || has_tag
        || !text.chars().all(is_valid)
    {
        return Err("write it as HOST[:PORT][/PATH], without scheme, image or tag".to_owned());
    }
    Ok(text.to_owned())
}

fn alias(text: &str) -> Result<String, String> {
    let is_word = |word: &str| {
        !word.is_empty() && word.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '.' | '_' | '-' | '/'))
    };
    let is_valid = text.rsplit_once(':').is_some_and(|(name, tag)| is_word(name) && is_word(tag));
    is_valid
        .then(|| text.to_owned())
        .ok_or_else(|| format!("write it in lower case and with a tag, like {DEFAULT_NAME}"))
}

fn setting(text: &str) -> Result<String, String> {
    match text.split_once('=') {
        Some((name, value)) if SETTINGS.contains(&name) => {
            super::settings::validate(name, value).map(|()| text.to_owned())
        }
        _ => Err(format!(
            "{} is no setting; write NAME=VALUE with one of {}",
            quoted(text),
            SETTINGS.join(", ")
        )),
    }
}

/// What became of one node.
#[derive(Debug, Serialize)]
pub struct NodeResult {
    /// The node's name.
    pub node: String,
    /// Whether its step succeeded.
    pub result: Outcome,
    /// The result of the step, or its error.
    pub message: String,
}

/// The result of the step on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// It succeeded.
    Ok,
    /// It was not run.
    Skipped,
    /// It failed.
    Failed,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registry_has_no_scheme_or_tag() {
        assert_eq!(registry("localhost:5000/team/").as_deref(), Ok("localhost:5000/team"));
        for text in ["", "https://localhost", "localhost/overlay:0.2.0", "a b"] {
            assert!(registry(text).is_err(), "{text}");
        }
    }

    #[test]
    fn settings_are_validated_before_any_node_changes() {
        assert!(setting("ENCRYPTED=true").is_ok() && setting("CONFIG=connections.max=100000").is_ok());
        assert!(setting("ENCRPYTED=true").is_err() && setting("CONFIG=connections.mx=1").is_err());
    }
}

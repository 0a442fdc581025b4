//! The managed plugin's user settings.

use std::{fs, io, path::Path};

use anyhow::Context as _;
use clap::Args;
use overlay_model::{cluster::check_name, config::EgressSection, paths::state::PLUGIN_SETTINGS};

use super::agent_config::{AgentConfig, AgentConfigError, Value};

/// The settings of the managed plugin: `docker plugin set NAME:TAG KEY=...`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub struct PluginSettings {
    /// Path of a file with the cluster's join token, or the token, if no manager can provide the key
    #[arg(long, env = "KEY", hide_env_values = true)]
    key: Option<String>,
    /// Name of this node in the cluster; by default the host name
    #[arg(long, env = "NAME", value_parser = node_name)]
    name: Option<String>,
    /// Encrypt networks by default: true or false
    #[arg(long, env = "ENCRYPTED", value_parser = switch)]
    #[arg(default_value = "", hide_default_value = true)]
    encrypted: Switch,
    /// Ports of this host that containers on egress networks may reach, like 53/udp,9100
    #[arg(long, env = "EGRESS_ALLOW", value_name = "PORTS", value_parser = EgressSection::from_list)]
    #[arg(default_value = "", hide_default_value = true)]
    egress_allow: EgressSection,
    /// Keys of overlay.toml, like "connections.max=1000000 metrics.listen=127.0.0.1:9641"
    #[arg(long, env = "CONFIG", value_name = "PAIRS")]
    agent_config: Option<String>,
}

/// A boolean setting that may be unset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Switch(Option<bool>);

impl PluginSettings {
    /// The join token or the path of its file, if set. The engine passes unset settings as empty strings.
    pub fn key(&self) -> Option<&str> {
        self.key.as_deref().map(str::trim).filter(|key| !key.is_empty())
    }

    /// Validates `CONFIG` without access to the state directory.
    pub(super) fn check(&self) -> Result<(), AgentConfigError> {
        self.agent_config.as_deref().map_or(Ok(()), |text| AgentConfig::parse(text).map(drop))
    }

    /// The keys of overlay.toml that the user set: `CONFIG`, overridden by the settings for single keys.
    ///
    /// A valid `CONFIG` is saved, and applies to later plugins in which it is unset.
    pub(super) fn resolve(&self, state_dir: &Path) -> anyhow::Result<AgentConfig> {
        let file = PLUGIN_SETTINGS.at(state_dir);
        let path = file.path();
        let mut config = match &self.agent_config {
            Some(text) => {
                let config = AgentConfig::parse(text)?;
                file.write(text.as_bytes())
                    .with_context(|| format!("cannot save CONFIG in {}", path.display()))?;
                config
            }
            None => match fs::read_to_string(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => AgentConfig::default(),
                text => AgentConfig::parse(&text.with_context(|| format!("cannot read {}", path.display()))?)
                    .with_context(|| format!("saved in {}", path.display()))?,
            },
        };
        if let Some(name) = self.name.as_ref().filter(|name| !name.is_empty()) {
            config.set("node.name", Value::string(name));
        }
        if let Switch(Some(encrypted)) = self.encrypted {
            config.set("encryption.default", Value::Boolean(encrypted));
        }
        if !self.egress_allow.allow.is_empty() {
            config.set(
                "egress.allow",
                Value::Array(self.egress_allow.allow.iter().map(Value::string).collect()),
            );
        }
        Ok(config)
    }
}

/// Validates a setting as the plugin will when it starts.
pub(super) fn validate(name: &str, value: &str) -> Result<(), String> {
    match name {
        "NAME" => node_name(value).map(drop),
        "ENCRYPTED" => switch(value).map(drop),
        "EGRESS_ALLOW" => EgressSection::from_list(value).map(drop),
        "CONFIG" => AgentConfig::parse(value).map(drop).map_err(|error| error.to_string()),
        _ => Ok(()),
    }
}

fn switch(text: &str) -> Result<Switch, String> {
    match text {
        "" => Ok(Switch(None)),
        _ => text.parse().map(|on| Switch(Some(on))).map_err(|_| "write true or false".to_owned()),
    }
}

fn node_name(text: &str) -> Result<String, String> {
    if text.is_empty() {
        return Ok(String::new());
    }
    check_name(text, true).map(|()| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(config: Option<&str>) -> PluginSettings {
        PluginSettings { agent_config: config.map(str::to_owned), ..PluginSettings::default() }
    }

    #[test]
    fn the_last_valid_config_applies_until_it_is_set_again() {
        let dir = tempfile::tempdir().expect("a directory");
        let resolve = |config| with(config).resolve(dir.path()).map(|config| config.to_string()).ok();
        assert_eq!(resolve(None).as_deref(), Some(""));
        assert_eq!(resolve(Some("trace.sample=5")).as_deref(), Some("trace.sample = 5\n"));
        assert_eq!(resolve(Some("trace.sample=6 log.format=xml")), None);
        assert_eq!(resolve(None).as_deref(), Some("trace.sample = 5\n"));
        assert_eq!(resolve(Some("")).as_deref(), Some(""));
        assert_eq!(resolve(None).as_deref(), Some(""));
    }

    #[test]
    fn settings_for_single_keys_override_config_only_if_they_are_set() {
        let dir = tempfile::tempdir().expect("a directory");
        let resolve = |settings: &PluginSettings| settings.resolve(dir.path()).expect("valid").to_string();
        let mut settings = with(Some("node.name=a encryption.default=true egress.allow=[80]"));
        (settings.name, settings.encrypted) = (Some(String::new()), switch("").expect("unset"));
        assert_eq!(resolve(&settings), "egress.allow = [80]\nencryption.default = true\nnode.name = \"a\"\n");
        (settings.name, settings.encrypted) = (Some("b".into()), switch("false").expect("valid"));
        settings.egress_allow = EgressSection::from_list("53/udp").expect("a port");
        let expected = "egress.allow = [\"53/udp\"]\nencryption.default = false\nnode.name = \"b\"\n";
        assert_eq!(resolve(&settings), expected);
    }
}

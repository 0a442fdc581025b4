//! What people set of the managed plugin.

use clap::{ArgAction, Args};

use crate::{cluster::check_name, config::EgressSection};

/// What can be set of the managed plugin: `docker plugin set NAME:TAG KEY=...`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub struct PluginSettings {
    /// Join token of the cluster, if no manager can give the key
    #[arg(long, env = "KEY", hide_env_values = true)]
    key: Option<String>,
    /// Name of this node in the cluster; by default the host name
    #[arg(long, env = "NAME", value_parser = node_name)]
    name: Option<String>,
    /// Whether networks are encrypted that do not say otherwise: true or false
    #[arg(long, env = "ENCRYPTED", action = ArgAction::Set, value_parser = switch)]
    #[arg(default_value = "", hide_default_value = true)]
    encrypted: bool,
    /// Ports of this host that containers on egress networks may reach, like 53/udp,9100
    #[arg(long, env = "EGRESS_ALLOW", value_name = "PORTS", value_parser = EgressSection::of_list)]
    #[arg(default_value = "", hide_default_value = true)]
    egress_allow: EgressSection,
}

impl PluginSettings {
    /// The join token, where one is set: what an engine has not been told it sets to nothing.
    pub fn key(&self) -> Option<&str> {
        self.key.as_deref().map(str::trim).filter(|key| !key.is_empty())
    }

    /// Whether networks are encrypted that do not say otherwise.
    pub fn encrypted(&self) -> bool {
        self.encrypted
    }

    /// The exceptions from the guards of the way out.
    pub fn egress(&self) -> &EgressSection {
        &self.egress_allow
    }

    /// The name, where one is set.
    pub fn name(&self) -> Option<&str> {
        self.name.as_deref().filter(|name| !name.is_empty())
    }
}

/// Reads what an engine has not been told as "no".
fn switch(text: &str) -> Result<bool, String> {
    match text {
        "true" => Ok(true),
        "" | "false" => Ok(false),
        _ => Err("write true or false".to_owned()),
    }
}

fn node_name(text: &str) -> Result<String, String> {
    if text.is_empty() {
        return Ok(String::new());
    }
    check_name(text, true).map(|()| text.to_owned())
}

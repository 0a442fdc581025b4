//! The settings that a node returns to if its agent does not start after an upgrade.

use std::{fs, path::PathBuf, time::Duration};

use anyhow::Result;
use overlay_api::client::segment;
use overlay_model::paths::state::PLUGIN_SETTINGS;
use overlay_util::files;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::Node;
use crate::install::{
    api::{Plugin, items, text},
    token,
};

/// Docker restarts a plugin that exits while it is being enabled. Each restart waits 12.5 s for the socket, and then
/// signals the plugin for 10 s, even if that is a later process (`pluginPostStart`, `shutdownPlugin`).
const RESTARTS_END: Duration = Duration::from_secs(25);

pub(super) struct Earlier {
    /// Each is `NAME=VALUE`.
    settings: Vec<String>,
    /// The `CONFIG` that applies while that is unset.
    saved_config: String,
    token_file: PathBuf,
    token: Option<Vec<u8>>,
}

impl Earlier {
    pub(super) async fn read(node: &Node<'_>, plugin: &Plugin) -> Result<Self> {
        let found = node.engine.get(&format!("/plugins/{}/json", plugin.name)).await?;
        let saved =
            node.dirs().and_then(|paths| fs::read_to_string(paths.state_dir.join(PLUGIN_SETTINGS.name)).ok());
        let token_file = token::file(&node.data_root);
        Ok(Self {
            settings: items(&found["Settings"]["Env"]).map(|setting| text(setting).to_owned()).collect(),
            saved_config: saved.unwrap_or_default(),
            token: fs::read(&token_file).ok(),
            token_file,
        })
    }

    /// Whether the plugin has run with these settings, and with the token that is now in its file.
    pub(super) fn has(&self, settings: &[String]) -> bool {
        settings.iter().all(|setting| self.settings.contains(setting))
            && fs::read(&self.token_file).ok() == self.token
    }

    pub(super) async fn restore(&self, node: &Node<'_>, plugin: &Plugin) -> Result<()> {
        let name = &plugin.name;
        if node.engine.plugin().await?.is_some_and(|now| now.is_enabled) {
            node.call(name, "disable?force=1", &Value::Null).await?;
        } else {
            sleep(RESTARTS_END).await;
        }
        match &self.token {
            Some(token) => files::replace(&self.token_file, token)?,
            None => files::remove(&self.token_file)?,
        }
        // The earlier version may not have these settings, and Docker cannot unset one.
        let now = Self::read(node, plugin).await?.settings;
        let changed = now.iter().filter(|setting| !self.settings.contains(setting));
        let settings: Vec<_> =
            changed.filter_map(|setting| Some(self.value(setting.split_once('=')?.0))).collect();
        node.call(name, "set", &json!(settings)).await?;
        let downgrade = async {
            let privileges = node.engine.plugin_privileges(&plugin.reference).await?;
            node.call(name, &format!("upgrade?remote={}", segment(&plugin.reference)), &privileges).await
        };
        let downgraded = if node.is_current(plugin) { Ok(()) } else { downgrade.await };
        // If its registry is gone, the new version may still run with the earlier settings.
        if plugin.is_enabled {
            node.start(name, &[]).await?;
        }
        downgraded
    }

    fn value(&self, name: &str) -> String {
        let prefix = format!("{name}=");
        let set = self.settings.iter().find(|setting| setting.starts_with(&prefix)).cloned();
        set.unwrap_or_else(|| if name == "CONFIG" { prefix + &self.saved_config } else { prefix })
    }
}

//! Takes the setting `KEY` to the plugin without a command line or a setting that shows the token.
//!
//! A task gets the token as a Swarm secret. It writes that to a private file, and sets `KEY` to the file's path.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use overlay_util::files;

use super::Options;

/// The setting that stands for a token which is passed separately.
const PLACEHOLDER: &str = "KEY=-";
/// Where a task finds the token.
pub(super) const SECRET_FILE: &str = "/run/secrets/join-token";
/// Where a container finds it, because only a task can read a Swarm secret.
pub(super) const VARIABLE: &str = "OVERLAY_JOIN";

/// The token in a setting. A path is no secret.
fn in_setting(setting: &str) -> Option<&str> {
    let value = setting.strip_prefix("KEY=")?;
    (setting != PLACEHOLDER && !value.is_empty() && !value.starts_with('/')).then_some(value)
}

/// The token in these settings.
pub(super) fn find(settings: &[String]) -> Option<&str> {
    settings.iter().rev().find_map(|setting| in_setting(setting))
}

/// A setting as a command line may show it.
pub(super) fn redacted(setting: &str) -> &str {
    if in_setting(setting).is_some() { PLACEHOLDER } else { setting }
}

/// The file with the token on a node.
pub(super) fn file(data_root: &Path) -> PathBuf {
    data_root.join("overlay-join-token")
}

/// Writes the token to its file, and returns the settings for the plugin.
pub(super) fn store(settings: &[String], data_root: &Path) -> Result<Vec<String>> {
    let path = file(data_root);
    let stored = |setting: &String| {
        let Some(token) = in_setting(setting) else { return Ok(setting.clone()) };
        files::replace(&path, token.as_bytes())
            .with_context(|| format!("cannot write {}", path.display()))?;
        Ok(format!("KEY={}", path.display()))
    };
    settings.iter().map(stored).collect()
}

impl Options {
    /// Replaces `KEY=-` with the token: that of this task, or else the one that `read` returns.
    pub fn with_token(mut self, read: impl FnOnce() -> Result<String>) -> Result<Self> {
        if let Some(setting) = self.settings.iter_mut().rfind(|setting| *setting == PLACEHOLDER) {
            let token = if self.task {
                env::var(VARIABLE)
                    .or_else(|_| fs::read_to_string(SECRET_FILE))
                    .context("the task has no token")?
            } else {
                read()?
            };
            *setting = format!("KEY={token}");
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_token_is_hidden() {
        let dir = tempfile::tempdir().expect("a directory");
        let stored = |setting: &str| store(&[setting.to_owned()], dir.path()).expect("stored").remove(0);
        for setting in ["KEY=", "KEY=/root/token", "NAME=overlay1.x"] {
            assert_eq!([redacted(setting), &stored(setting)], [setting; 2]);
        }
        assert_eq!(redacted("KEY=overlay1.x"), "KEY=-");
        assert_eq!(stored("KEY=overlay1.x"), format!("KEY={}", file(dir.path()).display()));
        assert_eq!(fs::read_to_string(file(dir.path())).expect("written"), "overlay1.x");
    }
}

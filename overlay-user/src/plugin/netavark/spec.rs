//! Asks Podman for the settings of a container that netavark does not pass to plugins.

use std::{
    collections::BTreeMap, fs, net::IpAddr, os::unix::process::parent_id, path::PathBuf, process::Stdio,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use overlay_util::words::quoted;
use serde::Deserialize;
use serde_json::Value;
use tokio::{process::Command, time::timeout};

use crate::plugin::agent::Agent;

const TIMEOUT: Duration = Duration::from_secs(5);

/// The output of `podman generate spec`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Spec {
    /// It is missing for a pod, and for a container that was created through the API.
    container_create_command: Option<Vec<String>>,
    command: Vec<String>,
    labels: BTreeMap<String, String>,
}

impl Spec {
    /// Unlike `podman inspect`, that command does not wait for the container's lock, which the caller holds.
    pub(super) async fn of(id: &str) -> Result<Self> {
        let mut podman = Command::new(calling_podman().unwrap_or_else(|| "podman".into()));
        podman.args(["generate", "spec", "--", id]).stdin(Stdio::null()).kill_on_drop(true);
        let output = timeout(TIMEOUT, podman.output()).await.context("podman does not reply")??;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    /// What would have an effect on a Docker container in this network. The labels may be those of the image, which must have none.
    pub(super) async fn ignored(&self, agent: &Agent, network: &str) -> Vec<String> {
        let listed = async |path| agent.get::<Vec<Value>>(path).await.unwrap_or_default();
        let (services, policies) = (listed("/v1/services").await, listed("/v1/policies").await);
        let selectors: String = services.iter().chain(&policies).map(Value::to_string).collect();
        let labels = self.labels.iter().filter(|(key, value)| {
            key.starts_with("overlay.") || selectors.contains(&format!("container-label:{key}={value}"))
        });
        let labels = labels.map(|(key, _)| {
            format!("the label {} has no effect under Podman; select the container by `endpoint:NAME` in a policy or a service", quoted(key))
        });
        let is_checked =
            self.container_create_command.iter().flatten().any(|word| word.starts_with("--health"))
                && services.iter().any(|service| service["network"] == network);
        let health = "services do not see Podman's health checks; give a backend --health-on-failure=stop";
        labels.chain(is_checked.then(|| health.to_owned())).collect()
    }

    /// The resolvers of `--dns`, if they are known. Only the command line has them.
    pub(super) fn resolvers(&self) -> Option<Vec<IpAddr>> {
        let words = self.container_create_command.as_ref()?;
        let words = words.strip_suffix(&self.command[..]).unwrap_or(words);
        let values = words.windows(2).filter_map(|pair| match pair[0].strip_prefix("--dns")? {
            "" => Some(pair[1].as_str()),
            rest => rest.strip_prefix('='),
        });
        Some(values.flat_map(|list| list.split(',')).filter_map(|ip| ip.parse().ok()).collect())
    }
}

/// The executable of netavark's parent.
fn calling_podman() -> Option<PathBuf> {
    let status = fs::read_to_string(format!("/proc/{}/status", parent_id())).ok()?;
    let pid = status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim();
    fs::read_link(format!("/proc/{pid}/exe")).ok().filter(|path| path.ends_with("podman"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_flags_of_podman_name_resolvers() {
        for (line, command, expected) in [
            ("run --dns 192.0.2.1 --dns=::1,192.0.2.2 image", "nginx", "[192.0.2.1, ::1, 192.0.2.2]"),
            ("run --dns-search 192.0.2.1 --dns none image", "", "[]"),
            ("run --dns ::1 image serve --dns 192.0.2.1", "serve --dns 192.0.2.1", "[::1]"),
        ] {
            let words = |text: &str| text.split_whitespace().map(str::to_owned).collect();
            let spec = Spec {
                container_create_command: Some(words(line)),
                command: words(command),
                ..Spec::default()
            };
            assert_eq!(format!("{:?}", spec.resolvers().expect("recorded")), expected);
        }
    }
}

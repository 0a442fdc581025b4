//! A container's own resolvers. Podman leaves them to netavark, which does not pass them to plugins.

use std::{
    env, fs,
    net::IpAddr,
    os::unix::process::parent_id,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use overlay_util::document::Document;
use serde::Deserialize;
use tokio::{process::Command, time::timeout};

const TIMEOUT: Duration = Duration::from_secs(5);

/// The output of `podman generate spec`. It has the resolvers only as a part of the command line.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    /// It is missing for a pod, and for a container that was created through the API.
    container_create_command: Option<Vec<String>>,
    #[serde(default)]
    command: Vec<String>,
}

impl Spec {
    fn resolvers(&self) -> Option<Vec<IpAddr>> {
        let words = self.container_create_command.as_ref()?;
        let words = words.strip_suffix(&self.command[..]).unwrap_or(words);
        let values = words.windows(2).filter_map(|pair| match pair[0].strip_prefix("--dns")? {
            "" => Some(pair[1].as_str()),
            rest => rest.strip_prefix('='),
        });
        Some(values.flat_map(|list| list.split(',')).filter_map(|ip| ip.parse().ok()).collect())
    }
}

/// The resolvers of `containers.conf` and of `podman run --dns`.
pub(super) async fn of_container(id: &str) -> Vec<IpAddr> {
    let own = ask_podman(id).await.unwrap_or_else(|error| {
        eprintln!(
            "overlay: --dns has no effect on this container or pod: {error:#}; give --dns to `podman network create` instead"
        );
        Vec::new()
    });
    let configured = config_files().iter().rev().find_map(|path| dns_servers(path));
    [configured.unwrap_or_default(), own].concat()
}

/// Unlike `podman inspect`, this command does not wait for the container's lock, which the caller holds.
async fn ask_podman(id: &str) -> Result<Vec<IpAddr>> {
    let mut podman = Command::new(calling_podman().unwrap_or_else(|| "podman".into()));
    podman.args(["generate", "spec", "--", id]).stdin(Stdio::null()).kill_on_drop(true);
    let output = timeout(TIMEOUT, podman.output()).await.context("podman does not reply")??;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    serde_json::from_slice::<Spec>(&output.stdout)?
        .resolvers()
        .context("podman has not recorded its command line")
}

/// The executable of netavark's parent.
fn calling_podman() -> Option<PathBuf> {
    let status = fs::read_to_string(format!("/proc/{}/status", parent_id())).ok()?;
    let pid = status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim();
    fs::read_link(format!("/proc/{pid}/exe")).ok().filter(|path| path.ends_with("podman"))
}

/// The files of containers.conf(5). Later ones override earlier ones.
fn config_files() -> Vec<PathBuf> {
    let system = || {
        let drop_ins = fs::read_dir("/etc/containers/containers.conf.d").into_iter().flatten().flatten();
        let mut drop_ins: Vec<_> = drop_ins.map(|file| file.path()).collect();
        drop_ins.retain(|path| path.extension().is_some_and(|extension| extension == "conf"));
        drop_ins.sort();
        let main = ["/usr/share/containers/containers.conf", "/etc/containers/containers.conf"];
        main.map(PathBuf::from).into_iter().chain(drop_ins).collect()
    };
    let mut files: Vec<PathBuf> =
        env::var_os("CONTAINERS_CONF").map_or_else(system, |path| vec![path.into()]);
    files.extend(env::var_os("CONTAINERS_CONF_OVERRIDE").map(PathBuf::from));
    files
}

fn dns_servers(path: &Path) -> Option<Vec<IpAddr>> {
    let text = fs::read_to_string(path).ok()?;
    let document = Document::parse(&text).ok()?;
    let servers = document.root().table("containers").ok()??.get("dns_servers")?.items().ok()?;
    Some(servers.iter().filter_map(|server| server.string().ok()?.parse().ok()).collect())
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
            let spec = Spec { container_create_command: Some(words(line)), command: words(command) };
            assert_eq!(format!("{:?}", spec.resolvers().expect("recorded")), expected);
        }
    }
}

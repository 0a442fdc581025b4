//! The step on one node. It can be repeated after any failure.

mod earlier;

use std::{
    env, fs,
    os::fd::OwnedFd,
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use overlay_api::{
    client::{Client, segment},
    socket_path,
};
use overlay_model::{
    config::GOSSIP_PORT,
    paths::{Paths, state::PLUGIN_OWNER},
};
use overlay_util::{dir_lock, files};
use serde_json::{Value, json};
use tokio::{task::spawn_blocking, time::sleep};

use self::earlier::Earlier;
use super::{
    Action, Options, VERSION,
    api::{Engine, Plugin, stored_credentials, text},
    container::AUTH_VARIABLE,
    ports,
    task::AUTH_FILE,
    token,
};
use crate::{HostOps, dirs, find_engine, remove_files};

/// How long the agent may take to start. A worker's first needs the key from a manager.
const START_TIMEOUT: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Returns what was done.
pub async fn run(paths: &Paths, host: HostOps, action: Action, options: &Options) -> Result<String> {
    let registry_auth = match (options.with_registry_auth, options.task) {
        (true, true) => {
            let auth = env::var(AUTH_VARIABLE).or_else(|_| fs::read_to_string(AUTH_FILE));
            Some(auth.context("the task has no credentials")?)
        }
        (true, false) => Some(stored_credentials(&options.registry)?),
        (false, _) => None,
    };
    if options.task {
        find_engine::enter_host()?;
    }
    let mut engine = Engine::find()?;
    engine.registry_auth = registry_auth;
    let info = engine.get("/info").await?;
    let is_member = info["Swarm"]["LocalNodeState"] == "active";
    let node =
        Node { data_root: text(&info["DockerRootDir"]).into(), is_member, engine, paths, host, options };
    let _lock = node.lock().await?;
    let done = match (action, node.engine.plugin().await?) {
        (Action::Uninstall, plugin) => node.uninstall(plugin.as_ref().map(|plugin| &*plugin.name)).await,
        (_, None) => node.install().await,
        (Action::Install, Some(plugin)) if !node.is_current(&plugin) => Ok(format!(
            "kept {}, which is another version; to replace it, run `overlay swarm upgrade`",
            plugin.name
        )),
        (_, Some(plugin)) if options.if_missing => Ok(format!("kept {}", plugin.name)),
        (_, Some(plugin)) => node.upgrade(&plugin).await,
    }?;
    if let Some(paths) = node.dirs().filter(|_| is_member && action == Action::Install && !options.if_missing)
    {
        let agent = Client::new(socket_path(&paths.run_dir));
        ports::check(&agent, &info["Swarm"]).await.map_err(|error| anyhow!("{done}, but {error:#}"))?;
    }
    Ok(done)
}

struct Node<'a> {
    engine: Engine,
    data_root: PathBuf,
    /// Outside a swarm the plugin runs no agent.
    is_member: bool,
    paths: &'a Paths,
    host: HostOps,
    options: &'a Options,
}

impl Node<'_> {
    /// Waits for another step on this engine, such as that of the global service.
    async fn lock(&self) -> Result<OwnedFd> {
        let dir = self.data_root.join("plugins");
        loop {
            let lock = dir_lock::lock(&dir)
                .with_context(|| format!("cannot lock {}; run as root on the host", dir.display()))?;
            if let Some(lock) = lock {
                return Ok(lock);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The engine prefixes the references of Docker Hub.
    fn is_current(&self, plugin: &Plugin) -> bool {
        plugin.reference.ends_with(&self.options.plugin())
    }

    /// Checks the host and the registry. Returns the privileges that the plugin asks for.
    async fn check(&self) -> Result<Value> {
        (self.host.check)(&self.paths.pin_dir)?;
        self.engine.plugin_privileges(&self.options.plugin()).await
    }

    async fn install(&self) -> Result<String> {
        let privileges = self.check().await?;
        let (name, is_new) = (self.options.name(), self.dirs().is_none());
        let is_plain_agent = socket_path(&self.paths.run_dir).exists()
            && !self.paths.state_dir.join(PLUGIN_OWNER.name).exists();
        ensure!(
            !is_plain_agent || (self.host.check_agent_stopped)(self.paths).is_ok(),
            "an agent runs on this host without the plugin; stop it, and run `overlay uninstall`"
        );
        let settings = token::store(&self.options.settings, &self.data_root)?;
        let pull = format!("/plugins/pull?remote={}&name={}", segment(&self.options.plugin()), segment(name));
        self.engine.post(&pull, &privileges).await.context("cannot pull the plugin")?;
        if let Err(error) = self.start(name, &settings).await {
            // The state of an earlier installation may serve running containers.
            let undone =
                if is_new { self.uninstall(Some(name)).await.map(drop) } else { self.remove(name).await };
            return Err(match undone {
                Ok(()) => error,
                Err(left) => error.context(format!("{name} is left behind ({left:#})")),
            });
        }
        Ok(format!("installed {VERSION} as {name}"))
    }

    /// The programs keep forwarding while the plugin is disabled.
    async fn upgrade(&self, plugin: &Plugin) -> Result<String> {
        let (name, is_current) = (&plugin.name, self.is_current(plugin));
        let earlier = Earlier::read(self, plugin).await?;
        let settings = token::store(&self.options.settings, &self.data_root)?;
        if is_current && plugin.is_enabled && earlier.has(&settings) {
            self.wait_for_agent().await?;
            return Ok(format!("{name} is {VERSION} already"));
        }
        let privileges = self.check().await?;
        if plugin.is_enabled {
            self.call(name, "disable?force=1", &Value::Null).await?;
        }
        let upgrade = format!("upgrade?remote={}", segment(&self.options.plugin()));
        if !is_current && let Err(error) = self.call(name, &upgrade, &privileges).await {
            if plugin.is_enabled {
                self.call(name, "enable?timeout=30", &Value::Null).await?;
            }
            return Err(error);
        }
        if let Err(error) = self.start(name, &settings).await {
            return Err(match earlier.restore(self, plugin).await {
                Ok(()) => anyhow!("{error:#}; the earlier version and settings are restored"),
                Err(left) => anyhow!("{error:#}; the earlier version cannot be restored: {left:#}"),
            });
        }
        Ok(if is_current { format!("restarted {name}") } else { format!("upgraded {name} to {VERSION}") })
    }

    async fn start(&self, name: &str, settings: &[String]) -> Result<()> {
        if !settings.is_empty() {
            self.call(name, "set", &json!(settings)).await?;
        }
        let enabled = self.call(name, "enable?timeout=30", &Value::Null).await;
        enabled.map_err(|error| {
            self.last_warning().map_or(error, |warning| anyhow!("the plugin does not start: {warning}"))
        })?;
        self.wait_for_agent().await
    }

    async fn wait_for_agent(&self) -> Result<()> {
        let start = Instant::now();
        let responds = async || match self.dirs() {
            Some(paths) => Client::new(socket_path(&paths.run_dir)).get::<Value>("/v1/status").await.is_ok(),
            None => false,
        };
        while self.is_member && !responds().await {
            if start.elapsed() > START_TIMEOUT {
                // Without the key from a manager, it never does.
                ports::check_tcp(&self.engine.get("/info").await?["Swarm"], GOSSIP_PORT).await?;
                bail!(
                    "the agent does not start: {}",
                    self.last_warning().unwrap_or_else(|| "see Docker's log".to_owned())
                );
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Docker cannot show a plugin's errors.
    fn last_warning(&self) -> Option<String> {
        let log = fs::read(self.dirs()?.state_dir.join("overlay.log")).ok()?;
        let is_warning =
            |line: &&str| line.starts_with("overlay: ") || line.contains("WARN") || line.contains("ERROR");
        String::from_utf8_lossy(&log).lines().rfind(is_warning).map(str::to_owned)
    }

    async fn uninstall(&self, name: Option<&str>) -> Result<String> {
        if let Some(name) = name {
            self.remove(name).await?;
        }
        files::remove(&token::file(&self.data_root))?;
        if let Some(paths) = self.dirs() {
            let uninstall = self.host.uninstall;
            spawn_blocking(move || uninstall(&paths).and_then(|()| Ok(remove_files(&paths.state_dir)?)))
                .await??;
        }
        Ok(name.map_or_else(|| "the plugin is not installed".to_owned(), |name| format!("removed {name}")))
    }

    async fn remove(&self, name: &str) -> Result<()> {
        self.engine.delete(&format!("/plugins/{name}?force=1")).await.context("cannot remove the plugin")
    }

    async fn call(&self, name: &str, operation: &str, body: &Value) -> Result<()> {
        let verb = operation.split('?').next().unwrap_or(operation);
        let result = self.engine.post(&format!("/plugins/{name}/{operation}"), body).await;
        result.map(drop).with_context(|| format!("`docker plugin {verb} {name}` fails"))
    }

    fn dirs(&self) -> Option<Paths> {
        dirs::of_engine(self.paths, &self.data_root)
    }
}

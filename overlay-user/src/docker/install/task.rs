//! The Swarm services whose tasks run the step on a node.

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use data_encoding::BASE64;
use hyper::Method;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    Action, Options,
    api::{Engine, items, text},
};
use crate::api::client::segment;

/// The global service that installs the plugin on nodes that join later. It is also the name of the secret with the
/// registry's credentials, and the prefix of the services for single nodes.
pub(super) const INSTALLER: &str = "overlay-installer";
/// Where a task finds that secret.
pub(super) const AUTH_FILE: &str = "/run/secrets/registry-auth";
/// How long a task may take, including its pulls.
const TIMEOUT: Duration = Duration::from_mins(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a finished task's log may take to arrive.
const LOG_TIMEOUT: Duration = Duration::from_secs(10);
const NANOSECONDS_PER_MINUTE: u64 = 60_000_000_000;

/// What all tasks of one command share.
pub(super) struct Tasks<'a> {
    engine: &'a Engine,
    options: &'a Options,
    /// The reference to the secret, if there are credentials.
    secret: Option<Value>,
}

impl<'a> Tasks<'a> {
    pub(super) async fn new(engine: &'a Engine, options: &'a Options) -> Result<Self> {
        let Some(auth) = &engine.registry_auth else { return Ok(Self { engine, options, secret: None }) };
        // The secret of an earlier command may be in use, and cannot be changed.
        let name = format!("{INSTALLER}-{}", std::time::UNIX_EPOCH.elapsed()?.as_millis());
        let spec =
            json!({ "Name": name, "Labels": { INSTALLER: "" }, "Data": BASE64.encode(auth.as_bytes()) });
        let id = engine.post("/secrets/create", &spec).await?["ID"].take();
        let file = json!({ "Name": AUTH_FILE, "UID": "0", "GID": "0", "Mode": 0o400 });
        Ok(Self {
            engine,
            options,
            secret: Some(json!({ "SecretID": id, "SecretName": name, "File": file })),
        })
    }

    /// Runs the step on one node, and returns its last line.
    pub(super) async fn run(&self, action: Action, node: &str) -> Result<String> {
        let name = format!("{INSTALLER}-{node}");
        // An interrupted command leaves its services behind.
        self.remove(&name).await?;
        let mut spec = self.spec(&name, action, &self.options.settings, &format!("node.id=={node}"));
        spec["TaskTemplate"]["RestartPolicy"] = json!({ "Condition": "none" });
        let id = self.engine.post("/services/create", &spec).await?["ID"].take();
        let result = self.wait(text(&id)).await;
        self.remove(&name).await?;
        result
    }

    /// Creates or replaces the global service. It changes no node that has the plugin.
    pub(super) async fn keep_installing(&self, settings: &[String]) -> Result<()> {
        self.remove(INSTALLER).await?;
        let mut spec = self.spec(INSTALLER, Action::Install, settings, "node.platform.os==linux");
        if let Some(arguments) = spec["TaskTemplate"]["ContainerSpec"]["Args"].as_array_mut() {
            arguments.push("--if-missing".into());
        }
        spec["Mode"] = json!({ "Global": {} });
        spec["TaskTemplate"]["RestartPolicy"] =
            json!({ "Condition": "on-failure", "Delay": NANOSECONDS_PER_MINUTE, "MaxAttempts": 5 });
        self.engine.post("/services/create", &spec).await.map(drop)
    }

    /// Removes a service, if it exists.
    pub(super) async fn remove(&self, name: &str) -> Result<()> {
        if service(self.engine, name).await?.is_some() {
            self.engine.delete(&format!("/services/{name}")).await?;
        }
        Ok(())
    }

    /// Removes our secrets. The engine refuses to remove the one that the global service uses.
    pub(super) async fn remove_unused_secrets(&self) -> Result<()> {
        let secrets = self.engine.get(&format!("/secrets?{}", filter("label", INSTALLER))).await?;
        for secret in items(&secrets) {
            let _in_use = self.engine.delete(&format!("/secrets/{}", text(&secret["ID"]))).await;
        }
        Ok(())
    }

    /// The task uses the host's network. It must not depend on a network driver, least of all the one that it disables.
    fn spec(&self, name: &str, action: Action, settings: &[String], constraint: &str) -> Value {
        let Options { registry, alias, .. } = self.options;
        let mut arguments =
            ["swarm", &action.to_string(), registry, "--local", "--task"].map(str::to_owned).to_vec();
        arguments.extend(alias.iter().map(|alias| format!("--alias={alias}")));
        arguments.extend(settings.iter().map(|setting| format!("--set={setting}")));
        arguments.extend(self.secret.iter().map(|_| "--with-registry-auth".to_owned()));
        json!({
            "Name": name,
            "TaskTemplate": {
                "ContainerSpec": {
                    "Image": self.options.image(),
                    "Args": arguments,
                    "Mounts": [{ "Type": "bind", "Source": "/", "Target": "/host" }],
                    // To probe the kernel, and to remove devices and pins.
                    "CapabilityAdd": ["CAP_SYS_ADMIN", "CAP_NET_ADMIN"],
                    "Secrets": self.secret.as_slice(),
                },
                "Networks": [{ "Target": "host" }],
                "Placement": { "Constraints": [constraint] },
                "LogDriver": { "Name": "json-file" },
            },
        })
    }

    async fn wait(&self, service: &str) -> Result<String> {
        let start = Instant::now();
        loop {
            sleep(POLL_INTERVAL).await;
            let tasks = self.engine.get(&format!("/tasks?{}", filter("service", service))).await?;
            let (id, status) = (text(&tasks[0]["ID"]), &tasks[0]["Status"]);
            let (state, error) = (text(&status["State"]), text(&status["Err"]));
            match state {
                "complete" => return Ok(self.last_line(id).await.unwrap_or_default()),
                "failed" => bail!("{}", self.last_line(id).await.as_deref().unwrap_or(error)),
                "rejected" => {
                    bail!("its task does not start: {error}; check the registry, or add --with-registry-auth")
                }
                "shutdown" | "orphaned" => {
                    bail!("its task was stopped; check that the node is up, and run this again")
                }
                _ => ensure!(start.elapsed() < TIMEOUT, "its task is still {state} {error}; run this again"),
            }
        }
    }

    async fn last_line(&self, task: &str) -> Option<String> {
        let path = format!("/tasks/{task}/logs?stdout=1&stderr=1&tail=1");
        let log = tokio::time::timeout(LOG_TIMEOUT, self.engine.send(Method::GET, &path, &Value::Null))
            .await
            .ok()?
            .ok()?;
        // The line follows the header of its stream.
        Some(String::from_utf8_lossy(log.get(8..)?).trim().trim_start_matches("overlay: ").to_owned())
    }
}

/// The service with exactly this name.
async fn service(engine: &Engine, name: &str) -> Result<Option<Value>> {
    let services = engine.get(&format!("/services?{}", filter("name", name))).await?;
    Ok(items(&services).find(|service| service["Spec"]["Name"] == name).cloned())
}

/// The settings with which the global service installs.
pub(super) async fn installer_settings(engine: &Engine) -> Result<Vec<String>> {
    let service = service(engine, INSTALLER).await?.unwrap_or_default();
    let arguments = items(&service["Spec"]["TaskTemplate"]["ContainerSpec"]["Args"]);
    Ok(arguments.filter_map(|argument| text(argument).strip_prefix("--set=")).map(str::to_owned).collect())
}

fn filter(key: &str, value: &str) -> String {
    format!("filters={}", segment(&json!({ key: [value] }).to_string()))
}

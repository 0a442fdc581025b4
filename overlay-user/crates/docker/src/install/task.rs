//! The Swarm services whose tasks run the step on a node.

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use data_encoding::BASE64;
use overlay_api::client::segment;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    Action, CAPABILITIES, Options,
    api::{Engine, items, text},
    token,
};

/// The global service that installs the plugin on nodes that join later. It is also the prefix of our secrets, and of
/// the services for single nodes.
pub(super) const INSTALLER: &str = "overlay-installer";
/// Where a task finds the registry's credentials.
pub(super) const AUTH_FILE: &str = "/run/secrets/registry-auth";
/// How long a task may take, including its pulls.
const TIMEOUT: Duration = Duration::from_mins(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const NANOSECONDS_PER_MINUTE: u64 = 60_000_000_000;

/// What all tasks of one command share.
pub(super) struct Tasks<'a> {
    engine: &'a Engine,
    options: &'a Options,
    /// The references to the secrets with the registry's credentials and the join token.
    secrets: Vec<Value>,
}

impl<'a> Tasks<'a> {
    /// Without a `token`, the tasks get that of the global service, if it has one.
    pub(super) async fn new(engine: &'a Engine, options: &'a Options, token: Option<&str>) -> Result<Self> {
        let mut secrets = Vec::new();
        if let Some(auth) = &engine.registry_auth {
            secrets.push(create_secret(engine, AUTH_FILE, auth).await?);
        }
        if let Some(token) = token {
            secrets.push(create_secret(engine, token::SECRET_FILE, token).await?);
        } else {
            let installer = installer_spec(engine).await?;
            let has_token = |secret: &&Value| secret["File"]["Name"] == token::SECRET_FILE;
            secrets.extend(items(&installer["Secrets"]).find(has_token).cloned());
        }
        Ok(Self { engine, options, secrets })
    }

    /// Runs the step on one node, and returns its last line.
    pub(super) async fn run(&self, action: Action, node: &str) -> Result<String> {
        let name = format!("{INSTALLER}-{node}");
        // An interrupted command leaves its services behind.
        self.remove(&name).await?;
        let mut spec = self.spec(&name, action, self.options, &format!("node.id=={node}"));
        spec["TaskTemplate"]["RestartPolicy"] = json!({ "Condition": "none" });
        let id = self.engine.post("/services/create", &spec).await?["ID"].take();
        let result = self.wait(text(&id)).await;
        self.remove(&name).await?;
        result
    }

    /// Creates or replaces the global service. It changes no node that has the plugin.
    pub(super) async fn keep_installing(&self, settings: Vec<String>) -> Result<()> {
        self.remove(INSTALLER).await?;
        let options = Options { settings, if_missing: true, ..self.options.clone() };
        let mut spec = self.spec(INSTALLER, Action::Install, &options, "node.platform.os==linux");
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

    /// Removes our secrets. The engine refuses to remove those that the global service uses.
    pub(super) async fn remove_unused_secrets(&self) -> Result<()> {
        let secrets = self.engine.get(&format!("/secrets?{}", filter("label", INSTALLER))).await?;
        for secret in items(&secrets) {
            let _in_use = self.engine.delete(&format!("/secrets/{}", text(&secret["ID"]))).await;
        }
        Ok(())
    }

    /// The task uses the host's network. It must not depend on a network driver, least of all the one that it disables.
    fn spec(&self, name: &str, action: Action, options: &Options, constraint: &str) -> Value {
        json!({
            "Name": name,
            "TaskTemplate": {
                "ContainerSpec": {
                    "Image": options.image(),
                    "Args": options.step_arguments(action),
                    "Mounts": [{ "Type": "bind", "Source": "/", "Target": "/host" }],
                    "CapabilityAdd": CAPABILITIES,
                    // A confined container may not use Docker's socket.
                    "Privileges": { "SELinuxContext": { "Disable": true } },
                    "Secrets": self.secrets,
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
            let (task, status) = (format!("/tasks/{}", text(&tasks[0]["ID"])), &tasks[0]["Status"]);
            let (state, error) = (text(&status["State"]), text(&status["Err"]));
            match state {
                "complete" => return Ok(self.engine.last_log_line(&task).await.unwrap_or_default()),
                "failed" => bail!("{}", self.engine.last_log_line(&task).await.as_deref().unwrap_or(error)),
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
}

/// Creates a secret, and returns the reference that mounts it at `path`.
async fn create_secret(engine: &Engine, path: &str, content: &str) -> Result<Value> {
    // The secret of an earlier command may be in use, and cannot be changed.
    let name = format!("{INSTALLER}-{}", std::time::UNIX_EPOCH.elapsed()?.as_micros());
    let spec =
        json!({ "Name": name, "Labels": { INSTALLER: "" }, "Data": BASE64.encode(content.as_bytes()) });
    let id = engine.post("/secrets/create", &spec).await?["ID"].take();
    let file = json!({ "Name": path, "UID": "0", "GID": "0", "Mode": 0o400 });
    Ok(json!({ "SecretID": id, "SecretName": name, "File": file }))
}

/// The container specification of the global service; null if there is none.
async fn installer_spec(engine: &Engine) -> Result<Value> {
    Ok(service(engine, INSTALLER).await?.unwrap_or_default()["Spec"]["TaskTemplate"]["ContainerSpec"].take())
}

/// The service with exactly this name.
async fn service(engine: &Engine, name: &str) -> Result<Option<Value>> {
    let services = engine.get(&format!("/services?{}", filter("name", name))).await?;
    Ok(items(&services).find(|service| service["Spec"]["Name"] == name).cloned())
}

/// The values of a flag, such as `--set`, with which the global service installs.
pub(super) async fn installer_values(engine: &Engine, flag: &str) -> Result<Vec<String>> {
    let installer = installer_spec(engine).await?;
    let arguments = items(&installer["Args"]);
    let values = arguments.filter_map(|argument| text(argument).strip_prefix(flag)?.strip_prefix('='));
    Ok(values.map(str::to_owned).collect())
}

fn filter(key: &str, value: &str) -> String {
    format!("filters={}", segment(&json!({ key: [value] }).to_string()))
}

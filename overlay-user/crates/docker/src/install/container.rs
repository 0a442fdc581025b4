//! Runs the step in a container on this engine, for a manager that takes no task.

use anyhow::{Context as _, Result, bail};
use overlay_api::client::segment;
use serde_json::{Value, json};

use super::{
    Action, CAPABILITIES, Options,
    api::{Engine, text},
    task::INSTALLER,
    token,
};

/// Has the registry's credentials, because only a task can read a Swarm secret.
pub(super) const AUTH_VARIABLE: &str = "OVERLAY_REGISTRY_AUTH";

/// Returns the step's last line.
pub(super) async fn run(engine: &Engine, action: Action, options: &Options) -> Result<String> {
    let image = options.image();
    if engine.get(&format!("/images/{image}/json")).await.is_err() {
        let pulled =
            engine.post(&format!("/images/create?fromImage={}", segment(&image)), &Value::Null).await;
        pulled.with_context(|| {
            format!("cannot pull {image}; check the registry, or add --with-registry-auth")
        })?;
    }
    // An interrupted command leaves its container behind.
    let _absent = remove(engine, INSTALLER).await;
    let credentials = engine.registry_auth.as_ref().map(|auth| format!("{AUTH_VARIABLE}={auth}"));
    let token = token::find(&options.settings).map(|token| format!("{}={token}", token::VARIABLE));
    let spec = json!({
        "Image": image,
        "Cmd": options.step_arguments(action),
        "Env": credentials.into_iter().chain(token).collect::<Vec<_>>(),
        "HostConfig": {
            "Mounts": [{ "Type": "bind", "Source": "/", "Target": "/host" }],
            "CapAdd": CAPABILITIES,
            "SecurityOpt": ["label=disable"],
            "NetworkMode": "host",
            "LogConfig": { "Type": "json-file" },
        },
    });
    let created = engine.post(&format!("/containers/create?name={INSTALLER}"), &spec).await?;
    let id = text(&created["Id"]);
    let result = start_and_wait(engine, &format!("/containers/{id}")).await;
    remove(engine, id).await?;
    result
}

async fn start_and_wait(engine: &Engine, container: &str) -> Result<String> {
    engine.post(&format!("{container}/start"), &Value::Null).await.context("its container does not start")?;
    let code = engine.post(&format!("{container}/wait"), &Value::Null).await?["StatusCode"].take();
    let line = engine.last_log_line(container).await;
    if code != 0 {
        bail!("{}", line.unwrap_or_else(|| format!("its container exited with {code}; run this again")));
    }
    Ok(line.unwrap_or_default())
}

async fn remove(engine: &Engine, container: &str) -> Result<()> {
    engine.delete(&format!("/containers/{container}?force=1")).await
}

//! Decides which nodes run the step, and in which order.

use anyhow::{Context as _, Result, ensure};
use futures_util::{StreamExt as _, stream};
use serde_json::Value;

use super::{
    Action, DEFAULT_NAME, NodeResult, Options, Outcome,
    api::{Engine, items, stored_credentials, text},
    task::{INSTALLER, Tasks, installer_settings},
};
use crate::util::words::list;

/// How many nodes are installed or uninstalled at a time.
const CONCURRENCY: usize = 16;

/// Runs the step on every node, and reports progress in lines.
pub(crate) async fn run(
    action: Action,
    options: &Options,
    progress: &dyn Fn(&str),
) -> Result<Vec<NodeResult>> {
    let mut engine = Engine::find()?;
    let is_manager = engine.get("/info").await?["Swarm"]["ControlAvailable"] == true;
    ensure!(is_manager, "this node is not a swarm manager; run the command on one, or add --local");
    engine.registry_auth =
        options.with_registry_auth.then(|| stored_credentials(&options.registry)).transpose()?;
    let installed = engine.plugin().await?.map(|plugin| plugin.name);
    let name = options.alias.clone().or(installed).unwrap_or_else(|| DEFAULT_NAME.to_owned());
    if action == Action::Uninstall {
        check_unused(&engine, &name).await?;
    }
    let options = Options { alias: Some(name), ..options.clone() };
    let tasks = Tasks::new(&engine, &options).await?;
    // Nodes that join later get the settings of earlier commands too.
    let settings = merged(installer_settings(&engine).await?, &options.settings);
    if action == Action::Uninstall {
        tasks.remove(INSTALLER).await?;
    }
    let nodes = engine.get("/nodes").await.context("cannot list the nodes")?;
    let mut results = roll_out(action, &tasks, batches(action, items(&nodes).collect()), progress).await;
    let has = |outcome| results.iter().any(|node| node.result == outcome);
    let is_usable = has(Outcome::Ok) && (action == Action::Install || !has(Outcome::Failed));
    if action != Action::Uninstall && is_usable {
        tasks
            .keep_installing(&settings)
            .await
            .context("cannot create the service for nodes that join later")?;
    }
    tasks.remove_unused_secrets().await?;
    results.sort_by(|a, b| a.node.cmp(&b.node));
    Ok(results)
}

fn merged(mut earlier: Vec<String>, later: &[String]) -> Vec<String> {
    earlier.retain(|old| later.iter().all(|new| new.split('=').next() != old.split('=').next()));
    [earlier, later.to_vec()].concat()
}

async fn check_unused(engine: &Engine, name: &str) -> Result<()> {
    let is_ours = |driver: &Value| driver == name || format!("{}:latest", text(driver)) == name;
    let networks = engine.get("/networks").await?;
    let using =
        items(&networks).filter(|network| is_ours(&network["Driver"]) || is_ours(&network["IPAM"]["Driver"]));
    let names = list(using.map(|network| text(&network["Name"])));
    ensure!(names.is_empty(), "these networks use the plugin: {names}; remove them first");
    Ok(())
}

/// The nodes that change together. Workers get the cluster key from a manager's plugin, so managers are installed first.
/// An upgrade ends with the leader, because no task starts on our networks while its plugin is disabled.
fn batches(action: Action, mut nodes: Vec<&Value>) -> Vec<Vec<&Value>> {
    let is_manager = |node: &&Value| node["Spec"]["Role"] == "manager";
    nodes.sort_by_key(|node| (is_manager(node), node["ManagerStatus"]["Leader"] == true, hostname(node)));
    let (managers, workers) = nodes.iter().copied().partition(is_manager);
    match action {
        Action::Install => vec![managers, workers],
        Action::Upgrade => nodes.into_iter().map(|node| vec![node]).collect(),
        Action::Uninstall => vec![workers, managers],
    }
}

async fn roll_out(
    action: Action,
    tasks: &Tasks<'_>,
    batches: Vec<Vec<&Value>>,
    progress: &dyn Fn(&str),
) -> Vec<NodeResult> {
    let (mut results, mut halt) = (Vec::new(), None::<&str>);
    for batch in batches {
        let step = async |node: &Value| {
            let (name, obstacle) = (hostname(node), obstacle(action, node));
            let has_run = halt.is_none() && obstacle.is_none();
            let (result, message) =
                match halt.map(|reason| (Outcome::Skipped, reason.to_owned())).or(obstacle) {
                    Some(verdict) => verdict,
                    None => {
                        progress(&format!("{name}: {action} started"));
                        let done = tasks.run(action, text(&node["ID"])).await;
                        let (result, message) = done.map_or_else(
                            |error| (Outcome::Failed, format!("{error:#}")),
                            |line| (Outcome::Ok, line),
                        );
                        progress(&format!("{name}: {message}"));
                        (result, message)
                    }
                };
            (NodeResult { node: name.to_owned(), result, message }, has_run)
        };
        let done: Vec<_> = stream::iter(batch).map(step).buffer_unordered(CONCURRENCY).collect().await;
        let has = |outcome| done.iter().any(|(node, has_run)| *has_run && node.result == outcome);
        halt = halt.or(match action {
            Action::Upgrade if has(Outcome::Failed) => Some("the upgrade stopped at its first failure"),
            Action::Install if has(Outcome::Failed) && !has(Outcome::Ok) => Some("no manager has the plugin"),
            Action::Install | Action::Upgrade | Action::Uninstall => None,
        });
        results.extend(done.into_iter().map(|(node, _)| node));
    }
    results
}

/// Why a node runs no task.
fn obstacle(action: Action, node: &Value) -> Option<(Outcome, String)> {
    let platform = &node["Description"]["Platform"];
    let (os, architecture) = (text(&platform["OS"]), text(&platform["Architecture"]));
    let (state, availability) = (text(&node["Status"]["State"]), text(&node["Spec"]["Availability"]));
    let is_manager = node["Spec"]["Role"] == "manager";
    if os != "linux" || !["x86_64", "aarch64"].contains(&architecture) {
        let outcome = if is_manager { Outcome::Failed } else { Outcome::Skipped };
        return Some((outcome, format!("the plugin does not run on {os}/{architecture}")));
    }
    let (reason, remedy) = match (state, availability) {
        ("ready", "active") => return None,
        ("ready", _) => (availability, format!("run `overlay swarm {action} --local` there")),
        _ => (state, "run this again when it is back".to_owned()),
    };
    // A manager needs the plugin even if it runs no task.
    Some(if action == Action::Install && !(is_manager && state == "ready") {
        (
            Outcome::Skipped,
            format!("it is in the state {reason}, and gets the plugin when it takes tasks again"),
        )
    } else {
        (Outcome::Failed, format!("it is in the state {reason}, and takes no task; {remedy}"))
    })
}

fn hostname(node: &Value) -> &str {
    node["Description"]["Hostname"].as_str().unwrap_or(text(&node["ID"]))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn node(name: &str, role: &str, availability: &str) -> Value {
        json!({
            "Spec": { "Role": role, "Availability": availability },
            "Status": { "State": "ready" },
            "ManagerStatus": { "Leader": name == "a" },
            "Description": { "Hostname": name, "Platform": { "OS": "linux", "Architecture": "aarch64" } },
        })
    }

    #[test]
    fn managers_are_installed_first_and_the_leader_is_upgraded_last() {
        let nodes =
            [node("a", "manager", "active"), node("b", "manager", "active"), node("c", "worker", "active")];
        let order = |action| {
            let names = |batch: Vec<&Value>| batch.into_iter().map(hostname).collect::<String>();
            batches(action, nodes.iter().collect()).into_iter().map(names).collect::<Vec<_>>()
        };
        assert_eq!(order(Action::Install), ["ba", "c"]);
        assert_eq!(order(Action::Upgrade), ["c", "b", "a"]);
    }

    #[test]
    fn a_drained_manager_fails_an_install_and_a_drained_worker_waits() {
        let outcome = |role, availability| {
            obstacle(Action::Install, &node("a", role, availability)).map(|(outcome, _)| outcome)
        };
        assert_eq!(outcome("manager", "drain"), Some(Outcome::Failed));
        assert_eq!(outcome("worker", "drain"), Some(Outcome::Skipped));
        assert_eq!(outcome("manager", "active"), None);
    }

    #[test]
    fn a_later_setting_replaces_the_earlier_one() {
        let earlier = ["KEY=a", "ENCRYPTED=true"].map(str::to_owned).to_vec();
        assert_eq!(merged(earlier, &["KEY=b".to_owned()]), ["ENCRYPTED=true", "KEY=b"]);
    }
}

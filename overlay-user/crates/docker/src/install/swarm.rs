//! Decides which nodes run the step, and in which order.

use anyhow::{Context as _, Result, ensure};
use futures_util::{StreamExt as _, stream};
use overlay_util::words::list;
use serde_json::Value;

use super::{
    Action, NodeResult, Options, Outcome,
    api::{Engine, items, stored_credentials, text},
    container, drained,
    task::{INSTALLER, Tasks, installer_values},
    token,
};

/// How many nodes are installed or uninstalled at a time.
const CONCURRENCY: usize = 16;

/// Runs the step on every node, and reports progress in lines.
pub async fn run(action: Action, options: &Options, progress: &dyn Fn(&str)) -> Result<Vec<NodeResult>> {
    ensure!(
        !options
            .settings
            .iter()
            .any(|setting| setting.strip_prefix("NAME=").is_some_and(|name| !name.is_empty())),
        "--set NAME would give all nodes the same name; set it on one node, with --local"
    );
    let mut engine = Engine::find()?;
    let info = engine.get("/info").await?;
    let is_manager = info["Swarm"]["ControlAvailable"] == true;
    ensure!(is_manager, "this node is not a swarm manager; run the command on one, or add --local");
    engine.registry_auth =
        options.with_registry_auth.then(|| stored_credentials(&options.registry)).transpose()?;
    let options = Options { alias: plugin_name(&engine, options).await?, ..options.clone() };
    if action == Action::Uninstall {
        check_unused(&engine, options.name()).await?;
    } else {
        // Nodes that join later pull it, even if no node does now.
        engine.plugin_privileges(&options.plugin()).await?;
    }
    // Nodes that join later get the settings of earlier commands too.
    let settings = merged(installer_values(&engine, "--set").await?, &options.settings);
    let tasks = Tasks::new(&engine, &options, token::find(&settings)).await?;
    if action == Action::Uninstall {
        tasks.remove(INSTALLER).await?;
    }
    let nodes = engine.get("/nodes").await.context("cannot list the nodes")?;
    let own_id = text(&info["Swarm"]["NodeID"]);
    let rollout = Rollout { action, options: &options, engine: &engine, tasks: &tasks, own_id, progress };
    let (mut results, is_halted) = rollout.run(batches(action, items(&nodes).collect())).await;
    let is_usable = match action {
        Action::Install => true,
        Action::Upgrade => !is_halted,
        Action::Uninstall => false,
    };
    if is_usable && results.iter().any(|node| node.result == Outcome::Ok) {
        tasks
            .keep_installing(settings)
            .await
            .context("cannot create the service for nodes that join later")?;
    }
    tasks.remove_unused_secrets().await?;
    results.sort_by(|a, b| a.node.cmp(&b.node));
    Ok(results)
}

/// The name of the installed plugin, or else the requested one. Networks need the same name on all nodes.
async fn plugin_name(engine: &Engine, options: &Options) -> Result<Option<String>> {
    let installed = match engine.plugin().await? {
        Some(plugin) => Some(plugin.name),
        None => installer_values(engine, "--alias").await?.pop(),
    };
    if let (Some(installed), Some(alias)) = (&installed, &options.alias) {
        ensure!(
            installed == alias,
            "the plugin is installed as {installed}, and needs the same name on all nodes; omit --alias"
        );
    }
    Ok(installed.or_else(|| options.alias.clone()))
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

/// The state of one command.
struct Rollout<'a> {
    action: Action,
    options: &'a Options,
    engine: &'a Engine,
    tasks: &'a Tasks<'a>,
    /// The node on which the command runs.
    own_id: &'a str,
    progress: &'a dyn Fn(&str),
}

impl Rollout<'_> {
    /// Returns the results, and whether a failure has halted the rollout.
    async fn run(&self, batches: Vec<Vec<&Value>>) -> (Vec<NodeResult>, bool) {
        let (mut results, mut halt) = (Vec::new(), None::<&str>);
        for batch in batches {
            let visit = async |node: &Value| {
                let verdict = halt.map(|reason| (Outcome::Skipped, reason.to_owned()));
                let verdict = verdict.or_else(|| self.obstacle(node));
                let has_run = verdict.is_none();
                let (result, message) = match verdict {
                    Some(verdict) => verdict,
                    None => self.step_with_progress(node).await,
                };
                (NodeResult { node: hostname(node).to_owned(), result, message }, has_run)
            };
            let done: Vec<_> = stream::iter(batch).map(visit).buffer_unordered(CONCURRENCY).collect().await;
            let has_failed = done.iter().any(|(node, has_run)| *has_run && node.result == Outcome::Failed);
            let is_any_ok = done.iter().any(|(node, _)| node.result == Outcome::Ok);
            halt = halt.or(match self.action {
                Action::Upgrade if has_failed => Some("the upgrade stopped at its first failure"),
                Action::Install if has_failed && !is_any_ok => Some("no manager has the plugin"),
                Action::Install | Action::Upgrade | Action::Uninstall => None,
            });
            results.extend(done.into_iter().map(|(node, _)| node));
        }
        (results, halt.is_some())
    }

    async fn step_with_progress(&self, node: &Value) -> (Outcome, String) {
        (self.progress)(&format!("{}: {} started", hostname(node), self.action));
        let (result, message) = match self.step(node).await {
            Ok(line) => (Outcome::Ok, line),
            Err(error) => (Outcome::Failed, format!("{error:#}")),
        };
        (self.progress)(&format!("{}: {message}", hostname(node)));
        (result, message)
    }

    async fn step(&self, node: &Value) -> Result<String> {
        let (id, is_active) = (text(&node["ID"]), is_active(node));
        let line = if is_active {
            self.tasks.run(self.action, id).await?
        } else {
            container::run(self.engine, self.action, self.options).await?
        };
        // An install keeps another version.
        if self.action != Action::Install {
            let labelled =
                drained::set_version_label(self.engine, id, self.action == Action::Upgrade && !is_active);
            labelled.await.with_context(|| format!("{line}, but cannot label the node; run this again"))?;
        }
        Ok(line)
    }

    /// The result of a node that cannot run the step.
    fn obstacle(&self, node: &Value) -> Option<(Outcome, String)> {
        let platform = &node["Description"]["Platform"];
        let (os, architecture) = (text(&platform["OS"]), text(&platform["Architecture"]));
        if os != "linux" || !["x86_64", "aarch64"].contains(&architecture) {
            let outcome = if node["Spec"]["Role"] == "manager" { Outcome::Failed } else { Outcome::Skipped };
            return Some((outcome, format!("the plugin does not run on {os}/{architecture}")));
        }
        match text(&node["Status"]["State"]) {
            "ready" if is_active(node) || node["ID"] == self.own_id => None,
            "ready" => Some(drained::result(self.action, node, self.options)),
            state if self.action == Action::Install => Some((
                Outcome::Skipped,
                format!("it is in the state {state}, and gets the plugin when it takes tasks again"),
            )),
            state => Some((
                Outcome::Failed,
                format!("it is in the state {state}, and takes no task; run this again when it is back"),
            )),
        }
    }
}

fn is_active(node: &Value) -> bool {
    node["Spec"]["Availability"] == "active"
}

fn hostname(node: &Value) -> &str {
    node["Description"]["Hostname"].as_str().unwrap_or(text(&node["ID"]))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn node(name: &str, role: &str) -> Value {
        json!({
            "Spec": { "Role": role },
            "ManagerStatus": { "Leader": name == "a" },
            "Description": { "Hostname": name },
        })
    }

    #[test]
    fn managers_are_installed_first_and_the_leader_is_upgraded_last() {
        let nodes = [node("a", "manager"), node("b", "manager"), node("c", "worker")];
        let order = |action| {
            let names = |batch: Vec<&Value>| batch.into_iter().map(hostname).collect::<String>();
            batches(action, nodes.iter().collect()).into_iter().map(names).collect::<Vec<_>>()
        };
        assert_eq!(order(Action::Install), ["ba", "c"]);
        assert_eq!(order(Action::Upgrade), ["c", "b", "a"]);
    }

    #[test]
    fn a_later_setting_replaces_the_earlier_one() {
        let earlier = ["KEY=a", "ENCRYPTED=true"].map(str::to_owned).to_vec();
        assert_eq!(merged(earlier, &["KEY=b".to_owned()]), ["ENCRYPTED=true", "KEY=b"]);
    }
}

//! Maintains this node's annotations and `NetworkUnavailable` condition on its Node, and removes them on uninstall.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant, SystemTime},
};

use anyhow::anyhow;
use kube::api::{Patch, PatchParams};
use overlay_model::{config::Config, paths::Paths};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{
    Kubernetes,
    claims::{self, Held},
    client::{self, Backoff, Server, has_status},
    node::{ANNOTATIONS, CONDITION, NodeObject, Protection, REASON, nat_annotation},
    view::View,
    watch::Watched as _,
};

/// How often lingering claims are checked, and how long the watch may take to deliver a patched Node.
const CLAIM_INTERVAL: Duration = Duration::from_secs(1);

/// Patches the Node whenever it differs from the desired state.
pub(super) async fn run(engine: Kubernetes, server: Server) {
    let (name, mut changes, mut backoff) = (engine.view().name.clone(), engine.changes(), Backoff::new());
    loop {
        let Some(desired) = needed_patch(&engine.view()) else {
            engine.view().announce_error = None;
            backoff = Backoff::new();
            changes.settled().await;
            continue;
        };
        let failed = patch(&server, &name, desired).await.err();
        engine.view().announce_error = failed.map(|error| server.failure("announce this node", &error));
        // Wait after a success too: the watch has not delivered the patched Node yet.
        backoff.wait().await;
    }
}

/// Patches the Node's claims whenever they differ from the desired ones. New pods wait for this, so it has no delay.
pub(super) async fn run_claims(engine: Kubernetes, server: Server) {
    let (name, mut changes) = (engine.view().name.clone(), engine.changes());
    let (mut held, mut backoff) = (Held::default(), Backoff::new());
    loop {
        let desired = held.update(&engine.view(), Instant::now());
        let is_idle = desired.as_ref().is_none_or(BTreeMap::is_empty);
        let differs = |desired: &_| engine.view().own_claims().is_some_and(|claims| claims != desired);
        let Some(desired) = desired.filter(differs) else {
            engine.view().claim_error = None;
            if is_idle {
                changes.next().await;
            } else {
                let _unchanged = timeout(CLAIM_INTERVAL, changes.next()).await;
            }
            continue;
        };
        let annotations =
            json!({ "metadata": { "annotations": { claims::ANNOTATION: claims::format(&desired) } } });
        if let Err(error) = patch(&server, &name, annotations).await {
            let failure = server.failure("announce the addresses of new pods", &error);
            engine.change(|view| view.claim_error = Some(failure));
            backoff.wait().await;
        } else {
            backoff = Backoff::new();
            engine.wait_while(CLAIM_INTERVAL, |view| view.own_claims() != Some(&desired)).await;
        }
    }
}

/// The patch that the Node needs, if any. The condition is never set back to true, because a node keeps forwarding
/// without its agent.
pub(super) fn needed_patch(view: &View) -> Option<Value> {
    let protection = Protection { enforces_policies: view.stage().enforces(), ..view.protection() };
    let (node, mut desired) = (view.objects.node(&view.name)?, view.own.annotations(protection));
    if !view.may_announce() {
        return None;
    }
    desired.extend(nat_annotation(view.nat(), view.objects.nodes().map(|(_, node)| node)));
    let mut patch = annotation_patch(&desired);
    if view.own.is_up && !node.is_up {
        patch["status"]["conditions"] = json!([{
            "type": CONDITION,
            "status": "False",
            "reason": REASON,
            "message": "overlay forwards for the pods of this node",
            "lastHeartbeatTime": now(),
            "lastTransitionTime": now(),
        }]);
    } else if node.annotations == desired {
        return None;
    }
    Some(patch)
}

/// Removes our annotations and our condition from this node's Node.
pub fn leave(paths: &Paths, config: &Config) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let server = client::connect(paths, &config.cluster.kubernetes).await?;
        match withdraw(&server, &config.node.name).await {
            Err(error) if !has_status(&error, 404) => {
                Err(anyhow!(server.failure("clean up this Node", &error)))
            }
            _ => Ok(()),
        }
    })
}

async fn withdraw(server: &Server, name: &str) -> kube::Result<()> {
    let mut annotations = annotation_patch(&BTreeMap::new());
    annotations["metadata"]["annotations"][claims::ANNOTATION] = Value::Null;
    let node = patch(server, name, annotations).await?;
    // By now another CNI plugin may own the condition.
    if node.facts().node().is_some_and(|node| node.is_up) {
        patch(
            server,
            name,
            json!({ "status": { "conditions": [{ "type": CONDITION, "$patch": "delete" }] } }),
        )
        .await?;
    }
    Ok(())
}

/// A patch that sets these annotations and removes our other ones.
fn annotation_patch(desired: &BTreeMap<&str, String>) -> Value {
    json!({ "metadata": { "annotations": BTreeMap::from(ANNOTATIONS.map(|name| (name, desired.get(name)))) } })
}

/// Patches the status subresource, which accepts annotations too, so the agent needs no permission to change a Node's
/// spec.
async fn patch(server: &Server, name: &str, patch: Value) -> kube::Result<NodeObject> {
    NodeObject::api(server, "v1").patch_status(name, &PatchParams::default(), &Patch::Strategic(patch)).await
}

/// The current time in the API's format.
pub(super) fn now() -> String {
    humantime::format_rfc3339_seconds(SystemTime::now()).to_string()
}

//! Posts warning events: on each `NetworkPolicy` that is invalid or not enforced, on each Service that is not served as it
//! asks, on each Pod outside the pod network, and on this Node while pods are stranded or have too many rules.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant, UNIX_EPOCH},
};

use k8s_openapi::api::core::v1::Event;
use kube::{
    Api,
    api::{ApiResource, DynamicObject, PostParams},
};
use overlay_model::problem::Problem;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{
    Kubernetes,
    announce::now,
    client::{Backoff, Server, has_status},
    service::Fault,
    view::View,
};

/// The API server keeps an event for an hour by default, so a new one is posted every hour.
const PERIOD: u64 = 60 * 60;
/// Maximum interval between checks for a new period.
const CHECK_INTERVAL: Duration = Duration::from_mins(1);
/// Number of nodes that post the events of policies and Services, in case some are down. They use the same event names, so only one succeeds.
const WRITERS: usize = 3;

/// One event.
pub(super) struct Warning {
    /// Unique within the namespace.
    id: String,
    namespace: String,
    object: Value,
    pub(super) reason: &'static str,
    pub(super) message: String,
}

pub(super) async fn run(engine: Kubernetes, server: Server) {
    let (mut changes, mut written) = (engine.changes(), BTreeSet::new());
    loop {
        let _unchanged = timeout(CHECK_INTERVAL, changes.settled()).await;
        let period = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() / PERIOD;
        written.retain(|(written_in, _)| *written_in == period);
        let (warnings, mut backoff) = (warnings(&engine.view()), Backoff::new());
        for warning in warnings {
            if written.contains(&(period, warning.id.clone())) {
                continue;
            }
            match post(&server, &warning, period).await {
                Err(error) if !has_status(&error, 409) => {
                    tracing::warn!(
                        "{}",
                        server.failure(&format!("post the event {}", warning.reason), &error)
                    );
                    backoff.wait().await;
                }
                _ => _ = written.insert((period, warning.id)),
            }
        }
    }
}

/// The events that this node should post.
pub(super) fn warnings(view: &View) -> Vec<Warning> {
    let mut writers = view.objects.nodes().filter(|(_, node)| node.is_up).take(WRITERS);
    let is_writer = writers.any(|(name, _)| name == view.name);
    let enforces = view.stage().enforces();
    let policies = view.objects.policies().filter_map(|(key, facts)| {
        let (id, reason, message) = if enforces {
            (format!("{}.invalid", facts.uid), "InvalidPolicy", facts.fault.clone()?)
        } else {
            let message = "overlay does not enforce NetworkPolicies, so all pods reach each other; see `overlay status`";
            (facts.uid.clone(), "NotEnforced", message.to_owned())
        };
        let object = json!({
            "apiVersion": "networking.k8s.io/v1",
            "kind": "NetworkPolicy",
            "namespace": key.namespace,
            "name": key.name,
            "uid": facts.uid,
        });
        Some(Warning { id, namespace: key.namespace.clone(), object, reason, message })
    });
    let services = view.objects.services().filter_map(|(key, facts)| {
        let Fault { uid, message } = facts.fault.as_deref()?.clone();
        let object = json!({ "apiVersion": "v1", "kind": "Service", "namespace": key.namespace, "name": key.name, "uid": uid });
        Some(Warning { id: uid, namespace: key.namespace.clone(), object, reason: "InvalidService", message })
    });
    let on_node = |id, reason, problem: Problem| Warning {
        id,
        namespace: "default".to_owned(),
        // The kubelet also uses the name as the UID, so `kubectl describe node` looks for that.
        object: json!({ "apiVersion": "v1", "kind": "Node", "name": view.name, "uid": view.name }),
        reason,
        message: format!("{}; {}", problem.message, problem.fix),
    };
    let stranded = view.stranded_pods().map(|problem| on_node(view.name.clone(), "PodCIDRChanged", problem));
    let overflow =
        view.overflow.clone().map(|problem| on_node(format!("{}.rules", view.name), "TooManyRules", problem));
    let foreign = view.foreign_pods(Instant::now()).map(|(key, pod)| {
        let object = json!({ "apiVersion": "v1", "kind": "Pod", "namespace": key.namespace, "name": key.name, "uid": pod.uid });
        let finding = pod.finding(key);
        let message = format!("{}; {}", finding.message, finding.fix);
        Warning { id: pod.uid.clone(), namespace: key.namespace.clone(), object, reason: "ForeignPod", message }
    });
    let mut all: Vec<_> = stranded.into_iter().chain(overflow).chain(foreign).collect();
    if is_writer {
        all.extend(policies.chain(services));
    }
    all
}

async fn post(server: &Server, warning: &Warning, period: u64) -> kube::Result<()> {
    let resource = ApiResource::erase::<Event>(&());
    let event = DynamicObject::new(&format!("overlay.{}.{period}", warning.id), &resource).data(json!({
        "involvedObject": warning.object,
        "type": "Warning",
        "reason": warning.reason,
        "message": warning.message,
        "source": { "component": "overlay" },
        "count": 1,
        "firstTimestamp": now(),
        "lastTimestamp": now(),
    }));
    let events = Api::namespaced_with(server.client.clone(), &warning.namespace, &resource);
    events.create(&PostParams::default(), &event).await.map(drop)
}

//! What kube-proxy does on a node besides forwarding, for as long as it is absent: it serves the node's health check
//! for load balancers, and raises a conntrack timeout.

use std::time::Duration;

use axum::{Json, Router, http::StatusCode, routing::get};
use overlay_api::monitor;
use overlay_host::{firewall, host_ports, netlink::sysctl};
use overlay_model::{
    config::HEALTHZ_PORT,
    problem::{Problem, ProblemCode},
};
use serde_json::{Value, json};
use tokio::{
    task::{JoinHandle, spawn_blocking},
    time::sleep,
};

use super::{Kubernetes, announce::now, health_checks::listen, view::View};

/// How often to look for kube-proxy. It tries to bind its health check port every 5 s, so it gets the port soon after
/// it starts.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// kube-proxy's default metrics port, which also reveals one that uses iptables-legacy.
const METRICS_PORT: u16 = 10249;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KubeProxy {
    Absent,
    Running,
    /// Its rules still translate, and nothing updates them.
    Stopped,
}

impl KubeProxy {
    /// The note on a kube-proxy that has left its rules behind.
    pub(super) fn note(self) -> Option<Problem> {
        let code = ProblemCode::KubeProxyStopped;
        (self == Self::Stopped).then(|| Problem::new(code, code.cause()))
    }
}

fn find() -> KubeProxy {
    if host_ports::has_listener(METRICS_PORT) {
        KubeProxy::Running
    } else if !firewall::has_kube_proxy_rules() {
        KubeProxy::Absent
    } else if host_ports::has_listener(HEALTHZ_PORT) {
        KubeProxy::Running
    } else {
        KubeProxy::Stopped
    }
}

pub(super) async fn run(engine: Kubernetes, port: Option<u16>) {
    let (mut server, mut is_tuned) = (None::<JoinHandle<()>>, false);
    loop {
        // Closing a netfilter socket waits for any transaction in progress, and kube-proxy's can take seconds.
        let found = spawn_blocking(find).await.unwrap_or(KubeProxy::Absent);
        engine.view().kube_proxy = Some(found);
        if matches!(found, KubeProxy::Running | KubeProxy::Stopped) {
            if let Some(server) = server.take() {
                tracing::info!(port, "kube-proxy runs on this node; releasing its health check port");
                server.abort();
            }
        } else {
            if let (None, Some(port)) = (&server, port) {
                server = serve(&engine, port).await;
            }
            // The setting exists only once the firewall has loaded conntrack.
            if !is_tuned && engine.view().own.is_up {
                is_tuned = true;
                if let Err(error) = sysctl::raise_close_wait_timeout() {
                    tracing::warn!(%error, "half-closed connections through this host expire after a minute");
                }
            }
        }
        sleep(CHECK_INTERVAL).await;
    }
}

async fn serve(engine: &Kubernetes, port: u16) -> Option<JoinHandle<()>> {
    let listener =
        listen(port).await.inspect_err(|error| tracing::debug!(port, %error, "cannot serve /healthz"));
    let route = |check| {
        let engine = engine.clone();
        get(async move || respond(&engine.view(), check))
    };
    let router =
        Router::new().route("/healthz", route(Check::Health)).route("/livez", route(Check::Liveness));
    Some(tokio::spawn(monitor::serve(listener.ok()?, router)))
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    /// Whether the node forwards.
    Liveness,
    /// Also fails while the Node is being deleted.
    Health,
}

/// kube-proxy's response.
pub(super) fn respond(view: &View, check: Check) -> (StatusCode, Json<Value>) {
    let is_eligible = view.objects.node(&view.name).is_some_and(|node| !node.is_leaving);
    let mut body = json!({ "lastUpdated": now(), "currentTime": now(), "healthy": view.own.is_up });
    if check == Check::Health {
        body["nodeEligible"] = is_eligible.into();
    }
    let is_ok = view.own.is_up && (is_eligible || check == Check::Liveness);
    (if is_ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, Json(body))
}

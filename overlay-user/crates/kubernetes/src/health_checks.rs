//! `healthCheckNodePort`: reports to a load balancer whether this node has backends of a service with
//! `externalTrafficPolicy: Local`. The responses match kube-proxy's.

use std::{
    collections::{BTreeMap, BTreeSet},
    io, mem,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    time::{Duration, Instant},
};

use axum::{Json, Router, http::StatusCode};
use overlay_api::monitor;
use overlay_host::host_ports;
use serde_json::{Value, json};
use tokio::{net::TcpListener, task::JoinHandle, time::sleep};

use super::{Kubernetes, objects::Key, proxy::KubeProxy, view::View};

/// Interval for reconciling the listeners.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(1);
/// How often to look whether the first search for kube-proxy has ended.
const START_INTERVAL: Duration = Duration::from_millis(20);
/// How long kube-proxy may take to open a port. After a failure it tries again only with its next sync, which
/// may be an hour away, so we serve the ports that it leaves closed.
const PROXY_TIME: Duration = Duration::from_secs(10);

/// A port, and its Service.
type Check = (u16, Key);

pub(super) async fn run(engine: Kubernetes) {
    let mut servers = BTreeMap::<Check, JoinHandle<()>>::new();
    let (mut closed_since, mut last_proxy) = (BTreeMap::<Check, Instant>::new(), KubeProxy::Absent);
    loop {
        let (mut desired, proxy) = {
            let view = engine.view();
            (ports(&view), view.kube_proxy)
        };
        let Some(proxy) = proxy else {
            sleep(START_INTERVAL).await;
            continue;
        };
        // A kube-proxy that starts needs the ports.
        if mem::replace(&mut last_proxy, proxy) != proxy && proxy == KubeProxy::Running {
            desired.clear();
        }
        for (_, server) in servers.extract_if(.., |check, _| !desired.contains(check)) {
            server.abort();
        }
        desired.retain(|check| !servers.contains_key(check));
        if proxy == KubeProxy::Absent {
            closed_since.clear();
        } else {
            desired.retain(|(port, _)| !host_ports::has_listener(*port));
            closed_since.retain(|check, _| desired.contains(check));
            desired.retain(|check| {
                closed_since.entry(check.clone()).or_insert_with(Instant::now).elapsed() >= PROXY_TIME
            });
        }
        for check in desired {
            servers.extend(serve(&engine, &check).await.map(|server| (check, server)));
        }
        sleep(RECONCILE_INTERVAL).await;
    }
}

async fn serve(engine: &Kubernetes, (port, service): &Check) -> Option<JoinHandle<()>> {
    let listener = listen(*port).await;
    let listener =
        listener.inspect_err(|error| tracing::debug!(port, %service, %error, "cannot serve health checks"));
    let (engine, service) = (engine.clone(), service.clone());
    let router = Router::new().fallback(async move || respond(&engine.view(), &service));
    Some(tokio::spawn(monitor::serve(listener.ok()?, router)))
}

fn ports(view: &View) -> BTreeSet<Check> {
    view.objects.services().filter_map(|(key, facts)| Some((facts.health_check_port?, key.clone()))).collect()
}

/// Listens on both IP families, or only on IPv4 if the host has no IPv6.
pub(super) async fn listen(port: u16) -> io::Result<TcpListener> {
    let addresses: [SocketAddr; 2] =
        [(Ipv6Addr::UNSPECIFIED, port).into(), (Ipv4Addr::UNSPECIFIED, port).into()];
    TcpListener::bind(&addresses[..]).await
}

pub(super) fn respond(view: &View, service: &Key) -> (StatusCode, Json<Value>) {
    let backends = view.objects.slices_of(service).into_iter().flat_map(|slice| &slice.backends);
    let local: BTreeSet<_> = backends
        .filter(|backend| backend.is_ready && backend.node == view.name)
        .map(|backend| backend.ip)
        .collect();
    // A pod with two addresses counts once.
    let v4 = local.iter().filter(|ip| ip.is_ipv4()).count();
    let count = v4.max(local.len() - v4);
    let body = json!({
        "service": { "namespace": service.namespace, "name": service.name },
        "localEndpoints": count,
        "serviceProxyHealthy": view.own.is_up,
    });
    (if count > 0 && view.own.is_up { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, Json(body))
}

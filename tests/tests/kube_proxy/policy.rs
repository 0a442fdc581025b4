//! NetworkPolicies, with real traffic.

mod lifecycle;
mod new_pods;
mod random;
mod scale;
mod traffic;

use std::{net::SocketAddr, time::Duration};

use anyhow::{Result, ensure};
use overlay_lab::{
    Netns,
    kubernetes::{
        Addresses, Backend, Cluster, Outcome, PodNetwork, Protocol,
        client::{self, Connection, SMALL},
        pods,
    },
    scaled, until,
};
use serde_json::{Value, json};

const ENFORCE: &str = "enforce_policies = true";
const NAMESPACE: &str = "shop";
const CONVERGE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a request waits before it counts as denied.
const SILENCE: Duration = Duration::from_millis(100);
const ALLOWED: bool = true;
const DENIED: bool = false;

/// A client, a server, its port, and whether it replies.
type Probe<'c> = (&'c Netns, Addresses, u16, bool);

/// A cluster whose agents enforce policies, with the namespace `shop`.
fn start(name: &str, nodes: u8) -> Result<Cluster> {
    let mut cluster = Cluster::new(name, nodes, PodNetwork::Overlay)?;
    cluster.configure(ENFORCE)?;
    cluster.api.apply(pods::namespace(NAMESPACE, json!({})));
    cluster.start_agents()?;
    Ok(cluster)
}

/// A Pod in `shop` whose label `app` is its name.
fn app(node: usize, name: &str) -> Value {
    pods::pod(node, NAMESPACE, name, json!({ "app": name }))
}

fn selector(app: &str) -> Value {
    json!({ "matchLabels": { "app": app } })
}

/// A policy that admits only the pods of `from` to those of `to`.
fn admitting(from: &str, to: &str) -> Value {
    let ingress = json!([{ "from": [{ "podSelector": selector(from) }] }]);
    pods::policy(NAMESPACE, to, json!({ "podSelector": selector(to), "ingress": ingress }))
}

fn relabel(cluster: &Cluster, pod: &str, app: &str) {
    cluster.api.patch("Pod", pod, &json!({ "metadata": { "labels": { "app": app } } })).expect("the Pod");
}

/// Listens on some ports in every pod.
fn serve(cluster: &Cluster, ports: &[u16]) -> Result<Vec<Backend>> {
    let all = cluster.pods.iter().flat_map(|pod| ports.iter().map(move |port| (pod, *port)));
    all.map(|(pod, port)| Backend::serve(&pod.netns, &pod.name, port)).collect()
}

/// Sends a request on each connection at once, and returns which got a reply.
fn replies(connections: &mut [Connection]) -> Result<Vec<bool>> {
    for connection in &mut *connections {
        connection.request(SMALL);
    }
    client::wait(connections.iter_mut(), scaled(SILENCE))?;
    Ok(connections
        .iter()
        .map(|connection| matches!(connection.outcome(), Outcome::Answered { .. }))
        .collect())
}

/// Tries each probe once over TCP and UDP, IPv4 and IPv6.
fn check(probes: &[Probe<'_>]) -> Result<()> {
    let (mut connections, mut expected) = (Vec::new(), Vec::new());
    for (from, server, port, is_allowed) in probes {
        for protocol in [Protocol::Tcp, Protocol::Udp] {
            for to in server.both().map(|ip| SocketAddr::new(ip, *port)) {
                connections.push(from.enter(|| Connection::open(protocol, 0, to))??);
                expected.push((from.name(), protocol, to, *is_allowed));
            }
        }
    }
    replies(&mut connections)?;
    // A refusal would show that a packet got through.
    let is_wrong = |outcome: &Outcome, is_allowed: bool| {
        if is_allowed { !matches!(outcome, Outcome::Answered { .. }) } else { *outcome != Outcome::TimedOut }
    };
    let all = connections.iter().map(Connection::outcome).zip(expected);
    let wrong: Vec<_> = all.filter(|(outcome, probe)| is_wrong(outcome, probe.3)).collect();
    ensure!(wrong.is_empty(), "{wrong:?}");
    Ok(())
}

/// Waits until the agents have applied a change, so that all probes have their result at the same time.
fn converge(what: &str, probes: &[Probe<'_>]) -> Result<()> {
    until(what, CONVERGE_TIMEOUT, || check(probes))
}

/// Waits until a node's `status` has a note or problem with this code and text.
fn reported(cluster: &Cluster, node: usize, code: &str, text: &str) -> Result<Value> {
    until(&format!("status reports {code}"), CONVERGE_TIMEOUT, || {
        let status = cluster.lab.hosts[node].status()?;
        let mut all = ["notes", "problems"].into_iter().filter_map(|list| status[list].as_array()).flatten();
        ensure!(all.any(|entry| entry["code"] == code && entry.to_string().contains(text)), "{status}");
        Ok(status)
    })
}

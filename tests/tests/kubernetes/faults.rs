//! Churn, a rolling update and an API server outage, under traffic between long-lived pods.

use std::{
    collections::BTreeSet,
    sync::mpsc::{RecvTimeoutError, channel},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{Flow, docker::CONVERGE_TIMEOUT, figure, hang_timeout, until};
use overlay_tests::kubernetes::{
    Lab, SLOW, list,
    objects::{AGENTS, pod, ports},
};
use serde_json::json;

use crate::cluster::{Cluster, Snapshot, ensure_same, snapshot};

/// Datagrams per second in each of two flows.
const RATE: u32 = 500;
/// The pause between two rounds of requests.
const PAUSE: Duration = Duration::from_millis(50);
/// The number of churn rounds, and of pods per round.
const ROUNDS: usize = 10;
const PODS: usize = 20;
const OUTAGE: Duration = Duration::from_mins(2);

/// Runs `work` under load, and fails if anything is lost. The load consists of numbered datagrams between pods on
/// different nodes, and requests to a ClusterIP and a NodePort. UDP requests have no retransmission that could hide a
/// gap.
pub(crate) fn under_load(
    cluster: &Cluster<'_>,
    name: &str,
    node_port: u16,
    work: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let addresses =
        cluster.lab.service(name, json!({ "type": "NodePort", "ports": ports(Some(node_port)) }))?;
    let mut targets: Vec<_> = cluster.insiders().zip(addresses.into_iter().cycle()).collect();
    targets.extend(cluster.hosts[1].at(node_port).map(|to| (&cluster.outside, to)));
    targets.iter().try_for_each(|(client, to)| client.reaches(*to, &cluster.web))?;
    let end = |node: usize, family: usize| (&*cluster.clients[node].netns, cluster.clients[node].ips[family]);
    let flows = [Flow::between(end(0, 0), end(1, 0), RATE)?, Flow::between(end(1, 1), end(0, 1), RATE)?];
    let (worked, outcomes) = thread::scope(|scope| {
        let (working, done) = channel::<()>();
        let requester = scope.spawn(move || {
            let mut outcomes = Vec::new();
            while done.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                for (client, to) in &targets {
                    outcomes.extend([
                        client.tcp(*to).err(),
                        client.udp(*to, hang_timeout(Duration::from_secs(3))).err(),
                    ]);
                }
            }
            outcomes
        });
        let worked = work();
        drop(working);
        (worked, requester.join().expect("the client does not panic"))
    });
    let (mut sent, mut lost) = (0, 0);
    for flow in flows {
        let report = flow.stop()?;
        (sent, lost) = (sent + report.sent, lost + report.lost());
    }
    let failed: Vec<String> = outcomes.iter().flatten().map(|error| format!("{error:#}")).collect();
    figure(name, "datagrams lost between pods", format!("{lost} of {sent}"));
    figure(name, "requests to services failed", format!("{} of {}", failed.len(), outcomes.len()));
    worked?;
    ensure!(sent > 0 && !outcomes.is_empty(), "there was no load");
    ensure!(
        lost == 0 && failed.is_empty(),
        "{lost} datagrams lost; failed: {:?}",
        BTreeSet::from_iter(failed)
    );
    Ok(())
}

/// The nodes' devices, pins and files, the agents' endpoints, and the BPF maps.
fn resources(lab: &Lab) -> Result<Snapshot> {
    let mut all = snapshot(lab)?;
    // Neighbour entries change state on their own.
    all.retain(|line| !line.contains("lladdr"));
    for node in &lab.nodes {
        for table in ["endpoint list", "dump fdb", "dump neigh", "dump ports"] {
            let rows = node.overlay(table)?;
            ensure!(!list(&rows).is_empty(), "overlay {table} shows nothing: {rows}");
            all.extend(list(&rows).iter().map(|row| format!("{}: {row}", node.name)));
        }
    }
    Ok(all)
}

pub(crate) fn churn(cluster: &Cluster<'_>) -> Result<()> {
    let lab = cluster.lab;
    let before = resources(lab)?;
    for round in 1..=ROUNDS {
        for node in lab.nodes.iter().cycle().take(PODS) {
            lab.create("pods", &pod("churn", node, json!({})))?;
        }
        let pods = lab.ready("churn", PODS)?;
        ensure!(pods.iter().flat_map(|pod| pod.ips).collect::<BTreeSet<_>>().len() == 2 * PODS, "{pods:?}");
        for pod in &pods {
            cluster.web[round % 2].at(80).into_iter().try_for_each(|to| pod.tcp(to).map(drop))?;
        }
        ensure!(round > 1 || resources(lab)?.len() >= before.len() + PODS, "a leak would not be seen");
        lab.remove("churn")?;
        println!("churn: {} of {} pods created and deleted", round * PODS, ROUNDS * PODS);
    }
    until("nothing has leaked", CONVERGE_TIMEOUT, || ensure_same(&before, &resources(lab)?))
}

pub(crate) fn update(cluster: &Cluster<'_>) -> Result<()> {
    let lab = cluster.lab;
    let agents = || -> Result<BTreeSet<String>> {
        Ok(lab.items(AGENTS)?.iter().map(|pod| pod["metadata"]["uid"].to_string()).collect())
    };
    let old = agents()?;
    under_load(cluster, "update", 30083, || {
        for node in &lab.nodes {
            node.sh(concat!(
                "ctr -n k8s.io images tag localhost/overlay:",
                env!("CARGO_PKG_VERSION"),
                " localhost/overlay:next"
            ))?;
        }
        lab.sh("kubectl -n kube-system set image daemonset/overlay '*=localhost/overlay:next'")?;
        lab.rolled_out()
    })?;
    ensure!(agents()?.is_disjoint(&old), "an old agent still runs");
    Ok(())
}

/// The API server is down for two minutes. Meanwhile one agent is killed, and its kubelet restarts it.
pub(crate) fn api_server_away(cluster: &Cluster<'_>) -> Result<()> {
    let lab = cluster.lab;
    let (node, agent) = lab.process(&lab.agent(&lab.nodes[1])?)?;
    under_load(cluster, "api-server-away", 30084, || {
        lab.nodes[0].stop("kube-apiserver")?;
        let start = Instant::now();
        println!("the API server is down for {} s", OUTAGE.as_secs());
        let noticed = node.kill(&agent).and_then(|()| wait_source_ok(lab, false));
        thread::sleep(OUTAGE.saturating_sub(start.elapsed()));
        lab.start_api_server()?;
        noticed?;
        wait_source_ok(lab, true)?;
        // The agents apply changes again. The controllers back off for up to a minute.
        let to = until("a service is created", CONVERGE_TIMEOUT, || lab.service("after", json!({})))?[0];
        until("the new service responds", SLOW, || {
            cluster.clients.iter().try_for_each(|pod| pod.tcp(to).map(drop))
        })
    })?;
    lab.rolled_out().context("after the API server is back")
}

/// Waits until `source.ok` has the expected value on every agent.
fn wait_source_ok(lab: &Lab, expected: bool) -> Result<()> {
    until(&format!("source.ok is {expected}"), SLOW, || {
        for node in &lab.nodes {
            let source = &node.overlay("status")?["source"];
            ensure!(source["ok"] == expected, "{}: {source}", node.name);
        }
        Ok(())
    })
}

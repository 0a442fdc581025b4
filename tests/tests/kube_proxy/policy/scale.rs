//! The cost of many pods and policies.

use std::{fs, net::Ipv4Addr, time::Instant};

use anyhow::Context as _;
use overlay_lab::{figure, full, hang_timeout};

use super::*;

const NAME: &str = "policy::scale";
const PORT: u16 = 8080;
const PODS_PER_POLICY: u32 = 25;
const POLICIES_PER_NAMESPACE: u32 = 10;
/// The pods on the measured node that a policy selects.
const LOCAL_PODS: u32 = 10;
const SYNC_TIMEOUT: Duration = Duration::from_mins(3);

fn member(node: usize, group: u32, name: &str) -> Value {
    let labels = json!({ "app": format!("app{group}"), "pod-template-hash": format!("{group:010x}"), "tier": "backend" });
    pods::pod(node, &format!("ns{}", group / POLICIES_PER_NAMESPACE), name, labels)
}

/// Adds groups of pods on a node without an agent. Each admits the next group, and the monitoring pods of any namespace.
fn populate(cluster: &Cluster, groups: u32) {
    for group in 0..groups {
        let namespace = format!("ns{}", group / POLICIES_PER_NAMESPACE);
        cluster.api.apply(pods::namespace(&namespace, json!({})));
        let from = json!([
            { "podSelector": selector(&format!("app{}", group + 1)) },
            { "namespaceSelector": {}, "podSelector": selector("monitor") },
        ]);
        let spec = json!({ "podSelector": selector(&format!("app{group}")), "ingress": [{ "from": from }] });
        cluster.api.apply(pods::policy(&namespace, &format!("app{group}"), spec));
        for number in group * PODS_PER_POLICY..(group + 1) * PODS_PER_POLICY {
            let mut object = member(9, group, &format!("app{group}-{number}"));
            object["status"] = json!({ "phase": "Running", "podIP": Ipv4Addr::from(0x0a80_0000 + number) });
            cluster.api.apply(object);
        }
    }
}

/// The time from a label change until `client` gets a reply from `web`. Then it undoes the change.
fn time_to_open(cluster: &Cluster, pod: &str, [open, closed]: [&str; 2]) -> Result<Duration> {
    let (client, web) = (&cluster.pod("client").netns, cluster.pod("web").ips);
    converge("the client stays out", &[(client, web, PORT, DENIED)])?;
    let mut connection = client.enter(|| Connection::open(Protocol::Udp, 0, (web.v4, PORT).into()))??;
    connection.request(SMALL);
    let start = Instant::now();
    relabel(cluster, pod, open);
    while connection.is_pending() {
        ensure!(start.elapsed() < hang_timeout(CONVERGE_TIMEOUT), "the label of {pod} has no effect");
        connection.resend();
        client::wait([&mut connection], Duration::from_millis(1))?;
    }
    let elapsed = start.elapsed();
    ensure!(matches!(connection.outcome(), Outcome::Answered { .. }), "{:?}", connection.outcome());
    relabel(cluster, pod, closed);
    Ok(elapsed)
}

#[test]
fn label_change_takes_effect_among_many_pods() -> Result<()> {
    let groups = if full() { 2000 } else { 200 };
    let mut cluster = start("npscale", 2)?;
    cluster.run_pod(member(0, 0, "web"))?;
    cluster.run_pod(member(1, 5, "client"))?;
    let _backends = serve(&cluster, &[PORT])?;
    for number in 1..LOCAL_PODS {
        cluster.run_pod(member(0, number * 11, &format!("local{number}")))?;
    }
    cluster.lab.hosts.iter_mut().try_for_each(overlay_lab::Host::stop_agent)?;
    populate(&cluster, groups);
    // The client's node keeps forwarding without its agent.
    let start = Instant::now();
    cluster.lab.hosts[0].start_agent()?;
    let probe = (&cluster.pod("client").netns, cluster.pod("web").ips, PORT, DENIED);
    until("the policies are enforced", SYNC_TIMEOUT, || check(&[probe]))?;
    let size = format!("{} pods, {groups} policies", groups * PODS_PER_POLICY);
    figure(NAME, &format!("{size}: start of the agent"), format!("{:.1?}", start.elapsed()));
    for (which, pod, labels) in [("remote", "client", ["app1", "app5"]), ("local", "web", ["app4", "app0"])] {
        let mut times = (0..3).map(|_| time_to_open(&cluster, pod, labels)).collect::<Result<Vec<_>>>()?;
        times.sort();
        figure(NAME, &format!("{size}: label change of a {which} pod"), format!("{times:.1?}"));
    }
    let pid = cluster.lab.hosts[0].agent_pid().context("the agent has stopped")?;
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("no VmHWM")?;
    figure(NAME, &format!("{size}: peak memory of the agent"), peak.trim());
    Ok(())
}

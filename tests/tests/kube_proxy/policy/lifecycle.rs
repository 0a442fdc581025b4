//! Turning enforcement on, starting pods, and failures of the agent and of the API server.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket},
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use anyhow::Context as _;
use ipnet::IpNet;
use overlay_common::policy::MAX_LIST_RULES;
use overlay_lab::Receive as _;

use super::*;

const PORT: u16 = 8080;

/// Runs `web` on the first node, and `client` and `other` on the last.
fn run_pods(cluster: &mut Cluster) -> Result<Vec<Backend>> {
    let last = cluster.lab.hosts.len() - 1;
    for object in [app(0, "web"), app(last, "client"), app(last, "other")] {
        cluster.run_pod(object)?;
    }
    serve(cluster, &[PORT])
}

/// `client` reaches `web`, and `other` only if that is open.
fn probes(cluster: &Cluster, is_open: bool) -> [Probe<'_>; 2] {
    let web = cluster.pod("web").ips;
    [(&cluster.pod("client").netns, web, PORT, ALLOWED), (&cluster.pod("other").netns, web, PORT, is_open)]
}

fn restart(cluster: &mut Cluster, node: usize) -> Result<()> {
    cluster.lab.hosts[node].stop_agent()?;
    cluster.lab.hosts[node].start_agent()
}

#[test]
fn enforcement_needs_the_setting_and_the_permissions() -> Result<()> {
    let mut cluster = Cluster::start("npadopt", 2)?;
    cluster.api.apply(pods::namespace(NAMESPACE, json!({})));
    cluster.api.apply(admitting("client", "web"));
    let _backends = run_pods(&mut cluster)?;
    reported(&cluster, 0, "network_policy", "enforce_policies = true")?;
    converge("nothing is enforced by default", &probes(&cluster, true))?;
    assert_eq!(cluster.api.requests("Pod") + cluster.api.requests("Namespace"), 0);

    cluster.configure(ENFORCE)?;
    cluster.api.fail("Pod", Some(403));
    restart(&mut cluster, 0)?;
    reported(&cluster, 0, "network_policy", "may not list pods")?;
    cluster.run_pod(app(0, "late"))?;
    converge("nothing is enforced without permission", &probes(&cluster, true))?;

    cluster.api.fail("Pod", None);
    converge("the policy is enforced", &probes(&cluster, false))?;
    reported(&cluster, 0, "network_policy", "for their pods: h2")?;

    let mut audited = admitting("client", "web");
    audited["metadata"]["annotations"] = json!({ "overlay/policy": "audit" });
    cluster.api.apply(audited);
    converge("an audited policy denies nothing", &probes(&cluster, true))
}

#[test]
fn a_configuration_without_the_setting_keeps_enforcement() -> Result<()> {
    let mut cluster = start("npkept", 1)?;
    cluster.api.apply(admitting("client", "web"));
    let _backends = run_pods(&mut cluster)?;
    converge("the policy is enforced", &probes(&cluster, false))?;
    let path = cluster.lab.hosts[0].config();
    let config = std::fs::read_to_string(&path)?;
    for (name, setting, is_open) in [("unset", "", false), ("off", "enforce_policies = false", true)] {
        std::fs::write(&path, config.replace(ENFORCE, setting))?;
        restart(&mut cluster, 0)?;
        // A pod starts only once the agent has applied the cluster.
        cluster.run_pod(app(0, name))?;
        converge(name, &probes(&cluster, is_open))?;
    }
    Ok(())
}

#[test]
fn a_lost_record_of_pods_is_reported_and_opens_nothing() -> Result<()> {
    let mut cluster = start("nplost", 1)?;
    cluster.api.apply(admitting("client", "web"));
    let _backends = run_pods(&mut cluster)?;
    restart(&mut cluster, 0)?;
    converge("the policy is enforced", &probes(&cluster, false))?;
    let host = &mut cluster.lab.hosts[0];
    assert!(!host.status()?["problems"].to_string().contains("state_lost"));
    host.stop_agent()?;
    host.remove_state_file("pods.json")?;
    host.start_agent()?;
    reported(&cluster, 0, "state_lost", "pods.json")?;
    converge("the policy is still enforced", &probes(&cluster, false))
}

#[test]
fn failures_open_nothing() -> Result<()> {
    let mut cluster = start("npfaults", 1)?;
    let _backends = run_pods(&mut cluster)?;
    assert_eq!(cluster.api.requests("Pod"), 0, "there is no policy yet");
    let mut policy = admitting("client", "web");
    cluster.api.apply(policy.clone());
    converge("the policy is enforced", &probes(&cluster, false))?;

    policy["spec"]["ingress"] = json!([{ "form": [] }]);
    cluster.api.apply(policy.clone());
    reported(&cluster, 0, "network_policy_invalid", "shop/web (unknown field `form`")?;
    converge("the last valid rules stay", &probes(&cluster, false))?;
    cluster.api.apply(admitting("client", "web"));

    cluster.api.fail("Pod", Some(403));
    reported(&cluster, 0, "source_failed", "pods")?;
    let late = app(0, "late");
    cluster.api.apply(late.clone());
    let refusal = cluster.attach(&late, cluster.sandbox(&late)?).err().context("the pod has started")?;
    assert!(format!("{refusal:#}").contains("NetworkPolicies cannot be read"), "{refusal:#}");

    restart(&mut cluster, 0)?;
    reported(&cluster, 0, "source_failed", "pods")?;
    converge("the previous agent's rules stay", &probes(&cluster, false))?;
    cluster.api.fail("Pod", None);
    until("pods start again", CONVERGE_TIMEOUT, || cluster.attach(&late, cluster.sandbox(&late)?))?;
    converge("the new agent enforces", &probes(&cluster, false))?;

    cluster.api.delete(&policy);
    converge("the last policy is gone", &probes(&cluster, true))?;
    cluster.api.fail("NetworkPolicy", Some(503));
    reported(&cluster, 0, "source_failed", "networkpolicies")?;
    cluster.add_pod(0, "unlisted").map(drop)
}

/// Sends datagrams to two ports until `stop`, from before the namespace has an interface.
fn flood(socket: &UdpSocket, to: Ipv4Addr, stop: &AtomicBool) {
    while !stop.load(Ordering::Relaxed) {
        for port in [PORT + 1, PORT] {
            // It fails until there is a route.
            let _ = socket.send_to(&[0], (to, port));
        }
        thread::sleep(Duration::from_micros(200));
    }
}

#[test]
fn first_packet_of_a_pod_meets_its_policy() -> Result<()> {
    let mut cluster = start("npfirst", 1)?;
    let sink = cluster.run_pod(app(0, "sink"))?.v4;
    let bind = |netns: &Netns, port: u16| {
        anyhow::Ok(netns.enter(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)))??)
    };
    let [allowed, denied] =
        [bind(&cluster.pod("sink").netns, PORT)?, bind(&cluster.pod("sink").netns, PORT + 1)?];
    allowed.set_read_timeout(Some(scaled(CONVERGE_TIMEOUT)))?;
    denied.set_nonblocking(true)?;
    let egress = json!([{ "ports": [{ "protocol": "UDP", "port": PORT }] }]);
    cluster.api.apply(pods::policy(
        NAMESPACE,
        "new",
        json!({ "podSelector": selector("new"), "egress": egress }),
    ));
    until("the agent has the policy", CONVERGE_TIMEOUT, || {
        ensure!(cluster.api.requests("Pod") > 0, "it does not watch Pods");
        Ok(())
    })?;
    let _backend =
        Backend::serve_at(&cluster.pod("sink").netns, "sink", (cluster.pod("sink").ips.v6, PORT).into())?;
    for number in 0..5 {
        let object = pods::pod(0, NAMESPACE, &format!("new{number}"), json!({ "app": "new" }));
        let (netns, stop) = (cluster.sandbox(&object)?, AtomicBool::new(false));
        let socket = bind(&netns, 0)?;
        thread::scope(|scope| {
            scope.spawn(|| flood(&socket, sink, &stop));
            // The agent learns of the Pod after the kubelet, and its status never gets an address.
            scope.spawn(|| {
                thread::sleep(Duration::from_millis(50 * number));
                cluster.api.apply(object.clone());
            });
            let first = cluster.attach(&object, netns).and_then(|pod| {
                // UDP is not retransmitted, so the rules were in place when CNI ADD returned.
                let outcome =
                    client::ask(&pod.netns, Protocol::Udp, (cluster.pod("sink").ips.v6, PORT).into())?;
                ensure!(matches!(outcome, Outcome::Answered { .. }), "{outcome:?}");
                // With a timeout, even an ignored SIGCHLD can interrupt the call.
                let receive = || rustix::net::recvfrom(&allowed, &mut [0], rustix::net::RecvFlags::empty());
                let sender = || {
                    anyhow::Ok(rustix::io::retry_on_intr(receive)?.2.map(SocketAddr::try_from).transpose()?)
                };
                while sender()?.is_none_or(|from| from.ip() != pod.ips.v4) {}
                Ok(())
            });
            stop.store(true, Ordering::Relaxed);
            first
        })?;
    }
    assert!(denied.receive_from(&mut [0]).is_err(), "a forbidden datagram has arrived");
    Ok(())
}

#[test]
fn many_blocks_fit_and_too_many_rules_isolate_only_their_pods() -> Result<()> {
    let mut cluster = start("npmany", 1)?;
    let _backends = run_pods(&mut cluster)?;
    let restrict = |peers: Vec<Value>, ports: u16| {
        let port = |number: u16| json!({ "port": PORT + number / 2, "protocol": (["TCP", "UDP"][usize::from(number % 2)]) });
        let ingress = json!([{ "from": peers, "ports": (0..ports).map(port).collect::<Vec<_>>() }]);
        cluster.api.apply(pods::policy(
            NAMESPACE,
            "web",
            json!({ "podSelector": selector("web"), "ingress": ingress }),
        ));
    };
    let others = (0..2098).map(|number| Ipv4Addr::from_bits(0xc612_0000 + number).into());
    let block = |ip: IpAddr| json!({ "ipBlock": { "cidr": IpNet::from(ip).to_string() } });
    restrict(others.chain(cluster.pod("client").ips.both()).map(block).collect(), 2);
    converge("2100 blocks apply", &probes(&cluster, false))?;

    // The default is a rule too.
    let (limit, client) = (MAX_LIST_RULES as u16, cluster.pod("client"));
    restrict(Vec::new(), limit - 1);
    converge("a full list applies", &probes(&cluster, true))?;
    restrict(Vec::new(), limit);
    cluster.api.apply(admitting("client", "other"));
    let (web, other) = (cluster.pod("web"), cluster.pod("other").ips);
    let probes = [
        (&client.netns, web.ips, PORT, DENIED),
        (&client.netns, other, PORT, ALLOWED),
        (&web.netns, other, PORT, DENIED),
    ];
    converge("only web is isolated", &probes)?;
    reported(&cluster, 0, "too_many_rules", "shop/web")?;
    until("an Event", CONVERGE_TIMEOUT, || {
        cluster
            .api
            .list("Event")
            .into_iter()
            .find(|event| event["reason"] == "TooManyRules")
            .map(drop)
            .context("none")
    })
}

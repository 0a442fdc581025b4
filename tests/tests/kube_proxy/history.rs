//! Clusters that have a history: earlier pods, other network plugins, changed addresses and hosts that are off.

use std::{fs, thread, time::Duration};

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{
    Host, Netns,
    kubernetes::{
        Addresses, Backend, Cluster, Endpoint, Outcome, PodNetwork, Protocol, ProxyMode, Service, addresses,
        client::{self, Connection},
        kube_proxy, pods,
    },
    output_within, until, wait_for,
};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(30);
const PORT: u16 = 8080;

/// Waits until the node's problems have exactly these codes, and returns them as text.
fn problems(host: &Host, codes: &[&str]) -> Result<String> {
    until(&format!("{} has the problems {codes:?}", host.name), TIMEOUT, || {
        let problems = host.status()?["problems"].take();
        let found = problems.as_array().into_iter().flatten().map(|problem| &problem["code"]);
        ensure!(found.eq(codes), "{problems}");
        Ok(problems.to_string())
    })
}

fn reaches(from: &Netns, to: Addresses) -> Result<()> {
    until(&format!("{} reaches {}", from.name(), to.v4), TIMEOUT, || {
        let outcome = client::ask(from, Protocol::Tcp, (to.v4, PORT).into())?;
        ensure!(matches!(outcome, Outcome::Answered { .. }), "{outcome:?}");
        Ok(())
    })
}

fn patch_node(cluster: &Cluster, name: &str, patch: &Value) {
    cluster.api.patch("Node", name, patch).expect("the Node");
}

fn announced_vtep(cluster: &Cluster, node: &str) -> Value {
    cluster.api.get("Node", node).expect("the Node")["metadata"]["annotations"]["overlay/vtep"].clone()
}

/// The output of `overlay explain`, which fails if it finds a cause.
fn explain(host: &Host, arguments: &str) -> Result<String> {
    let output = output_within(host.overlay().arg("explain").args(arguments.split(' ')), 4 * TIMEOUT)?;
    Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
}

#[test]
fn a_pod_of_another_plugin_and_a_routed_client_are_explained() -> Result<()> {
    let mut cluster = Cluster::start("kpforeign", 1)?;
    let web = cluster.run_pod(pods::pod(0, "shop", "web", json!({})))?;
    let host = &cluster.lab.hosts[0];
    problems(host, &[])?;
    let mut early = pods::pod(0, "shop", "early", json!({}));
    (early["metadata"]["uid"], early["status"]) =
        ("1".into(), json!({ "phase": "Running", "podIP": "10.85.0.5" }));
    cluster.api.apply(early.clone());
    let command = "kubectl -n shop get pod early -o json | kubectl replace --force -f -";
    ensure!(problems(host, &["foreign_pod"])?.contains(command));
    for ends in ["shop.early default.web", "default.web 10.85.0.5 80"] {
        let report = explain(host, ends)?;
        ensure!(report.contains(command), "{report}");
    }
    wait_for("an Event of the Pod", TIMEOUT, || {
        let is_it =
            |event: &Value| event["involvedObject"]["name"] == "early" && event.to_string().contains(command);
        cluster.api.list("Event").iter().any(is_it)
    });
    cluster.api.delete(&early);
    problems(host, &[])?;

    cluster.outside.ip(&format!("route add {} via {}", web.v4, addresses::node(0).v4))?;
    let report = thread::scope(|scope| {
        let report = scope.spawn(|| explain(host, &format!("{} h1 {PORT} --wait 1m", addresses::OUTSIDE.v4)));
        while !report.is_finished() {
            let _syn =
                cluster.outside.enter(|| Connection::open(Protocol::Tcp, 0, (web.v4, PORT).into()))??;
            thread::sleep(Duration::from_millis(200));
        }
        report.join().expect("no panic")
    })?;
    ensure!(report.contains("firewall.routed_clients"), "{report}");
    Ok(())
}

#[test]
fn a_node_follows_its_address_and_a_host_that_is_off_is_down() -> Result<()> {
    let mut cluster = Cluster::new("kpaddress", 2, PodNetwork::Overlay)?;
    for host in &cluster.lab.hosts {
        fs::write(host.config(), fs::read_to_string(host.config())?.replace("underlay = \"eth0\"\n", ""))?;
    }
    // The first Node has an address on a second subnet, and the second has none, as before a cloud controller has run.
    let assign = |cluster: &Cluster, node: &str, ip: &str| {
        patch_node(
            cluster,
            node,
            &json!({ "status": { "addresses": [{ "type": "InternalIP", "address": ip }] } }),
        );
    };
    (0..2).try_for_each(|node| {
        cluster.node(node).ip(&format!("address add 10.89.0.{}/24 dev eth0", node + 1)).map(drop)
    })?;
    assign(&cluster, "h1", "10.89.0.1");
    patch_node(&cluster, "h2", &json!({ "status": { "addresses": [] } }));
    cluster.start_agents()?;
    assert_eq!(["h1", "h2"].map(|node| announced_vtep(&cluster, node)), ["10.89.0.1", "10.88.0.2"]);
    cluster.add_pod(0, "client")?;
    let web = cluster.add_pod(1, "web")?;
    let _backend = Backend::serve(&cluster.pod("web").netns, "web", PORT)?;
    reaches(&cluster.pod("client").netns, web)?;
    for (node, ip) in [("h2", "10.89.0.2"), ("h1", "10.88.0.1")] {
        assign(&cluster, node, ip);
        wait_for("the VTEP follows", TIMEOUT, || announced_vtep(&cluster, node) == ip);
        reaches(&cluster.pod("client").netns, web)?;
        cluster.lab.hosts.iter().try_for_each(|host| problems(host, &[]).map(drop))?;
    }

    let host = &cluster.lab.hosts[0];
    let set_ready = |status| {
        patch_node(
            &cluster,
            "h2",
            &json!({ "status": { "conditions": [{ "type": "Ready", "status": status }] } }),
        );
    };
    let has_state = |state: &str| {
        wait_for(state, TIMEOUT, || {
            host.query(&["node", "list"]).is_ok_and(|nodes| nodes[1]["state"] == state)
        });
    };
    set_ready("True");
    cluster.node(1).ip("link set eth0 down")?;
    problems(host, &["way_blocked"]).context("control: a ready node must reply")?;
    set_ready("Unknown");
    problems(host, &[])?;
    has_state("dead");
    ensure!(host.status()?["notes"].to_string().contains("these nodes are down: h2"));
    cluster.node(1).ip("link set eth0 up")?;
    has_state("known");
    Ok(())
}

#[test]
fn a_migration_keeps_flannels_encryption_and_works_without_its_tunnel() -> Result<()> {
    let mut cluster = Cluster::new("kpbackend", 2, PodNetwork::Overlay)?;
    let set_backend = |cluster: &Cluster, name: &str| {
        let patch =
            json!({ "metadata": { "annotations": { "flannel.alpha.coreos.com/backend-type": name } } });
        for node in ["h1", "h2"] {
            patch_node(cluster, node, &patch);
        }
    };
    let check_node = |host: &Host| {
        host.cli(&format!(
            "kubernetes check-node --migrate-from-flannel --conf-dir {}",
            host.state_dir().display()
        ))
    };
    cluster.configure("migrate_from_flannel = true")?;
    set_backend(&cluster, "wireguard");
    let refusal = check_node(&cluster.lab.hosts[0]).err().context("the check passes")?;
    ensure!(format!("{refusal:#}").contains("encrypted = false"), "{refusal:#}");
    cluster.lab.hosts[0].start_agent()?;
    problems(&cluster.lab.hosts[0], &["source_failed", "flannel_encrypts"])?;
    assert_eq!(announced_vtep(&cluster, "h1"), Value::Null);

    set_backend(&cluster, "host-gw");
    check_node(&cluster.lab.hosts[0])?;
    for (from, to) in [(cluster.node(0), 1), (cluster.node(1), 0), (&cluster.outside, 0)] {
        from.ip(&format!("route add 10.244.{}.0/24 via {}", to + 1, addresses::node(to).v4))?;
    }
    wait_for("the node has moved", TIMEOUT, || announced_vtep(&cluster, "h1").is_string());
    let web = cluster.add_pod(0, "web")?;
    let _backends =
        [&cluster.pod("web").netns, cluster.node(1)].map(|netns| Backend::serve(netns, "web", PORT));
    reaches(cluster.node(1), web)?;
    let ask = |from: &Netns, to: Addresses| client::ask(from, Protocol::Tcp, (to.v4, PORT).into());
    assert_eq!(ask(&cluster.outside, web)?, Outcome::TimedOut, "only the nodes are admitted");
    let masqueraded = Outcome::Answered { backend: "web".to_owned(), source: addresses::node(0).v4.into() };
    assert_eq!(ask(&cluster.pod("web").netns, addresses::node(1))?, masqueraded);

    patch_node(
        &cluster,
        "h2",
        &json!({ "spec": { "podCIDR": "10.88.0.0/24", "podCIDRs": ["10.88.0.0/24"] } }),
    );
    cluster.lab.hosts[1].start_agent()?;
    let text = problems(&cluster.lab.hosts[1], &["source_failed", "foreign_device", "pod_cidr_overlap"])?;
    ensure!(text.contains("overlaps 10.88.0.0/24") && !text.contains("ip link"), "{text}");
    Ok(())
}

#[test]
fn kube_proxy_keeps_its_health_check_ports() -> Result<()> {
    let Some(program) = kube_proxy("history::kube_proxy_keeps_its_health_check_ports") else { return Ok(()) };
    let mut cluster = Cluster::start("kpchecks", 1)?;
    let web = Endpoint::ready(cluster.add_pod(0, "web")?, Some(0));
    let add = |cluster: &Cluster, number: u16| {
        let service =
            Service::new(&format!("web{number}"), addresses::cluster_ip(number), PORT, vec![web.clone()])
                .with_node_port(30000 + number)
                .with_load_balancer(addresses::external(0, number as u8));
        cluster.apply(
            &service.with("externalTrafficPolicy", "Local").with("healthCheckNodePort", 32000 + number),
        );
    };
    let owner = |cluster: &Cluster, number: u16| {
        cluster.node(0).run(&["ss", "-Hltnp", &format!("sport = {}", 32000 + number)]).expect("listed")
    };
    add(&cluster, 1);
    wait_for("control: the agent serves the port", TIMEOUT, || owner(&cluster, 1).contains("overlay"));
    cluster.start_kube_proxy(&program, ProxyMode::Iptables)?;
    // kube-proxy tries a port again with each sync.
    until("kube-proxy gets the port", TIMEOUT, || {
        cluster.sync()?;
        ensure!(owner(&cluster, 1).contains("kube-proxy"), "{}", owner(&cluster, 1));
        Ok(())
    })
}

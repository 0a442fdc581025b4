//! Frontends with unusual addresses, and the clients that they masquerade.

use std::{
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    thread,
};

use anyhow::Result;
use overlay_lab::{
    kubernetes::{Backend, Cluster, Endpoint, Outcome, Protocol, Service, addresses, client},
    wait_for,
};
use rustix::net::{AddressFamily, SocketType, bind, connect, socket};
use serde_json::{Value, json};

use super::{CONVERGE_TIMEOUT, NODE_PORT, PROTOCOLS, TARGET, VIPS, ask_briefly, assert_answers, sh, site};

#[test]
fn an_ingress_listens_at_its_own_external_addresses() -> Result<()> {
    let mut cluster = Cluster::start("kpingress", 3)?;
    cluster.add_pod(0, "near")?;
    cluster.add_pod(2, "far")?;
    let (mut backends, mut endpoints, mut ips) = (Vec::new(), Vec::new(), Vec::new());
    for node in 0..2 {
        for ip in addresses::node(node).both() {
            backends.push(Backend::serve_at(
                cluster.node(node),
                &node.to_string(),
                (ip, Service::PORT).into(),
            )?);
            ips.push(ip);
        }
        endpoints.push(Endpoint::ready(addresses::node(node), Some(node)));
    }
    let service = Service::new("ingress", VIPS, Service::PORT, endpoints).with("externalIPs", json!(ips));
    let inside = [&cluster.pod("near").netns, &cluster.pod("far").netns, cluster.node(0), cluster.node(2)];
    for policy in ["Cluster", "Local"] {
        cluster.apply(&service.clone().with("externalTrafficPolicy", policy));
        cluster.sync()?;
        let to_vips = inside.into_iter().flat_map(|from| VIPS.both().map(|to| (from, to)));
        let to_nodes = inside
            .into_iter()
            .chain([&cluster.outside])
            .flat_map(|from| ips.iter().map(move |to| (from, *to)));
        for (from, to) in to_vips.chain(to_nodes) {
            for protocol in PROTOCOLS.repeat(8) {
                let outcome = client::ask(from, protocol, (to, Service::PORT).into())?;
                assert!(
                    matches!(outcome, Outcome::Answered { .. }),
                    "{policy}: {protocol:?} from {} to {to}: {outcome:?}",
                    from.name()
                );
            }
        }
    }
    // A second DNAT would choose among both backends again, and replace the pod's address.
    cluster.apply(&service.with("internalTrafficPolicy", "Local"));
    cluster.sync()?;
    (0..8).for_each(|_| assert_answers(inside[0], (VIPS, Service::PORT), "0", cluster.pod("near").ips));
    Ok(())
}

/// The verdict of `explain` on a node for a client that keeps connecting.
fn explain(cluster: &Cluster, node: usize, line: &str, connect: impl Fn()) -> Result<Value> {
    let mut command = cluster.lab.hosts[node].overlay();
    command.arg("explain").args(line.split(' ')).args(["-o", "json"]);
    let running = thread::spawn(move || command.output());
    while !running.is_finished() {
        connect();
    }
    let output = running.join().expect("no panic")?;
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    Ok(serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}")))
}

#[test]
fn an_annotation_masquerades_the_clients_of_a_pod_with_other_routes() -> Result<()> {
    let (cluster, mut service, _web) = site("kpmasq", "", "")?;
    let (pod, to) = (&cluster.pod("web").netns, (addresses::node(1).v4, NODE_PORT));
    assert_answers(&cluster.outside, (addresses::node(1), NODE_PORT), "web", addresses::OUTSIDE);
    sh(pod, "ip link add vpn up arp off type veth peer name far; ip link set far up")?;
    sh(pod, "ip route add 10.88.0.0/24 dev vpn; ip route add fd88::/64 dev vpn")?;
    let line = format!("{} h2 {NODE_PORT}", addresses::OUTSIDE.v4);
    let times_out = || assert_eq!(ask_briefly(&cluster.outside, Protocol::Tcp, to), Outcome::TimedOut);
    let found = explain(&cluster, 1, &line, times_out)?;
    assert!(found["remedy"].to_string().contains("overlay/masquerade=true"), "{found}");

    service.object["metadata"]["annotations"]["overlay/masquerade"] = "yes".into();
    cluster.apply(&service);
    wait_for("an event for the invalid value", CONVERGE_TIMEOUT, || {
        cluster.api.list("Event").iter().any(|event| event["reason"] == "InvalidService")
    });
    service.object["metadata"]["annotations"]["overlay/masquerade"] = "true".into();
    // The first node has no backend for internal clients.
    cluster.apply(&service.with("internalTrafficPolicy", "Local"));
    cluster.sync()?;
    for node in 0..2 {
        assert_answers(
            &cluster.outside,
            (addresses::node(node), NODE_PORT),
            "web",
            addresses::in_pod_cidr(node, 2),
        );
    }
    Ok(())
}

#[test]
fn loopback_has_host_ports_as_with_portmap_and_no_node_ports() -> Result<()> {
    let mut cluster = Cluster::start("kploopback", 1)?;
    let port = json!({ "hostPort": 54323, "containerPort": TARGET, "protocol": "tcp", "hostIP": "::1" });
    let web = cluster.add_pod_with_ports(0, "web", &[port])?;
    let server = cluster.pod("web").netns.listen_tcp((Ipv6Addr::UNSPECIFIED, TARGET))?;
    // As in upstream's test, the client is bound to the node's address.
    let client = cluster.node(0).enter(|| socket(AddressFamily::INET6, SocketType::STREAM, None))??;
    bind(&client, &SocketAddr::from((addresses::node(0).v6, 0)))?;
    connect(&client, &SocketAddr::from((Ipv6Addr::LOCALHOST, 54323)))?;
    assert_eq!(server.accept()?.1.ip(), addresses::node(0).v6);
    assert!(cluster.lab.hosts[0].cli("status")?.contains("bound to another address"));
    drop(server);

    let _backend = Backend::serve(&cluster.pod("web").netns, "web", TARGET + 1)?;
    cluster.apply(
        &Service::new("web", VIPS, TARGET + 1, vec![Endpoint::ready(web, Some(0))]).with_node_port(NODE_PORT),
    );
    cluster.sync()?;
    assert_answers(cluster.node(0), (addresses::node(0), NODE_PORT), "web", addresses::node(0));
    let is_refused = || {
        assert_eq!(
            ask_briefly(cluster.node(0), Protocol::Tcp, (Ipv4Addr::LOCALHOST, NODE_PORT)),
            Outcome::Refused
        );
        thread::sleep(super::SILENCE);
    };
    let found = explain(&cluster, 0, &format!("127.0.0.1 h1 {NODE_PORT}"), is_refused)?;
    assert!(found["message"].to_string().contains("NodePorts are closed at loopback"), "{found}");
    Ok(())
}

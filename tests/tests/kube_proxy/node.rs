//! What the agent does on a node in place of kube-proxy and flannel, and beside the node's other software.

mod firewall;
mod frontends;

use std::{
    io::{self, Write as _},
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    time::Duration,
};

use anyhow::Result;
use overlay_lab::{
    Netns, add_address,
    kubernetes::{
        Addresses, Backend, Cluster, Endpoint, Outcome, PodNetwork, Protocol, Service, addresses,
        client::{self, Connection},
    },
    wait_for,
};
use serde_json::json;

const PROTOCOLS: [Protocol; 2] = [Protocol::Tcp, Protocol::Udp];
const VIPS: Addresses = addresses::cluster_ip(1);
const NODE_PORT: u16 = 30080;
const TARGET: u16 = 8080;
/// Timeout for a change that the agent finds by polling.
const CONVERGE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a request must stay unanswered to count as dropped.
const SILENCE: Duration = Duration::from_millis(300);

/// Two nodes: the pod `client` on the first, and the pod `web` behind a NodePort Service on the second. `config` is
/// appended to overlay.toml, and `prepare` runs on each node before its agent starts.
fn site(name: &str, config: &str, prepare: &str) -> Result<(Cluster, Service, Backend)> {
    let mut cluster = Cluster::new(name, 2, PodNetwork::Overlay)?;
    cluster.configure(config)?;
    (0..2).try_for_each(|node| sh(cluster.node(node), prepare))?;
    cluster.start_agents()?;
    cluster.add_pod(0, "client")?;
    let web = Endpoint::ready(cluster.add_pod(1, "web")?, Some(1));
    let backend = Backend::serve(&cluster.pod("web").netns, "web", TARGET)?;
    let service = Service::new("web", VIPS, TARGET, vec![web]).with_node_port(NODE_PORT);
    cluster.apply(&service);
    cluster.sync()?;
    Ok((cluster, service, backend))
}

fn sh(netns: &Netns, script: &str) -> Result<()> {
    netns.run(&["sh", "-ec", script]).map(drop)
}

fn answered(backend: &str, source: IpAddr) -> Outcome {
    Outcome::Answered { backend: backend.to_owned(), source }
}

/// Asserts that `backend` answers over both protocols and families, and sees these source addresses.
#[track_caller]
fn assert_answers(from: &Netns, (to, port): (Addresses, u16), backend: &str, sources: Addresses) {
    for (to, source) in to.both().into_iter().zip(sources.both()) {
        for protocol in PROTOCOLS {
            let outcome = client::ask(from, protocol, (to, port).into()).expect("asked");
            assert_eq!(outcome, answered(backend, source), "{protocol:?} to {to}");
        }
    }
}

/// The outcome of a request that is not expected to succeed yet.
fn ask_briefly(from: &Netns, protocol: Protocol, to: impl Into<SocketAddr>) -> Outcome {
    let to = to.into();
    let mut connection = from.enter(|| Connection::open(protocol, 0, to)).expect("inside").expect("a socket");
    connection.request(client::SMALL);
    client::wait([&mut connection], SILENCE).expect("waited");
    connection.outcome().clone()
}

#[test]
fn pods_use_a_node_local_dns_cache_while_it_has_the_cluster_ip() -> Result<()> {
    let (cluster, _, _web) = site("kpdnscache", "", "")?;
    let (node, pod) = (cluster.node(0), cluster.pod("client"));
    let wait_for_backend = |backend| {
        for (vip, source) in VIPS.both().into_iter().zip(pod.ips.both()) {
            let answers =
                || ask_briefly(&pod.netns, Protocol::Udp, (vip, Service::PORT)) == answered(backend, source);
            wait_for(backend, CONVERGE_TIMEOUT, answers);
        }
        assert_answers(&pod.netns, (VIPS, Service::PORT), backend, pod.ips);
    };
    wait_for_backend("web");
    // The cache's device and rules. A bridge without ports stands in for its dummy device.
    node.ip("link add nodelocaldns up type bridge")?;
    let mut caches = Vec::new();
    for (vip, (length, iptables)) in VIPS.both().into_iter().zip([(32, "iptables"), (128, "ip6tables")]) {
        add_address(node, "nodelocaldns", vip, length)?;
        caches.push(Backend::serve_at(node, "cache", (vip, Service::PORT).into())?);
        sh(node, &format!("{iptables} -t raw -A PREROUTING -d {vip} -j NOTRACK"))?;
        sh(node, &format!("{iptables} -t raw -A OUTPUT -s {vip} -j NOTRACK"))?;
    }
    wait_for_backend("cache");
    node.ip("link delete nodelocaldns")?;
    wait_for_backend("web");
    Ok(())
}

#[test]
fn open_connections_outlast_a_new_traffic_policy_and_the_deletion_of_their_service() -> Result<()> {
    let (cluster, service, _web) = site("kpoutlast", "", "")?;
    let node_port = SocketAddr::from((addresses::node(0).v4, NODE_PORT));
    let clients = [
        (&cluster.pod("client").netns, node_port),
        (&cluster.outside, node_port),
        (cluster.node(0), (VIPS.v4, Service::PORT).into()),
    ];
    let open = |(from, to): (&Netns, _)| from.enter(|| Connection::open(Protocol::Tcp, 0, to))?;
    let mut connections = clients.into_iter().map(open).collect::<Result<Vec<_>>>()?;
    let mut assert_answered = |when| {
        cluster.sync().expect("synced");
        for (index, connection) in connections.iter_mut().enumerate() {
            let outcome = connection.ask(client::SMALL).expect("asked");
            assert!(matches!(outcome, Outcome::Answered { .. }), "client {index}, {when}: {outcome:?}");
        }
    };
    assert_answered("at first");
    cluster.apply(&service.clone().with("externalTrafficPolicy", "Local"));
    assert_answered("with the policy Local");
    let unused = Service::new("unused", addresses::cluster_ip(2), TARGET, Vec::new());
    cluster.apply(&unused);
    cluster.sync()?;
    let route = || cluster.node(0).ip(&format!("route show {}", addresses::cluster_ip(2).v4)).expect("read");
    assert_ne!(route(), "");
    cluster.delete(&service);
    cluster.delete(&unused);
    wait_for("the route without connections is deleted", CONVERGE_TIMEOUT, || route().is_empty());
    assert_answered("after the deletion");
    Ok(())
}

#[test]
fn host_network_backend_on_the_same_node_replies_from_a_wildcard_socket() -> Result<()> {
    let cluster = Cluster::start("kphostnet", 1)?;
    let own = addresses::node(0);
    let _backend = Backend::serve(cluster.node(0), "host", TARGET)?;
    let endpoints = vec![Endpoint::ready(own, Some(0))];
    let service = Service::new("host", VIPS, TARGET, endpoints).with_node_port(NODE_PORT);
    cluster.apply(&service);
    cluster.sync()?;
    assert_answers(cluster.node(0), (VIPS, Service::PORT), "host", own);
    assert_answers(cluster.node(0), (own, NODE_PORT), "host", own);
    assert_answers(&cluster.outside, (own, NODE_PORT), "host", own);
    cluster.apply(&service.with("externalTrafficPolicy", "Local"));
    cluster.sync()?;
    assert_answers(&cluster.outside, (own, NODE_PORT), "host", addresses::OUTSIDE);
    Ok(())
}

#[test]
fn pods_and_nodes_use_the_external_addresses_of_a_service() -> Result<()> {
    let (cluster, service, _web) = site("kpinside", "", "")?;
    let (balancer, pod) = (addresses::external(0, 1), cluster.pod("client"));
    let frontends = [(balancer, Service::PORT), (addresses::node(0), NODE_PORT)];
    let mut service = service.with_load_balancer(balancer);
    cluster.apply(&service.clone().with("externalTrafficPolicy", "Local"));
    cluster.sync()?;
    for at in frontends {
        assert_answers(&pod.netns, at, "web", pod.ips);
        assert_answers(cluster.node(0), at, "web", addresses::node(0));
    }
    assert_answers(cluster.node(1), (addresses::node(1), NODE_PORT), "web", addresses::node(1));
    service.endpoints.clear();
    cluster.apply(&service);
    cluster.sync()?;
    for (to, port) in frontends.into_iter().flat_map(|(ips, port)| ips.both().map(|ip| (ip, port))) {
        for protocol in PROTOCOLS {
            let outcome = client::ask(&pod.netns, protocol, (to, port).into())?;
            assert_eq!(outcome, Outcome::Refused, "{protocol:?} to {to} without endpoints");
        }
    }
    Ok(())
}

/// The status line of an HTTP response.
fn http_status(from: &Netns, to: IpAddr, path: &str) -> Option<String> {
    let mut stream = from.enter(|| TcpStream::connect((to, 10256))).expect("inside").ok()?;
    stream.set_read_timeout(Some(CONVERGE_TIMEOUT)).ok()?;
    stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: node\r\n\r\n").as_bytes()).ok()?;
    Some(io::read_to_string(stream).ok()?.lines().next()?.to_owned())
}

#[test]
fn health_check_port_is_served_only_while_kube_proxy_is_absent() -> Result<()> {
    let cluster = Cluster::start("kphealthz", 1)?;
    let node = cluster.node(0);
    let is_healthy = |path| {
        let mut ips = addresses::node(0).both().into_iter();
        ips.all(|ip| http_status(&cluster.outside, ip, path).as_deref() == Some("HTTP/1.1 200 OK"))
    };
    let bind = |port| node.enter(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))).expect("inside");
    wait_for("/healthz and /livez", CONVERGE_TIMEOUT, || is_healthy("/healthz") && is_healthy("/livez"));
    let close_wait = || node.run(&["cat", "/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_close_wait"]);
    wait_for("kube-proxy's timeout", CONVERGE_TIMEOUT, || {
        close_wait().is_ok_and(|text| text.trim() == "3600")
    });
    // kube-proxy starts later. Either its metrics port or its rules reveal it.
    let metrics = bind(10249)?;
    wait_for("the port to be released", CONVERGE_TIMEOUT, || bind(10256).is_ok());
    drop(metrics);
    wait_for("the port to be served again", CONVERGE_TIMEOUT, || is_healthy("/healthz"));
    sh(node, "iptables-nft -t nat -N KUBE-SERVICES")?;
    wait_for("the port to be released again", CONVERGE_TIMEOUT, || bind(10256).is_ok());
    let is_noted = || {
        cluster.lab.hosts[0].status().expect("a status")["notes"].to_string().contains("kube_proxy_stopped")
    };
    wait_for("a note on the rules", CONVERGE_TIMEOUT, is_noted);
    let _health = bind(10256)?;
    wait_for("no note beside a running kube-proxy", CONVERGE_TIMEOUT, || !is_noted());
    Ok(())
}

#[test]
fn changed_pod_cidr_is_reported_until_the_old_pods_are_gone() -> Result<()> {
    let mut cluster = Cluster::start("kpnewcidr", 1)?;
    cluster.add_pod(0, "old")?;
    let problems =
        |cluster: &Cluster| cluster.lab.hosts[0].status().expect("a status")["problems"].to_string();
    let cidrs = ["10.244.9.0/24", "fd00:244:9::/64"];
    cluster.api.patch("Node", "h1", &json!({ "spec": { "podCIDR": cidrs[0], "podCIDRs": cidrs } }));
    wait_for("an event that names the pod", CONVERGE_TIMEOUT, || {
        let names_pod = |message: &str| message.contains("have no network") && message.contains("old");
        cluster.api.list("Event").iter().any(|event| event["message"].as_str().is_some_and(names_pod))
    });
    cluster.lab.hosts[0].stop_agent()?;
    cluster.lab.hosts[0].start_agent()?;
    wait_for("the problem after a restart", CONVERGE_TIMEOUT, || {
        problems(&cluster).contains("pod_cidr_changed")
    });
    cluster.pods.clear();
    wait_for("no problem", CONVERGE_TIMEOUT, || problems(&cluster) == "[]");
    let new = cluster.add_pod(0, "new")?;
    let _backend = Backend::serve(&cluster.pod("new").netns, "new", TARGET)?;
    assert_answers(cluster.node(0), (new, TARGET), "new", addresses::in_pod_cidr(8, 2));
    Ok(())
}

//! The connections to the API server: watches that fail, and proxies.

use std::{
    fs,
    io::Read as _,
    net::TcpListener,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use overlay_lab::{
    figure,
    kubernetes::{Cluster, PodNetwork, Service, WatchFault, addresses},
    until, wait_for,
};
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(40);

#[test]
fn the_watches_recover_from_every_fault() -> Result<()> {
    use WatchFault::{Close, Event, Garbage, Hang, Status};
    let cluster = Cluster::start("kpwatch", 1)?;
    let host = &cluster.lab.hosts[0];
    // 504 is the response to a revision from before a restore of etcd.
    for (number, fault) in (1..).zip([Hang, Close, Event(410), Status(410), Event(504), Garbage]) {
        cluster.sync()?;
        let (began, name) = (Instant::now(), format!("web{number}"));
        cluster.api.disturb(fault);
        cluster.apply(&Service::new(&name, addresses::cluster_ip(number), 8080, Vec::new()));
        wait_for(&format!("{fault:?}"), TIMEOUT, || {
            host.cli("service list").is_ok_and(|list| list.contains(&name))
        });
        figure("watch", &format!("stale after {fault:?}"), format!("{:.1?}", began.elapsed()));
    }
    // The server throttles its clients, or is not ready.
    for (number, code) in (10..).zip([429, 503]) {
        until("the node is healthy", TIMEOUT, || host.cli("status"))?;
        cluster.api.fail("Service", Some(code));
        cluster.apply(&Service::new(&format!("late{code}"), addresses::cluster_ip(number), 8080, Vec::new()));
        wait_for("the outdated view is reported", TIMEOUT, || host.cli("status").is_err());
        cluster.api.fail("Service", None);
        until("the view is current", TIMEOUT, || host.cli(&format!("service show late{code}.default")))?;
    }
    // The server restarts: the backoff grows during the outage, and then the revision has expired.
    until("the node is healthy", TIMEOUT, || host.cli("status"))?;
    let requests = cluster.api.requests("Service");
    cluster.api.fail("Service", Some(429));
    wait_for("the backoff has grown", TIMEOUT, || cluster.api.requests("Service") >= requests + 3);
    cluster.apply(&Service::new("missed", addresses::cluster_ip(20), 8080, Vec::new()));
    cluster.api.disturb(Event(410));
    cluster.api.fail("Service", None);
    until("the node is healthy", TIMEOUT, || host.cli("status"))?;
    host.cli("service show missed.default").map(drop).context("the node is healthy with an outdated view")
}

#[test]
fn the_command_line_chooses_a_proxy_as_kubectl_does() -> Result<()> {
    let cluster = Cluster::new("kpproxy", 1, PodNetwork::Overlay)?;
    let (host, own) = (&cluster.lab.hosts[0], addresses::node(0).v4.to_string());
    let kubeconfig = host.config().with_file_name("proxied");
    let cases = [
        (&*own, "http://127.0.0.1", "", true),
        (&own, "127.0.0.1", "example.org", true),
        (&own, "http://127.0.0.1", &own, false),
        ("127.0.0.1", "http://127.0.0.1", "", false),
    ];
    for (server, proxy, exceptions, is_proxied) in cases {
        let listener = host.netns.enter(|| TcpListener::bind(("0.0.0.0", 0)))??;
        listener.set_nonblocking(true)?;
        // Nothing listens on the other port.
        let port = listener.local_addr()?.port();
        let [proxy_port, server_port] = if is_proxied { [port, 1] } else { [1, port] };
        let config = json!({
            "current-context": "lab",
            "clusters": [{ "name": "lab", "cluster": { "server": format!("https://{server}:{server_port}"), "insecure-skip-tls-verify": true } }],
            "contexts": [{ "name": "lab", "context": { "cluster": "lab" } }],
        });
        fs::write(&kubeconfig, config.to_string())?;
        let mut command = host.overlay();
        command.args(["flows", "--kubernetes"]).env("KUBECONFIG", &kubeconfig).env_remove("no_proxy");
        let mut client = command
            .envs([("HTTPS_PROXY", &*format!("{proxy}:{proxy_port}")), ("NO_PROXY", exceptions)])
            .stderr(Stdio::null())
            .spawn()?;
        let (mut stream, _) =
            until("a connection", TIMEOUT, || listener.accept().context(format!("{server} by {proxy}")))?;
        let mut start = [0; 7];
        stream.read_exact(&mut start)?;
        assert_eq!(&start == b"CONNECT", is_proxied);
        client.kill()?;
        client.wait()?;
    }
    Ok(())
}

//! A Node whose `ExternalIP` is an address of a 1:1 NAT.

use std::time::Duration;

use anyhow::{Context as _, Result};
use overlay_lab::{
    kubernetes::{Backend, Cluster, Endpoint, Outcome, PodNetwork, Protocol, Service, addresses, client},
    wait_for,
};
use overlay_tests::{
    sites::{NatRouter, private, public},
    support::wait_healthy,
};
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(15);

#[test]
fn pods_reach_a_node_at_its_external_ip() -> Result<()> {
    let mut cluster = Cluster::new("kpnat", 2, PodNetwork::Overlay)?;
    let site = NatRouter::new(&cluster.lab, "r1", public(51));
    site.add_translated(&mut cluster.lab, 1, private(4), public(52));
    let mut node = cluster.api.get("Node", "h2").context("a Node")?;
    node["status"]["addresses"] = json!([{ "type": "InternalIP", "address": private(4) }, { "type": "ExternalIP", "address": public(52) }]);
    cluster.api.apply(node);
    cluster.lab.hosts.iter().try_for_each(|host| host.set_node("public_address", "external-ip"))?;
    cluster.start_agents()?;
    let (source, web) = (cluster.add_pod(0, "client")?.v4.into(), cluster.add_pod(1, "web")?);
    let _backend = Backend::serve(&cluster.pod("web").netns, "web", 8080)?;
    let vips = addresses::cluster_ip(1);
    cluster.apply(&Service::new("web", vips, 8080, vec![Endpoint::ready(web, Some(1))]));
    let from = &cluster.pod("client").netns;
    wait_for("the pods reach each other", TIMEOUT, || from.ping(web.v4.into()));
    let outcome = client::ask(from, Protocol::Tcp, (vips.v4, Service::PORT).into())?;
    assert_eq!(outcome, Outcome::Answered { backend: "web".into(), source });
    wait_healthy(&cluster.lab, TIMEOUT);
    Ok(())
}

//! One Service, with our agent alone and with kube-proxy alone.

use anyhow::Result;
use overlay_lab::kubernetes::{
    Backend, Cluster, Endpoint, Outcome, PodNetwork, Protocol, ProxyMode, Service, addresses, client,
    kube_proxy,
};

const NODE_PORT: u16 = 30080;

fn assert_serves(mut cluster: Cluster) -> Result<()> {
    let (client_ips, web) = (cluster.add_pod(0, "client")?, cluster.add_pod(1, "web")?);
    let _backend = Backend::serve(&cluster.pod("web").netns, "web", 8080)?;
    let vips = addresses::cluster_ip(1);
    let mut service =
        Service::new("web", vips, 8080, vec![Endpoint::ready(web, Some(1))]).with_node_port(NODE_PORT);
    cluster.apply(&service);
    cluster.sync()?;
    let pod = &cluster.pod("client").netns;
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        for (vip, source) in vips.both().into_iter().zip(client_ips.both()) {
            let outcome = client::ask(pod, protocol, (vip, Service::PORT).into())?;
            assert_eq!(outcome, Outcome::Answered { backend: "web".into(), source }, "{protocol:?}");
        }
        for node in addresses::node(0).both() {
            let outcome = client::ask(&cluster.outside, protocol, (node, NODE_PORT).into())?;
            assert!(matches!(outcome, Outcome::Answered { .. }), "{protocol:?} to {node}: {outcome:?}");
        }
    }
    service.endpoints.clear();
    cluster.apply(&service);
    cluster.sync()?;
    assert_eq!(client::ask(pod, Protocol::Tcp, (vips.v4, Service::PORT).into())?, Outcome::Refused);
    Ok(())
}

#[test]
fn our_agent_serves_a_service() -> Result<()> {
    assert_serves(Cluster::start("kpsmoke", 2)?)
}

#[test]
fn kube_proxy_serves_a_service() -> Result<()> {
    let Some(program) = kube_proxy("smoke::kube_proxy_serves_a_service") else { return Ok(()) };
    let mut cluster = Cluster::new("kpsmokeref", 2, PodNetwork::Bridge)?;
    cluster.start_kube_proxy(&program, ProxyMode::Nftables)?;
    assert_serves(cluster)
}

//! Direct routing in a pod network.

use anyhow::Result;
use overlay_lab::{
    direct,
    kubernetes::{Backend, Cluster, Endpoint, Outcome, PodNetwork, Protocol, Service, addresses, client},
};
use overlay_tests::support::forwarded;

const NODE_PORT: u16 = 30080;

#[test]
fn pods_and_services_are_routed_directly_and_external_clients_are_not() -> Result<()> {
    let mut cluster = Cluster::new("kpdirect", 2, PodNetwork::Overlay)?;
    if !direct::is_forced() {
        cluster.configure(direct::AUTO)?;
    }
    cluster.start_agents()?;
    let (client_ips, web) = (cluster.add_pod(0, "client")?, cluster.add_pod(1, "web")?);
    let _backend = Backend::serve(&cluster.pod("web").netns, "web", 8080)?;
    let vips = addresses::cluster_ip(1);
    cluster.apply(
        &Service::new("web", vips, 8080, vec![Endpoint::ready(web, Some(1))]).with_node_port(NODE_PORT),
    );
    cluster.sync()?;
    let hosts = &cluster.lab.hosts;
    direct::wait_direct(&[&hosts[0], &hosts[1]])?;
    let received = || [0, 1].map(|host| forwarded(&hosts[host], "from_direct"));
    for (family, source) in client_ips.both().into_iter().enumerate() {
        for to in [(web.both()[family], 8080), (vips.both()[family], Service::PORT)] {
            let before = received();
            let outcome = client::ask(&cluster.pod("client").netns, Protocol::Tcp, to.into())?;
            assert_eq!(outcome, Outcome::Answered { backend: "web".into(), source }, "{to:?}");
            assert!(received().iter().zip(before).all(|(after, before)| *after > before), "{to:?}");
        }
        let to = (web.both()[family], 8080);
        let outcome = client::ask(cluster.node(0), Protocol::Udp, to.into())?;
        assert!(matches!(outcome, Outcome::Answered { .. }), "from the host to {to:?}: {outcome:?}");
        let (to, before) =
            ((addresses::node(0).both()[family], NODE_PORT), forwarded(&hosts[0], "to_underlay"));
        let outcome = client::ask(&cluster.outside, Protocol::Udp, to.into())?;
        assert!(matches!(outcome, Outcome::Answered { .. }), "{to:?}: {outcome:?}");
        assert!(forwarded(&hosts[0], "to_underlay") > before, "{to:?}");
    }
    Ok(())
}

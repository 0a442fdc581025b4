//! NodePort Services beside kube-proxy. Netfilter orders NAT chains of equal priority by their age, so the result must not depend on
//! which of the two installed its rules last.

use anyhow::Result;
use overlay_lab::kubernetes::{
    Backend, Cluster, Endpoint, Outcome, PodNetwork, Protocol, ProxyMode, Service, addresses, client,
    kube_proxy,
};

fn node_ports_work(name: &str, mode: ProxyMode, is_proxy_first: bool) -> Result<()> {
    let Some(program) = kube_proxy(&format!("start_order: {name}")) else { return Ok(()) };
    let mut cluster = Cluster::new(name, 1, PodNetwork::Overlay)?;
    if is_proxy_first {
        cluster.start_kube_proxy(&program, mode)?;
        cluster.sync()?;
    }
    cluster.start_agents()?;
    let web = cluster.add_pod(0, "web")?;
    let _backend = Backend::serve(&cluster.pod("web").netns, "web", 8080)?;
    if !is_proxy_first {
        cluster.sync()?;
        cluster.start_kube_proxy(&program, mode)?;
    }
    for count in 1..=3 {
        let endpoints = vec![Endpoint::ready(web, Some(0))];
        let service = Service::new(&format!("web{count}"), addresses::cluster_ip(count), 8080, endpoints);
        cluster.apply(&service.with_node_port(30000 + count));
        cluster.sync()?;
        for to in (30001..=30000 + count).flat_map(|port| addresses::node(0).both().map(|ip| (ip, port))) {
            for from in [&cluster.outside, cluster.node(0), &cluster.pod("web").netns] {
                for protocol in [Protocol::Tcp, Protocol::Udp] {
                    let outcome = client::ask(from, protocol, to.into())?;
                    let is_answered = matches!(outcome, Outcome::Answered { .. });
                    assert!(
                        is_answered,
                        "{count} Services, {protocol:?} from {} to {to:?}: {outcome:?}",
                        from.name()
                    );
                }
            }
        }
    }
    Ok(())
}

#[test]
fn node_ports_work_if_iptables_mode_starts_first() -> Result<()> {
    node_ports_work("kpiptfirst", ProxyMode::Iptables, true)
}

#[test]
fn node_ports_work_if_iptables_mode_starts_last() -> Result<()> {
    node_ports_work("kpiptlast", ProxyMode::Iptables, false)
}

#[test]
fn node_ports_work_if_nftables_mode_starts_first() -> Result<()> {
    node_ports_work("kpnftfirst", ProxyMode::Nftables, true)
}

#[test]
fn node_ports_work_if_nftables_mode_starts_last() -> Result<()> {
    node_ports_work("kpnftlast", ProxyMode::Nftables, false)
}

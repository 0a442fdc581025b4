//! The `publish` line of a service in the cluster file.

use overlay_api::server::ApiResult;
use overlay_model::cluster::{
    Cluster, NodePort, Published, PublishedRange, ServiceId, ServicePort, check_published,
    error::MembershipError as EditError, publish_line,
};

/// The service of the first published port in a range.
pub(super) fn service_at(cluster: Option<&Cluster>, range: PublishedRange) -> ApiResult<&ServiceId> {
    let published = range.node_ports().find_map(|at| cluster?.published.get(&at));
    let ServicePort { port, protocol, .. } = range.first();
    Ok(&published.ok_or(EditError::NotPublished(NodePort { port, protocol }))?.service)
}

/// The line that publishes a service on more ports, and keeps its existing ports.
pub(super) fn line(cluster: &Cluster, added: &[(NodePort, Published)]) -> ApiResult<String> {
    for (at, to) in added {
        if let Some(taken) = cluster.published.get(at) {
            return Err(EditError::PortPublished(*at, taken.service.clone()).into());
        }
        if let (Some(network), Some(service)) =
            (cluster.networks.get(to.service.network()), cluster.services.get(&to.service))
        {
            let checked = check_published(network, (&to.service, service), at.protocol, to.port);
            checked.map_err(EditError::Unpublishable)?;
        }
    }
    let port =
        |at: &NodePort, to: &Published| ServicePort { protocol: at.protocol, port: at.port, target: to.port };
    let service = added.first().map(|(_, to)| &to.service);
    let existing = cluster.published.iter().filter(|(_, other)| Some(&other.service) == service);
    let all = existing.map(|(at, to)| port(at, to)).chain(added.iter().map(|(at, to)| port(at, to)));
    Ok(publish_line(&all.collect::<Vec<_>>()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: &str = r#"
[[node]]
name = "h1"
vtep = "10.88.0.1"
[[network]]
name = "blue"
vni = 1
subnets = ["10.1.0.0/24"]
gateways = ["10.1.0.254"]
[[service]]
network = "blue"
name = "web"
vip = "10.1.0.100"
publish = ["8080:80"]
[[service]]
network = "blue"
name = "dns"
vip = "10.1.0.101"
ports = ["53/udp"]
"#;

    #[test]
    fn the_line_keeps_existing_ports() {
        let cluster = Cluster::parse(CLUSTER).expect("valid");
        let to = |service: &str, port| Published {
            service: service.parse().expect("an ID"),
            port,
            managed: false,
            mesh_vni: None,
            foreign_subnets: Vec::new(),
        };
        let at = |text: &str| text.parse::<NodePort>().expect("a port");
        for (last, has_range) in [(63, false), (64, true)] {
            let added: Vec<_> =
                (1..=last).map(|port| (at(&format!("{port}/udp")), to("blue.web", port))).collect();
            let written = line(&cluster, &added).expect("free");
            assert_eq!(written == format!("publish = [\"8080:80\", \"1-{last}/udp\"]\n"), has_range);
            let changed =
                Cluster::parse(&CLUSTER.replace("publish = [\"8080:80\"]\n", &written)).expect("valid");
            assert_eq!(changed.published, cluster.published.clone().into_iter().chain(added).collect());
        }
        let line = |port: &str, to: Published| line(&cluster, &[(at(port), to)]);
        let written = line("8081", to("blue.web", 81)).expect("free");
        assert_eq!(written, "publish = [\"8080:80\", \"8081:81\"]\n");
        let changed = CLUSTER.replace("publish = [\"8080:80\"]\n", &written);
        assert_eq!(Cluster::parse(&changed).expect("valid").published.len(), 2);
        let refused = |port, to| line(port, to).expect_err("refused").message;
        let taken = EditError::PortPublished(at("8080"), to("blue.web", 80).service);
        assert_eq!(refused("8080", to("blue.dns", 53)), taken.to_string());
        let wrong_protocol = refused("53", to("blue.dns", 53));
        assert!(wrong_protocol.contains("tcp") && wrong_protocol.contains("53/udp"), "{wrong_protocol}");
    }
}

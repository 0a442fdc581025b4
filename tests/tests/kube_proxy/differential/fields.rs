//! The fields of Services and EndpointSlices that the generator does not vary. Each is compared by itself.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Result, ensure};
use overlay_lab::{
    kubernetes::{
        Endpoint, Outcome, Protocol, Service, addresses,
        client::{self, Connection, SMALL},
    },
    scaled,
};
use serde_json::{Value, json};

use super::site::{BOUND_PORT, ComparedCluster, Place, WILDCARD_PORT};

/// Enough connections to reach both of two backends.
const CONNECTIONS: usize = 24;
const FIRST_NODE_PORT: u16 = 32_600;

/// Changes a Service of type `LoadBalancer`, its IPv4 slice and its IPv6 slice.
type Edit = fn(&mut [Value; 3]);

const CASES: [(&str, Edit); 18] = [
    ("the control", |_| {}),
    ("ipFamilyPolicy: SingleStack", |[service, ..]| {
        service["spec"]["clusterIPs"] = json!([service["spec"]["clusterIP"]]);
        service["spec"]["ipFamilies"] = json!(["IPv4"]);
    }),
    ("ipFamilies: IPv6 first", |[service, ..]| {
        let spec = &mut service["spec"];
        for field in ["clusterIPs", "ipFamilies"] {
            spec[field] = json!([spec[field][1], spec[field][0]]);
        }
        spec["clusterIP"] = spec["clusterIPs"][0].clone();
    }),
    ("clusterIP: None", |[service, ..]| {
        (service["spec"]["clusterIP"], service["spec"]["clusterIPs"]) = (json!("None"), json!(["None"]));
    }),
    ("type: ExternalName", |[service, ..]| {
        service["spec"] = json!({ "type": "ExternalName", "externalName": "example.org", "ports": service["spec"]["ports"] });
    }),
    ("allocateLoadBalancerNodePorts: false", |[service, ..]| {
        service["spec"]["ports"][0]["nodePort"] = 0.into();
    }),
    ("loadBalancerClass, loadBalancerIP, appProtocol", |[service, ..]| {
        service["spec"]["loadBalancerClass"] = "example.org/other".into();
        service["spec"]["loadBalancerIP"] = "192.0.2.1".into();
        service["spec"]["ports"][0]["appProtocol"] = "http".into();
    }),
    ("loadBalancerSourceRanges with spaces and host bits", |[service, ..]| {
        service["spec"]["loadBalancerSourceRanges"] = json!([" 10.88.0.250/28 ", "fd77::/64"]);
    }),
    ("ingress.ipMode: Proxy", |[service, ..]| {
        service["status"]["loadBalancer"]["ingress"][0]["ipMode"] = "Proxy".into();
    }),
    ("ingress.hostname", |[service, ..]| {
        service["status"]["loadBalancer"]["ingress"][0] = json!({ "hostname": "example.org" });
    }),
    ("service-proxy-name", |[service, ..]| {
        service["metadata"]["labels"]["service.kubernetes.io/service-proxy-name"] = "other".into();
    }),
    ("publishNotReadyAddresses", |[service, slice, _]| {
        service["spec"]["publishNotReadyAddresses"] = true.into();
        slice["endpoints"][0]["conditions"] = json!({ "ready": true, "serving": false, "terminating": true });
    }),
    ("no conditions", |[_, slice, _]| slice["endpoints"][0]["conditions"] = json!({})),
    ("further addresses", |[_, slice, _]| {
        slice["endpoints"][0]["addresses"] = json!([0, 1].map(|index| addresses::pod(1, index).v4));
    }),
    ("addressType: FQDN", |[_, slice, _]| slice["addressType"] = "FQDN".into()),
    ("a slice port without a number", |[_, slice, _]| {
        slice["ports"] = json!([{ "name": "tcp", "protocol": "TCP" }]);
    }),
    ("a slice port with another name", |[_, slice, _]| slice["ports"][0]["name"] = "other".into()),
    ("a named targetPort that differs between slices", |[_, first, second]| {
        second["addressType"] = "IPv4".into();
        second["endpoints"] = first["endpoints"].clone();
        second["ports"][0]["port"] = WILDCARD_PORT.into();
    }),
];

pub(super) fn compare(reference: &ComparedCluster, ours: &ComparedCluster) -> Result<()> {
    let (expected, seen) = (observe(reference)?, observe(ours)?);
    ensure!(
        expected.iter().filter(|(case, ..)| *case == CASES[0].0).count() == 6,
        "the control fails: {expected:?}"
    );
    ensure!(seen == expected, "only kube-proxy: {:?}; only ours: {:?}", &expected - &seen, &seen - &expected);
    Ok(())
}

/// Each case with each address that replies, and the backend.
fn observe(site: &ComparedCluster) -> Result<BTreeSet<(&'static str, String, String)>> {
    let mut probes = Vec::new();
    for (index, (case, edit)) in (0..).zip(CASES) {
        let (vips, balancer) =
            (addresses::cluster_ip(5000 + index), addresses::external(0, 100 + index as u8));
        let endpoints = vec![Endpoint::ready(addresses::pod(1, 0), Some(1))];
        let service = Service::new(&format!("field{index}"), vips, BOUND_PORT, endpoints);
        let mut objects =
            service.with_node_port(FIRST_NODE_PORT + index).with_load_balancer(balancer).objects();
        edit(&mut objects);
        for object in objects {
            site.cluster.api.apply(object);
        }
        probes.extend([
            (case, Place::Pod(0, 0), vips, Service::PORT),
            (case, Place::Outside, addresses::node(0), FIRST_NODE_PORT + index),
            (case, Place::Outside, balancer, Service::PORT),
        ]);
    }
    site.cluster.sync()?;
    let mut connections = Vec::new();
    for (case, client, ips, port) in probes {
        site.netns(client).enter(|| {
            for ip in ips.both().repeat(CONNECTIONS) {
                let mut connection = Connection::open(Protocol::Tcp, 0, (ip, port).into())?;
                connection.request(SMALL);
                connections.push((case, ip, connection));
            }
            anyhow::Ok(())
        })??;
    }
    client::wait(connections.iter_mut().map(|(.., connection)| connection), scaled(Duration::from_secs(1)))?;
    let answered = connections.iter().filter_map(|(case, ip, connection)| {
        let Outcome::Answered { backend, .. } = connection.outcome() else { return None };
        Some((*case, ip.to_string(), backend.clone()))
    });
    Ok(answered.collect())
}

//! A cloud's load balancer, on the host outside the cluster. It assigns each service of type `LoadBalancer` an address,
//! and routes that address by ECMP to the nodes that pass the service's health check.

use std::{
    collections::BTreeMap,
    net::Ipv4Addr,
    sync::mpsc::{RecvTimeoutError, channel},
    thread,
    time::Duration,
};

use anyhow::Result;
use overlay_tests::kubernetes::{Lab, Node, client::http, text};
use serde_json::{Value, json};

const SERVICES: &str = "/api/v1/services?fieldSelector=spec.type=LoadBalancer";
/// The interval and the timeout of health checks.
const INTERVAL: Duration = Duration::from_secs(2);

/// Runs the load balancer while `work` runs.
pub(crate) fn during<T>(lab: &Lab, work: impl FnOnce() -> T) -> Result<T> {
    // Hash the ports too, because all connections come from one address.
    lab.outside.netns.sysctl("net/ipv4/fib_multipath_hash_policy", "1")?;
    Ok(thread::scope(|scope| {
        let (_running, stopped) = channel::<()>();
        scope.spawn(move || {
            let mut balancer = LoadBalancer { lab, assigned: 0, routes: BTreeMap::new() };
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                // A test may delete its service at any time. The next round starts from the current state.
                if let Err(error) = balancer.reconcile() {
                    println!("load balancer: {error:#}");
                }
            }
        });
        work()
    }))
}

struct LoadBalancer<'a> {
    lab: &'a Lab,
    /// The last byte of the address that was assigned last.
    assigned: u8,
    /// The next hops of each address, as arguments of `ip route`.
    routes: BTreeMap<Ipv4Addr, String>,
}

impl LoadBalancer<'_> {
    fn reconcile(&mut self) -> Result<()> {
        for service in self.lab.items(SERVICES)? {
            let address = self.address(&service)?;
            let spec = &service["spec"];
            let healthy = self.lab.nodes.iter().filter(|node| self.is_healthy(node, spec));
            // With session affinity, one node gets all connections.
            let count = if spec["sessionAffinity"] == "ClientIP" { 1 } else { usize::MAX };
            let hops: String =
                healthy.take(count).map(|node| format!(" nexthop via {}", node.ips[0])).collect();
            if !hops.is_empty() && self.routes.get(&address) != Some(&hops) {
                self.lab.outside.netns.ip(&format!("route replace {address}{hops}"))?;
                self.routes.insert(address, hops);
            }
        }
        Ok(())
    }

    /// The service's address. Assigns one if it has none.
    fn address(&mut self, service: &Value) -> Result<Ipv4Addr> {
        if let Some(address) = service["status"]["loadBalancer"]["ingress"][0]["ip"].as_str() {
            return Ok(address.parse()?);
        }
        self.assigned = self.assigned % 254 + 1;
        let address = Ipv4Addr::new(192, 168, 78, self.assigned);
        let [namespace, name] = ["namespace", "name"].map(|key| text(&service["metadata"][key]));
        let status = json!({ "status": { "loadBalancer": { "ingress": [{ "ip": address }] } } });
        self.lab.patch(&format!("/api/v1/namespaces/{namespace}/services/{name}/status"), &status)?;
        Ok(address)
    }

    fn is_healthy(&self, node: &Node, spec: &Value) -> bool {
        spec["healthCheckNodePort"].as_u64().is_none_or(|port| {
            let check = || http((node.ips[0], port as u16).into(), "GET /healthz", "", INTERVAL);
            matches!(self.lab.outside.netns.enter(check), Ok(Ok(_)))
        })
    }
}

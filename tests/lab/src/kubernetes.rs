//! A dual-stack Kubernetes cluster without kubelets: a mock API server, nodes with our agent, kube-proxy or both, and pods
//! that are network namespaces.
//!
//! | what | IPv4 | IPv6 |
//! |---|---|---|
//! | node `hN` | 10.88.0.N | `fd88::N` |
//! | its pods, from .3 | 10.244.N.0/24 | `fd00:244:N::/64` |
//! | ClusterIP addresses | 10.96.0.0/16 | `fd00:96::/112` |
//! | external IPs that `outside` routes to `hN` | 198.18.N.0/24 | `fd00:18:N::/64` |
//! | `server`: the API server, and external backends | 10.88.0.253 | `fd88::fd` |
//! | `outside`: external clients, and the nodes' default gateway | 10.88.0.254 | `fd88::fe` |

pub mod addresses;
mod api;
mod backend;
mod bridge;
pub mod client;
mod cni;
mod objects;
pub mod pods;
mod proxy;
mod sentinel;

use std::{fs, io::Write as _, net::TcpListener, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use self::{proxy::Proxy, sentinel::Sentinel};
use crate::{Family, Host, Lab, Netns, Options, add_address, direct, until};

pub use self::{
    addresses::Addresses,
    api::{ApiServer, WatchFault},
    backend::Backend,
    client::{Outcome, Protocol},
    objects::{Endpoint, Readiness, Service},
    proxy::{ProxyMode, kube_proxy},
};

const API_PORT: u16 = 6443;
/// Timeout for the agents to sync with the API server.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The provider of a cluster's pod network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PodNetwork {
    /// Our agent and CNI plugin.
    Overlay,
    /// A bridge on each node and the kernel's VXLAN device, as flannel sets them up.
    Bridge,
}

/// A pod.
#[derive(Debug)]
pub struct Pod {
    /// Its name.
    pub name: String,
    /// The index of its node.
    pub node: usize,
    /// Its addresses.
    pub ips: Addresses,
    /// Its namespace.
    pub netns: Netns,
}

/// A cluster; everything is removed when it is dropped.
#[derive(Debug)]
pub struct Cluster {
    proxies: Vec<Proxy>,
    sentinel: Sentinel,
    /// The pods, in the order they were added.
    pub pods: Vec<Pod>,
    /// The host at [`addresses::OUTSIDE`]. It forwards nothing.
    pub outside: Netns,
    /// The host at [`addresses::SERVER`].
    pub server: Netns,
    /// The nodes are its hosts.
    pub lab: Lab,
    /// The API server.
    pub api: ApiServer,
    name: String,
    network: PodNetwork,
}

impl Cluster {
    /// Creates the hosts, the API server and the Node objects. Starts neither agents nor kube-proxy.
    pub fn new(name: &str, nodes: u8, network: PodNetwork) -> Result<Self> {
        let vteps = |number| addresses::node(usize::from(number) - 1).both().to_vec();
        let options = Options { vteps, ..Options::for_test(name, nodes)? };
        let lab = Lab::new(&options)?;
        let external_host = |port: &str, ips: Addresses| -> Result<Netns> {
            let netns = Netns::new(&format!("{}-{port}", options.name))?;
            lab.underlay.attach(&netns, "eth0", ips.v4.into(), 24, port)?;
            add_address(&netns, "eth0", ips.v6.into(), 64)?;
            Ok(netns)
        };
        let outside = external_host("outside", addresses::OUTSIDE)?;
        let server = external_host("server", addresses::SERVER)?;
        let api = ApiServer::serve(server.enter(|| TcpListener::bind((addresses::SERVER.v4, API_PORT)))??)?;
        let sentinel = Sentinel::serve(&server)?;
        let (proxies, pods, name) = (Vec::new(), Vec::new(), options.name);
        let cluster = Self { proxies, sentinel, pods, outside, server, lab, api, name, network };
        cluster.api.apply(objects::service_cidr());
        (0..nodes.into()).try_for_each(|node| cluster.set_up_node(node))?;
        if direct::is_forced() && network == PodNetwork::Overlay {
            cluster.configure(direct::AUTO)?;
        }
        Ok(cluster)
    }

    /// A cluster with running agents and without kube-proxy.
    pub fn start(name: &str, nodes: u8) -> Result<Self> {
        let mut cluster = Self::new(name, nodes, PodNetwork::Overlay)?;
        cluster.start_agents()?;
        Ok(cluster)
    }

    fn set_up_node(&self, node: usize) -> Result<()> {
        let host = &self.lab.hosts[node];
        host.netns.sysctl("net/ipv4/ip_forward", "1")?;
        host.netns.sysctl("net/ipv6/conf/all/forwarding", "1")?;
        // With the ICMP rate limits, a refusal would look like a timeout.
        host.netns.sysctl("net/ipv4/icmp_ratemask", "0")?;
        host.netns.sysctl("net/ipv6/icmp/ratemask", "\n")?;
        for family in Family::ALL {
            host.netns.ip(&format!("route add default via {}", addresses::OUTSIDE.of(family)))?;
            let external = addresses::external(node, 0).subnet(family);
            self.outside.ip(&format!("route add {external} via {}", addresses::node(node).of(family)))?;
        }
        let server = format!("http://{}:{API_PORT}", addresses::SERVER.v4);
        let kubeconfig = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "lab",
            "contexts": [{ "name": "lab", "context": { "cluster": "lab", "user": "lab" } }],
            "users": [{ "name": "lab", "user": {} }],
            // Without a list of its own, the client needs the system's certificates, which a test VM lacks.
            "clusters": [{ "name": "lab", "cluster": { "server": server, "certificate-authority-data": "Cg==" } }],
        });
        let path = host.dir.join("kubeconfig");
        fs::write(&path, kubeconfig.to_string())?;
        self.api.apply(objects::node(node));
        match self.network {
            PodNetwork::Overlay => host.write_kubernetes_config(&path),
            PodNetwork::Bridge => bridge::set_up_node(&host.netns, node, self.lab.hosts.len()),
        }
    }

    /// Gives each node what flannel has on a node without pods. Its VXLAN device is called `vx`.
    pub fn add_flannel(&self) -> Result<()> {
        let nodes = self.lab.hosts.len();
        let patch =
            json!({ "metadata": { "annotations": { "flannel.alpha.coreos.com/backend-type": "vxlan" } } });
        (0..nodes).try_for_each(|node| {
            self.api.patch("Node", &self.lab.hosts[node].name, &patch).context("its Node is missing")?;
            self.node(node).sysctl("net/ipv6/conf/default/accept_dad", "0")?;
            bridge::add_tunnel(self.node(node), node, nodes, |node| addresses::in_pod_cidr(node, 0))
        })
    }

    /// Appends to each node's overlay.toml, which ends in the table `[cluster.kubernetes]`.
    pub fn configure(&self, lines: &str) -> Result<()> {
        let append = |host: &Host| writeln!(fs::File::options().append(true).open(host.config())?, "{lines}");
        Ok(self.lab.hosts.iter().try_for_each(append)?)
    }

    /// Starts the agents, and waits until each has announced that its node is up.
    pub fn start_agents(&mut self) -> Result<()> {
        self.lab.start_agents()?;
        self.lab.hosts.iter().try_for_each(|host| {
            until(&format!("{} is up", host.name), START_TIMEOUT, || {
                let node = self.api.get("Node", &host.name).context("its Node is missing")?;
                ensure!(node["status"]["conditions"][0]["status"] == "False", "{}", host.log_tail());
                Ok(())
            })
        })?;
        if direct::is_forced() {
            direct::wait_direct(&self.lab.hosts.iter().collect::<Vec<_>>())?;
        }
        Ok(())
    }

    /// Starts kube-proxy on every node, without waiting. [`kube_proxy`] finds the program.
    pub fn start_kube_proxy(&mut self, program: &Path, mode: ProxyMode) -> Result<()> {
        let proxies = self.lab.hosts.iter().map(|host| Proxy::spawn(program, host, mode));
        self.proxies = proxies.collect::<Result<_>>()?;
        Ok(())
    }

    /// Adds a pod to the node with this index; returns its addresses.
    pub fn add_pod(&mut self, node: usize, name: &str) -> Result<Addresses> {
        self.add_pod_with_ports(node, name, &[])
    }

    /// Like `add_pod`, with the CNI `portMappings` of its host ports. The bridge ignores them.
    pub fn add_pod_with_ports(&mut self, node: usize, name: &str, ports: &[Value]) -> Result<Addresses> {
        let netns = Netns::new(&format!("{}-{name}", self.name))?;
        let host = &self.lab.hosts[node];
        let ips = match self.network {
            PodNetwork::Overlay => cni::add(host, &netns, "default", name, ports)?,
            PodNetwork::Bridge => {
                let index = self.pods.iter().filter(|pod| pod.node == node).count();
                bridge::add_pod(&host.netns, node, &netns, index)?
            }
        };
        self.pods.push(Pod { name: name.to_owned(), node, ips, netns });
        Ok(ips)
    }

    /// The pod of that name. Panics if there is none.
    pub fn pod(&self, name: &str) -> &Pod {
        self.pods.iter().find(|pod| pod.name == name).unwrap_or_else(|| panic!("there is no pod {name}"))
    }

    /// The namespace of the node with this index.
    pub fn node(&self, node: usize) -> &Netns {
        &self.lab.hosts[node].netns
    }

    /// Creates or replaces a Service and its EndpointSlices.
    pub fn apply(&self, service: &Service) {
        service.objects().into_iter().for_each(|object| self.api.apply(object));
    }

    /// Deletes a Service and its EndpointSlices.
    pub fn delete(&self, service: &Service) {
        service.objects().iter().for_each(|object| self.api.delete(object));
    }

    /// Waits until every agent and every kube-proxy has installed all earlier changes to Services and EndpointSlices.
    pub fn sync(&self) -> Result<()> {
        let agents = self.lab.hosts.iter().all(|host| host.agent_pid().is_some());
        self.sentinel.sync(self, agents, !self.proxies.is_empty()).with_context(|| {
            let agents = self.lab.hosts.iter().map(Host::log_tail);
            let logs: Vec<_> = agents.chain(self.proxies.iter().map(Proxy::log_tail)).collect();
            format!("{} does not sync; its logs end with:\n{}\n", self.name, logs.join("\n"))
        })
    }
}

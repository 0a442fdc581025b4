//! The clusters that are compared. All have the same nodes, pods and addresses.

use std::{net::IpAddr, path::Path, sync::Mutex, time::Duration};

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{
    Family, Netns,
    kubernetes::{Addresses, Backend, Cluster, Endpoint, PodNetwork, ProxyMode, addresses},
    run, scaled, until,
};
use serde_json::json;

pub(super) const NODES: usize = 3;
const PODS_PER_NODE: usize = 2;
/// Every backend listens on the first port with its own addresses, and on the second with the wildcard address.
pub(super) const BOUND_PORT: u16 = 80;
pub(super) const WILDCARD_PORT: u16 = 8080;
/// The node through which the host `outside` routes the Service CIDRs.
pub(super) const ROUTER: usize = 0;

/// The node that balances in XDP in `Setup::Alone`.
pub(super) const XDP_NODE: usize = 1;

/// The kernel verifies one BPF program at a time, so the agents of all clusters together would exceed their start timeout.
static AGENT_START: Mutex<()> = Mutex::new(());

/// What implements Services in a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Setup {
    /// kube-proxy in iptables mode, on a bridge and kernel VXLAN.
    Reference,
    Alone,
    Beside(ProxyMode),
    /// Alone, with `firewall.routed_clients`.
    Routed,
}

impl Setup {
    pub(super) const ALL: [Self; 5] = [
        Self::Reference,
        Self::Alone,
        Self::Beside(ProxyMode::Iptables),
        Self::Beside(ProxyMode::Nftables),
        Self::Routed,
    ];
}

/// The location of a client or backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Place {
    /// By its node, and its index on that node.
    Pod(usize, usize),
    /// A node, or a `hostNetwork` pod.
    Node(usize),
    /// A backend outside the cluster.
    Server,
    /// A client outside the cluster.
    Outside,
}

impl Place {
    pub(super) fn pods() -> impl Iterator<Item = Self> {
        (0..NODES).flat_map(|node| (0..PODS_PER_NODE).map(move |index| Self::Pod(node, index)))
    }

    pub(super) fn backends() -> impl Iterator<Item = Self> {
        Self::pods().chain((0..NODES).map(Self::Node)).chain([Self::Server])
    }

    pub(super) fn node(self) -> Option<usize> {
        match self {
            Self::Pod(node, _) | Self::Node(node) => Some(node),
            Self::Server | Self::Outside => None,
        }
    }

    pub(super) fn ips(self) -> Addresses {
        match self {
            Self::Pod(node, index) => addresses::pod(node, index),
            Self::Node(node) => addresses::node(node),
            Self::Server => addresses::SERVER,
            Self::Outside => addresses::OUTSIDE,
        }
    }

    pub(super) fn has(self, ip: IpAddr) -> bool {
        self.ips().both().contains(&ip)
    }

    pub(super) fn backend_name(self, port: u16) -> String {
        format!("{}:{port}", self.name())
    }

    pub(super) fn name(self) -> String {
        match self {
            Self::Pod(node, index) => format!("pod{node}{index}"),
            Self::Node(node) => format!("node{node}"),
            Self::Server => "server".into(),
            Self::Outside => "outside".into(),
        }
    }
}

pub(super) struct ComparedCluster {
    pub(super) setup: Setup,
    backends: Vec<Backend>,
    pub(super) cluster: Cluster,
}

impl ComparedCluster {
    pub(super) fn start(setup: Setup, kube_proxy: &Path) -> Result<Self> {
        let (name, network, mode) = match setup {
            Setup::Reference => ("kpref", PodNetwork::Bridge, Some(ProxyMode::Iptables)),
            Setup::Alone => ("kpalone", PodNetwork::Overlay, None),
            Setup::Beside(mode @ ProxyMode::Iptables) => ("kpipt", PodNetwork::Overlay, Some(mode)),
            Setup::Beside(mode @ ProxyMode::Nftables) => ("kpnft", PodNetwork::Overlay, Some(mode)),
            Setup::Routed => ("kprouted", PodNetwork::Overlay, None),
        };
        let mut cluster = Cluster::new(name, NODES as u8, network)?;
        // A UDP flow must outlast the wait for a change, also on a busy machine.
        let udp_timeout = scaled(Duration::from_mins(2)).as_secs().to_string();
        cluster.configure(&format!("[connections.timeouts]\nudp = {udp_timeout}"))?;
        if setup == Setup::Routed {
            cluster.configure("[firewall]\nrouted_clients = true")?;
        }
        if setup == Setup::Alone {
            // The other nodes use netfilter, so one cluster compares both paths.
            cluster.lab.underlay.prepare_for_xdp(&cluster.lab.hosts[XDP_NODE].name)?;
            // Its requests need complete checksums too: the ICMP error for one would keep its pending checksum.
            cluster.node(XDP_NODE).run(&["ethtool", "-K", "eth0", "tx", "off"])?;
            cluster.lab.hosts[XDP_NODE].set_xdp(true)?;
        }
        mode.map_or(Ok(()), |mode| start_kube_proxy(&mut cluster, kube_proxy, mode))?;
        if network == PodNetwork::Overlay {
            let _turn = AGENT_START.lock();
            cluster.start_agents()?;
        }
        for pod in Place::pods() {
            let ips = cluster.add_pod(pod.node().expect("a pod has a node"), &pod.name())?;
            ensure!(ips == pod.ips(), "{pod:?} got the addresses {ips:?}");
        }
        for (family, cidr) in Family::ALL.into_iter().zip(addresses::SERVICE_CIDRS) {
            cluster.outside.ip(&format!("route add {cidr} via {}", addresses::node(ROUTER).of(family)))?;
        }
        for node in 0..NODES {
            for key in ["udp_timeout", "udp_timeout_stream"] {
                cluster.node(node).sysctl(&format!("net/netfilter/nf_conntrack_{key}"), &udp_timeout)?;
            }
        }
        let mut site = Self { setup, backends: Vec::new(), cluster };
        for place in Place::backends() {
            site.backends.push(Backend::serve(
                site.netns(place),
                &place.backend_name(WILDCARD_PORT),
                WILDCARD_PORT,
            )?);
        }
        site.backends.extend(site.serve_bound(BOUND_PORT)?);
        Ok(site)
    }

    /// Lets every backend listen on a port with its own addresses.
    pub(super) fn serve_bound(&self, port: u16) -> Result<Vec<Backend>> {
        let all = Place::backends().flat_map(|place| place.ips().both().map(|ip| (place, ip)));
        all.map(|(place, ip)| {
            Backend::serve_at(self.netns(place), &place.backend_name(port), (ip, port).into())
        })
        .collect()
    }

    pub(super) fn netns(&self, place: Place) -> &Netns {
        match place {
            Place::Pod(..) => &self.cluster.pod(&place.name()).netns,
            Place::Node(node) => self.cluster.node(node),
            Place::Server => &self.cluster.server,
            Place::Outside => &self.cluster.outside,
        }
    }

    /// Prints each agent's drop counters, which help to explain a difference.
    pub(super) fn print_drops(&self) -> Result<()> {
        for host in &self.cluster.lab.hosts {
            println!("drops on {} of {:?}:\n{}", host.name, self.setup, run(host.overlay().arg("drops"))?);
        }
        Ok(())
    }

    pub(super) fn check_health(&self) -> Result<()> {
        self.cluster.lab.hosts.iter().try_for_each(|host| {
            until(&format!("{} of {:?} is healthy", host.name, self.setup), Duration::from_secs(10), || {
                host.query(&["status"]).map(drop)
            })
        })
    }
}

/// Starts kube-proxy, and only then gives the nodes their zones. Version 1.34 registers its handler for the zone after its
/// informer has started (`NewNodeTopologyConfig`), so it can miss the first value.
fn start_kube_proxy(cluster: &mut Cluster, program: &Path, mode: ProxyMode) -> Result<()> {
    set_zones(cluster, |_| "unassigned".to_owned())?;
    cluster.start_kube_proxy(program, mode)?;
    // Only the second sync needs kube-proxy's loop, which starts after that registration.
    cluster.sync().and_then(|()| cluster.sync())?;
    set_zones(cluster, Endpoint::zone)
}

fn set_zones(cluster: &Cluster, zone: fn(usize) -> String) -> Result<()> {
    cluster.lab.hosts.iter().enumerate().try_for_each(|(node, host)| {
        let patch = json!({ "metadata": { "labels": { "topology.kubernetes.io/zone": zone(node) } } });
        cluster.api.patch("Node", &host.name, &patch).map(drop).context("its Node is missing")
    })
}

//! A Kubernetes cluster in namespaces. `n1` runs the control plane. Every default route points to `outside`, which
//! forwards nothing and has no route to the pods.

mod api;
pub mod client;
mod control;
mod node;
pub mod objects;

use std::{
    env,
    fmt::Display,
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result};
use overlay_lab::{
    Underlay,
    docker::{LabFiles, image_root},
    map_parallel, oci, remove_dir,
};
use serde_json::json;

pub use self::{
    api::{list, text},
    control::{KUBECONFIG, POD_RANGES},
    node::Node,
};

/// The image of the test's pods, and of every sandbox.
pub const POD_IMAGE: &str = "localhost/pod:test";
/// The default command of that image.
pub const IDLE: [&str; 3] = ["sh", "-c", "trap exit TERM; sleep 1000000 & wait"];
/// The documented install command.
pub const APPLY: &str = "kubectl apply -k deploy/kubernetes";
/// Timeout for operations of a kubelet or a starting server.
pub const SLOW: Duration = Duration::from_mins(2);
/// The last byte of the addresses of `outside`.
const OUTSIDE: u8 = 254;

/// The kind of cluster.
pub struct Options {
    pub nodes: u8,
    /// The directory of the API server binary.
    pub servers: PathBuf,
    /// Otherwise, Kubernetes uses IPv4 only.
    pub dual_stack: bool,
    pub allow_privileged: bool,
    /// The number of a node whose kubelet leaves its addresses to a cloud controller.
    pub external_cloud_node: Option<u8>,
}

impl Options {
    /// The current Kubernetes, dual-stack. It rejects privileged pods, which shows that the agent needs none.
    pub fn nodes(nodes: u8) -> Result<Self> {
        Ok(Self {
            nodes,
            servers: current()?,
            dual_stack: true,
            allow_privileged: false,
            external_cloud_node: None,
        })
    }

    /// The value of a flag that takes one item per address family.
    fn per_family(&self, [v4, v6]: [impl Display; 2]) -> String {
        if self.dual_stack { format!("{v4},{v6}") } else { v4.to_string() }
    }
}

/// The cluster. Dropping it removes everything but the logs.
pub struct Lab {
    pub nodes: Vec<Node>,
    pub outside: Node,
    /// The directory of the logs.
    pub logs: PathBuf,
    options: Options,
    name: String,
    _underlay: Underlay,
    // Dropped last, because cgroups can be removed only after their processes have exited.
    files: LabFiles,
}

impl Lab {
    /// Creates the hosts, and starts etcd and the API server.
    pub fn up(name: &str, options: Options) -> Result<Self> {
        let logs = path_from_env("CARGO_TARGET_DIR")?.join("kubernetes").join(name);
        let name = format!("ovk-{name}");
        let files = LabFiles::claim(&name)?;
        remove_dir(&logs)?;
        println!("logs: {}", logs.display());
        let underlay = Underlay::new(&format!("{name}-ul"), 1500, false)?;
        let host =
            |host: &str, number| Node::new(&name, host, addresses(number), &underlay, &files.dir(), &logs);
        let outside = host("outside", OUTSIDE)?;
        outside.netns.sysctl("net/ipv4/ip_forward", "0")?;
        outside.netns.sysctl("net/ipv6/conf/all/forwarding", "0")?;
        let nodes: Vec<Node> =
            (1..=options.nodes).map(|number| host(&format!("n{number}"), number)).collect::<Result<_>>()?;
        for node in &nodes {
            for router in outside.ips {
                node.netns.ip(&format!("route add default via {router}"))?;
            }
        }
        let lab = Self { nodes, outside, logs, options, name, _underlay: underlay, files };
        lab.start_control_plane()?;
        Ok(lab)
    }

    /// A directory for temporary files, which is removed with the lab.
    pub fn dir(&self) -> PathBuf {
        self.files.dir()
    }

    /// Writes [`POD_IMAGE`] with this server; returns the archive's path.
    pub fn pod_image(&self, server: &str) -> Result<PathBuf> {
        let (root, archive) = (self.dir().join("image"), self.dir().join("image.tar"));
        image_root(&root, &[Path::new(server), Path::new("/usr/sbin/dnsmasq")])?;
        // dnsmasq looks up its user.
        fs::write(root.join("etc/passwd"), "nobody:x:65534:65534::/:/bin/sh\n")?;
        oci::write(&root, POD_IMAGE, &json!({ "Cmd": IDLE, "Env": ["PATH=/bin"] }), &archive)?;
        Ok(archive)
    }

    /// Starts containerd and the kubelet on each node, with these image archives. One must contain [`POD_IMAGE`].
    pub fn start_kubelets(&self, images: &[PathBuf]) -> Result<()> {
        let start = |node: &Node| {
            let flag = if self.options.external_cloud_node.map(addresses) == Some(node.ips) {
                "--cloud-provider=external".to_owned()
            } else {
                format!("--node-ip={}", self.options.per_family(node.ips))
            };
            node.start_kubelet(&self.name, &flag, images)
        };
        map_parallel(&self.nodes, self.nodes.len(), start).into_iter().collect()
    }
}

/// A host's IPv4 and IPv6 address. Kubernetes' e2e tests assume that every address in 10.0.0.0/8 is a pod's.
fn addresses(number: u8) -> [IpAddr; 2] {
    [
        Ipv4Addr::new(192, 168, 77, number).into(),
        Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 0, number.into()).into(),
    ]
}

/// A path that xtask passes in an environment variable.
pub fn path_from_env(variable: &str) -> Result<PathBuf> {
    let path = env::var_os(variable).map(PathBuf::from);
    path.with_context(|| format!("{variable} is not set; run the tier with cargo xtask test"))
}

/// The directory with the current Kubernetes, etcd and Helm.
pub fn current() -> Result<PathBuf> {
    path_from_env("OVERLAY_KUBERNETES_DIR")
}

//! An external client, a published port on the first host, and a Swarm service on the second: through Docker's routing
//! mesh, and through the plugin.

use std::{
    net::{Ipv4Addr, TcpListener, TcpStream},
    path::PathBuf,
    rc::Rc,
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result};
use overlay_lab::{
    Netns,
    docker::{BUSYBOX, CONVERGE_TIMEOUT, DockerLab},
    run, until,
};

use super::{
    Ends, Mode,
    engines::{PLUGIN, SharedEngines, inside},
};
use crate::veth;

/// The addresses of the first host and of the client, on the link between them.
const NODE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const CLIENT: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
/// The server binds ephemeral ports, two per protocol and workload. The task has only this many, and all are published.
const PORTS: u16 = 8;
/// How long the plugin and the engines stay busy after a task has started. Their work would be counted too.
const SETTLE_TIME: Duration = Duration::from_secs(30);

/// What distinguishes the two modes.
#[derive(Clone, Copy)]
struct Variant {
    name: &'static str,
    network: &'static [&'static str],
    first_port: u16,
    /// A device that only this mode's traffic leaves through: its namespace, if that is not the host's, and its name.
    device: (Option<&'static str>, &'static str),
    path: &'static str,
}

const MESH: Variant = Variant {
    name: "mesh",
    network: &["--driver", "overlay"],
    first_port: 20_000,
    device: (Some("/run/docker/netns/ingress_sbox"), "eth0"),
    path: "DNAT - docker_gwbridge - IPVS and SNAT - br0 - vxlan0 - eth0 - eth0 - vxlan0 - br0 - REDIRECT",
};
const PUBLISH: Variant = Variant {
    name: "publish",
    network: &["--driver", PLUGIN, "--opt", "publish", "--opt", "vni=77"],
    first_port: 21_000,
    device: (None, "ov-77"),
    path: "DNAT - ov-77, from_container (balance, push), eth0 - eth0, from_underlay (pop), peer eth0",
};

pub(crate) struct Published {
    variant: Variant,
    client: Netns,
    task: PathBuf,
    engines: Rc<DockerLab>,
}

impl Published {
    pub(crate) fn mesh(shared: &mut SharedEngines) -> Result<Self> {
        Self::start(MESH, shared.engines()?)
    }

    pub(crate) fn ours(shared: &mut SharedEngines) -> Result<Self> {
        Self::start(PUBLISH, shared.with_plugin()?)
    }

    fn start(variant: Variant, engines: Rc<DockerLab>) -> Result<Self> {
        let (Variant { name, first_port: first, .. }, node) = (variant, engines.manager()?);
        let client = Netns::new(&format!("ovb-{name}-client"))?;
        node.netns.ip(&format!("link add client type veth peer name eth0 netns {}", client.name()))?;
        for (netns, device, address) in [(&node.netns, "client", NODE), (&client, "eth0", CLIENT)] {
            netns.ip(&format!("address add {address}/24 dev {device}"))?;
            netns.ip(&format!("link set {device} up"))?;
        }
        node.docker(&[&["network", "create"], variant.network, &[name]].concat())?;
        let last = first + PORTS - 1;
        let options = [
            "--endpoint-mode=vip",
            "--constraint=node.hostname==h2",
            &format!("--sysctl=net.ipv4.ip_local_port_range={first} {last}"),
            &format!("--publish={first}-{last}:{first}-{last}"),
            &format!("--publish={first}-{last}:{first}-{last}/udp"),
        ];
        engines.service_create(name, name, &options, &[BUSYBOX, "sleep", "1000000"])?;
        let task = engines.wait_tasks(name, 1)?.pop().context("there is no task")?.netns;
        let _listener = overlay_lab::inside(&task, || TcpListener::bind((Ipv4Addr::UNSPECIFIED, last)))??;
        until("the port responds", CONVERGE_TIMEOUT, || {
            Ok(client
                .enter(|| TcpStream::connect_timeout(&(NODE, last).into(), Duration::from_secs(1)))??)
        })?;
        thread::sleep(SETTLE_TIME);
        Ok(Self { variant, client, task, engines })
    }
}

impl Drop for Published {
    fn drop(&mut self) {
        // Otherwise they would be in the way of the next mode on these engines.
        if let Ok(node) = self.engines.manager() {
            let _gone_with_the_lab =
                (node.docker(&["service", "rm", self.variant.name]), node.netns.ip("link delete client"));
        }
    }
}

impl Mode for Published {
    fn name(&self) -> &'static str {
        self.variant.name
    }

    fn cross_host(&self) -> Ends {
        Ends { client: self.client.path(), server: self.task.clone(), to: NODE.into() }
    }

    fn host(&self) -> Option<PathBuf> {
        self.engines.engines.first().map(|engine| engine.netns.path())
    }

    fn same_host(&self) -> Option<Ends> {
        None
    }

    fn path_packets(&self) -> Result<u64> {
        let ((netns, device), node) = (self.variant.device, self.engines.manager()?);
        let netns = netns.map_or_else(|| node.netns.path(), |path| node.path(path));
        veth::parse_tx_packets(&run(inside(&netns).args(["ip", "-json", "-stats", "link", "show", device]))?)
            .with_context(|| format!("cannot read the counters of {device}"))
    }

    fn path(&self) -> String {
        self.variant.path.to_owned()
    }

    fn carries_icmp(&self) -> bool {
        false
    }
}

//! Egress to an external host through `overlay` (`egress = true`): the programs pass the packet to the host, which
//! forwards and masquerades it. In the mode `port`, the external host is the client of a published port.

use std::{
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use overlay_lab::{Lab, Netns, Options, Service, hang_timeout};

use super::{Ends, Mode, SERVER_PORT};
use crate::veth;

/// The container's address.
const CONTAINER: Ipv4Addr = Ipv4Addr::new(10, 91, 0, 1);
/// Timeout for the agent to attach its host to the network and enable egress.
const TIMEOUT: Duration = Duration::from_secs(15);

/// A host with an agent and a container, and an external host without an agent.
pub(crate) struct Egress {
    // Drop order: the agent stops before the underlay is deleted.
    lab: Lab,
    external: Netns,
    is_port: bool,
}

impl Egress {
    pub(crate) fn start(is_port: bool) -> Result<Self> {
        let name = if is_port { "ovb-port" } else { "ovb-egress" };
        let options =
            Options { cable: true, reuses_programs: true, ..Options::from_environment(name.to_owned(), 1)? };
        let mut lab = Lab::new(&options)?;
        let external = Netns::recreate(&format!("{name}-out"))?;
        lab.underlay.attach(&external, "eth0", veth::HOSTS[1].into(), 24, "out")?;
        lab.declare_network("bench", 42, &["10.91.0.0/24"]);
        lab.cluster.networks[0].options.push_str("gateways = [\"10.91.0.254\"]\negress = true\n");
        lab.declare_container(0, "bench", "h1c1", &[CONTAINER.into()])?;
        // A published port makes egress dearer too, so both modes have one.
        lab.cluster.services.push(Service {
            network: "bench".to_owned(),
            name: "server".to_owned(),
            vips: vec![Ipv4Addr::new(10, 91, 0, 100).into()],
            ports: Vec::new(),
            endpoints: vec!["h1c1".to_owned()],
            publish: vec![SERVER_PORT.to_string()],
        });
        lab.write_cluster()?;
        lab.hosts[0].set_node("endpoints", "veth")?;
        lab.hosts[0].netns.sysctl("net/ipv4/ip_forward", "1")?;
        lab.start_agents()?;
        lab.bind_all()?;
        let start = Instant::now();
        while !lab.containers[0].netns.ping(veth::HOSTS[1].into()) {
            if start.elapsed() > hang_timeout(TIMEOUT) {
                let problems = lab.hosts[0].status()?["problems"].to_string();
                bail!("the container has no egress connectivity: {problems}\n{}", lab.hosts[0].log_tail());
            }
            thread::sleep(Duration::from_millis(100));
        }
        Ok(Self { lab, external, is_port })
    }
}

impl Mode for Egress {
    fn name(&self) -> &'static str {
        if self.is_port { "port" } else { "egress" }
    }

    fn cross_host(&self) -> Ends {
        let (container, external) = (self.lab.containers[0].netns.path(), self.external.path());
        if self.is_port {
            Ends { client: external, server: container, to: IpAddr::V4(veth::HOSTS[0]) }
        } else {
            Ends { client: container, server: external, to: IpAddr::V4(veth::HOSTS[1]) }
        }
    }

    fn host(&self) -> Option<PathBuf> {
        Some(self.lab.hosts[0].netns.path())
    }

    fn same_host(&self) -> Option<Ends> {
        None
    }

    // The external host has no route to the container, so replies arrive only if the requests were masqueraded.
    fn path_packets(&self) -> Result<u64> {
        veth::tx_packets(&self.lab.hosts[0].netns, "eth0")
    }

    fn path(&self) -> String {
        "eth0 - veth, from_container, peer ov-42, route, NAT, eth0 - eth0".to_owned()
    }
}

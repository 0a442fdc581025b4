//! `overlay` with its real agents and programs.

use std::{
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
    time::Duration,
};

use anyhow::{Result, bail, ensure};
use overlay_common::Counter;
use overlay_lab::{
    Engine, Lab, Options, Service,
    direct::{AUTO, wait_direct},
    translation::{FASTEST, TRANSLATED, wait_switched},
};
use overlay_tests::delay::Delay;

use super::{Ends, Mode, counters::Counters, direct, policy};
use crate::veth;

/// Two hosts with agents, two containers on the first and one on the second.
pub(crate) struct Ours {
    lab: Lab,
    _delay: Option<Delay>,
    /// The variant: `ours` uses veth, `netkit` uses netkit, `secret` an encrypted network, `service` reaches the remote
    /// container through a VIP, and `joined` puts the client in a different, routed network. `direct` uses direct
    /// routing and `xdp` the XDP program, beside which `hosts-xdp` measures the hosts themselves. `policy` and `policy-10k`
    /// have a network policy that allows 10 and 10 000 peers, and `recorded` records all flows. `fastest` is
    /// `direct` with that routing mode.
    variant: &'static str,
    /// The name of the mode: that of the variant, or `translated` and `translated-VARIANT` in that routing mode. `default`
    /// is a gossip cluster with no option set, and `delayed` adds `ROUND_TRIP` to that.
    name: &'static str,
    /// Counters of the first host.
    counters: Counters,
}

/// The containers and their host; the first is the client.
const CONTAINERS: [(&str, usize); 3] = [("h1c1", 0), ("h1c2", 0), ("h2c1", 1)];
/// The VIP of a service whose only backend is the container on the second host.
const VIP: Ipv4Addr = Ipv4Addr::new(10, 91, 0, 100);

/// The delay of the mode `delayed`, as between two zones of a cloud.
pub(crate) const ROUND_TRIP: Duration = Duration::from_micros(500);

impl Ours {
    pub(crate) fn start(mode: &'static str) -> Result<Self> {
        let (name, routing) = variant(mode);
        let options = Options {
            cable: mode != "delayed",
            engine: if matches!(mode, "default" | "delayed") { Engine::Gossip } else { Engine::File },
            reuses_programs: true,
            ..Options::from_environment(format!("ovb-{}", mode.replace("translated-", "t")), 2)?
        };
        let mut lab = Lab::new(&options)?;
        lab.uses_default_routing = true;
        let delay =
            (mode == "delayed").then(|| Delay::insert(&lab.underlay, "h2", ROUND_TRIP)).transpose()?;
        lab.declare_network("bench", 42, &["10.91.0.0/24"]);
        if name == "joined" {
            lab.declare_network("other", 43, &["10.92.0.0/24"]);
            lab.cluster.networks[0].options.push_str("gateways = [\"10.91.0.254\"]\nroutes = [\"other\"]\n");
            lab.cluster.networks[1].options.push_str("gateways = [\"10.92.0.254\"]\n");
        }
        lab.cluster.networks[0].options.push_str(routing);
        if name == "secret" {
            lab.declare_keys()?;
            lab.cluster.networks[0].options.push_str("encrypted = true\n");
        }
        for (index, (container, host)) in CONTAINERS.into_iter().enumerate() {
            let (network, ip) = network_and_ip(name, index);
            lab.declare_container(host, network, container, &[ip.into()])?;
        }
        if name == "service" {
            lab.cluster.services.push(Service {
                network: "bench".to_owned(),
                name: "server".to_owned(),
                vips: vec![VIP.into()],
                ports: Vec::new(),
                endpoints: vec![CONTAINERS[2].0.to_owned()],
                publish: Vec::new(),
            });
        }
        match name {
            "policy" => policy::declare(&mut lab, 10),
            "policy-10k" => policy::declare(&mut lab, 10_000),
            _ => {}
        }
        lab.write_cluster()?;
        for host in &lab.hosts {
            host.set_node("endpoints", if name == "netkit" { "netkit" } else { "veth" })?;
            if name.ends_with("xdp") {
                host.set_node("underlay_mode", "xdp")?;
            }
        }
        lab.start_agents()?;
        lab.bind_all()?;
        let (client, server) = (lab.container("h1c1")?, IpAddr::V4(network_and_ip(name, 2).1));
        if !(0..10).any(|_| client.netns.ping(server)) {
            bail!("the containers cannot reach each other:\n{}", lab.hosts[0].log_tail());
        }
        if name == "direct" {
            wait_direct(&[&lab.hosts[0], &lab.hosts[1]])?;
        }
        if [FASTEST, TRANSLATED].contains(&routing) {
            wait_switched(&lab.hosts, 1)?;
        }
        if name.starts_with("policy") {
            policy::check(&lab)?;
        }
        if name == "recorded" {
            lab.hosts.iter().try_for_each(|host| host.query(&["flows", "--record", "1d"]).map(drop))?;
        }
        let counters = Counters::open(&lab.hosts[0].pin_dir)?;
        Ok(Self { lab, _delay: delay, variant: name, name: mode, counters })
    }

    /// The devices and programs on this variant's path.
    fn hops(&self) -> &'static str {
        match self.variant {
            "netkit" => "from_netkit (push), eth0 - eth0, from_underlay (pop)",
            "direct" => "veth, from_container, eth0 - eth0, from_underlay",
            "xdp" => "veth, from_container (push), eth0 - eth0, xdp_underlay (pop), from_underlay",
            "secret" => {
                "veth, from_container (push), overlay-wg, eth0 - eth0, overlay-wg, from_wireguard (pop)"
            }
            _ => "veth, from_container (push), eth0 - eth0, from_underlay (pop)",
        }
    }

    fn ends(&self, server: usize) -> Ends {
        let netns = |index: usize| self.lab.containers[index].netns.path();
        Ends { client: netns(0), server: netns(server), to: network_and_ip(self.variant, server).1.into() }
    }
}

/// The variant of a mode, and the line that sets its routing mode.
fn variant(mode: &'static str) -> (&'static str, &'static str) {
    match mode {
        "direct" => ("direct", AUTO),
        "fastest" => ("direct", FASTEST),
        // Gossip ignores the line.
        "translated" | "default" | "delayed" => ("ours", TRANSLATED),
        _ => mode.strip_prefix("translated-").map_or((mode, ""), |name| (name, TRANSLATED)),
    }
}

/// The network and address of a container.
fn network_and_ip(name: &str, index: usize) -> (&'static str, Ipv4Addr) {
    let number = index as u8 + 1;
    if name == "joined" && index > 0 {
        ("other", Ipv4Addr::new(10, 92, 0, number))
    } else {
        ("bench", Ipv4Addr::new(10, 91, 0, number))
    }
}

impl Mode for Ours {
    fn name(&self) -> &'static str {
        self.name
    }

    fn cross_host(&self) -> Ends {
        if let ("hosts-xdp", [client, server]) = (self.variant, &self.lab.hosts[..]) {
            return Ends { client: client.netns.path(), server: server.netns.path(), to: server.vtep };
        }
        let ends = self.ends(2);
        if self.variant == "service" { Ends { to: VIP.into(), ..ends } } else { ends }
    }

    fn host(&self) -> Option<PathBuf> {
        (self.variant != "hosts-xdp").then(|| self.lab.hosts[0].netns.path())
    }

    fn same_host(&self) -> Option<Ends> {
        (!["service", "hosts-xdp"].contains(&self.variant)).then(|| self.ends(1))
    }

    fn path_packets(&self) -> Result<u64> {
        match self.variant {
            "direct" => self.counters.to_direct(),
            "hosts-xdp" => veth::tx_packets(&self.lab.hosts[0].netns, "eth0"),
            _ => Ok(self.counters.to_underlay()? + self.counters.sum(Counter::ToTranslated)?),
        }
    }

    fn check(&self) -> Result<()> {
        if self.variant == "direct" {
            direct::check_wire(&self.lab.hosts[1], &self.cross_host())
        } else {
            Ok(())
        }
    }

    fn check_stream(&self) -> Result<()> {
        let translated = self.counters.sum(Counter::ToTranslated)?;
        ensure!(
            (translated > 0) == (variant(self.name).1 == TRANSLATED),
            "{translated} segments were translated"
        );
        Ok(())
    }

    fn path(&self) -> String {
        let to = match self.variant {
            "hosts-xdp" => return "eth0 - eth0, xdp_underlay, from_underlay".to_owned(),
            "service" => "; to a service with one backend",
            "joined" => "; to a routed network, through the gateway",
            "policy" | "policy-10k" => "; with a policy at both ends",
            "recorded" => "; with a recording at both ends",
            _ => "",
        };
        format!("eth0 - {}, peer eth0{to}", self.hops())
    }
}

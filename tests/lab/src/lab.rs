//! A lab: hosts on an underlay, and containers on the hosts.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};

use crate::{
    Cluster, Endpoint, Host, Netns, Network, Node, Underlay, command::run, direct, leftovers, map_parallel,
    name_lock::lock, programs::ProgramSet, underlay::add_address, until,
};

/// Timeout for a change on one host to reach all hosts.
const GOSSIP_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for another test to release a lab name.
const LOCK_TIMEOUT: Duration = Duration::from_mins(10);
/// The maximum length of a lab name. With `-h250c99` appended it still reads well in `ip netns list`.
const MAX_NAME_LENGTH: usize = 24;

/// The configuration of a lab, without its containers.
#[derive(Clone, Debug)]
pub struct Options {
    /// The prefix for the names of everything that the lab creates. Concurrent labs need different names.
    pub name: String,
    /// The `overlay` binary.
    pub overlay: PathBuf,
    /// The number of hosts, at most 250.
    pub hosts: u8,
    /// The MTU of the underlay.
    pub underlay_mtu: u32,
    /// Maps a host number to its VTEP addresses.
    pub vteps: fn(u8) -> Vec<IpAddr>,
    /// Connects the lab's two hosts with one veth pair instead of a bridge.
    pub cable: bool,
    /// The agents' cluster engine.
    pub engine: Engine,
    /// How long to wait for another lab with the same name to finish.
    pub lock_timeout: Duration,
    /// Whether `Lab::start_agents` may give agents the loaded programs of an earlier lab, with empty maps.
    pub reuses_programs: bool,
}

/// The cluster engine of a lab's agents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Engine {
    /// A cluster file that all agents watch.
    #[default]
    File,
    /// Gossip between the agents.
    Gossip,
}

impl Options {
    /// Options for a test lab that uses the binary in `OVERLAY_BIN`, which xtask sets. Tiers that run in parallel may
    /// use the same lab name; their labs then run one after the other.
    pub fn for_test(name: &str, hosts: u8) -> Result<Self> {
        // A new lab deletes the namespaces `NAME-*`, so the lab "a" would delete those of a running lab "a-b".
        if name.contains('-') {
            bail!("the lab's name {name:?} contains '-'; use letters and digits");
        }
        Ok(Self {
            lock_timeout: LOCK_TIMEOUT,
            reuses_programs: !crate::full(),
            ..Self::from_environment(format!("ovt-{name}"), hosts)?
        })
    }

    /// Like `for_test`, but uses `name` without a prefix and does not wait for it; for benchmarks.
    pub fn from_environment(name: String, hosts: u8) -> Result<Self> {
        let overlay = std::env::var_os("OVERLAY_BIN").context(
            "OVERLAY_BIN does not name the overlay binary: run this with `cargo xtask test` or `cargo xtask bench`",
        )?;
        Ok(Self {
            name,
            overlay: overlay.into(),
            hosts,
            underlay_mtu: 1500,
            vteps: over_v4,
            cable: false,
            engine: Engine::File,
            lock_timeout: Duration::ZERO,
            reuses_programs: false,
        })
    }
}

/// VTEPs over IPv4 only.
pub fn over_v4(number: u8) -> Vec<IpAddr> {
    vec![Ipv4Addr::new(10, 88, 0, number).into()]
}

/// VTEPs over IPv6 only.
pub fn over_v6(number: u8) -> Vec<IpAddr> {
    vec![Ipv6Addr::new(0xfd88, 0, 0, 0, 0, 0, 0, number.into()).into()]
}

/// A container: a namespace declared as an endpoint of a host.
#[derive(Debug)]
pub struct Container {
    /// Its name in the cluster, as in `h1c1`.
    pub name: String,
    /// The index of its host.
    pub host: usize,
    /// The name of its network.
    pub network: String,
    /// Its addresses.
    pub ips: Vec<IpAddr>,
    /// Its namespace.
    pub netns: Netns,
}

/// Hosts, containers and their agents; all are removed when the lab is dropped.
#[derive(Debug)]
pub struct Lab {
    /// The hosts' network.
    pub underlay: Underlay,
    /// The hosts, `h1` first.
    pub hosts: Vec<Host>,
    /// The containers, in the order they were declared.
    pub containers: Vec<Container>,
    /// What `write_cluster` writes.
    pub cluster: Cluster,
    /// Whether gossip gives the declared networks its default routing mode. With VXLAN, as in a cluster file, the agents need not
    /// load other programs.
    pub uses_default_routing: bool,
    name: String,
    dir: PathBuf,
    engine: Engine,
    reuses_programs: bool,
    /// Held while the lab is up, so that a second lab with the same name does not clean it up as crashed.
    _lock: File,
}

impl Lab {
    /// Creates the underlay and the hosts, each with its overlay.toml. No agent is started.
    pub fn new(options: &Options) -> Result<Self> {
        let name = &options.name;
        if name.len() > MAX_NAME_LENGTH {
            bail!("the lab's name {name:?} is longer than {MAX_NAME_LENGTH} characters");
        }
        let lock = lock(name, options.lock_timeout)?;
        leftovers::clear(name).with_context(|| format!("cannot clear what an earlier lab {name} left"))?;
        let dir = leftovers::lab_dir(name);
        fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        let underlay = Underlay::new(&format!("{name}-ul"), options.underlay_mtu, options.cable)?;
        let mut lab = Self {
            underlay,
            hosts: Vec::new(),
            containers: Vec::new(),
            cluster: Cluster::default(),
            name: name.clone(),
            dir,
            uses_default_routing: false,
            engine: options.engine,
            reuses_programs: options.reuses_programs,
            _lock: lock,
        };
        for number in 1..=options.hosts {
            lab.add_host(number, (options.vteps)(number), &options.overlay)?;
        }
        lab.write_cluster()?;
        Ok(lab)
    }

    fn add_host(&mut self, number: u8, vteps: Vec<IpAddr>, overlay: &Path) -> Result<()> {
        let name = format!("h{number}");
        let netns = self.add_machine(&name, &vteps)?;
        let pins = leftovers::pin_dir(&self.name).join(&name);
        let host = Host::new(&name, vteps[0], netns, self.dir.join(&name), pins, overlay)?;
        match self.engine {
            Engine::File => host.write_config(&self.cluster_file())?,
            Engine::Gossip => host.write_gossip_config()?,
        }
        self.hosts.push(host);
        self.cluster.nodes.push(Node { name, vteps, external: false, ..Node::default() });
        Ok(())
    }

    /// The path of the cluster.toml that all hosts watch.
    pub fn cluster_file(&self) -> PathBuf {
        self.dir.join("cluster.toml")
    }

    /// Writes the cluster file atomically.
    pub fn write_cluster(&self) -> Result<()> {
        self.write_cluster_text(&self.cluster.to_toml())
    }

    /// Writes arbitrary text, which may be invalid, to the cluster file.
    pub fn write_cluster_text(&self, text: &str) -> Result<()> {
        let (path, draft) = (self.cluster_file(), self.dir.join(".cluster.toml"));
        fs::write(&draft, text).with_context(|| format!("cannot write {}", draft.display()))?;
        fs::rename(&draft, &path).with_context(|| format!("cannot write {}", path.display()))
    }

    /// Declares a network; `write_cluster` applies it.
    pub fn declare_network(&mut self, name: &str, vni: u32, subnets: &[&str]) {
        let subnets = subnets.iter().map(|subnet| (*subnet).to_owned()).collect();
        let (name, options) = (name.to_owned(), String::new());
        self.cluster.networks.push(Network { name, vni, subnets, multicast: false, options });
    }

    /// Declares the hosts' public keys, which encrypted networks need.
    pub fn declare_keys(&mut self) -> Result<()> {
        for (host, node) in self.hosts.iter().zip(&mut self.cluster.nodes) {
            node.options = format!("key = \"{}\"\n", host.public_key()?);
        }
        Ok(())
    }

    /// Creates a container's namespace and declares its endpoint on a host; `write_cluster` applies it.
    pub fn declare_container(
        &mut self,
        host: usize,
        network: &str,
        name: &str,
        ips: &[IpAddr],
    ) -> Result<()> {
        let node = self.hosts.get(host).with_context(|| format!("the lab has no host {}", host + 1))?;
        let endpoint = Endpoint { name: Some(name.to_owned()), ..Endpoint::new(network, &node.name, ips) };
        let netns = Netns::new(&format!("{}-{name}", self.name))?;
        self.cluster.endpoints.push(endpoint);
        self.containers.push(Container {
            name: name.to_owned(),
            host,
            network: network.to_owned(),
            ips: ips.to_vec(),
            netns,
        });
        Ok(())
    }

    /// Creates a machine without an agent on the underlay. Its bridge port has the same name.
    pub fn add_machine(&self, name: &str, ips: &[IpAddr]) -> Result<Netns> {
        let (ip, more) = ips.split_first().context("a machine needs an address")?;
        let length = |ip: &IpAddr| if ip.is_ipv4() { 24 } else { 64 };
        let netns = Netns::new(&format!("{}-{name}", self.name))?;
        self.underlay.attach(&netns, "eth0", *ip, length(ip), name)?;
        more.iter().try_for_each(|ip| add_address(&netns, "eth0", *ip, length(ip)))?;
        Ok(netns)
    }

    /// Writes the cluster file, starts the agents and binds the containers.
    pub fn start(&mut self) -> Result<()> {
        self.write_cluster()?;
        self.start_agents()?;
        self.bind_all()
    }

    /// Starts the agents of all hosts and waits until each responds.
    pub fn start_agents(&mut self) -> Result<()> {
        if self.engine == Engine::Gossip {
            self.join_all()?;
        }
        let is_new = |host: &Host| !host.pin_dir.exists() && !host.log_file().exists();
        let reuses_programs = self.reuses_programs && self.hosts.iter().all(is_new);
        if reuses_programs {
            self.hosts.iter().try_for_each(ProgramSet::provide)?;
        }
        self.hosts.iter_mut().try_for_each(Host::spawn_agent)?;
        self.hosts.iter_mut().try_for_each(Host::wait_agent)?;
        for host in self.hosts.iter_mut().filter(|_| reuses_programs) {
            host.reusable = ProgramSet::of(host).map(|set| set.fingerprint);
        }
        if self.engine == Engine::Gossip {
            self.create_networks()?;
        }
        Ok(())
    }

    /// Initializes a cluster on the first host and gives the others its join token.
    fn join_all(&mut self) -> Result<()> {
        let Some((first, others)) = self.hosts.split_first_mut() else { return Ok(()) };
        let seed = first.vtep.to_string();
        let token = run(first.overlay().args(["cluster", "init", "--seed", &seed]))?;
        for host in others {
            host.join = Some(token.trim().to_owned());
        }
        Ok(())
    }

    /// Creates the declared networks on the first host and waits until all hosts have them.
    fn create_networks(&self) -> Result<()> {
        let Some(first) = self.hosts.first() else { return Ok(()) };
        for network in &self.cluster.networks {
            let mut command = first.overlay();
            command.args(["network", "create", &network.name, "--vni", &network.vni.to_string()]);
            network.subnets.iter().for_each(|subnet| _ = command.args(["--subnet", subnet]));
            if self.cluster.is_forced_direct(network) {
                command.args(["--routing", "auto"]);
            } else if !self.uses_default_routing && first.cli("network create --help")?.contains("--routing")
            {
                command.args(["--routing", "vxlan"]);
            }
            run(&mut command).with_context(|| format!("cannot create network {}", network.name))?;
        }
        self.hosts.iter().try_for_each(|host| {
            until(&format!("{} has the networks", host.name), GOSSIP_TIMEOUT, || {
                let networks = host.query(&["network", "list"])?;
                ensure!(networks.as_array().map_or(0, Vec::len) >= self.cluster.networks.len(), "{networks}");
                Ok(())
            })
        })
    }

    /// Binds a container's namespace to its endpoint with `overlay endpoint add`.
    pub fn bind(&self, container: &Container) -> Result<()> {
        let network = self.cluster.network(&container.network);
        let network = network.with_context(|| format!("the lab has no network {}", container.network))?;
        let mut command = self.hosts[container.host].overlay();
        command.args(["endpoint", "add", "--network", &container.network, "--name", &container.name]);
        command.arg("--netns").arg(container.netns.path());
        for ip in &container.ips {
            command.args(["--ip", &format!("{ip}/{}", network.prefix_length(*ip))]);
        }
        run(&mut command).with_context(|| format!("cannot bind {}", container.name))?;
        Ok(())
    }

    /// Binds every container.
    pub fn bind_all(&self) -> Result<()> {
        self.containers.iter().try_for_each(|container| self.bind(container))?;
        for network in self.cluster.networks.iter().filter(|network| self.cluster.is_forced_direct(network)) {
            let containers = self.containers.iter().filter(|container| container.network == network.name);
            let hosts: BTreeSet<usize> = containers.map(|container| container.host).collect();
            direct::wait_direct(&hosts.into_iter().map(|host| &self.hosts[host]).collect::<Vec<_>>())?;
        }
        Ok(())
    }

    /// The container of that name.
    pub fn container(&self, name: &str) -> Result<&Container> {
        let found = self.containers.iter().find(|container| container.name == name);
        found.with_context(|| format!("the lab has no container {name}"))
    }
}

impl Container {
    /// Its first IPv4 or IPv6 address.
    pub fn ip(&self, v6: bool) -> Option<IpAddr> {
        self.ips.iter().copied().find(|ip| ip.is_ipv6() == v6)
    }
}

impl Drop for Lab {
    /// Continues after errors: a later step may remove what an earlier one could not.
    fn drop(&mut self) {
        if thread::panicking() {
            for host in &mut self.hosts {
                eprintln!("--- the end of the log of {}\n{}", host.name, host.log_tail());
                host.reusable = None;
            }
        }
        self.hosts.iter_mut().for_each(Host::signal_agent);
        for host in &mut self.hosts {
            if let Err(error) = host.stop_agent() {
                eprintln!("lab: cannot stop the agent of {}: {error:#}", host.name);
            }
        }
        // Deleting devices mostly waits for RCU grace periods.
        map_parallel(&self.hosts, 8, Host::uninstall);
        self.containers.clear();
        self.hosts.clear();
        for dir in [leftovers::pin_dir(&self.name), self.dir.clone()] {
            if let Err(error) = leftovers::remove_dir(&dir) {
                eprintln!("lab: {error:#}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_lab_cannot_be_named_like_a_namespace_of_another() {
        let rejects =
            |name| Options::for_test(name, 1).is_err_and(|error| error.to_string().contains("contains '-'"));
        assert!(rejects("names-file"));
        assert!(!rejects("namesfile"));
    }
}

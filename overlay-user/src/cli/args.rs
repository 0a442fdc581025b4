//! What `overlay` takes: the commands and their flags.

mod docker;
mod key;
mod publish;
mod route;
mod service;

pub(super) use self::{
    docker::{Docker, Gc},
    key::Key,
    publish::{Publish, PublishAdd},
    route::{Pair, Route},
    service::{Service, ServiceAdd},
};
use crate::{agent::AgentArgs, api::types::Table, paths::Paths};
use clap::{Args, Parser, Subcommand, ValueEnum};
use overlay_common::{MacAddr, Vni};
use std::{net::IpAddr, path::PathBuf, str::FromStr as _};

#[derive(Debug, Parser)]
#[command(name = "overlay", version, about = "One private network for containers on different hosts")]
#[command(subcommand_required = true, arg_required_else_help = true)]
#[command(after_help = "Example: overlay status")]
pub(super) struct Cli {
    #[command(flatten)]
    pub(super) paths: Paths,
    #[command(subcommand)]
    pub(super) command: Command,
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Run the node agent in the foreground
    #[command(
        after_help = "Example: overlay agent --join overlay1.TOKEN\n         overlay agent --config /etc/overlay/overlay.toml"
    )]
    Agent(AgentArgs),
    /// Create a cluster, print its join token, change its keys
    #[command(subcommand, after_help = "Example: overlay cluster init")]
    Cluster(Cluster),
    /// Show the state of this node; exits with 0 if healthy, 1 if degraded, 2 if no agent answers
    #[command(after_help = "Example: overlay status -o json")]
    Status(Output),
    /// Create, list, show and delete networks
    #[command(subcommand, after_help = "Example: overlay network list")]
    Network(Network),
    /// Join networks, list which are joined, part them
    #[command(subcommand, after_help = "Example: overlay route list")]
    Route(Route),
    /// Attach, list, show and detach containers
    #[command(subcommand, after_help = "Example: overlay endpoint list")]
    Endpoint(Endpoint),
    /// Add, list, show and delete services: virtual addresses for several endpoints
    #[command(subcommand, after_help = "Example: overlay service list")]
    Service(Service),
    /// Have ports of the nodes lead to services, list which do, end that
    #[command(subcommand, after_help = "Example: overlay publish list")]
    Publish(Publish),
    /// Show, check and reserve the addresses of networks
    #[command(subcommand, after_help = "Example: overlay ipam show blue")]
    Ipam(Ipam),
    /// Show the key by which other nodes know this one's frames of encrypted networks
    #[command(subcommand, after_help = "Example: overlay key show")]
    Key(Key),
    /// List the nodes of the cluster, give up lost ones
    #[command(subcommand, after_help = "Example: overlay node list")]
    Node(Node),
    /// Ask a node by VXLAN whether it is reached, and by which MTU
    #[command(after_help = "Example: overlay ping h2")]
    Ping(Ping),
    /// Show what changed in the cluster, and when
    #[command(after_help = "Example: overlay events --last 20")]
    Events(Events),
    /// Show dropped frames by reason and network
    #[command(after_help = "Example: overlay drops --all -o json")]
    Drops(Drops),
    /// Show a table as the kernel has it: fdb, neigh, vteps, ports or flood
    #[command(after_help = "Example: overlay dump fdb")]
    Dump(Dump),
    /// Swap the kernel programs to those of this binary, while everything goes on forwarding
    #[command(after_help = "Example: overlay upgrade")]
    Upgrade {
        /// Also replace the maps of a later version
        #[arg(long)]
        downgrade: bool,
    },
    /// Run Docker's network driver, and clean up after engines
    #[command(subcommand, after_help = "Example: overlay docker serve")]
    Docker(Docker),
    /// Set up and clean a Kubernetes node; the DaemonSet runs these
    #[command(subcommand, after_help = "Example: overlay kubernetes install-plugin")]
    Kubernetes(crate::daemonset::Step),
    /// Remove every program, map, device and file that the agent left
    #[command(after_help = "Example: overlay uninstall --pin-dir /sys/fs/bpf/overlay")]
    Uninstall,
    /// Print a completion script for a shell
    #[command(after_help = "Example: overlay completion bash > /etc/bash_completion.d/overlay")]
    Completion {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Write a man page for each command into a directory
    #[command(hide = true)]
    ManPages { dir: PathBuf },
    /// Open a network namespace and send it over the Unix socket at standard input
    #[command(hide = true)]
    NetnsHelper {
        /// The namespace
        path: PathBuf,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum Cluster {
    /// Create a cluster on this host, and print its join token
    #[command(after_help = "Example: overlay cluster init --seed 10.88.0.1")]
    Init(ClusterInit),
    /// Print the token by which other hosts join this cluster
    #[command(after_help = "Example: overlay agent --join $(ssh h1 overlay cluster token)")]
    Token(Output),
    /// Confirm a mass deletion: if most endpoints go at once, they are otherwise kept for a minute
    #[command(after_help = "Example: overlay cluster accept")]
    Accept(Output),
    /// Tell the other nodes that this one leaves for good; stop its agent then
    #[command(after_help = "Example: overlay cluster leave")]
    Leave(Output),
    /// Change the keys: install a new one on every node, use it on every node, remove the old one
    #[command(subcommand, after_help = "Example: overlay cluster key list")]
    Key(ClusterKey),
}

#[derive(Debug, Subcommand)]
pub(super) enum Ipam {
    /// Show subnets, the blocks that nodes lease, and how many addresses are in use
    #[command(after_help = "Example: overlay ipam show blue -o json")]
    Show {
        /// Only this network
        network: Option<String>,
        #[command(flatten)]
        output: Output,
    },
    /// Check the use of addresses; exits with 0 if nothing is wrong
    #[command(after_help = "Example: overlay ipam check")]
    Check(Output),
    /// Reserve a prefix of a network: its addresses are not given out
    #[command(after_help = "Example: overlay ipam reserve blue 10.1.0.0/28")]
    Reserve(Prefix),
    /// Remove a reservation
    #[command(after_help = "Example: overlay ipam unreserve blue 10.1.0.0/28")]
    Unreserve(Prefix),
}

#[derive(Debug, Args)]
pub(super) struct Prefix {
    /// The network
    pub(super) network: String,
    /// The prefix
    #[arg(value_parser = cidr)]
    pub(super) prefix: String,
    #[command(flatten)]
    pub(super) output: Output,
}

#[derive(Debug, Args)]
pub(super) struct ClusterInit {
    /// Address by which other nodes reach this host; by default that of the underlay or the default route
    #[arg(long, value_name = "ADDR[:PORT]")]
    pub(super) seed: Option<String>,
    #[command(flatten)]
    pub(super) output: Output,
}

#[derive(Debug, Subcommand)]
pub(super) enum ClusterKey {
    /// List the keys of this node
    #[command(after_help = "Example: overlay cluster key list -o json")]
    List(Output),
    /// Install a key, or make a new one and print it for the other nodes
    #[command(after_help = "Example: overlay cluster key install")]
    Install {
        /// The key, as another node printed it; `-` reads it from standard input
        #[arg(value_name = "KEY")]
        key: Option<String>,
        #[command(flatten)]
        output: Output,
    },
    /// Seal with a key from now on; refused while a node lacks it
    #[command(after_help = "Example: overlay cluster key use 1a2b3c4d")]
    #[command(mut_arg("name", |arg| arg.value_name("ID")))]
    Use(Named),
    /// Remove a key; refused while a node still seals with it
    #[command(after_help = "Example: overlay cluster key remove 1a2b3c4d")]
    #[command(mut_arg("name", |arg| arg.value_name("ID")))]
    Remove(Named),
}

#[derive(Debug, Subcommand)]
pub(super) enum Network {
    /// Create a network
    #[command(after_help = "Example: overlay network create blue --vni 42 --subnet 10.1.0.0/24")]
    Create(NetworkCreate),
    /// List the networks
    #[command(after_help = "Example: overlay network list -o json")]
    List(Output),
    /// Show one network
    #[command(after_help = "Example: overlay network show blue")]
    Show(Named),
    /// Delete a network
    #[command(after_help = "Example: overlay network delete blue")]
    Delete(Named),
}

#[derive(Debug, Args)]
pub(super) struct NetworkCreate {
    /// Its name
    pub(super) name: String,
    /// VXLAN network identifier, 1 to 16777215; by default a free one
    #[arg(long, value_name = "N", value_parser = vni)]
    pub(super) vni: Option<u32>,
    /// A subnet
    #[arg(long = "subnet", value_name = "CIDR", value_parser = cidr)]
    pub(super) subnets: Vec<String>,
    /// Address of the gateway, which each node is for its own containers
    #[arg(long = "gateway", value_name = "IP")]
    pub(super) gateways: Vec<IpAddr>,
    /// MTU of the endpoints; by default it follows the underlay
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(68..))]
    pub(super) mtu: Option<u16>,
    /// Send its frames between nodes encrypted, by WireGuard, or not at all
    #[arg(long)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    pub(super) encrypted: Option<bool>,
    /// No way out, even where other networks of this host have one
    #[arg(long)]
    pub(super) internal: bool,
    /// Give each node an address in it: hosts and containers reach each other
    #[arg(long)]
    pub(super) host: bool,
    /// Let containers reach what is outside, by the host that they are on, under its address
    #[arg(long, requires = "gateways", conflicts_with = "internal")]
    pub(super) egress: bool,
    /// Forward no broadcast and no multicast
    #[arg(long)]
    pub(super) no_multicast: bool,
    #[command(flatten)]
    pub(super) output: Output,
}

#[derive(Debug, Subcommand)]
pub(super) enum Endpoint {
    /// Attach a container: make its interface and set its addresses
    #[command(
        after_help = "Example: overlay endpoint add --network blue --netns /run/netns/c1 --ip 10.1.0.1"
    )]
    Add(EndpointAdd),
    /// List the endpoints of all nodes
    #[command(after_help = "Example: overlay endpoint list -o json")]
    List(Output),
    /// Show one endpoint
    #[command(after_help = "Example: overlay endpoint show blue.02420a010001")]
    Show(Named),
    /// Detach a container: remove its interface
    #[command(after_help = "Example: overlay endpoint delete blue.02420a010001")]
    Delete(Named),
}

#[derive(Debug, Args)]
pub(super) struct EndpointAdd {
    /// The network
    #[arg(long, value_name = "NAME")]
    pub(super) network: String,
    /// The container's network namespace, such as /run/netns/c1 or /proc/PID/ns/net
    #[arg(long, value_name = "PATH", required_unless_present = "host")]
    pub(super) netns: Option<PathBuf>,
    /// Give this host itself an interface in the network, instead of a container
    #[arg(long, conflicts_with = "netns")]
    pub(super) host: bool,
    /// The name of the interface [default: eth0 in a container, ov- and the VNI on the host]
    #[arg(long, value_name = "NAME")]
    pub(super) ifname: Option<String>,
    /// An address of the endpoint
    #[arg(long = "ip", value_name = "ADDR[/LEN]", value_parser = address)]
    pub(super) ips: Vec<String>,
    /// The MAC address of the endpoint
    #[arg(long, value_name = "MAC", value_parser = mac)]
    pub(super) mac: Option<String>,
    /// The name of the endpoint
    #[arg(long, value_name = "NAME")]
    pub(super) name: Option<String>,
    /// Label by which services choose the endpoint
    #[arg(long = "label", value_name = "LABEL")]
    pub(super) labels: Vec<String>,
    /// Set no default route by the network's gateway
    #[arg(long)]
    pub(super) no_default_route: bool,
    #[command(flatten)]
    pub(super) output: Output,
}

#[derive(Debug, Subcommand)]
pub(super) enum Node {
    /// List the nodes
    #[command(after_help = "Example: overlay node list")]
    List(Output),
    /// Give up a node that never comes back: the addresses of its endpoints are free at once
    #[command(after_help = "Example: overlay node forget h3")]
    Forget(Named),
}

#[derive(Debug, Args)]
pub(super) struct Ping {
    /// A node, or an endpoint there: its name, identifier or address
    #[arg(value_name = "NODE|ENDPOINT")]
    pub(super) to: String,
    #[command(flatten)]
    pub(super) output: Output,
}

#[derive(Debug, Args)]
pub(super) struct Named {
    /// Its name or identifier
    #[arg(value_name = "NAME")]
    pub(super) name: String,
    #[command(flatten)]
    pub(super) output: Output,
}

#[derive(Debug, Args)]
pub(super) struct Events {
    /// Show only the last N changes
    #[arg(long, value_name = "N")]
    pub(super) last: Option<usize>,
    #[command(flatten)]
    pub(super) output: Output,
}

#[derive(Debug, Args)]
pub(super) struct Drops {
    /// Include counters at zero
    #[arg(long)]
    pub(super) all: bool,
    #[command(flatten)]
    pub(super) output: Output,
}

#[derive(Debug, Args)]
pub(super) struct Dump {
    /// The table
    #[arg(value_enum)]
    pub(super) table: Table,
    #[command(flatten)]
    pub(super) output: Output,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Args)]
pub(super) struct Output {
    /// Output format
    #[arg(short = 'o', long = "output", value_enum, value_name = "FORMAT", default_value = "table")]
    pub(super) format: Format,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Format {
    /// For people
    Table,
    /// For programs
    Json,
}

fn vni(text: &str) -> Result<u32, String> {
    let number: u32 = text.parse().map_err(|_| format!("VNI {text} is outside 1..{}", Vni::MAX))?;
    Vni::new(number).map(Vni::get).map_err(|error| error.to_string())
}

fn cidr(text: &str) -> Result<String, String> {
    let example = "write it like 10.1.0.0/24 or fd00:1::/64";
    let net = ipnet::IpNet::from_str(text).map_err(|_| format!("not a subnet; {example}"))?;
    if net.trunc() == net {
        Ok(text.to_owned())
    } else {
        Err(format!("has host bits set; use {}", net.trunc()))
    }
}

fn address(text: &str) -> Result<String, String> {
    let valid = text.parse::<IpAddr>().is_ok() || ipnet::IpNet::from_str(text).is_ok();
    if valid {
        Ok(text.to_owned())
    } else {
        Err("not an address; write it like 10.1.0.1/24 or fd00:1::1/64".into())
    }
}

fn mac(text: &str) -> Result<String, String> {
    MacAddr::from_str(text).map(|mac| mac.to_string()).map_err(|error| error.to_string())
}

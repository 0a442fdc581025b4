//! The datapaths that are compared.

mod bridge;
mod cilium;
mod counters;
mod direct;
mod docker;
mod docker0;
mod egress;
mod encrypted;
mod engines;
mod flannel;
mod headers;
mod hosts;
mod ours;
mod pair;
mod policy;
mod programs;
mod published;
mod redirect;
mod routed;
mod swarm;
mod verify;

use std::{net::IpAddr, path::PathBuf};

use anyhow::{Context as _, Result, bail};

pub(crate) use self::{
    counters::Counters,
    engines::{SharedEngines, inside},
    ours::ROUND_TRIP,
};

/// The names of all modes, in the order of the report.
pub(crate) const ALL: [&str; 33] = [
    "hosts",
    "routed",
    "redirect",
    "headers",
    "docker",
    "swarm",
    "mesh",
    "publish",
    "bridge",
    "flannel",
    "cilium",
    "service",
    "joined",
    "ours",
    "default",
    "delayed",
    "direct",
    "fastest",
    "translated",
    "translated-service",
    "translated-policy",
    "xdp",
    "hosts-xdp",
    "netkit",
    "policy",
    "policy-10k",
    "recorded",
    "docker0",
    "egress",
    "port",
    "wireguard",
    "esp",
    "secret",
];
/// Modes that run only on request. The last three encrypt.
pub(crate) const OPT_IN: [&str; 19] = [
    "default",
    "delayed",
    "port",
    "mesh",
    "publish",
    "direct",
    "fastest",
    "translated",
    "translated-service",
    "translated-policy",
    "xdp",
    "hosts-xdp",
    "netkit",
    "policy",
    "policy-10k",
    "recorded",
    "wireguard",
    "esp",
    "secret",
];
/// The modes that share the Docker engines.
pub(crate) const IN_DOCKER: [&str; 4] = ["docker", "swarm", "mesh", "publish"];

/// The port of the workloads with one thread, which the mode `port` publishes.
pub(crate) const SERVER_PORT: u16 = 8080;

/// The client and server of a workload.
#[derive(Clone, Debug)]
pub(crate) struct Ends {
    /// Path of the client's network namespace.
    pub(crate) client: PathBuf,
    /// Path of the server's network namespace.
    pub(crate) server: PathBuf,
    /// The server's address.
    pub(crate) to: IpAddr,
}

/// A datapath between containers on two hosts. It stays up until dropped.
///
/// Each mode has its own two host namespaces, connected by a veth pair with MTU 1500, so that one mode's host state,
/// such as netfilter rules, cannot slow down another. Only the modes that run in Docker engines share hosts, including
/// those rules.
pub(crate) trait Mode {
    /// Name in the tables.
    fn name(&self) -> &'static str;
    /// Client and server on different hosts.
    fn cross_host(&self) -> Ends;
    /// Path of the network namespace that receives the cross-host client's frames, or `None` if the client runs on the
    /// host.
    fn host(&self) -> Option<PathBuf>;
    /// Client and server on the same host, if the mode has containers.
    fn same_host(&self) -> Option<Ends>;
    /// A monotonic counter that increases only when cross-host traffic takes this mode's path, such as program runs or
    /// device packets.
    fn path_packets(&self) -> Result<u64>;
    /// Devices and programs of the path, in one line.
    fn path(&self) -> String;
    /// Whether a ping takes the path.
    fn carries_icmp(&self) -> bool {
        true
    }
    /// Checks what `path_packets` cannot show.
    fn check(&self) -> Result<()> {
        Ok(())
    }
    /// Likewise, after a TCP stream.
    fn check_stream(&self) -> Result<()> {
        Ok(())
    }
}

/// Sets a mode up.
pub(crate) fn start(name: &str, shared: &mut SharedEngines) -> Result<Box<dyn Mode>> {
    let Some(name) = ALL.into_iter().find(|known| *known == name) else {
        bail!("unknown mode {name}; use one of {}", ALL.join(", "));
    };
    let mode: Box<dyn Mode> = match name {
        "hosts" => Box::new(hosts::Hosts::start()?),
        "redirect" => Box::new(redirect::start()?),
        "headers" => Box::new(headers::start()?),
        "docker" => Box::new(docker::Docker::start(shared)?),
        "swarm" => Box::new(swarm::Swarm::start(shared)?),
        "mesh" => Box::new(published::Published::mesh(shared)?),
        "publish" => Box::new(published::Published::ours(shared)?),
        "bridge" => Box::new(bridge::start()?),
        "flannel" => Box::new(flannel::start()?),
        "cilium" => Box::new(cilium::start()?),
        "routed" => Box::new(routed::Routed::start()?),
        "docker0" => Box::new(docker0::Docker0::start()?),
        "egress" | "port" => Box::new(egress::Egress::start(name == "port")?),
        "wireguard" => Box::new(encrypted::wireguard()?),
        "esp" => Box::new(encrypted::esp()?),
        _ => Box::new(ours::Ours::start(name)?),
    };
    verify::check_path(&*mode).with_context(|| format!("mode {name} failed its path check"))?;
    Ok(mode)
}

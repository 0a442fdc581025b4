//! What the list of containers lacks.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::PathBuf,
    time::SystemTime,
};

use bollard::models::{ContainerInspectResponse, HostConfig};
use ipnet::IpNet;
use overlay_api::types::PortPublish;
use overlay_common::MacAddr;

use super::{Container, Dockerd, EngineError, peers::Peers};
use crate::subnets::ipv4_prefixes;

const HTTP_PORTS: [&str; 2] = ["80/tcp", "443/tcp"];
const VIRTUAL_HOST_VARIABLES: [&str; 2] = ["VIRTUAL_HOST", "VIRTUAL_HOST_MULTIPORTS"];

/// The settings that do not change while a container keeps its endpoints.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    /// The servers of `--dns`.
    pub(crate) servers: Vec<String>,
    /// Whether it has the option `ndots`, with which Docker forwards no name without a dot.
    pub(crate) has_ndots: bool,
    /// Its search list.
    pub(crate) domains: Vec<String>,
    /// Those of `-p` and `-P`.
    pub(crate) ports: Vec<PortPublish>,
    /// Whether it or its image exposes a port.
    pub(crate) exposes: bool,
    /// Whether it or its image exposes the port of HTTP or HTTPS.
    pub(crate) exposes_http: bool,
    /// Whether its environment makes it a backend of nginx-proxy.
    pub(crate) has_virtual_host: bool,
    /// The IPv4 prefixes and addresses in its environment and its command line.
    pub(crate) prefixes: BTreeSet<IpNet>,
    /// Whether `--sysctl` makes it a router.
    pub(crate) forwards: bool,
    /// Whether it may change its own addresses and routes.
    pub(crate) is_network_admin: bool,
    pub(crate) peers: Peers,
    /// The path of its network namespace.
    pub(crate) netns: Option<PathBuf>,
    pub(crate) started_at: Option<SystemTime>,
    /// By the engine's identifiers of its endpoints.
    pub(crate) attachments: BTreeMap<String, Attachment>,
}

/// Its settings in one network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Attachment {
    /// The names that Docker's DNS has for it besides its container's: aliases, the short ID and the hostname.
    pub(crate) aliases: Vec<String>,
    pub(crate) mac: Option<MacAddr>,
    pub(crate) link_local_ips: Vec<String>,
    /// Its priority for the default route.
    pub(crate) priority: i64,
    pub(crate) options: BTreeMap<String, String>,
}

impl Dockerd {
    pub(super) async fn inspect(
        &self,
        container: &Container,
    ) -> Result<ContainerInspectResponse, EngineError> {
        Ok(self.connect().await?.inspect_container(&container.id).await?)
    }

    pub(crate) async fn settings(&self, container: &Container) -> Result<Settings, EngineError> {
        Ok(Settings::of(container, self.inspect(container).await?))
    }
}

/// Docker accepts a capability in any case, and with or without `CAP_`.
fn is_network_admin(host: &HostConfig) -> bool {
    let is_it =
        |name: &String| ["NET_ADMIN", "ALL"].contains(&name.to_uppercase().trim_start_matches("CAP_"));
    host.privileged == Some(true) || host.cap_add.iter().flatten().any(is_it)
}

impl Settings {
    /// Whether the container had started at a time. An earlier container may have had the same endpoint ID.
    pub(crate) fn had_started(&self, time: SystemTime) -> bool {
        self.started_at.is_none_or(|started_at| started_at < time)
    }

    pub(super) fn of(container: &Container, found: ContainerInspectResponse) -> Self {
        let (config, host) = (found.config.unwrap_or_default(), found.host_config.unwrap_or_default());
        let implied = [Some(container.short_id()), config.hostname];
        let networks = found.network_settings.and_then(|settings| settings.networks).unwrap_or_default();
        let links: Vec<_> = networks.values().flat_map(|own| own.links.iter().flatten().cloned()).collect();
        let [extra_hosts, env] = [&host.extra_hosts, &config.env].map(|it| it.as_deref().unwrap_or_default());
        let peers = Peers::of(container, &links, extra_hosts, env);
        let prefixes = ipv4_prefixes(env.iter().chain(found.args.iter().flatten()).map(String::as_str));
        let attachments = networks.into_values().filter_map(|own| {
            let mut aliases = Vec::new();
            for alias in own.aliases.into_iter().flatten().chain(implied.iter().flatten().cloned()) {
                if !aliases.contains(&alias) && alias != container.name {
                    aliases.push(alias);
                }
            }
            let attachment = Attachment {
                aliases,
                mac: own.mac_address.and_then(|mac| mac.parse().ok()),
                link_local_ips: own.ipam_config.and_then(|ipam| ipam.link_local_ips).unwrap_or_default(),
                priority: own.gw_priority.unwrap_or_default(),
                options: own.driver_opts.into_iter().flatten().collect(),
            };
            Some((own.endpoint_id?, attachment))
        });
        // The file also has what the container inherits from the host. Without `ndots`, Docker writes 0 there.
        let file = found.resolv_conf_path.and_then(|path| fs::read(path).ok()).unwrap_or_default();
        let (resolv_conf, _ignored_lines) = resolv_conf::Config::parse_with_errors(&file);
        let state = found.state.unwrap_or_default();
        let pid = state.pid.filter(|pid| *pid != 0);
        Self {
            peers,
            prefixes,
            started_at: state.started_at.and_then(|text| humantime::parse_rfc3339(&text).ok()),
            netns: pid.map(|pid| format!("/proc/{pid}/ns/net").into()),
            has_ndots: !file.is_empty() && resolv_conf.ndots > 0
                || host.dns_options.iter().flatten().any(|option| option.starts_with("ndots:")),
            domains: resolv_conf.get_search().cloned().unwrap_or_default(),
            exposes: config.exposed_ports.as_ref().is_some_and(|ports| !ports.is_empty()),
            exposes_http: config
                .exposed_ports
                .iter()
                .flatten()
                .any(|port| HTTP_PORTS.contains(&port.as_str())),
            has_virtual_host: config
                .env
                .iter()
                .flatten()
                .filter_map(|it| it.split_once('='))
                .any(|(name, value)| VIRTUAL_HOST_VARIABLES.contains(&name) && !value.is_empty()),
            ports: ports(&host, config.exposed_ports.unwrap_or_default()),
            is_network_admin: is_network_admin(&host),
            forwards: host
                .sysctls
                .iter()
                .flatten()
                .any(|(key, value)| key.contains("forward") && value == "1"),
            servers: host.dns.unwrap_or_default(),
            attachments: attachments.collect(),
        }
    }
}

fn ports(host: &HostConfig, exposed: Vec<String>) -> Vec<PortPublish> {
    let mut bindings = host.port_bindings.clone().unwrap_or_default();
    if host.publish_all_ports == Some(true) {
        for target in exposed {
            bindings.entry(target).or_insert_with(|| Some(vec![bollard::models::PortBinding::default()]));
        }
    }
    let all = bindings.iter().flat_map(|(target, all)| all.iter().flatten().map(move |one| (target, one)));
    let ports = all.filter_map(|(target, binding)| {
        let (target, protocol) = target.split_once('/').unwrap_or((target, "tcp"));
        let mut range =
            binding.host_port.iter().flat_map(|it| it.split('-')).filter_map(|it| it.parse().ok());
        Some(PortPublish {
            protocol: protocol.to_owned(),
            address: binding.host_ip.clone().filter(|ip| !ip.is_empty()),
            port: range.next().unwrap_or(0),
            last: range.next(),
            target: target.parse().ok()?,
        })
    });
    ports.collect()
}

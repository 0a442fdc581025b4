//! `overlay.toml`: the per-node configuration.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
};

use overlay_util::{
    document::{Document, DocumentError, Table, Value},
    text_file,
    words::{quoted, suggestion},
};

use crate::datapath::{connections::ConnectionSettings, translation::TranslationSettings};

mod api;
mod connections;
mod dns;
mod egress;
mod encryption;
mod firewall;
mod gossip;
mod kubernetes;
mod log;
mod metrics;
mod node;
#[cfg(test)]
mod tests;
mod translation;

#[doc(hidden)]
pub use crate::deprecated::config::*;
pub use api::ApiSection;
pub use dns::DnsSection;
pub use egress::EgressSection;
pub use encryption::EncryptionSection;
pub use firewall::FirewallSection;
pub use gossip::{GOSSIP_PORT, GossipSection, KEY_PORT};
use kubernetes::DownwardApi;
pub use kubernetes::{HEALTHZ_PORT, KubernetesSection, server_url};
pub use log::LogSection;
pub use metrics::MetricsSection;
pub use node::{EndpointDevice, Hooks, NodeSection, PublicAddress, UnderlayMode};
pub use overlay_util::logging::LogFormat;

/// The default VXLAN UDP port (RFC 7348 section 5).
pub const VXLAN_PORT: u16 = 4789;

/// The default of `cluster.file.path`.
const CLUSTER_FILE: &str = "/etc/overlay/cluster.toml";
/// Maximum size of overlay.toml, in bytes.
const MAX_FILE_SIZE: u64 = 1 << 20;
/// The kernel's hostname file.
const HOST_NAME: &str = "/proc/sys/kernel/hostname";
/// Engine names that are reserved but not implemented.
const RESERVED_ENGINES: [&str; 1] = ["etcd"];

/// The validated configuration of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// `[node]`
    pub node: NodeSection,
    /// `[vxlan]`
    pub vxlan: VxlanSection,
    /// `[encryption]`
    pub encryption: EncryptionSection,
    /// `[dns]`
    pub dns: DnsSection,
    /// `[egress]`
    pub egress: EgressSection,
    /// `[firewall]`
    pub firewall: FirewallSection,
    /// `[cluster]`
    pub cluster: ClusterSection,
    /// `[connections]`
    pub connections: ConnectionSettings,
    /// `[translation]`
    pub translation: TranslationSettings,
    /// `[api]`
    pub api: ApiSection,
    /// `[log]`
    pub log: LogSection,
    /// `[metrics]`
    pub metrics: MetricsSection,
    /// `[trace]`
    pub trace: TraceSection,
}

/// VXLAN settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VxlanSection {
    /// The UDP port.
    pub port: u16,
    /// Whether VXLAN devices that this node cannot see also listen on the port, such as Docker's in other namespaces.
    pub shared: bool,
}

/// The source of the cluster state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSection {
    /// The membership engine.
    pub engine: Engine,
    /// `[cluster.file]`
    pub file: FileSection,
    /// `[cluster.gossip]`
    pub gossip: GossipSection,
    /// `[cluster.kubernetes]`
    pub kubernetes: KubernetesSection,
}

/// A membership engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Engine {
    /// A watched file.
    File,
    /// Nodes exchange their state by gossip.
    Gossip,
    /// The API server of a Kubernetes cluster.
    Kubernetes,
}

/// Settings of the `file` engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileSection {
    /// The cluster.toml.
    pub path: PathBuf,
}

/// Sampled datapath tracing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceSection {
    /// Traces one frame in `sample`. With 0, the programs are loaded without tracing code.
    pub sample: u32,
}

/// An overlay.toml error, printed on one line as `path:line:column: field: error; remedy`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("{}: {message}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The error and its remedy.
        message: String,
    },
    /// The content is invalid.
    #[error("{}:{error}", path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// The error and its location.
        error: DocumentError,
    },
}

impl Engine {
    /// The engine's name in the file.
    pub const fn name(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::Gossip => "gossip",
            Self::Kubernetes => "kubernetes",
        }
    }
}

impl Config {
    /// Reads the file at `path`.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        Self::load_with(path, false)
    }

    /// Reads the file of a host that has a join token. It needs neither an engine nor an underlay.
    pub fn load_joined(path: &Path) -> Result<Self, ConfigError> {
        Self::load_with(path, true)
    }

    fn load_with(path: &Path, has_token: bool) -> Result<Self, ConfigError> {
        let text = text_file::read(path, MAX_FILE_SIZE)
            .map_err(|message| ConfigError::Unreadable { path: path.to_owned(), message })?;
        Self::parse_with(&text, &host_name(), has_token)
            .map_err(|error| ConfigError::Invalid { path: path.to_owned(), error })
    }

    /// The configuration of a node that joins a gossip cluster by token and has no file. Its name is the hostname, and
    /// its VTEP is its source address towards the cluster.
    ///
    /// # Errors
    ///
    /// If the hostname is not a valid node name.
    pub fn for_join(vtep: IpAddr) -> Result<Self, DocumentError> {
        let text = format!("[node]\nvtep = \"{vtep}\"\n[cluster]\nengine = \"gossip\"\n");
        let mut config = Self::parse(&text, &host_name())?;
        config.node.vtep_is_detected = true;
        Ok(config)
    }

    /// Parses an overlay.toml. `host_name` is the default node name.
    pub fn parse(text: &str, host_name: &str) -> Result<Self, DocumentError> {
        Self::parse_with(text, host_name, false)
    }

    fn parse_with(text: &str, host_name: &str, has_token: bool) -> Result<Self, DocumentError> {
        let document = Document::parse(text)?;
        let root = document.root();
        root.deny_unknown_keys(&[
            "node",
            "vxlan",
            "encryption",
            "dns",
            "egress",
            "firewall",
            "cluster",
            "connections",
            "translation",
            "api",
            "log",
            "metrics",
            "trace",
        ])?;
        let has = |key| root.table("node").ok().flatten().is_some_and(|node| node.get(key).is_some());
        // Such a file only adds settings to those of a join token.
        let is_addition = (has_token || has("public_address")) && !has("underlay") && !has("vtep");
        // A host that has both a token and a cluster file uses the file.
        let has_file = || {
            root.table("cluster").ok().flatten().is_some_and(|cluster| cluster.get("file").is_some())
                || Path::new(CLUSTER_FILE).exists()
        };
        let is_joined = is_addition || has_token && !has_file();
        let cluster = read_cluster(&root, if is_joined { Engine::Gossip } else { Engine::File });
        let engine = cluster.as_ref().map_or(Engine::File, |cluster| cluster.engine);
        let node = if engine == Engine::Kubernetes {
            // The kubelet lowercases the Node name, and the name never changes.
            let node = node::read(&root, &host_name.to_lowercase(), DownwardApi::from_env(), engine, false)?;
            NodeSection { named_by_host: false, ..node }
        } else {
            node::read(&root, host_name, DownwardApi::default(), engine, is_addition)?
        };
        Ok(Self {
            node,
            vxlan: read_vxlan(&root)?,
            encryption: encryption::read(&root)?,
            cluster: cluster?,
            connections: connections::read(&root)?,
            translation: translation::read(&root)?,
            api: api::read(&root)?,
            dns: dns::read(&root)?,
            egress: egress::read(&root)?,
            firewall: firewall::read(&root, engine)?,
            log: log::read(&root)?,
            metrics: metrics::read(&root)?,
            trace: TraceSection { sample: read_sample(&root)? },
        })
    }
}

/// The name of this host.
pub fn host_name() -> String {
    // procfs reports a size of 0 for the file, and a host name is short.
    text_file::read(Path::new(HOST_NAME), 1024).unwrap_or_default().trim_end().to_owned()
}

fn read_vxlan(root: &Table<'_>) -> Result<VxlanSection, DocumentError> {
    let Some(vxlan) = root.table("vxlan")? else {
        return Ok(VxlanSection { port: VXLAN_PORT, shared: false });
    };
    vxlan.deny_unknown_keys(&["port", "shared"])?;
    let port = vxlan.get("port");
    Ok(VxlanSection {
        port: port
            .map_or(Ok(VXLAN_PORT), |value| value.integer(1, u16::MAX.into()).map(|port| port as u16))?,
        shared: vxlan.get("shared").map_or(Ok(false), |value| value.boolean())?,
    })
}

fn read_cluster(root: &Table<'_>, default: Engine) -> Result<ClusterSection, DocumentError> {
    let mut section = ClusterSection {
        engine: default,
        file: FileSection { path: CLUSTER_FILE.into() },
        gossip: GossipSection::default(),
        kubernetes: KubernetesSection::default(),
    };
    let Some(cluster) = root.table("cluster")? else { return Ok(section) };
    // Check the engine first: the table of an unimplemented engine would otherwise be reported as an unknown key.
    if let Some(value) = cluster.get("engine") {
        section.engine = read_engine(&value)?;
    }
    cluster.deny_unknown_keys(&["engine", "file", "gossip", "kubernetes"])?;
    section.kubernetes = kubernetes::read(&cluster)?;
    section.gossip = gossip::read(&cluster)?;
    if let Some(file) = cluster.table("file")? {
        file.deny_unknown_keys(&["path"])?;
        if let Some(value) = file.get("path") {
            let path = value.string()?;
            if path.is_empty() || path.contains('\0') {
                return Err(
                    value.error("this is not a valid path; write it like \"/etc/overlay/cluster.toml\"")
                );
            }
            section.file.path = path.into();
        }
    }
    Ok(section)
}

fn read_engine(value: &Value<'_>) -> Result<Engine, DocumentError> {
    let name = value.string()?;
    let engines = [Engine::File, Engine::Gossip, Engine::Kubernetes];
    if let Some(engine) = engines.into_iter().find(|engine| engine.name().eq_ignore_ascii_case(name)) {
        Ok(engine)
    } else if RESERVED_ENGINES.contains(&name) {
        Err(value.error(&format!(
            "engine {} is not built into this version: use \"gossip\" or \"file\"",
            quoted(name)
        )))
    } else {
        let remedy = suggestion(name, engines.map(Engine::name), "engines");
        Err(value.error(&format!("unknown engine {}; {remedy}", quoted(name))))
    }
}

fn read_sample(root: &Table<'_>) -> Result<u32, DocumentError> {
    let Some(trace) = root.table("trace")? else { return Ok(0) };
    trace.deny_unknown_keys(&["sample"])?;
    trace.get("sample").map_or(Ok(0), |value| value.integer(0, u32::MAX))
}

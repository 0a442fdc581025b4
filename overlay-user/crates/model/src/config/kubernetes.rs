//! `[cluster.kubernetes]`: the API server and the pod network.

use std::{env, net::IpAddr, path::PathBuf};

use http::Uri;
use overlay_common::Vni;
use overlay_util::{
    document::{DocumentError, Table, Value},
    words::quoted,
};

use crate::cluster::{Routing, read_routing};

/// kube-proxy's default.
pub const HEALTHZ_PORT: u16 = 10256;

/// Settings of the `kubernetes` engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KubernetesSection {
    /// The kubeconfig file; defaults to the in-cluster configuration.
    pub kubeconfig: Option<PathBuf>,
    /// Overrides the API server address of the credentials.
    pub server: Option<Uri>,
    /// The VNI of the pod network.
    pub vni: Vni,
    /// The MTU of pods, where the underlay allows it.
    pub mtu: Option<u16>,
    /// Whether packets between nodes are encrypted.
    pub encrypted: bool,
    /// How packets cross the underlay.
    pub routing: Routing,
    /// The port of kube-proxy's health check, which is served while kube-proxy is absent; `None` to never serve it.
    pub healthz_port: Option<u16>,
    /// Whether pods may request additional source prefixes.
    pub allow_ips_annotation: bool,
    /// Whether NetworkPolicies are enforced.
    pub enforce_policies: bool,
    /// Whether the nodes without our agent still run flannel, through which the host reaches their pods.
    pub migrate_from_flannel: bool,
    /// Whether `enforce_policies` is unset, so that the node keeps what it or its cluster has.
    pub keeps_enforcement: bool,
    /// The same for `encrypted`.
    pub keeps_encryption: bool,
}

impl Default for KubernetesSection {
    fn default() -> Self {
        Self {
            kubeconfig: None,
            server: None,
            vni: Vni::FIRST,
            mtu: None,
            encrypted: false,
            routing: Routing::Vxlan,
            healthz_port: Some(HEALTHZ_PORT),
            allow_ips_annotation: false,
            enforce_policies: false,
            migrate_from_flannel: false,
            keeps_enforcement: true,
            keeps_encryption: true,
        }
    }
}

pub(super) fn read(cluster: &Table<'_>) -> Result<KubernetesSection, DocumentError> {
    let default = KubernetesSection::default();
    let Some(table) = cluster.table("kubernetes")? else { return Ok(default) };
    table.deny_unknown_keys(&[
        "kubeconfig",
        "server",
        "vni",
        "mtu",
        "encrypted",
        "routing",
        "healthz_port",
        "allow_ips_annotation",
        "enforce_policies",
        "migrate_from_flannel",
    ])?;
    let vni = |value: Value<'_>| {
        Vni::new(value.integer(1, Vni::ANCHOR - 1)?)
            .map_err(|error| value.error(&format!("{error}; choose another")))
    };
    let server = |value: Value<'_>| server_url(value.string()?).map_err(|message| value.error(&message));
    let port =
        |value: Value<'_>| value.integer(0, u16::MAX.into()).map(|port| (port != 0).then_some(port as u16));
    let encrypted = table.get("encrypted").map_or(Ok(false), |value| value.boolean())?;
    let migrate = |value: Value<'_>| match value.boolean()? {
        true if encrypted => {
            Err(value.error("flannel does not encrypt; set `encrypted` after the migration"))
        }
        is_set => Ok(is_set),
    };
    let migrate_from_flannel = table.get("migrate_from_flannel").map_or(Ok(false), migrate)?;
    // The recommended manifest sets `translated`, so that mode yields like a default.
    let yields = encrypted && read_routing(&table, false)? == Routing::Translated;
    let routing = if yields { Routing::Vxlan } else { read_routing(&table, encrypted)? };
    Ok(KubernetesSection {
        migrate_from_flannel,
        keeps_enforcement: table.get("enforce_policies").is_none(),
        keeps_encryption: table.get("encrypted").is_none(),
        kubeconfig: table.get("kubeconfig").map(|value| value.string().map(PathBuf::from)).transpose()?,
        server: table.get("server").map(server).transpose()?,
        vni: table.get("vni").map_or(Ok(default.vni), vni)?,
        mtu: table.get("mtu").map(|value| crate::cluster::read_mtu(&value, &[])).transpose()?,
        encrypted,
        routing,
        healthz_port: table.get("healthz_port").map_or(Ok(default.healthz_port), port)?,
        allow_ips_annotation: table.get("allow_ips_annotation").map_or(Ok(false), |value| value.boolean())?,
        enforce_policies: table.get("enforce_policies").map_or(Ok(false), |value| value.boolean())?,
    })
}

/// Parses an API server URL. The error message includes the remedy.
pub fn server_url(text: &str) -> Result<Uri, String> {
    let url =
        text.trim().parse::<Uri>().ok().filter(|url| matches!(url.scheme_str(), Some("https" | "http")));
    url.ok_or_else(|| {
        format!("{} is not a valid URL; write it like \"https://10.88.0.1:6443\"", quoted(text))
    })
}

/// The node's name and IP address from the Downward API.
#[derive(Default)]
pub(super) struct DownwardApi {
    pub(super) name: Option<String>,
    pub(super) ip: Option<IpAddr>,
}

impl DownwardApi {
    pub(super) fn from_env() -> Self {
        Self {
            name: env::var("NODE_NAME").ok().filter(|name| !name.is_empty()),
            ip: env::var("NODE_IP").ok().and_then(|ip| ip.parse().ok()),
        }
    }
}

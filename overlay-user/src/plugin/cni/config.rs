//! The network configuration on standard input (specification, section 1; CONVENTIONS.md for `runtimeConfig`).

use std::{collections::BTreeMap, path::PathBuf};

use overlay_host::netlink::shaping::Limit;
use overlay_util::words::{list, nearest, quoted};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value};

use super::version::Version;
use crate::plugin::{CNI_NAME, Code, Result, decode, name::is_identifier, or_empty};

/// Kubernetes has no burst setting, so its runtimes pass this many bits or more. Taken literally, that would leave the
/// first 256 MiB unlimited.
const UNSET_BURST: u64 = i32::MAX as u64;

/// The keys that every operation needs. The rest are parsed on demand, so that a bad key that failed an ADD does not
/// fail its DEL.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Config {
    cni_version: String,
    pub(super) name: String,
    r#type: String,
    network: Option<String>,
    pub(super) run_dir: Option<PathBuf>,
    dns: Option<Map<String, Value>>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

/// `runtimeConfig`: the capability arguments.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Capabilities {
    #[serde(deserialize_with = "or_empty")]
    pub(super) port_mappings: Vec<PortMapping>,
    #[serde(deserialize_with = "or_empty")]
    pub(super) bandwidth: Bandwidth,
    #[serde(deserialize_with = "or_empty")]
    pub(super) ips: Vec<String>,
    pub(super) mac: Option<String>,
    pub(super) aliases: Option<Aliases>,
    /// Passed only if the configuration declares this capability.
    #[serde(rename = "io.kubernetes.cri.pod-annotations", deserialize_with = "or_empty")]
    pub(super) pod_annotations: BTreeMap<String, String>,
}

/// The container's further names.
#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "aliases is neither a list of names nor a map of such lists")]
pub(super) enum Aliases {
    /// The form of the conventions.
    List(Vec<String>),
    /// Podman's form, by the name of each network's configuration.
    ByNetwork(BTreeMap<String, Option<Vec<String>>>),
}

impl Aliases {
    pub(super) fn in_network(self, name: &str) -> Option<Vec<String>> {
        match self {
            Self::List(names) => Some(names),
            Self::ByNetwork(mut all) => all.remove(name)?,
        }
    }
}

/// containerd capitalises these keys and those of `Bandwidth`; plugins in Go ignore case.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct PortMapping {
    #[serde(alias = "HostPort")]
    pub(super) host_port: u16,
    #[serde(alias = "ContainerPort")]
    pub(super) container_port: u16,
    #[serde(default, alias = "Protocol")]
    pub(super) protocol: String,
    #[serde(default, rename = "hostIP", alias = "HostIP")]
    pub(super) host_ip: String,
}

/// Rates in bits per second and bursts in bits; 0 means unset.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Bandwidth {
    #[serde(alias = "IngressRate")]
    ingress_rate: u64,
    #[serde(alias = "IngressBurst")]
    ingress_burst: u64,
    #[serde(alias = "EgressRate")]
    egress_rate: u64,
    #[serde(alias = "EgressBurst")]
    egress_burst: u64,
}

impl Bandwidth {
    pub(super) fn ingress(&self) -> Option<Limit> {
        limit(self.ingress_rate, self.ingress_burst)
    }

    pub(super) fn egress(&self) -> Option<Limit> {
        limit(self.egress_rate, self.egress_burst)
    }
}

/// The default burst is 100 ms of traffic.
fn limit(rate: u64, burst: u64) -> Option<Limit> {
    let burst = if (1..UNSET_BURST).contains(&burst) { burst } else { rate / 10 };
    (rate > 0).then(|| Limit { rate: rate.div_ceil(8), burst: burst / 8 })
}

impl Config {
    pub(super) fn read(input: &[u8]) -> Result<Self> {
        let config: Self = decode(input)?;
        config.version()?;
        let fault = if config.rest.contains_key("plugins") {
            format!(
                "this is a whole configuration list; pass its entry of type \"{CNI_NAME}\", with name and cniVersion"
            )
        } else if config.r#type != CNI_NAME {
            format!(
                "this configuration is for plugin {}; write \"type\": \"{CNI_NAME}\"",
                quoted(&config.r#type)
            )
        } else if !is_identifier(&config.name) {
            format!(
                "name: {} is not valid; use letters, digits, \".\", \"_\" and \"-\"",
                quoted(&config.name)
            )
        } else if config.run_dir.as_ref().is_some_and(|dir| dir.is_relative()) {
            "runDir is not an absolute path; write it like \"/run/overlay\"".to_owned()
        } else {
            return Ok(config);
        };
        Err(Code::Config.error(fault))
    }

    pub(super) fn version(&self) -> Result<Version> {
        Version::ALL.into_iter().find(|version| version.name() == self.cni_version).ok_or_else(|| {
            let known = list(Version::ALL.map(Version::name));
            Code::Version.error(format!(
                "cniVersion {} is not supported; use one of {known}",
                quoted(&self.cni_version)
            ))
        })
    }

    /// The overlay network.
    pub(super) fn network(&self) -> &str {
        self.network.as_deref().unwrap_or(&self.name)
    }

    /// The resolver configuration of the capability `dns`, in the form of a result, or else that of the key.
    pub(super) fn dns(&self) -> Option<Map<String, Value>> {
        let given = self.capability("dns").and_then(Value::as_object).into_iter().flatten();
        let renamed = given.filter(|(_, list)| list.is_array()).filter_map(|(key, list)| {
            let names = [("servers", "nameservers"), ("searches", "search"), ("options", "options")];
            let (_, name) = names.into_iter().find(|(given, _)| given.eq_ignore_ascii_case(key))?;
            Some((name.to_owned(), list.clone()))
        });
        Some(renamed.collect::<Map<_, _>>()).filter(|dns| !dns.is_empty()).or_else(|| self.dns.clone())
    }

    /// The capabilities of the conventions that the runtime has passed, and that have no effect.
    pub(super) fn ignored_capabilities(&self) -> impl Iterator<Item = &str> {
        ["ipRanges", "deviceID", "infinibandGUID"].into_iter().filter(|name| self.capability(name).is_some())
    }

    fn capability(&self, name: &str) -> Option<&Value> {
        self.rest.get("runtimeConfig")?.get(name).filter(|value| !value.is_null())
    }

    /// Reads one of the other keys.
    pub(super) fn get<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>> {
        let read = self.rest.get(key).map(T::deserialize).transpose();
        read.map_err(|error| Code::Decode.error(format!("{key} is malformed: {error}; correct it")))
    }

    /// Rejects keys that would silently have no effect. Other unknown keys are allowed, because runtimes add their own.
    pub(super) fn check_supported(&self) -> Result<()> {
        for (key, value) in &self.rest {
            let remedy = match key.as_str() {
                "ipam" if value["type"].as_str().is_some_and(|plugin| !plugin.is_empty()) => {
                    "remove it: the agent allocates addresses".to_owned()
                }
                "ipMasq" if value == true => "remove it, and create the network with --egress".to_owned(),
                "mtu" => "remove it, and set the MTU of the network".to_owned(),
                other => match nearest(other, ["network", "runDir"]) {
                    Some(meant) => format!("did you mean \"{meant}\"?"),
                    None => continue,
                },
            };
            return Err(
                Code::UnsupportedField.error(format!("{}: {value} is not supported; {remedy}", quoted(key)))
            );
        }
        Ok(())
    }
}

//! Parses and validates a runtime's call, before anything is changed (specification, section 2).

use overlay_api::types::Attachment;
use overlay_host::netlink::veth;
use overlay_model::cluster::parse_allowed_ip;
use overlay_util::words::{list, quoted};
use serde::Deserialize;
use serde_json::Value;

use super::{
    config::{Capabilities, Config},
    result::Success,
    version::Version,
};
use crate::plugin::{
    Code, Result,
    attach::{Request, host_port},
    name::is_identifier,
};

const VALID_ATTACHMENTS: &str = "cni.dev/valid-attachments";
/// The pod annotation with additional source prefixes, separated by commas.
const ALLOW_IPS_ANNOTATION: &str = "overlay.allow-ips";

/// An operation that takes a network configuration.
#[derive(Clone, Copy, Debug)]
pub(super) enum Command {
    Add,
    Del,
    Check,
    Gc,
    Status,
}

/// An operation with its parameters.
pub(super) enum Call {
    /// ADD, with the result of the previous plugins in the chain.
    Add(Request, Success),
    /// DEL, with the network namespace if the runtime still has it.
    Del(Attachment, Option<String>),
    /// CHECK, with the result of the ADD.
    Check(Request, Success),
    /// GC, with the attachments to keep.
    Gc(Vec<Attachment>),
    Status,
}

/// Looks up environment variables.
pub(super) struct Environment<'a>(pub(super) &'a dyn Fn(&str) -> Option<String>);

impl Call {
    pub(super) fn read(command: Command, environment: &Environment<'_>, config: &Config) -> Result<Self> {
        let since = |first: Version, name: &str| {
            if config.version()? >= first {
                return Ok(());
            }
            Err(Code::Version.error(format!("{name} needs cniVersion {} or later; raise it", first.name())))
        };
        let previous = || config.get::<Option<Success>>("prevResult").map(Option::flatten);
        match command {
            Command::Add => Ok(Self::Add(request(environment, config)?, previous()?.unwrap_or_default())),
            Command::Del => {
                let [container, ifname] = environment.require(["CNI_CONTAINERID", "CNI_IFNAME"])?;
                Ok(Self::Del(attachment(config, container, ifname)?, environment.get("CNI_NETNS")))
            }
            Command::Check => {
                since(Version::V0_4_0, "CHECK")?;
                let missing = || Code::Config.error("prevResult is missing; pass the result of the ADD");
                Ok(Self::Check(request(environment, config)?, previous()?.ok_or_else(missing)?))
            }
            Command::Gc => {
                since(Version::V1_1_0, "GC").and_then(|()| valid_attachments(config)).map(Self::Gc)
            }
            Command::Status => since(Version::V1_1_0, "STATUS").map(|()| Self::Status),
        }
    }
}

impl Environment<'_> {
    /// The operation, or `None` for VERSION.
    pub(super) fn command(&self) -> Result<Option<Command>> {
        let [name] = self.require(["CNI_COMMAND"])?;
        Ok(Some(match name.as_str() {
            "ADD" => Command::Add,
            "DEL" => Command::Del,
            "CHECK" => Command::Check,
            "GC" => Command::Gc,
            "STATUS" => Command::Status,
            "VERSION" => return Ok(None),
            other => {
                return Err(Code::Environment.error(format!(
                    "CNI_COMMAND: {} is unknown; use ADD, DEL, CHECK, GC, STATUS or VERSION",
                    quoted(other)
                )));
            }
        }))
    }

    pub(super) fn get(&self, name: &str) -> Option<String> {
        self.0(name).filter(|value| !value.is_empty())
    }

    pub(super) fn require<const N: usize>(&self, names: [&str; N]) -> Result<[String; N]> {
        let missing: Vec<_> = names.into_iter().filter(|name| self.get(name).is_none()).collect();
        if missing.is_empty() {
            return Ok(names.map(|name| self.get(name).unwrap_or_default()));
        }
        Err(Code::Environment
            .error(format!("the environment lacks {}; see `overlay-cni --help`", list(missing))))
    }

    /// A value of `CNI_ARGS`.
    fn argument(&self, key: &str) -> Result<Option<String>> {
        let mut found = None;
        for pair in self.get("CNI_ARGS").unwrap_or_default().split(';').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').ok_or_else(|| {
                Code::Environment
                    .error(format!("CNI_ARGS: {} has no value; write KEY=VALUE;KEY=VALUE", quoted(pair)))
            })?;
            if name == key && !value.is_empty() {
                found = Some(value.to_owned());
            }
        }
        Ok(found)
    }
}

fn attachment(config: &Config, container: String, ifname: String) -> Result<Attachment> {
    if !is_identifier(&container) {
        return Err(Code::Environment.error(format!(
            "CNI_CONTAINERID: {} is not valid; use letters, digits, \".\", \"_\" and \"-\"",
            quoted(&container)
        )));
    }
    Ok(Attachment { config: config.name.clone(), container, ifname })
}

fn request(environment: &Environment<'_>, config: &Config) -> Result<Request> {
    let [container, netns, ifname] = environment.require(["CNI_CONTAINERID", "CNI_NETNS", "CNI_IFNAME"])?;
    veth::check_ifname(&ifname).map_err(|error| Code::Environment.error(format!("CNI_IFNAME: {error}")))?;
    config.check_supported()?;
    let name = match (environment.argument("K8S_POD_NAMESPACE")?, environment.argument("K8S_POD_NAME")?) {
        (Some(namespace), Some(pod)) => format!("{namespace}.{pod}"),
        (None, Some(name)) => name,
        (_, None) => container.clone(),
    };
    let Capabilities { port_mappings, bandwidth, ips, mac, aliases, pod_annotations } =
        config.get("runtimeConfig")?.flatten().unwrap_or_default();
    // Host port 0 means that the container only exposes the port.
    let mapped = port_mappings.iter().filter(|port| port.host_port != 0);
    Ok(Request {
        resolvers: Vec::new(),
        attachment: attachment(config, container, ifname)?,
        network: config.network().to_owned(),
        netns,
        name,
        aliases: aliases.and_then(|aliases| aliases.in_network(&config.name)).unwrap_or_default(),
        ips: if ips.is_empty() { ips_from_args(environment, config)? } else { ips },
        allowed_ips: allowed_ips(environment, config, pod_annotations.get(ALLOW_IPS_ANNOTATION))?,
        mac: mac.or(environment.argument("MAC")?),
        ports: mapped
            .map(|port| host_port(&port.protocol, &port.host_ip, port.host_port, port.container_port))
            .collect(),
        ingress: bandwidth.ingress(),
        egress: bandwidth.egress(),
    })
}

/// The two legacy ways to request addresses: `args.cni.ips`, or else `IP` in `CNI_ARGS`.
fn ips_from_args(environment: &Environment<'_>, config: &Config) -> Result<Vec<String>> {
    if let Some(ips) = config.get::<Value>("args")?.unwrap_or_default().pointer("/cni/ips") {
        return Vec::deserialize(ips)
            .map_err(|error| Code::Decode.error(format!("args.cni.ips is malformed: {error}; correct it")));
    }
    Ok(environment.argument("IP")?.iter().flat_map(|ips| ips.split(',')).map(str::to_owned).collect())
}

/// The additional source prefixes: `args.cni.allowIPs`, `ALLOW_IPS` in `CNI_ARGS`, and the pod's annotation.
fn allowed_ips(
    environment: &Environment<'_>,
    config: &Config,
    annotation: Option<&String>,
) -> Result<Vec<String>> {
    let args = config.get::<Value>("args")?.unwrap_or_default();
    let listed =
        args.pointer("/cni/allowIPs").map(Vec::<String>::deserialize).transpose().map_err(|error| {
            Code::Decode
                .error(format!("args.cni.allowIPs is malformed: {error}; write it like [\"10.9.0.0/24\"]"))
        })?;
    let mut prefixes = Vec::new();
    for (origin, code, text) in [
        ("args.cni.allowIPs", Code::Config, listed.map(|listed| listed.join(","))),
        ("CNI_ARGS: ALLOW_IPS", Code::Environment, environment.argument("ALLOW_IPS")?),
        (ALLOW_IPS_ANNOTATION, Code::Config, annotation.cloned()),
    ] {
        for item in text.unwrap_or_default().split(',').map(str::trim).filter(|item| !item.is_empty()) {
            let prefix =
                parse_allowed_ip(item).map_err(|message| code.error(format!("{origin}: {message}")))?;
            prefixes.push(prefix.to_string());
        }
    }
    Ok(prefixes)
}

fn valid_attachments(config: &Config) -> Result<Vec<Attachment>> {
    #[derive(Deserialize)]
    struct Valid {
        #[serde(rename = "containerID")]
        container: String,
        ifname: String,
    }
    // `null` is Go's empty list. A missing key must not mean "detach everything".
    let valid: Option<Vec<Valid>> = config.get(VALID_ATTACHMENTS)?.ok_or_else(|| {
        Code::Config.error(format!("{VALID_ATTACHMENTS} is missing; list the attachments to keep"))
    })?;
    let attachment =
        |Valid { container, ifname }| Attachment { config: config.name.clone(), container, ifname };
    Ok(valid.into_iter().flatten().map(attachment).collect())
}

//! `[node]`: the node's identity and attach modes.

use std::net::IpAddr;

use overlay_util::{
    document::{DocumentError, Table, Value},
    words::{quoted, suggestion},
};

use super::{Engine, kubernetes::DownwardApi};
use crate::{
    cluster::{Vteps, check_name, read_vteps},
    nat::check_public_address,
};

/// The keys of `[node]`.
const KEYS: [&str; 9] = [
    "name",
    "underlay",
    "vtep",
    "public_address",
    "hooks",
    "underlay_mode",
    "xdp_load_balancing",
    "tc_load_balancing",
    "endpoints",
];

/// The node's settings. Exactly one of `underlay` and `vteps` is set, unless the VTEP address is yet to be detected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeSection {
    /// Its name in the cluster.
    pub name: String,
    /// Whether the name comes from the hostname and tracks it.
    pub named_by_host: bool,
    /// The name of the underlay device, whose address is the VTEP.
    pub underlay: Option<String>,
    /// The VTEP's addresses, whose device is the underlay device.
    pub vteps: Option<Vteps>,
    /// Whether the VTEP addresses come from the route to the cluster or from the Kubernetes Node, and so may change.
    pub vtep_is_detected: bool,
    /// The address that a 1:1 NAT translates to the VTEP address.
    pub public_address: Option<PublicAddress>,
    /// How programs are attached to devices.
    pub hooks: Hooks,
    /// The hook that decapsulates underlay packets.
    pub underlay_mode: UnderlayMode,
    /// Whether XDP balances published ports, which then bypass the host's firewall.
    pub xdp_load_balancing: bool,
    /// Likewise for TC.
    pub tc_load_balancing: bool,
    /// Whether that key is `"all"`, which includes local backends.
    pub balances_local: bool,
    /// The device type for endpoints.
    pub endpoints: EndpointDevice,
}

/// The value of `node.public_address`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublicAddress {
    /// This address.
    Address(IpAddr),
    /// The `ExternalIP` of the Kubernetes Node, if it has one.
    ExternalIp,
}

impl PublicAddress {
    /// The value that the Docker plugin replaces with the node's address in the swarm.
    pub const ADVERTISED: &str = "advertised";

    /// The address, if the file has it.
    pub const fn address(self) -> Option<IpAddr> {
        if let Self::Address(ip) = self { Some(ip) } else { None }
    }
}

/// The hook that decapsulates underlay packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnderlayMode {
    /// The default, which is TC.
    Auto,
    /// In TC.
    Tc,
    /// In XDP, on any device whose driver supports it. Slow-path packets still go to TC.
    Xdp,
}

/// The device type for endpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndpointDevice {
    /// netkit where the kernel fully supports it, otherwise veth.
    Auto,
    /// veth pairs.
    Veth,
    /// netkit pairs.
    Netkit,
}

/// How programs are attached to devices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hooks {
    /// tcx links if the kernel supports them, otherwise clsact filters.
    Auto,
    /// tcx links.
    Tcx,
    /// Filters on the clsact qdisc.
    Clsact,
}

/// Reads `[node]`. In a pod, the Downward API supplies the defaults.
pub(super) fn read(
    root: &Table<'_>,
    host_name: &str,
    downward: DownwardApi,
    engine: Engine,
    is_addition: bool,
) -> Result<NodeSection, DocumentError> {
    let detects_vtep = is_addition && engine == Engine::Gossip || engine == Engine::Kubernetes;
    let table = root.table("node")?;
    match &table {
        Some(node) => node.deny_unknown_keys(&KEYS)?,
        None if detects_vtep => {}
        None => {
            return Err(root.error(
                "the table [node] is missing; add [node] with underlay = \"eth0\" or vtep = \"10.88.0.1\"",
            ));
        }
    }
    let get = |key| table.as_ref().and_then(|node| node.get(key));
    let error =
        |message: &str| table.as_ref().map_or_else(|| root.error(message), |node| node.error(message));
    let name = match (get("name"), downward.name) {
        (Some(value), _) => {
            let name = value.string()?;
            check_name(name, true).map_err(|message| value.error(&message))?;
            name.to_owned()
        }
        (None, Some(name)) => name,
        (None, None) => {
            check_name(host_name, true).map_err(|message| {
                error(&format!("the host name cannot name the node ({message}); add name = \"h1\""))
            })?;
            host_name.to_owned()
        }
    };
    let underlay = get("underlay").map(|value| read_device(&value)).transpose()?;
    let vteps = match (&underlay, get("vtep")) {
        (Some(_), Some(vtep)) => {
            return Err(vtep.error("node.underlay is also set, and each implies the other; remove one"));
        }
        (None, None) if detects_vtep => Vteps::of(downward.ip),
        (None, None) => {
            return Err(error("underlay is missing; add underlay = \"eth0\" or vtep = \"10.88.0.1\""));
        }
        (None, Some(vtep)) => Some(read_vteps(&vtep)?),
        (Some(_), None) => None,
    };
    let underlay_mode = get("underlay_mode").map_or(Ok(UnderlayMode::Auto), |value| read_mode(&value))?;
    let balances_local = get("tc_load_balancing").is_some_and(|value| matches!(value.string(), Ok("all")));
    Ok(NodeSection {
        name,
        named_by_host: get("name").is_none(),
        vtep_is_detected: underlay.is_none() && get("vtep").is_none(),
        underlay,
        vteps,
        public_address: get("public_address").map(|value| read_public(&value, vteps, engine)).transpose()?,
        hooks: get("hooks").map_or(Ok(Hooks::Auto), |value| read_hooks(&value))?,
        underlay_mode,
        xdp_load_balancing: get("xdp_load_balancing")
            .map_or(Ok(false), |value| read_balancing(&value, underlay_mode))?,
        tc_load_balancing: balances_local
            || get("tc_load_balancing").map_or(Ok(false), |value| read_tc_balancing(&value))?,
        balances_local,
        endpoints: get("endpoints").map_or(Ok(EndpointDevice::Auto), |value| read_endpoints(&value))?,
    })
}

fn read_public(
    value: &Value<'_>,
    vteps: Option<Vteps>,
    engine: Engine,
) -> Result<PublicAddress, DocumentError> {
    let refuse = |fault: &str| value.error(&format!("{fault}; write the address, like \"203.0.113.7\""));
    let ip = match value.string()? {
        "external-ip" if engine == Engine::Kubernetes => return Ok(PublicAddress::ExternalIp),
        "external-ip" => return Err(refuse("only a Kubernetes Node has an ExternalIP")),
        PublicAddress::ADVERTISED => {
            return Err(refuse("only the Docker plugin knows the advertised address"));
        }
        text => {
            text.parse::<IpAddr>().map_err(|_| refuse(&format!("{} is not an IP address", quoted(text))))?
        }
    }
    .to_canonical();
    // The agent checks the family once it knows the VTEP address.
    check_public_address(ip, vteps.unwrap_or_else(|| ip.into()))
        .map_err(|error| value.error(&error.to_string()))?;
    Ok(PublicAddress::Address(ip))
}

fn read_tc_balancing(value: &Value<'_>) -> Result<bool, DocumentError> {
    value
        .boolean()
        .map_err(|_| value.error("this value is unknown; write true or false without quotes, or \"all\""))
}

fn read_balancing(value: &Value<'_>, mode: UnderlayMode) -> Result<bool, DocumentError> {
    let is_on = value.boolean()?;
    if is_on && mode != UnderlayMode::Xdp {
        return Err(value.error("XDP is not in use; set node.underlay_mode = \"xdp\", or remove this key"));
    }
    Ok(is_on)
}

fn read_endpoints(value: &Value<'_>) -> Result<EndpointDevice, DocumentError> {
    let known =
        [("auto", EndpointDevice::Auto), ("veth", EndpointDevice::Veth), ("netkit", EndpointDevice::Netkit)];
    one_of(value, known, "device for endpoints", "devices")
}

fn read_hooks(value: &Value<'_>) -> Result<Hooks, DocumentError> {
    let known = [("auto", Hooks::Auto), ("tcx", Hooks::Tcx), ("clsact", Hooks::Clsact)];
    one_of(value, known, "hook type", "hook types")
}

fn read_mode(value: &Value<'_>) -> Result<UnderlayMode, DocumentError> {
    let known = [("auto", UnderlayMode::Auto), ("tc", UnderlayMode::Tc), ("xdp", UnderlayMode::Xdp)];
    one_of(value, known, "underlay mode", "modes")
}

/// Reads one of the known keywords. Error messages use `what` for the singular and `all` for the plural.
fn one_of<T: Copy>(
    value: &Value<'_>,
    known: [(&str, T); 3],
    what: &str,
    all: &str,
) -> Result<T, DocumentError> {
    let word = value.string()?;
    known.iter().find(|(name, _)| name.eq_ignore_ascii_case(word)).map(|(_, choice)| *choice).ok_or_else(
        || {
            let remedy = suggestion(word, known.map(|(name, _)| name), all);
            value.error(&format!("unknown {what} {}; {remedy}", quoted(word)))
        },
    )
}

/// Reads a device name, which the kernel limits to 15 bytes without `/`, `:` or whitespace.
fn read_device(value: &Value<'_>) -> Result<String, DocumentError> {
    let name = value.string()?;
    let forbidden = |c: char| c == '/' || c == ':' || c.is_whitespace() || c.is_control();
    if name.is_empty() || name.len() > 15 || name.contains(forbidden) || name == "." || name == ".." {
        return Err(
            value.error(&format!("{} cannot name a network device; write it like \"eth0\"", quoted(name)))
        );
    }
    Ok(name.to_owned())
}

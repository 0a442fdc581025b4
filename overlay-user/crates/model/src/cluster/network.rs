//! `[[network]]`: the isolated L2 segments.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
};

use ipnet::IpNet;
use overlay_common::{Vni, vxlan};
use overlay_util::{
    document::{DocumentError, Table, Value},
    words::{list, quoted},
};

use super::{Network, Node, Routing, address, name, routing, unique::Unique};

/// The minimum IPv4 MTU (RFC 791).
const MIN_MTU: u32 = 68;
/// The minimum IPv6 MTU (RFC 8200 section 5).
const MIN_IPV6_MTU: u16 = 1280;
/// The largest inner packet that fits in an outer IPv4 packet.
const MAX_MTU: u32 = vxlan::inner_mtu(IpAddr::V4(Ipv4Addr::UNSPECIFIED), u16::MAX) as u32;
/// Maximum number of networks in a cluster.
const MAX_NETWORKS: usize = overlay_common::map::MAX_NETS as usize;
/// Maximum number of subnets, and of gateways, per network.
const MAX_SUBNETS: usize = 8;

const KEYS: [&str; 14] = [
    "name",
    "vni",
    "subnets",
    "gateways",
    "mtu",
    "flood",
    "multicast",
    "encrypted",
    "routing",
    "host",
    "egress",
    "internal",
    "dns",
    "routes",
];

/// Reads every `[[network]]`.
pub(super) fn read_all(
    root: &Table<'_>,
    nodes: &BTreeMap<String, Node>,
) -> Result<BTreeMap<String, Network>, DocumentError> {
    let mut names = Unique::new();
    let mut vnis = Unique::new();
    let mut networks = BTreeMap::new();
    let encrypted = root.get("encrypted").map_or(Ok(false), |value| value.boolean())?;
    let tables = root.tables("network")?;
    if let Some(extra) = tables.get(MAX_NETWORKS) {
        return Err(extra.error(&format!("there are more than {MAX_NETWORKS} networks; remove some")));
    }
    for table in tables {
        table.deny_unknown_keys(&KEYS)?;
        let name_value = table.required("name", "\"blue\"")?;
        let name = name::read(&name_value, false)?;
        names.claim(name.clone(), &name_value, quoted(&name), "network")?;
        let vni_value = table.required("vni", "42")?;
        let vni = read_vni(&vni_value)?;
        vnis.claim(vni, &vni_value, vni, "network")?;
        networks.insert(name.clone(), read(&table, (name, vni), encrypted)?);
    }
    check_direct_overlaps(root, &networks, nodes)?;
    Ok(networks)
}

/// Refuses the last network that requests direct routing and cannot have it.
fn check_direct_overlaps(
    root: &Table<'_>,
    networks: &BTreeMap<String, Network>,
    nodes: &BTreeMap<String, Node>,
) -> Result<(), DocumentError> {
    let requests = networks.values().filter_map(Network::direct_subnets);
    let overlaps = routing::direct_overlaps(requests, routing::vtep_prefixes(nodes.values()));
    for table in root.tables("network")?.iter().rev() {
        if let (Some(name), Some(value)) = (table.get("name"), table.get("routing"))
            && let Some((name, reason)) = overlaps.get_key_value(name.string()?)
        {
            return Err(value.error(&routing::refusal(name, reason)));
        }
    }
    Ok(())
}

/// Reads the key `routing` of a network's table.
pub(crate) fn read_routing(table: &Table<'_>, encrypted: bool) -> Result<Routing, DocumentError> {
    let Some(value) = table.get("routing") else { return Ok(Routing::Vxlan) };
    let parsed = value.string()?.parse::<Routing>();
    parsed
        .and_then(|routing| routing.check_encryption(encrypted).map(|()| routing))
        .map_err(|message| value.error(&message))
}

/// Reads a network. `encrypted` is the file-wide default.
fn read(table: &Table<'_>, (name, vni): (String, Vni), encrypted: bool) -> Result<Network, DocumentError> {
    let subnets = read_subnets(&table.required("subnets", "[\"10.1.0.0/24\"]")?)?;
    let gateways = match table.get("gateways") {
        Some(value) => read_gateways(&value, &name, &subnets)?,
        None => Vec::new(),
    };
    let mtu = table.get("mtu").map(|value| read_mtu(&value, &subnets)).transpose()?;
    let flag = |key, default| table.get(key).map_or(Ok(default), |value| value.boolean());
    let encrypted = flag("encrypted", encrypted)?;
    let dns = flag("dns", false)?;
    if let Some(value) = table.get("dns").filter(|_| dns && gateways.is_empty()) {
        return Err(value.error("DNS is served at the network's gateway; add `gateways`"));
    }
    Ok(Network {
        name,
        vni,
        subnets,
        gateways,
        mtu,
        encrypted,
        routing: read_routing(table, encrypted)?,
        flood: flag("flood", false)?,
        multicast: flag("multicast", true)?,
        host: flag("host", false)?,
        egress: flag("egress", false)?,
        publish: false,
        forwarding: false,
        endpoint_routes: false,
        routed: true,
        internal: flag("internal", false)?,
        dns,
        container_labels: false,
        label: None,
    })
}

fn read_vni(value: &Value<'_>) -> Result<Vni, DocumentError> {
    let number = value.integer(1, Vni::MAX)?;
    if number == Vni::ANCHOR {
        return Err(
            value.error(&format!("VNI {number} is reserved for the device overlay-anchor; choose another"))
        );
    }
    Vni::new(number).map_err(|error| value.error(&format!("{error}; choose another")))
}

fn read_subnets(value: &Value<'_>) -> Result<Vec<IpNet>, DocumentError> {
    let mut subnets: Vec<IpNet> = Vec::new();
    for item in value.at_most(MAX_SUBNETS, "subnets")? {
        let subnet = address::prefix(&item)?;
        if subnet.prefix_len() == 0 {
            return Err(item.error(&format!("{subnet} covers all addresses; choose a longer prefix")));
        }
        if let Some(kind) = address::not_unicast(subnet.network()) {
            return Err(item.error(&format!("{} is {kind} address; choose another subnet", subnet.network())));
        }
        if let Some(other) = subnets.iter().find(|other| address::prefixes_overlap(**other, subnet)) {
            return Err(item.error(&format!("{subnet} overlaps {other} of the same network; remove one")));
        }
        subnets.push(subnet);
    }
    if subnets.is_empty() {
        return Err(value.error("the network has no subnet; name at least one"));
    }
    Ok(subnets)
}

fn read_gateways(value: &Value<'_>, network: &str, subnets: &[IpNet]) -> Result<Vec<IpAddr>, DocumentError> {
    let mut gateways = Vec::new();
    for item in value.at_most(MAX_SUBNETS, "gateways")? {
        let gateway = address::unicast_ip(&item)?;
        check_in_subnets(gateway, network, subnets).map_err(|message| item.error(&message))?;
        if gateways.contains(&gateway) {
            return Err(item.error(&format!("{gateway} is listed twice; remove one")));
        }
        gateways.push(gateway);
    }
    Ok(gateways)
}

pub(crate) fn read_mtu(value: &Value<'_>, subnets: &[IpNet]) -> Result<u16, DocumentError> {
    let mtu = value.integer(MIN_MTU, MAX_MTU)? as u16;
    let ipv6 = subnets.iter().find(|subnet| matches!(subnet, IpNet::V6(_)));
    match ipv6 {
        Some(subnet) if mtu < MIN_IPV6_MTU => Err(value.error(&format!(
            "{mtu} is less than the {MIN_IPV6_MTU} that IPv6 needs; raise it, or remove the subnet {subnet}"
        ))),
        _ => Ok(mtu),
    }
}

/// Checks that `ip` is a usable host address in the subnets. The error message includes the remedy.
fn check_in_subnets(ip: IpAddr, network: &str, subnets: &[IpNet]) -> Result<(), String> {
    let Some(subnet) = subnets.iter().find(|subnet| subnet.contains(&ip)) else {
        return Err(format!(
            "{ip} lies outside the subnets of network {} ({}); choose an address in one of them",
            quoted(network),
            list(subnets)
        ));
    };
    // RFC 3021: a prefix of 31 or 32 bits has neither a network nor a broadcast address.
    if ip.is_ipv4() && subnet.prefix_len() < 31 {
        for (special, kind) in [(subnet.network(), "network"), (subnet.broadcast(), "broadcast")] {
            if ip == special {
                return Err(format!("{ip} is the {kind} address of {subnet}; choose another address"));
            }
        }
    }
    Ok(())
}

impl Network {
    /// Checks that `ip` can be assigned to an endpoint of the network. The error message includes the remedy.
    pub fn check_address(&self, ip: IpAddr) -> Result<(), String> {
        check_in_subnets(ip, &self.name, &self.subnets)?;
        if self.gateways.contains(&ip) {
            let network = quoted(&self.name);
            return Err(format!("{ip} is the gateway of network {network}; choose another address"));
        }
        Ok(())
    }
}

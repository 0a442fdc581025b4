//! Collects what a user sees of a case, in terms that do not depend on the driver or on where tasks were placed.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use anyhow::{Context as _, Result, ensure};
use ipnet::IpNet;
use overlay_lab::{docker::Container, map_parallel};
use serde_json::Value;

use super::{cases::Case, probe, script::Side};
use crate::{
    cli::{status_field, text},
    ipvs::has_ipvs,
    outside::SERVER,
};

/// Observations by their description.
pub(super) type Facts = BTreeMap<String, String>;

/// The number of concurrent probes.
const AT_ONCE: usize = 16;
const NO_REPLY: &str = "no reply";

/// A running container.
struct Member {
    /// Its name; for a task, without the IDs.
    name: String,
    container: Container,
    /// Its MTU and global addresses on each of the case's networks.
    interfaces: BTreeMap<String, (u64, Vec<IpNet>)>,
}

/// Observes one side. Fails while it has not converged.
pub(super) fn observe(side: &Side<'_>, case: &Case) -> Result<Facts> {
    let vips = vips(side)?;
    let members = members(side)?;
    ensure!(
        members.len() == case.containers,
        "{} of {} containers of {} run",
        members.len(),
        case.containers,
        side.prefix
    );
    let mut facts = networks(side)?;
    facts.extend(addresses(side, case, &members));
    facts.extend(connections(side, &members, &vips)?);
    facts.extend(names(side, case, &members, &vips)?);
    facts.extend(ports(side, case, &members)?);
    facts.insert("status".to_owned(), if side.is_ours() { status(side)? } else { String::new() });
    Ok(facts.into_iter().map(|(key, value)| (side.neutral(&key), side.neutral(&value))).collect())
}

fn inspect(side: &Side<'_>, kind: &str) -> Result<Vec<Value>> {
    let names = side.list(side.lab.manager()?, &[kind, "ls"])?;
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    if names.is_empty() {
        return Ok(Vec::new());
    }
    Ok(serde_json::from_str(&side.lab.manager()?.docker(&[&[kind, "inspect"], &names[..]].concat())?)?)
}

/// Whether each network was allocated, and its properties.
fn networks(side: &Side<'_>) -> Result<Facts> {
    let describe = |network: &Value| {
        let state = if text(network, "Driver").is_empty() { "not allocated" } else { "allocated" };
        let options = network["Options"].as_object().into_iter().flatten();
        let foreign: Vec<_> = options.filter(|(key, _)| key.starts_with("io.")).collect();
        let [internal, ipv6] = ["Internal", "EnableIPv6"].map(|key| &network[key]);
        (
            format!("network {}", text(network, "Name")),
            format!("{state}, internal {internal}, IPv6 {ipv6}, {foreign:?}"),
        )
    };
    Ok(inspect(side, "network")?.iter().map(describe).collect())
}

/// The service of each VIP. Fails during an update.
fn vips(side: &Side<'_>) -> Result<BTreeMap<IpAddr, String>> {
    let mut vips = BTreeMap::new();
    for service in inspect(side, "service")? {
        let name = text(&service["Spec"], "Name");
        ensure!(text(&service["UpdateStatus"], "State") != "updating", "{name} is being updated");
        for vip in service["Endpoint"]["VirtualIPs"].as_array().into_iter().flatten() {
            vips.extend(text(vip, "Addr").parse::<IpNet>().ok().map(|vip| (vip.addr(), name.to_owned())));
        }
    }
    Ok(vips)
}

fn members(side: &Side<'_>) -> Result<Vec<Member>> {
    let mut containers = Vec::new();
    for (host, engine) in side.lab.engines.iter().enumerate() {
        containers.extend(engine.containers(host, &format!("name={}", side.prefix))?);
    }
    // Scaling down keeps arbitrary slots, so a service's tasks are numbered anew.
    containers.sort_by_key(|container| (container.name.split('.').next().map(str::to_owned), container.host));
    let mut members: Vec<Member> = Vec::new();
    for container in containers {
        let name = container.name.split_once('.').map_or(container.name.clone(), |(service, _)| {
            let prefix = format!("{service}.");
            format!("{prefix}{}", members.iter().filter(|other| other.name.starts_with(&prefix)).count())
        });
        let links = probe::interfaces(&container.netns)?;
        let mut interfaces = BTreeMap::new();
        for (network, mac) in container.macs.iter().filter(|(name, _)| name.starts_with(&side.prefix)) {
            let link = links.iter().find(|link| text(link, "address") == mac);
            let link = link.with_context(|| format!("{name} has no interface in {network}"))?;
            let ips = link["addr_info"].as_array().into_iter().flatten().filter(|ip| ip["scope"] == "global");
            let ips = ips.filter_map(|ip| format!("{}/{}", text(ip, "local"), ip["prefixlen"]).parse().ok());
            interfaces.insert(network.clone(), (link["mtu"].as_u64().unwrap_or_default(), ips.collect()));
        }
        members.push(Member { name, container, interfaces });
    }
    Ok(members)
}

/// Each interface's MTU and addresses. An address is described by the longest prefix in the case that contains it.
fn addresses(side: &Side<'_>, case: &Case, members: &[Member]) -> Facts {
    let script = side.expand(&[case.commands, case.stacks].concat().join(" "));
    let words = script.split([' ', '=', '\n', ',']);
    let prefixes: Vec<IpNet> = words
        .filter_map(|word| word.parse().ok().or_else(|| word.parse::<IpAddr>().ok().map(Into::into)))
        .collect();
    let describe = |ip: &IpNet| {
        let within =
            prefixes.iter().filter(|prefix| prefix.contains(&ip.addr())).max_by_key(|net| net.prefix_len());
        format!("/{} in {}", ip.prefix_len(), within.map_or("a default pool".to_owned(), IpNet::to_string))
    };
    let mut facts = Facts::new();
    for Member { name, container, interfaces } in members {
        for (network, (mtu, ips)) in interfaces {
            facts.insert(format!("MTU of {name} on {network}"), mtu.to_string());
            let ips: Vec<String> = ips.iter().map(describe).collect();
            facts.insert(format!("addresses of {name} on {network}"), ips.join(", "));
            let mac = container.macs.get(network).filter(|mac| script.contains(*mac));
            facts.extend(mac.map(|mac| (format!("MAC address of {name} on {network}"), mac.clone())));
        }
    }
    facts
}

/// The name of the member that served a page, without its task number.
fn server_of(members: &[Member], page: Option<String>) -> String {
    let Some(page) = page else { return NO_REPLY.to_owned() };
    let member = members.iter().find(|member| member.container.hostname == page);
    member.and_then(|member| member.name.split('.').next()).unwrap_or("a stranger").to_owned()
}

/// Who replies at each address of each container and at each VIP, and whether there is egress.
fn connections(side: &Side<'_>, members: &[Member], vips: &BTreeMap<IpAddr, String>) -> Result<Facts> {
    let mut facts = Facts::new();
    let mut probes = Vec::new();
    for client in members {
        for server in members.iter().filter(|server| server.name != client.name) {
            for (network, (_, ips)) in &server.interfaces {
                for (index, ip) in ips.iter().enumerate() {
                    let key = format!("{} to address {index} of {} on {network}", client.name, server.name);
                    let is_certain = index == 0 && client.interfaces.contains_key(network);
                    probes.push((key, client, ip.addr(), is_certain));
                }
            }
        }
        let subnets = || {
            client.interfaces.iter().flat_map(|(network, (_, ips))| ips.iter().map(move |ip| (network, ip)))
        };
        // Without IPVS there is nothing to compare with, but ours must still reply if the service has a task.
        for (vip, service) in vips.iter().filter(|_| has_ipvs() || side.is_ours()) {
            let Some((network, _)) = subnets().find(|(_, subnet)| subnet.contains(vip)) else { continue };
            let has_task = members.iter().any(|member| member.name.starts_with(&format!("{service}.")));
            let page = probe::page(&client.container.netns, SocketAddr::new(*vip, 80), true)?;
            let server = server_of(members, page);
            let expected = if has_task && !service.ends_with("sick") { service } else { NO_REPLY };
            ensure!(server == expected, "{} gets {server} at the VIP of {service}", client.name);
            facts.extend(
                has_ipvs().then(|| (format!("{} to the VIP of {service} on {network}", client.name), server)),
            );
        }
        let outside = probe::page(&client.container.netns, SocketAddr::new(SERVER.parse()?, 80), false)?;
        facts.insert(format!("egress of {}", client.name), outside.is_some().to_string());
    }
    let pages = map_parallel(&probes, AT_ONCE, |(_, client, ip, _)| {
        probe::page(&client.container.netns, SocketAddr::new(*ip, 80), true)
    });
    for ((key, _, _, is_certain), page) in probes.into_iter().zip(pages) {
        let server = server_of(members, page?);
        ensure!(
            side.is_ours() || !is_certain || server != NO_REPLY,
            "control: {key} fails on Docker's driver"
        );
        facts.insert(key, server);
    }
    Ok(facts)
}

/// What each of the case's names resolves to in each container.
fn names(side: &Side<'_>, case: &Case, members: &[Member], vips: &BTreeMap<IpAddr, String>) -> Result<Facts> {
    let owner = |ip: &IpAddr| {
        let has = |member: &&Member| {
            member.interfaces.values().flat_map(|(_, ips)| ips).any(|own| own.addr() == *ip)
        };
        let vip = || vips.get(ip).map(|service| format!("VIP of {service}"));
        members.iter().find(has).map(|member| member.name.clone()).or_else(vip)
    };
    let mut facts = Facts::new();
    for name in case.names.iter().map(|name| side.expand(name)) {
        let mut resolved = 0;
        for client in members {
            let fact = format!("name {name} in {}", client.name);
            let Some(ips) = probe::resolve(&client.container.netns, &name)? else {
                facts.insert(fact, "no reply".into());
                continue;
            };
            let owners: Option<Vec<String>> = ips.iter().map(owner).collect();
            let mut owners = owners.with_context(|| format!("{name} has a stale address: {ips:?}"))?;
            owners.sort();
            resolved += usize::from(!owners.is_empty());
            facts.insert(fact, owners.join(", "));
        }
        ensure!(side.is_ours() || resolved > 1, "control: {name} resolves in {resolved} containers");
    }
    Ok(facts)
}

/// Who replies to a client outside the swarm at each of the case's published ports.
fn ports(side: &Side<'_>, case: &Case, members: &[Member]) -> Result<Facts> {
    let mut facts = Facts::new();
    for template in case.ports {
        let port = side.expand(template).parse()?;
        let mut is_open = false;
        for engine in &side.lab.engines {
            let page = probe::page(&side.lab.underlay.netns.path(), (engine.address, port).into(), true)?;
            is_open |= page.is_some();
            facts.insert(format!("port {template} of {}", engine.name), server_of(members, page));
        }
        ensure!(side.is_ours() || is_open, "control: port {port} is closed on Docker's driver");
    }
    Ok(facts)
}

/// The problems and notes of all nodes, except that the kernel lacks WireGuard, which no driver can help.
fn status(side: &Side<'_>) -> Result<String> {
    let mut all: Vec<Value> = Vec::new();
    for engine in &side.lab.engines {
        for key in ["problems", "notes"] {
            all.extend(
                serde_json::from_str::<Option<Vec<Value>>>(&status_field(engine, key)?)?
                    .into_iter()
                    .flatten(),
            );
        }
    }
    all.retain(|problem| !text(problem, "message").ends_with("this kernel has no WireGuard"));
    Ok(all.iter().map(Value::to_string).collect())
}

//! cluster.toml snippets that error messages suggest pasting.

use std::{
    fmt::{Display, Write},
    net::IpAddr,
};

use ipnet::IpNet;
use overlay_common::{MacAddr, Vni};

use super::{PublishedRange, Service, ServiceId, ServicePort, policy::PolicyText, published};

/// The `[[endpoint]]` block that declares this endpoint.
pub fn endpoint_block<I: Display>(
    network: &str,
    node: &str,
    ips: &[I],
    mac: Option<MacAddr>,
    name: Option<&str>,
) -> String {
    let mut block = Block::new("endpoint");
    block.line("network", string(network));
    block.line("node", string(node));
    block.line("ips", array(ips));
    if let Some(mac) = mac {
        block.line("mac", string(&mac.to_string()));
    }
    if let Some(name) = name {
        block.line("name", string(name));
    }
    block.0
}

/// The `[[network]]` block that declares this network.
pub fn network_block(
    name: &str,
    vni: Vni,
    subnets: &[IpNet],
    gateways: &[IpAddr],
    mtu: Option<u16>,
) -> String {
    let mut block = Block::new("network");
    block.line("name", string(name));
    block.line("vni", vni);
    block.line("subnets", array(subnets));
    if !gateways.is_empty() {
        block.line("gateways", array(gateways));
    }
    if let Some(mtu) = mtu {
        block.line("mtu", mtu);
    }
    block.0
}

/// The `routes` line of a `[[network]]` block.
pub fn routes_line(others: &[&str]) -> String {
    format!("routes = {}\n", array(others))
}

/// The `publish` line of a `[[service]]` block.
pub fn publish_line(ports: &[ServicePort]) -> String {
    // Nodes before 0.5.0 refuse a file with a range.
    let items =
        if ports.len() > published::MAX_PORTS { array(&PublishedRange::join(ports)) } else { array(ports) };
    format!("publish = {items}\n")
}

/// The `[[service]]` block that declares this service.
pub fn service_block(id: &ServiceId, service: &Service) -> String {
    let mut block = Block::new("service");
    block.line("network", string(id.network()));
    block.line("name", string(id.name()));
    block.line("vip", array(&service.vips));
    if !service.ports.is_empty() {
        block.line("ports", array(&service.ports));
    }
    if !service.endpoints.is_empty() {
        block.line("endpoints", array(&service.endpoints));
    }
    if let Some(label) = &service.label {
        block.line("label", string(label));
    }
    if !service.selectors.is_empty() {
        block.line("select", array(&service.selectors));
    }
    block.0
}

/// The `[[policy]]` block that declares this policy.
pub fn policy_block(name: &str, text: &PolicyText) -> String {
    let mut block = Block::new("policy");
    block.line("name", string(name));
    block.line("network", string(&text.network));
    block.line("for", string(&text.subjects));
    text.lists().for_each(|(key, rules)| block.line(key, string(rules)));
    if text.audit {
        block.line("audit", true);
    }
    block.0
}

struct Block(String);

impl Block {
    fn new(table: &str) -> Self {
        Self(format!("[[{table}]]\n"))
    }

    fn line(&mut self, key: &str, value: impl Display) {
        // Writing to a String does not fail.
        let _ = writeln!(self.0, "{key} = {value}");
    }
}

fn array<T: Display>(items: &[T]) -> String {
    let items: Vec<String> = items.iter().map(|item| string(&item.to_string())).collect();
    format!("[{}]", items.join(", "))
}

/// Quotes text as a TOML basic string.
fn string(text: &str) -> String {
    let mut quoted = String::from("\"");
    for c in text.chars() {
        match c {
            '"' | '\\' => quoted.extend(['\\', c]),
            c if c.is_control() => {
                let _ = write!(quoted, "\\u{:04X}", u32::from(c));
            }
            c => quoted.push(c),
        }
    }
    quoted.push('"');
    quoted
}

//! Explains a connection to a name, which the client must resolve before it can connect.

use std::net::IpAddr;

use anyhow::Result;
use overlay_host::traffic::Probe;
use overlay_model::names::Named as _;

use super::{
    Explanation,
    cause::{self, Cause, Caveat},
    dns::{self, Name, Resolved},
    follow,
    path::{Directory, Path},
};
use crate::cli::{agents::Agents, container};

/// The causes that make a client try the next address at once.
const IMMEDIATE: [&str; 5] = ["no_egress", "no_container_route", "no_listener", "other_listener", "rejected"];

/// Follows the path to a name from DNS.
pub(super) async fn follow_resolved(
    agents: &mut Agents,
    directory: &Directory,
    [from, to]: [&str; 2],
    probe: Probe,
    Name { address, ipv6, origin, mut caveats }: Name,
) -> Result<Explanation> {
    let path = |address: IpAddr| directory.path(from, &address.to_string(), probe);
    let found = follow(agents, directory, &path(address)?, to).await?;
    if let Some(address) = ipv6.filter(|_| found.is_reached()) {
        let Cause { code, message, remedy } = follow(agents, directory, &path(address)?, to).await?.cause;
        if code != cause::REACHED && !IMMEDIATE.contains(&code.as_str()) {
            let warning = format!("clients try its IPv6 address {address} first, which fails: {message}");
            caveats.push(Caveat { warning, remedy: remedy.unwrap_or_default() });
        }
    }
    let origin = origin.map(|origin| format!("{to} resolves to {address} by {origin}; "));
    let cause = Cause { message: origin.unwrap_or_default() + &found.cause.message, ..found.cause };
    Ok(Explanation { to: format!("{to}: {}", found.to), cause: cause.with_caveats(caveats), ..found })
}

/// In a network with DNS, what keeps the client from resolving the name of a container or a service.
pub(super) async fn caveats(agents: &Agents, path: &Path, to: &str) -> Result<Vec<Caveat>> {
    if !path.network.dns || agents.kubernetes.is_some() || path.to != to || to.parse::<IpAddr>().is_ok() {
        return Ok(Vec::new());
    }
    let from = container::name(&path.from);
    let is_destination = |ip: IpAddr| {
        let vips = path.service.iter().flat_map(|service| &service.vips);
        path.servers.iter().any(|server| server.has_address(ip))
            || vips.into_iter().any(|vip| vip.parse() == Ok(ip))
    };
    let warning = match dns::resolve(agents, &path.from, to).await? {
        Resolved::Name(name) if is_destination(name.address) => return Ok(name.caveats),
        Resolved::Name(Name { address, origin, .. }) => {
            let origin = origin.map(|origin| format!(" by {origin}")).unwrap_or_default();
            format!("{from} resolves that name to {address}{origin}")
        }
        Resolved::Silent(resolver) => {
            format!("{from} cannot resolve that name: its resolver {resolver} does not reply")
        }
        Resolved::Failed(cause) => format!("{from} cannot resolve that name: {}", cause.message),
    };
    let gateway = path.network.gateways.first().map_or("", String::as_str);
    let remedy = format!("check the hosts and resolv.conf of {from}; the network's DNS server is {gateway}");
    Ok(vec![Caveat { warning, remedy }])
}

//! The filters of `overlay flows`.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::{Duration, SystemTime},
};

use anyhow::{Result, ensure};
use ipnet::IpNet;
use overlay_api::types::{Flow, FlowPeer, FlowVerdict, NetworkInfo, NodeInfo};
use overlay_model::names::resolve;

use crate::cli::{
    agents::Agents,
    args::Flows,
    container::{self, unknown},
};

/// The filters, with their names resolved.
pub(super) struct Filter {
    args: Flows,
    /// The IDs of the endpoints and the names of the services that `--from` and `--to` stand for, if flows do not have that name.
    meant: BTreeMap<String, BTreeSet<String>>,
}

impl Filter {
    /// Refuses a name that neither a flow nor the cluster has, because an empty list would read as "nothing was dropped".
    /// Under Kubernetes, a name without a namespace gets the current one.
    pub(super) async fn new(agents: &Agents, args: &Flows, flows: &[Flow]) -> Result<Self> {
        let (mut args, mut meant) = (args.clone(), BTreeMap::new());
        let of_flows = flows
            .iter()
            .flat_map(|flow| names(&flow.source).chain(names(&flow.destination)).chain(&flow.service));
        let recorded: BTreeSet<&str> = of_flows.map(String::as_str).collect();
        for peer in [&mut args.from, &mut args.to].into_iter().flatten().filter(|peer| prefix(peer).is_none())
        {
            let nodes: Vec<NodeInfo> = agents.home.get("/v1/nodes").await?;
            let (endpoints, services) = (agents.endpoints().await?, agents.services().await?);
            let mut known = recorded.clone();
            known.extend(endpoints.iter().flat_map(container::names));
            known.extend(
                services.iter().map(|service| &*service.name).chain(nodes.iter().map(|node| &*node.name)),
            );
            *peer = agents.qualify(peer, |name| known.contains(name));
            if !known.contains(peer.as_str()) {
                let ids = resolve(&endpoints, peer).all.into_iter().map(|endpoint| endpoint.id.clone());
                let all: BTreeSet<_> = ids
                    .chain(resolve(&services, peer).all.into_iter().map(|service| service.name.clone()))
                    .collect();
                ensure!(!all.is_empty(), unknown("container, service or node", peer, known));
                meant.insert(peer.clone(), all);
            }
        }
        // A flow to a VIP has the address of the backend.
        if let Some(vip) = args.to.as_ref().filter(|to| to.parse::<IpAddr>().is_ok()) {
            let services = agents.services().await?;
            meant.insert(
                vip.clone(),
                resolve(&services, vip).all.iter().map(|service| service.name.clone()).collect(),
            );
        }
        if let Some(name) = &mut args.network {
            let networks: Vec<NetworkInfo> = agents.home.get("/v1/networks").await?;
            // Flows have a network's label.
            if let Some(label) = networks
                .iter()
                .find(|network| network.name == *name)
                .and_then(|network| network.label.as_ref())
            {
                name.clone_from(label);
            }
            let current = networks.iter().map(|network| network.label.as_deref().unwrap_or(&network.name));
            let known: BTreeSet<_> =
                current.chain(flows.iter().filter_map(|flow| flow.network.as_deref())).collect();
            ensure!(known.contains(name.as_str()), unknown("network", name, known));
        }
        Ok(Self { args, meant })
    }

    pub(super) fn matches(&self, flow: &Flow) -> bool {
        let args = &self.args;
        args.from.as_ref().is_none_or(|from| self.is_peer(from, &flow.source, None))
            && args.to.as_ref().is_none_or(|to| self.is_peer(to, &flow.destination, flow.service.as_ref()))
            && args.port.is_none_or(|port| flow.destination.port == Some(port))
            && args.network.as_ref().is_none_or(|network| flow.network.as_ref() == Some(network))
            && !(args.denied && flow.verdict == FlowVerdict::Allowed)
            && is_within(flow, args.since)
    }

    fn is_peer(&self, text: &str, peer: &FlowPeer, service: Option<&String>) -> bool {
        prefix(text).zip(peer.ip).is_some_and(|(prefix, ip)| prefix.contains(&ip))
            || match self.meant.get(text) {
                Some(meant) => peer.endpoint.iter().chain(service).any(|name| meant.contains(name)),
                None => names(peer).chain(service).any(|name| name == text),
            }
    }
}

/// Whether a flow was last seen within this time.
pub(in crate::cli) fn is_within(flow: &Flow, time: Option<Duration>) -> bool {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    time.is_none_or(|time| now.saturating_sub(flow.last_seen) <= time.as_secs())
}

fn prefix(text: &str) -> Option<IpNet> {
    text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)).ok()
}

fn names(peer: &FlowPeer) -> impl Iterator<Item = &String> {
    [&peer.name, &peer.task_of, &peer.endpoint, &peer.node].into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use overlay_api::sample::flow;

    use super::*;
    use crate::cli::args::{Cli, Command};

    #[test]
    fn a_flow_must_match_every_filter() {
        let flow = Flow { service: Some("sql".into()), ..flow("web", "db", 5432) };
        let matches = |flags: &str| {
            let cli = Cli::parse_from(format!("overlay flows {flags}").split_whitespace());
            let Command::Flows(args) = cli.command else { panic!("another command") };
            Filter { args, meant: BTreeMap::new() }.matches(&flow)
        };
        for flags in
            ["", "--from web --to db --port 5432 --network blue", "--to sql", "--from h1 --to 10.1.0.0/24"]
        {
            assert!(matches(flags), "{flags}");
        }
        for flags in [
            "--from db",
            "--from sql",
            "--to 10.1.0.1",
            "--port 40000",
            "--network red",
            "--denied",
            "--since 1h",
        ] {
            assert!(!matches(flags), "{flags}");
        }
    }
}

//! Finds a container by the name that a user gives, and its interface in its network namespace.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, anyhow, bail};
use overlay_api::{
    client::Client,
    types::{EndpointInfo, PortRow},
};
use overlay_host::{
    netlink::{container::Container, links::Link},
    netns::{self, NamespaceFds, NetnsError},
};
use overlay_model::names::resolve;
use overlay_util::words::{is_shell_word, list, quoted, suggestion};

/// The file of a network namespace, given by its path or by a name of `ip netns`. A file in the working directory wins.
pub(super) fn netns_path(given: &Path) -> PathBuf {
    let named = Path::new(netns::NAMED_DIR).join(given);
    let is_name = given.parent() == Some(Path::new("")) && !given.is_file();
    if is_name && named.exists() { named } else { given.to_owned() }
}

/// The name of an endpoint, or else its ID.
pub(super) fn name(endpoint: &EndpointInfo) -> &str {
    endpoint.name.as_ref().unwrap_or(&endpoint.id)
}

/// The remedy that changes an endpoint's interface. Only its own node knows the name, and not for Docker's containers.
pub(super) fn set_link(endpoint: &EndpointInfo, change: &str) -> Option<String> {
    let device =
        endpoint.ifname.as_ref().filter(|device| endpoint.netns.is_some() && is_shell_word(device))?;
    Some(format!("in {}, run: ip link set {device} {change}", name(endpoint)))
}

/// The endpoints that a name stands for.
pub(super) fn matching<'e>(endpoints: &'e [EndpointInfo], text: &str) -> Vec<&'e EndpointInfo> {
    resolve(endpoints, text).all
}

pub(super) fn names(endpoint: &EndpointInfo) -> impl Iterator<Item = &str> + Clone {
    [endpoint.name.as_deref(), endpoint.service.as_deref(), Some(&endpoint.id)].into_iter().flatten()
}

/// Its addresses, without prefix lengths.
pub(super) fn addresses(endpoint: &EndpointInfo) -> impl Iterator<Item = &str> {
    endpoint.ips.iter().filter_map(|ip| ip.split('/').next())
}

/// The error for a name that is none of the known ones.
pub(super) fn unknown<'k>(kind: &str, name: &str, known: impl IntoIterator<Item = &'k str>) -> anyhow::Error {
    let known: BTreeSet<&str> = known.into_iter().collect();
    // Docker puts the stack before a service's name, and Kubernetes the namespace before a pod's.
    let longer: BTreeSet<&str> =
        known.iter().copied().filter(|known| known.split(['_', '/', '.']).any(|part| part == name)).collect();
    let candidates = if longer.is_empty() { known } else { longer };
    let remedy = if candidates.is_empty() {
        "there are none".to_owned()
    } else {
        suggestion(name, candidates.iter().copied(), "candidates")
    };
    anyhow!("no {kind} is named {}; {remedy}", quoted(name))
}

/// The local endpoints among those that match.
pub(super) fn local<'e>(endpoints: &'e [EndpointInfo], text: &str) -> Result<Vec<&'e EndpointInfo>> {
    let (own, remote): (Vec<_>, Vec<_>) =
        matching(endpoints, text).into_iter().partition(|endpoint| endpoint.local);
    match (own.is_empty(), remote.first()) {
        (false, _) => Ok(own),
        (true, Some(other)) => {
            bail!("{} is on node {}; run the command there", quoted(text), quoted(&other.node))
        }
        (true, None) => Err(unknown("container", text, endpoints.iter().flat_map(names))),
    }
}

/// Whether these endpoints belong to one container or one Swarm service.
pub(super) fn is_one(all: &[&EndpointInfo]) -> bool {
    let is_like_first = |other: &&EndpointInfo| {
        other.name == all[0].name || other.service.is_some() && other.service == all[0].service
    };
    all.iter().all(is_like_first)
}

/// The error for a name that stands for several endpoints.
pub(super) fn ambiguous(text: &str, endpoints: &[&EndpointInfo]) -> anyhow::Error {
    let candidates = list(endpoints.iter().map(|endpoint| format!("{} ({})", endpoint.id, name(endpoint))));
    anyhow!("{} is ambiguous; give one of these IDs: {candidates}", quoted(text))
}

/// A local endpoint's interface, and the namespace that has it.
pub(super) struct Interface {
    pub(super) namespace: NamespaceFds,
    pub(super) link: Link,
}

impl Interface {
    /// Docker does not tell the agent a container's namespace, so this may have to look into all of them.
    pub(super) async fn find(client: &Client, endpoint: &EndpointInfo) -> Result<Self> {
        let ports: Vec<PortRow> = client.get("/v1/dump/ports").await?;
        let port = ports.iter().find(|port| endpoint.host_ifname.as_ref() == Some(&port.ifname));
        let port =
            port.with_context(|| format!("{} is not attached; start its container", quoted(name(endpoint))))?;
        let is_its = |link: &Link| {
            link.peer.is_some_and(|peer| peer.0 == port.ifindex)
                && link.mac.is_some_and(|mac| port.macs.contains(&mac.to_string()))
        };
        let is_its_own = |link: &Link| {
            is_its(link)
                || link.name == endpoint.ifname.as_deref().unwrap_or_default()
                    && link.peer.is_some_and(|peer| peer.0 == port.ifindex)
        };
        let (known, mut seen) = (endpoint.netns.as_deref().map(PathBuf::from), BTreeSet::new());
        for path in known.clone().into_iter().chain([netns::OWN.into()]).chain(netns::all()) {
            if !fs::metadata(&path).is_ok_and(|file| seen.insert(file.ino())) {
                continue;
            }
            let namespace = match netns::open(&path) {
                Err(NetnsError::Own(_)) => NamespaceFds::own()?,
                Err(error @ NetnsError::Permission(_)) => return Err(error.into()),
                // Its process has exited meanwhile.
                Err(_) => continue,
                Ok(namespace) => namespace,
            };
            let links = Container::connect(&namespace)?.links().await?;
            // In the namespace that the agent knows, the container may have changed its MAC address.
            let is_known = known.as_ref() == Some(&path);
            if let Some(link) =
                links.into_iter().find(|link| if is_known { is_its_own(link) } else { is_its(link) })
            {
                return Ok(Self { namespace, link });
            }
        }
        bail!(
            "cannot find the network namespace of {}; run the command as root on the host",
            quoted(name(endpoint))
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_name_gets_candidates() {
        let error = |name| unknown("service", name, ["shop_web", "blog_web", "proxy"]).to_string();
        assert_eq!(error("web"), "no service is named \"web\"; the candidates are blog_web, shop_web");
        assert_eq!(error("porxy"), "no service is named \"porxy\"; did you mean \"proxy\"?");
    }
}

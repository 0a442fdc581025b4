//! What a container's settings and its Compose files say about the other containers that it needs.

use std::collections::{BTreeMap, BTreeSet};

use overlay_model::links::Links;

use super::Container;
use crate::compose_file::{Fault, Project};

/// The value in `extra_hosts` that stands for the host, and the address that Docker substitutes by default.
const HOST_GATEWAY: &str = "host-gateway";
const DEFAULT_HOST_GATEWAY: &str = "172.17.0.1";
/// The host's names for a container with `network_mode: host`.
const LOOPBACK: [&str; 2] = ["localhost", "127.0.0.1"];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Peers {
    pub(crate) links: Links,
    /// Why the Compose files may have further links.
    pub(crate) fault: Option<Fault>,
    /// The ports of its host that its environment names, each with the Compose service that publishes the port.
    pub(crate) host_ports: BTreeMap<u16, String>,
    /// The source of each local mount that it shares with another Compose service, and that service.
    pub(crate) shared_mounts: Vec<(String, String)>,
}

impl Peers {
    /// `links` are those that Docker knows, as `NAME` or `NAME:ALIAS`.
    pub(super) fn of(
        container: &Container,
        links: &[String],
        extra_hosts: &[String],
        env: &[String],
    ) -> Self {
        let mut peers = Self { links: links.iter().map(|it| parse_link(it)).collect(), ..Self::default() };
        let ports = ports_of_host(extra_hosts, container.uses_host_network(), env);
        // Compose makes each linked service a dependency.
        let may_link = container.dependencies().next().is_some();
        if let Some(((files, dir), service)) =
            container.compose_files().zip(container.compose_label("service"))
        {
            let project = Project::read(files, dir);
            // The dependencies tell which links an override has removed, unless `--no-deps` has dropped some dependencies.
            let has_all_dependencies =
                project.last_links(service).all(|it| container.depends_on(&parse_link(it).1));
            let declared = project.links(service).map(|it| parse_link(it));
            peers
                .links
                .extend(declared.filter(|(_, target)| !has_all_dependencies || container.depends_on(target)));
            peers.shared_mounts = project
                .shared_mounts(service)
                .map(|(source, other)| (source.clone(), other.clone()))
                .collect();
            peers.fault = project.fault(service).filter(|_| may_link);
            peers.host_ports =
                ports.into_iter().filter_map(|it| Some((it, project.publisher(it)?.clone()))).collect();
        }
        peers.links.retain(|alias, target| alias != target);
        peers
    }
}

/// Returns the alias and the target. Docker also accepts `/NAME:/CLIENT/ALIAS`.
fn parse_link(link: &str) -> (String, String) {
    let (target, alias) = link.split_once(':').unwrap_or((link, link));
    let name = |path: &str| path.rsplit('/').next().unwrap_or(path).to_ascii_lowercase();
    (name(alias), name(target))
}

/// Finds `HOST:PORT` in a value, and pairs of variables such as `DB_HOST` and `DB_PORT`.
fn ports_of_host(extra_hosts: &[String], is_on_host: bool, env: &[String]) -> BTreeSet<u16> {
    let aliases = extra_hosts.iter().filter_map(|it| it.strip_suffix(HOST_GATEWAY)?.strip_suffix([':', '=']));
    let variables: BTreeMap<_, _> = env.iter().filter_map(|it| it.split_once('=')).collect();
    let mut texts = Vec::new();
    for host in aliases.chain([DEFAULT_HOST_GATEWAY]).chain(LOOPBACK.into_iter().filter(|_| is_on_host)) {
        for (name, value) in &variables {
            texts.extend(value.split(host).skip(1).filter_map(|rest| rest.strip_prefix(':')));
            if *value == host {
                texts.extend(variables.get(name.replace("HOST", "PORT").as_str()).filter(|it| **it != host));
            }
        }
    }
    texts
        .into_iter()
        .filter_map(|text| text.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_ports_at_a_name_of_the_host_count() {
        let hosts = ["host.docker.internal:host-gateway", "nas:10.0.0.9"].map(String::from);
        let env = [
            "URLS=redis://host.docker.internal:7432/0,http://172.17.0.1:81",
            "DB_HOST=host.docker.internal",
            "DB_PORT=5432",
            "CACHE_HOST=cache",
            "CACHE_PORT=6379",
            "OTHERS=nas:445 db:3306 172.17.0.10:82 localhost:83",
        ]
        .map(String::from);
        assert_eq!(ports_of_host(&hosts, false, &env), [81, 5432, 7432].into());
        assert_eq!(ports_of_host(&[], true, &env), [81, 83].into());
    }

    #[test]
    fn each_form_of_a_link_has_its_alias() {
        for (link, alias) in [("DB", "db"), ("db:MySQL", "mysql"), ("/db:/web/mysql", "mysql")] {
            assert_eq!(parse_link(link), (alias.to_owned(), "db".to_owned()));
        }
    }
}

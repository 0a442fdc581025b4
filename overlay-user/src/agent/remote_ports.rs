//! Leaves a remote port to a server on this host. `State::find_remote_ports` defines these ports.
//!
//! The agent binds no socket to a remote port, so a server may take the port at any time, with a socket, a NAT rule or IPVS. That
//! server keeps the port for as long as the project publishes it. Otherwise its clients would reach the project's container whenever
//! the server restarts.

use std::{collections::BTreeSet, net::IpAddr};

use ipnet::IpNet;
use overlay_host::firewall::Connections;
use overlay_model::{
    cluster::{NodePort, Translation},
    problem::{Problem, ProblemCode},
    tables::state::State,
};
use overlay_util::words::list;

use super::{edge::Netfilter, endpoints::Bindings};

/// The connections that a server on this host can take.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Claim {
    at: NodePort,
    /// The clients and the host's address. A socket claims the whole port, as it would keep Docker from publishing the port.
    only: Option<(IpNet, IpAddr)>,
}

impl Claim {
    const fn whole(at: NodePort) -> Self {
        Self { at, only: None }
    }

    /// The claims on a translation at each of the host's addresses.
    fn partial(rule: Translation, addresses: &[IpAddr]) -> impl Iterator<Item = Self> {
        let open = addresses.iter().filter(move |ip| rule.is_open_at(**ip));
        open.map(move |ip| Self { at: rule.at(), only: rule.from.zip(Some(*ip)) })
    }
}

/// The result of a search for servers.
#[derive(Default)]
struct Servers {
    claims: BTreeSet<Claim>,
    /// The ports whose claims may be wrong.
    uncertain: BTreeSet<NodePort>,
}

#[derive(Default)]
pub(super) struct RemotePorts {
    /// The possible claims of the last sync.
    known: BTreeSet<Claim>,
    /// Those that have had a server on this host.
    yielded: BTreeSet<Claim>,
    /// The servers at the last check.
    servers: Servers,
}

impl RemotePorts {
    /// Makes the next sync look for servers again.
    pub(super) fn invalidate(&mut self) {
        self.known.clear();
    }

    /// Updates the state, and returns whether it has changed.
    pub(super) fn sync(&mut self, state: &mut State, bindings: &Bindings, kernel: &dyn Netfilter) -> bool {
        let (mut found, addresses) = (state.find_remote_ports(), Vec::from_iter(state.host_addresses()));
        let claims = |rule: &Translation| Claim::partial(*rule, &addresses).chain([Claim::whole(rule.at())]);
        self.update(found.values().flatten().flat_map(claims).collect(), |possible| {
            let connections = bindings.of_host().flat_map(|(id, binding)| {
                to_host(found.get(id.network()).map_or_default(Vec::as_slice), &addresses, &binding.ifname)
            });
            find_servers(kernel, possible, &connections.collect::<Vec<_>>())
        });
        for rules in found.values_mut() {
            *rules = rules.iter().flat_map(|rule| self.remainder(*rule, &addresses)).collect();
        }
        state.set_remote_ports(found)
    }

    fn update(&mut self, possible: BTreeSet<Claim>, find_servers: impl FnOnce(&BTreeSet<Claim>) -> Servers) {
        if !possible.is_subset(&self.known) {
            self.servers = find_servers(&possible);
        }
        self.servers.claims.retain(|claim| possible.contains(claim));
        self.servers.uncertain.retain(|at| possible.contains(&Claim::whole(*at)));
        self.yielded = &(&self.yielded | &self.servers.claims) & &possible;
        self.known = possible;
    }

    /// A translation without the connections that belong to a server on this host.
    fn remainder(&self, rule: Translation, addresses: &[IpAddr]) -> Vec<Translation> {
        if self.yielded.contains(&Claim::whole(rule.at())) {
            return Vec::new();
        }
        let (yielded, free): (Vec<_>, Vec<_>) =
            Claim::partial(rule, addresses).partition(|claim| self.yielded.contains(claim));
        if yielded.is_empty() {
            return vec![rule];
        }
        free.iter().map(|claim| Translation { address: claim.only.map(|(_, ip)| ip), ..rule }).collect()
    }

    pub(super) fn notes(&self) -> impl Iterator<Item = Problem> {
        self.unserved_note().into_iter().chain(self.uncertain_note())
    }

    /// Names the ports that neither a server on this host nor the project's container serves here.
    fn unserved_note(&self) -> Option<Problem> {
        let unserved: BTreeSet<_> =
            self.yielded.difference(&self.servers.claims).map(|claim| claim.at).collect();
        let message = format!(
            "a server on this host has used port {}, so this host's containers do not reach their Compose project there",
            list(&unserved)
        );
        let fix = "if that server is gone for good, restart the agent on this host";
        (!unserved.is_empty()).then(|| Problem::new(ProblemCode::PortLimited, message).with_fix(fix))
    }

    fn uncertain_note(&self) -> Option<Problem> {
        let ports = &self.servers.uncertain;
        let message = format!(
            "overlay cannot tell which containers a NAT rule of this host applies to at port {}, which a Compose project publishes on another host",
            list(ports)
        );
        let fix = "if a NAT rule uses that port too, give the project another port; otherwise a container may miss its server";
        (!ports.is_empty()).then(|| Problem::new(ProblemCode::PortLimited, message).with_fix(fix))
    }
}

fn find_servers(
    kernel: &dyn Netfilter,
    possible: &BTreeSet<Claim>,
    connections: &[Connections<'_>],
) -> Servers {
    let ports = possible.iter().map(|claim| claim.at).collect();
    let found = kernel.taken_ports(&ports, connections);
    let taken = found.taken.into_iter().map(|(at, clients, ip)| Claim { at, only: Some((clients, ip)) });
    let claims = kernel.with_server(&ports).into_iter().map(Claim::whole).chain(taken).collect();
    Servers { claims, uncertain: found.uncertain }
}

/// The connections of one network's clients to each address of this host, as the host's firewall would see them on `device`.
fn to_host<'d>(rules: &[Translation], addresses: &[IpAddr], device: &'d str) -> Vec<Connections<'d>> {
    let claims = rules.iter().flat_map(|rule| Claim::partial(*rule, addresses));
    let ends: BTreeSet<_> = claims.filter_map(|claim| claim.only).collect();
    let connections = ends.into_iter().map(|(clients, address)| {
        let mut connections = Connections::of(clients);
        connections.destination = address.into();
        connections.input = Some(device);
        connections
    });
    connections.collect()
}

#[cfg(test)]
mod tests {
    use overlay_model::cluster::Protocol;

    use super::*;

    fn ports(numbers: &[u16]) -> BTreeSet<Claim> {
        numbers.iter().map(|port| Claim::whole(NodePort { port: *port, protocol: Protocol::Tcp })).collect()
    }

    #[test]
    fn a_server_keeps_its_port_until_the_project_gives_the_port_up() {
        let mut manager = RemotePorts::default();
        for (published, served, yielded, has_note) in [
            (&[80, 81][..], &[][..], &[][..], false),
            (&[80, 81], &[80], &[80], false),
            (&[80, 81], &[], &[80], true),
            (&[81], &[], &[], false),
            (&[80, 81], &[], &[], false),
        ] {
            manager.invalidate();
            manager.update(ports(published), |_| Servers { claims: ports(served), ..Servers::default() });
            assert_eq!((&manager.yielded, manager.notes().next().is_some()), (&ports(yielded), has_note));
        }
    }

    #[test]
    fn only_a_new_port_makes_a_sync_read_the_sockets() {
        let (mut manager, mut reads) = (RemotePorts::default(), Vec::new());
        for published in [&[][..], &[80], &[80], &[80, 81], &[81]] {
            manager.update(ports(published), |all| {
                reads.push(all.len());
                Servers::default()
            });
        }
        assert_eq!(reads, [1, 2]);
    }
}

//! Leaves a remote port to a server on this host. `State::find_remote_ports` defines these ports.
//!
//! The agent binds no socket to a remote port, so a server may take the port at any time, with a socket or a NAT rule. That server
//! keeps the port for as long as the project publishes it. Otherwise its clients would reach the project's container whenever the server restarts.

use std::collections::{BTreeMap, BTreeSet};

use overlay_host::firewall::Connections;
use overlay_model::{
    cluster::{NodePort, Translation},
    problem::{Problem, ProblemCode},
    tables::state::State,
};
use overlay_util::words::list;

use super::{edge::Netfilter, endpoints::Bindings};

#[derive(Default)]
pub(super) struct RemotePorts {
    /// The ports of the last sync.
    known: BTreeSet<NodePort>,
    /// Those that have had a server on this host.
    yielded: BTreeSet<NodePort>,
    /// Those that had a server at the last check.
    served: BTreeSet<NodePort>,
}

impl RemotePorts {
    /// Makes the next sync look for servers again.
    pub(super) fn invalidate(&mut self) {
        self.known.clear();
    }

    /// Updates the state, and returns whether it has changed.
    pub(super) fn sync(&mut self, state: &mut State, bindings: &Bindings, kernel: &dyn Netfilter) -> bool {
        let mut found = state.find_remote_ports();
        self.update(found.values().flatten().map(Translation::at).collect(), |ports| {
            &kernel.with_server(ports) | &kernel.with_nat_rule(ports, &to_host(state, bindings, &found))
        });
        for rules in found.values_mut() {
            rules.retain(|rule| !self.yielded.contains(&rule.at()));
        }
        state.set_remote_ports(found)
    }

    fn update(
        &mut self,
        ports: BTreeSet<NodePort>,
        with_server: impl FnOnce(&BTreeSet<NodePort>) -> BTreeSet<NodePort>,
    ) {
        if !ports.is_subset(&self.known) {
            self.served = with_server(&ports);
        }
        self.yielded = &(&self.yielded | &self.served) & &ports;
        self.served.retain(|port| ports.contains(port));
        self.known = ports;
    }

    /// Names the ports that neither a server on this host nor the project's container serves here.
    pub(super) fn note(&self) -> Option<Problem> {
        let unserved = &self.yielded - &self.served;
        let message = format!(
            "a server on this host has used port {}, so this host's containers do not reach their Compose project there",
            list(&unserved)
        );
        let fix = "if that server is gone for good, restart the agent on this host";
        (!unserved.is_empty()).then(|| Problem::new(ProblemCode::PortLimited, message).with_fix(fix))
    }
}

/// The connections of the remote ports' clients to each address of this host, as the host's firewall would see them.
fn to_host<'b>(
    state: &State,
    bindings: &'b Bindings,
    translations: &BTreeMap<String, Vec<Translation>>,
) -> Vec<Connections<'b>> {
    let mut all = Vec::new();
    for (id, binding) in bindings.of_host() {
        let rules = translations.get(id.network()).into_iter().flatten();
        for source in rules.filter_map(|rule| rule.from).collect::<BTreeSet<_>>() {
            for address in state.host_addresses().filter(|ip| ip.is_ipv4() == source.addr().is_ipv4()) {
                let mut connections = Connections::of(source);
                connections.destination = address.into();
                connections.input = Some(&binding.ifname);
                all.push(connections);
            }
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use overlay_model::cluster::Protocol;

    use super::*;

    fn ports(numbers: &[u16]) -> BTreeSet<NodePort> {
        numbers.iter().map(|port| NodePort { port: *port, protocol: Protocol::Tcp }).collect()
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
            manager.update(ports(published), |_| ports(served));
            assert_eq!((&manager.yielded, manager.note().is_some()), (&ports(yielded), has_note));
        }
    }

    #[test]
    fn only_a_new_port_makes_a_sync_read_the_sockets() {
        let (mut manager, mut reads) = (RemotePorts::default(), Vec::new());
        for published in [&[][..], &[80], &[80], &[80, 81], &[81]] {
            manager.update(ports(published), |all| {
                reads.push(all.len());
                BTreeSet::new()
            });
        }
        assert_eq!(reads, [1, 2]);
    }
}

//! The tables of network policy: the lists of the local ports, and the members of the sets that those use.

mod compiler;
mod problems;
mod sets;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use self::compiler::Compiler;
pub(super) use self::compiler::NamedPorts;
use super::{State, Touched};
use crate::{
    cluster::{
        Cluster, EndpointId,
        policy::{Direction, PodChanges, PolicyChanges},
    },
    tables::{FdbTarget, Ifindex, Tables, policy::PortPolicy},
};

/// Which part of the policy tables is computed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Scope {
    /// None of it.
    #[default]
    Nothing,
    /// The memberships of these endpoints, none of which is local.
    Endpoints(BTreeSet<EndpointId>),
    /// The memberships of these addresses, none of which is a local pod's.
    Pods(BTreeSet<IpAddr>),
    /// All lists and sets.
    Everything,
}

impl State {
    /// Whether the cluster has policies.
    pub(super) fn has_policies(&self) -> bool {
        self.cluster().is_some_and(|cluster| !cluster.policies.is_empty())
    }

    /// Compiles the lists of every local port.
    fn compile<'s>(&'s self, cluster: &'s Cluster) -> (Compiler<'s>, BTreeMap<Ifindex, PortPolicy>) {
        let mut compiler = Compiler::new(cluster, &self.named_ports);
        let mut ports = BTreeMap::new();
        for (id, side) in self.ports.iter().filter(|(_, side)| !side.peer.is_host()) {
            let Some(endpoint) = cluster.endpoints.get(id) else { continue };
            let [ingress, egress] = compiler.lists(endpoint, [Direction::Ingress, Direction::Egress]);
            ports.insert(side.ifindex, PortPolicy { ingress, egress });
        }
        (compiler, ports)
    }

    /// Adds the entries of a scope, and gives the ports in the tables their lists.
    pub(super) fn add_policies(&self, tables: &mut Tables, cluster: &Cluster, scope: &Scope) {
        if cluster.policies.is_empty() || *scope == Scope::Nothing {
            return;
        }
        let (compiler, ports) = self.compile(cluster);
        let mut peers = Vec::new();
        for (id, set) in &compiler.sets {
            self.add_members(cluster, set, scope, |prefix, is_member| peers.push(((*id, prefix), is_member)));
        }
        tables.peers = peers.into_iter().collect();
        if *scope != Scope::Everything {
            return;
        }
        tables.rules = compiler.lists;
        for (ifindex, port) in &mut tables.ports {
            port.policy = ports.get(ifindex).copied().unwrap_or_default();
            for mac in &port.macs {
                if let Some(FdbTarget::Local { policy, .. }) =
                    tables.fdb.get_mut(&(port.vni, *mac)).map(|entry| &mut entry.target)
                {
                    *policy = port.policy.is_restricted();
                }
            }
        }
    }

    /// The policy entries that a change of these endpoints or their ports affects.
    pub(super) fn policy_scope(&self, ids: &BTreeSet<EndpointId>, is_local: bool) -> Scope {
        if !self.has_policies() {
            Scope::Nothing
        } else if is_local || ids.iter().any(|id| self.ports.contains_key(id)) {
            Scope::Everything
        } else {
            Scope::Endpoints(ids.clone())
        }
    }

    /// What a change of pods affects; `None` if the lists of any port may change.
    pub(super) fn touched_by_pods(&self, changes: &PodChanges) -> Option<Touched> {
        let cluster = self.cluster()?;
        if self.named_ports.may_change(&cluster.pods, changes) {
            return None;
        }
        let has_changed = |id: &&EndpointId| {
            cluster
                .endpoints
                .get(*id)
                .is_some_and(|endpoint| endpoint.ips.iter().any(|ip| changes.contains_key(ip)))
        };
        let local: BTreeSet<_> = self.ports.keys().filter(has_changed).cloned().collect();
        let scope =
            if local.is_empty() { Scope::Pods(changes.keys().copied().collect()) } else { Scope::Everything };
        Some(Touched::policy(local, scope))
    }

    /// What a change of policies affects: every local port.
    pub(super) fn touched_by_policies(&self) -> Touched {
        Touched::policy(self.ports.keys().cloned().collect(), Scope::Everything)
    }

    pub(super) fn apply_pod_changes(&mut self, changes: PodChanges) {
        let Some(cluster) = &mut self.cluster else { return };
        for (ip, pod) in changes {
            if let Some(pod) = &pod {
                self.named_ports.add(pod);
            }
            let before = match pod {
                Some(pod) => cluster.pods.insert(ip, pod),
                None => cluster.pods.remove(&ip),
            };
            if let Some(pod) = before {
                self.named_ports.remove(&pod);
            }
        }
    }

    pub(super) fn apply_policy_changes(&mut self, changes: PolicyChanges) {
        let Some(cluster) = &mut self.cluster else { return };
        for (name, policy) in changes {
            match policy {
                Some(policy) => _ = cluster.policies.insert(name, policy),
                None => _ = cluster.policies.remove(&name),
            }
        }
    }
}

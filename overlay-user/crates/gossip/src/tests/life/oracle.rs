//! Judges each node's view by the operator's commands, and by which of them can have reached that node.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use super::{
    objects::{self, Object},
    world::World,
};
use crate::membership::{
    liveness::{Alive, RECLAIM},
    record::{Cause, Key, Record},
};

/// What a host can know.
#[derive(Clone, Debug, Default)]
pub(super) struct Knowledge {
    /// Indexes of `Oracle::edits`.
    edits: BTreeSet<usize>,
    /// When each container's host was last reachable.
    pub(super) containers: BTreeMap<String, Duration>,
}

/// An accepted edit.
#[derive(Debug)]
struct Edit {
    object: Object,
    content: u16,
    node: String,
    knew: BTreeSet<usize>,
    /// Whether all clocks agreed.
    is_timed: bool,
}

pub(super) struct Container {
    pub(super) host: usize,
    pub(super) network: &'static str,
    pub(super) ip: IpAddr,
}

#[derive(Default)]
pub(super) struct Oracle {
    /// In the order of the true time.
    edits: Vec<Edit>,
    pub(super) knowledge: BTreeMap<usize, Knowledge>,
    pub(super) containers: BTreeMap<String, Container>,
    /// The containers that have ended with their host.
    pub(super) dead: BTreeSet<String>,
    /// The nodes that the operator has removed.
    pub(super) forgotten: BTreeSet<String>,
    /// The hosts whose clock is wrong, or has not followed a wrong one yet.
    pub(super) untimed: BTreeSet<usize>,
    /// The edits that a node has reported, and those of them that were ambiguous.
    reported: BTreeSet<usize>,
    ambiguous: BTreeSet<usize>,
}

/// The hosts whose agents gossip with that of `host`, including itself.
pub(super) async fn connected(world: &World, host: usize) -> Vec<usize> {
    let mut hosts = Vec::new();
    for other in world.running() {
        let has_key = world.token(host).key() == world.token(other).key();
        if has_key && [world.state(host, other).await, world.state(other, host).await] == [Some(Alive::Up); 2]
        {
            hosts.push(other);
        }
    }
    hosts
}

impl Oracle {
    pub(super) fn record_edit(&mut self, world: &World, host: usize, object: Object, content: u16) {
        let (known, node) =
            (&mut self.knowledge.entry(host).or_default().edits, world.nodes[host].name.clone());
        let knew = known.clone();
        known.insert(self.edits.len());
        self.edits.push(Edit { object, content, node, knew, is_timed: !self.untimed.contains(&host) });
    }

    /// Checks all nodes of a cluster that has settled.
    pub(super) async fn check(&mut self, world: &World) -> Result<(), String> {
        let mut hosts = world.running();
        while let Some(first) = hosts.pop() {
            let group = connected(world, first).await;
            hosts.retain(|host| !group.contains(host));
            let known = self.share(world, &group);
            self.read_reports(world, first, &known).await;
            for host in group.iter().copied() {
                let on_host = |violation| format!("host {host} of {group:?}: {violation}");
                self.check_containers(world, host, &known, &group).await.map_err(on_host)?;
                for object in objects::ALL {
                    let get = async |host| object.get(&world.agent(host).engine.lock().await.machine);
                    let content = get(host).await;
                    if content != get(first).await {
                        return Err(on_host(format!("{object:?} differs from that on host {first}")));
                    }
                    self.check_object(object, content, &known).map_err(on_host)?;
                }
            }
        }
        Ok(())
    }

    /// Merges the knowledge of connected hosts.
    fn share(&mut self, world: &World, group: &[usize]) -> Knowledge {
        let (mut all, net) = (Knowledge::default(), world.net.lock());
        for known in group.iter().filter_map(|host| self.knowledge.get(host)) {
            all.edits.extend(&known.edits);
            all.containers.extend(known.containers.clone());
        }
        all.containers.retain(|name, _| self.containers.contains_key(name));
        for (name, Container { host, .. }) in &self.containers {
            let is_reachable = net.receiver(world.nodes[group[0]].ip, world.nodes[*host].ip).is_some();
            // An agent with another key is not absent, so nobody relays its records. It reports `wrong_key`.
            let has_other_key =
                world.nodes[*host].agent.is_some() && world.token(*host).key() != world.token(group[0]).key();
            if has_other_key || self.forgotten.contains(&world.nodes[*host].name) {
                all.containers.remove(name);
            }
            if group.contains(host) || is_reachable && all.containers.contains_key(name) {
                all.containers.insert(name.clone(), net.now());
            }
        }
        all.containers.retain(|_, seen| *seen + RECLAIM / 2 > net.now());
        self.knowledge.extend(group.iter().map(|host| (*host, all.clone())));
        all
    }

    async fn read_reports(&mut self, world: &World, host: usize, known: &Knowledge) {
        for (key, lost) in world.agent(host).lost_edits().await {
            let is_named = |edit: &Edit| edit.object.key() == key && edit.node == lost.node;
            let named: Vec<_> =
                known.edits.iter().copied().filter(|index| is_named(&self.edits[*index])).collect();
            self.reported.extend(&named);
            if matches!(lost.cause, Cause::Deleted | Cause::Unmerged(_)) {
                self.ambiguous.extend(named);
            }
        }
    }

    async fn check_containers(
        &self,
        world: &World,
        host: usize,
        known: &Knowledge,
        group: &[usize],
    ) -> Result<(), String> {
        let (seen, agent) = (world.containers(host).await, world.agent(host));
        if let Some(name) = seen.keys().find(|name| self.dead.contains(*name)) {
            return Err(format!("{name} of a dead host is not withdrawn"));
        }
        let (conflicts, cluster) = (agent.conflicts().await, agent.view().await.cluster);
        for (name, container) in
            self.containers.iter().filter(|(name, _)| known.containers.contains_key(*name))
        {
            let is_reachable =
                world.net.lock().receiver(world.nodes[host].ip, world.nodes[container.host].ip).is_some();
            // An address may be used twice across a partition, and only a container's own agent restores its network.
            let is_excused = seen.values().any(|ip| *ip == container.ip)
                || container.network == "red" && !group.contains(&container.host);
            let is_reported = conflicts.iter().any(|(_, record)| matches!(record, Record::Endpoint(record) if record.name.as_ref() == Some(name)));
            if is_reachable && !seen.contains_key(name) && !(is_excused && is_reported) {
                return Err(format!(
                    "{name} on host {} is unreachable, which is {:?}",
                    container.host,
                    world.state(host, container.host).await
                ));
            }
            if container.network == "red" && container.host == host && !cluster.policies.contains_key("guard")
            {
                return Err(format!("{name} has lost its policy"));
            }
        }
        let is_deleted = |name: &&String| name.starts_with("churn");
        cluster
            .policies
            .keys()
            .find(is_deleted)
            .map_or(Ok(()), |name| Err(format!("{} has returned", Key::Policy(name.clone()))))
    }

    /// Each edit must be in effect, replaced by one that knew it, or reported. Of two with right clocks the later one wins.
    fn check_object(&self, object: Object, content: u16, known: &Knowledge) -> Result<(), String> {
        let all = || {
            known
                .edits
                .iter()
                .map(|index| (*index, &self.edits[*index]))
                .filter(|(_, edit)| edit.object == object)
        };
        let rivals: Vec<_> =
            all().filter(|(index, _)| all().all(|(_, later)| !later.knew.contains(index))).collect();
        let Some((index, latest)) = rivals.last() else { return Ok(()) };
        let is_ordered = (rivals.len() == 1 || rivals.iter().all(|(_, rival)| rival.is_timed))
            && !self.ambiguous.contains(index);
        if is_ordered && latest.content != content {
            return Err(format!("{object:?} is {content}, but the latest edit is {latest:?}"));
        }
        // Of several edits with the same content, one report is enough.
        let is_reported = |edit: &Edit| {
            all().any(|(index, same)| same.content == edit.content && self.reported.contains(&index))
        };
        // A later edit stands for one with the same content.
        let is_repeated = |index: usize, edit: &Edit| {
            all().any(|(later, other)| later > index && other.content == edit.content)
        };
        match rivals
            .iter()
            .find(|(index, edit)| edit.content != content && !is_repeated(*index, edit) && !is_reported(edit))
        {
            Some(lost) => Err(format!("{object:?} is {content}, and nobody has reported {lost:?}")),
            None => Ok(()),
        }
    }
}

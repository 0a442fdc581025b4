//! The events of one run, all derived from the seed.

use std::net::{IpAddr, Ipv4Addr};

use overlay_lab::Random;
use overlay_user::{
    cluster::{EndpointRequest, Service, ServiceId},
    gossip::membership::{
        error::MembershipError,
        limits::Limits,
        machine::Machine,
        record::{Definition, Key, Mode},
    },
};

use super::{
    check::{self, Snapshots, Violation},
    collide::collide,
    net::Id,
    world::{LinkQuality, STEP, World, percent, pick},
};

/// Duration of the active phase, in milliseconds.
const ACTIVE_TIME: u64 = 25_000;
/// Time allowed for convergence before the final check.
const CONVERGE_TIME: u64 = 10_000;
/// Further time for entries that are still in transit. Messages are small, so a restarted node of a large cluster may need it.
const TRANSIT_TIME: u64 = 5_000;
/// Percentage of steps during a partition in which the sides perform conflicting operations.
const COLLIDE_PERCENT: u64 = 15;
/// Number of static addresses that are requested.
const STATIC: u64 = 6;
const NETWORKS: [&str; 3] = ["blue", "green", "red"];
/// A network with few IPAM blocks, so that nodes compete for them.
const SMALL: &str = "red";
/// A network without endpoints, which is only created and deleted.
const EMPTY: &str = "grey";
/// A prefix that contains no static address.
const RESERVED: &str = "10.1.4.0/22";

/// Statistics of a run, for the report.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stats {
    pub(crate) nodes: u64,
    pub(crate) commands: u64,
    pub(crate) endpoints: u64,
    pub(crate) services: u64,
    pub(crate) refused: u64,
    pub(crate) faults: u64,
    pub(crate) collisions: u64,
    pub(crate) conflicts: u64,
}

impl Stats {
    pub(crate) fn add(&mut self, other: Self) {
        self.nodes += other.nodes;
        self.commands += other.commands;
        self.endpoints += other.endpoints;
        self.services += other.services;
        self.refused += other.refused;
        self.faults += other.faults;
        self.collisions += other.collisions;
        self.conflicts += other.conflicts;
    }
}

/// The rules that the nodes follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rules {
    /// All rules.
    All,
    /// All except the rule that a deleted network stays deleted.
    Broken,
}

/// The faults that a run may inject, and how busy it is.
struct Plan {
    crashes: bool,
    partitions: bool,
    busy: u64,
}

/// Runs one scenario.
pub(crate) fn run(seed: u64, rules: Rules) -> Result<Stats, Violation> {
    let mut random = Random::new(seed);
    let third = random.below(1000);
    // Small clusters are common, large ones rare.
    let count = 2 + (third * third * third * 49 / 1_000_000_000) as usize;
    let link =
        LinkQuality { loss: random.below(31), duplicated: random.below(11), delay: 1 + random.below(400) };
    let plan =
        Plan { crashes: random.below(2) == 0, partitions: random.below(2) == 0, busy: 2 + random.below(20) };
    // Some runs have limits low enough to be reached.
    let limits = if random.below(4) == 0 {
        Limits {
            endpoints: 8 + random.below(24) as usize,
            networks: 3 + random.below(3) as usize,
            services: 1 + random.below(3) as usize,
            ..Limits::GOSSIP
        }
    } else {
        Limits::GOSSIP
    };
    let mut world = World::new(count, link, limits, random, rules);
    let mut stats = Stats { nodes: count as u64, ..Stats::default() };
    let mut snapshots = Snapshots::default();
    for network in &NETWORKS[..2] {
        let id = world.random.below(count as u64) as Id;
        if let Some(agent) = world.hosts[id].agent.as_mut() {
            stats.refused +=
                u64::from(agent.machine.create_network(network, None, definition(network)).is_err());
        }
        world.publish(id);
    }
    while world.now < ACTIVE_TIME {
        world.step()?;
        resubmit_waiting(&mut world, &mut stats);
        if world.hosts.iter().any(|host| host.side > 0) && percent(&mut world.random, COLLIDE_PERCENT) {
            collide(&mut world, &mut stats);
        }
        if world.random.below(plan.busy) == 0 {
            run_command(&mut world, &mut stats)?;
        }
        if world.random.below(30) == 0 {
            inject_fault(&mut world, &plan, &mut stats);
        }
        if world.now.is_multiple_of(5 * STEP) {
            snapshots.check(&mut world)?;
        }
    }
    world.heal();
    world.link = LinkQuality { loss: link.loss.min(10), ..link };
    let end = world.now + CONVERGE_TIME;
    while world.now < end || !world.is_replicated() && world.now < end + TRANSIT_TIME {
        world.step()?;
    }
    stats.endpoints = world
        .hosts
        .iter()
        .map(|host| host.disk.keys().filter(|key| matches!(key, Key::Endpoint(_))).count() as u64)
        .sum();
    stats.services = world.services.values().filter(|(record, _)| record.service.is_some()).count() as u64;
    // With heavy loss or many nodes, a competing claim may arrive after the lease has settled.
    let may_lease_twice = plan.crashes || plan.partitions || link.loss > 10 || count > 16;
    stats.conflicts = check::check_converged(&world, may_lease_twice)? as u64;
    Ok(stats)
}

/// Runs a random command on a random node.
fn run_command(world: &mut World, stats: &mut Stats) -> Result<(), Violation> {
    let ready = world.ready();
    let Some(id) = pick(&mut world.random, &ready).copied() else { return Ok(()) };
    let network = NETWORKS[world.random.below(3) as usize];
    let what = world.random.below(100);
    let address = static_address(world.random.below(STATIC) as u8);
    // The store revision; some nodes have not read the latest one.
    let revision = (world.now / 1000).saturating_sub(world.random.below(3));
    let mine: Vec<_> = world.endpoints_of(id).into_iter().cloned().collect();
    let victim = pick(&mut world.random, &mine).cloned();
    let Some(agent) = world.hosts[id].agent.as_mut() else { return Ok(()) };
    stats.commands += 1;
    let done = match what {
        0..12 => agent.machine.create_network(network, None, definition(network)).map(drop),
        12..15 => agent.machine.delete_network(network),
        15..18 => create_service(&mut agent.machine, network, address),
        18..21 => sync_service(&mut agent.machine, network, revision),
        21..23 => agent
            .machine
            .delete_service(&service_id(network, if revision.is_multiple_of(2) { "web" } else { "stack" })),
        23..65 => agent.machine.add_endpoint(endpoint_request(network, Vec::new())).map(drop),
        // The small network has only leased addresses.
        65..75 if network != SMALL => {
            agent.machine.add_endpoint(endpoint_request(network, vec![address])).map(drop)
        }
        75..80 => agent
            .machine
            .delete_network(EMPTY)
            .or_else(|_| agent.machine.create_network(EMPTY, None, definition(EMPTY)).map(drop)),
        80..83 => agent.machine.reserve(network, RESERVED.parse().expect("a prefix")),
        83..85 => agent.machine.unreserve(network, RESERVED.parse().expect("a prefix")),
        _ => victim.map_or(Ok(()), |victim| agent.machine.delete_endpoint(&victim)),
    };
    // A node sees its own changes immediately.
    if done.is_ok() && what < 15 && agent.machine.view().cluster.networks.contains_key(network) != (what < 12)
    {
        return Err(
            world.violation(id, &format!("created or deleted network {network}, but does not see it"))
        );
    }
    match done {
        // Queue the request, as the agent does.
        Err(MembershipError::Settling) => world.waiting.push((id, endpoint_request(network, Vec::new()))),
        Err(_) => stats.refused += 1,
        Ok(()) => {}
    }
    world.publish(id);
    Ok(())
}

fn service_id(network: &str, name: &str) -> ServiceId {
    ServiceId::new(network, name).expect("names")
}

/// Creates a service as a user would, with an allocated VIP or one that endpoints also request.
fn create_service(machine: &mut Machine, network: &str, vip: IpAddr) -> Result<(), MembershipError> {
    let vips = if network == SMALL { Vec::new() } else { vec![vip] };
    match machine.create_service(&service_id(network, "web"), Service { vips, ..Service::default() }) {
        // The request is not retried.
        Err(MembershipError::Settling) => Ok(()),
        done => done,
    }
}

/// Publishes a service from an external store that other nodes also read.
fn sync_service(machine: &mut Machine, network: &str, state: u64) -> Result<(), MembershipError> {
    let vips = vec![static_address((state % STATIC) as u8)];
    let label = Some(format!("s{state}"));
    machine
        .put_service(&service_id(network, "stack"), state, Service { vips, label, ..Service::default() })
        .map(drop)
}

/// Resubmits the endpoint requests that were waiting for a lease.
fn resubmit_waiting(world: &mut World, stats: &mut Stats) {
    for (id, request) in std::mem::take(&mut world.waiting) {
        if world.is_asleep(id) {
            world.waiting.push((id, request));
            continue;
        }
        let Some(agent) = world.hosts[id].agent.as_mut() else { continue };
        match agent.machine.add_endpoint(request.clone()) {
            Err(MembershipError::Settling) => world.waiting.push((id, request)),
            Err(_) => stats.refused += 1,
            Ok(_) => {}
        }
        world.publish(id);
    }
}

/// A static address. It lies above the addresses that are leased first, so the two rarely collide.
fn static_address(number: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 1, 15, number + 1))
}

/// Whether an address is in the range used for static addresses and collisions.
pub(crate) fn is_static(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V4(ip) if (11..16).contains(&ip.octets()[2]))
}

/// The definition of the network with this name.
pub(crate) fn definition(name: &str) -> Definition {
    let subnets: &[&str] = if name == SMALL { &["10.1.0.0/26"] } else { &["10.1.0.0/20", "fd00:1::/64"] };
    Definition {
        subnets: subnets.iter().map(|subnet| subnet.parse().expect("a prefix")).collect(),
        ..Definition::default()
    }
}

fn endpoint_request(network: &str, ips: Vec<IpAddr>) -> EndpointRequest {
    EndpointRequest { network: network.to_owned(), ips, ..EndpointRequest::default() }
}

/// Injects a random fault or recovery.
fn inject_fault(world: &mut World, plan: &Plan, stats: &mut Stats) {
    let id = world.random.below(world.hosts.len() as u64) as Id;
    let what = world.random.below(12);
    match what {
        0..2 if plan.partitions => {
            world.partition();
            stats.faults += 1;
        }
        2..4 if plan.partitions => {
            for host in &mut world.hosts {
                host.side = 0;
            }
            world.mark_all_disturbed();
        }
        4..6 if plan.crashes => {
            // A host dies.
            world.kill(id);
            world.hosts[id].is_up = false;
            world.hosts[id].stable_since = u64::MAX;
            stats.faults += 1;
        }
        6..8 if plan.crashes => {
            if !world.hosts[id].is_up {
                world.hosts[id].is_up = true;
                world.hosts[id].stable_since = world.now;
            }
            if world.hosts[id].agent.is_none() {
                world.start(id);
            }
        }
        8 => {
            // An agent is killed, and started again at once or by the next such event.
            world.kill(id);
            stats.faults += 1;
            if world.random.below(2) == 0 && world.hosts[id].is_up {
                world.start(id);
            }
        }
        9 if plan.crashes => {
            // An agent's disk is lost, and perhaps found empty at once.
            world.wipe(id);
            stats.faults += 1;
            if world.random.below(2) == 0 && world.hosts[id].is_up {
                world.start(id);
            }
        }
        10 if plan.crashes => {
            // A shorter pause does not count as a clock jump.
            let time = 100 * (11 + world.random.below(150));
            world.sleep(id, time);
            stats.faults += 1;
        }
        11 => {
            if let Some(agent) = world.hosts[id].agent.as_mut() {
                agent.machine.set_mode(Mode::Upgrading);
                world.publish(id);
                world.kill(id);
            }
            if world.hosts[id].is_up {
                world.start(id);
            }
        }
        _ => {}
    }
}

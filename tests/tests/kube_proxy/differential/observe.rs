//! Runs a batch in one cluster, and records what each probe sees.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::ErrorKind,
    net::IpAddr,
    time::Duration,
};

use anyhow::Result;
use overlay_lab::{
    kubernetes::{
        Outcome, Protocol, addresses,
        client::{self, Connection, Ending, SMALL},
    },
    scaled,
};
use rustix::io::Errno;

use super::{
    batch::{Batch, FITS_MTU, MAX_ENDPOINTS, Probe},
    site::{ComparedCluster, NODES, Place},
    spec::Spec,
};

/// The most bursts of connections, by the number of endpoints. They miss a backend with a probability of at most 1e-8.
const BURSTS: [usize; MAX_ENDPOINTS + 1] = [1, 1, 5, 8];
const BURST_SIZE: usize = 6;
/// How long a burst waits before its pending requests are left to [`Run::finish`].
const BURST_WAIT: Duration = Duration::from_millis(3);
/// Requests time out after three such periods in which no request in the cluster makes progress.
const IDLE: Duration = Duration::from_millis(500);

/// The source address that a backend saw.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    Client,
    /// The `InternalIP` of a node that is not the client.
    Node(usize),
    /// A node's own address in its pod CIDR.
    NodeInPodCidr(usize),
    /// The address that the client connected to, or the ClusterIP.
    Service,
    Other(IpAddr),
}

/// The outcome of a new connection, in terms that do not depend on the cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Seen {
    Answered(Place, Source),
    Failed(Outcome),
}

impl Seen {
    pub(super) fn backend(&self) -> Option<Place> {
        if let Self::Answered(backend, _) = self { Some(*backend) } else { None }
    }
}

/// The outcome of a request on a connection that was opened before the change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Continued {
    SameBackend,
    OtherBackend,
    Failed(Outcome),
}

#[derive(Debug, Default)]
pub(super) struct Observation {
    /// The outcomes of new connections before and after the change.
    pub(super) new: [BTreeSet<Seen>; 2],
    /// For one connection to each backend: how it continued after the change.
    pub(super) continued: BTreeMap<Place, Continued>,
    /// What the client saw when it then ended.
    pub(super) ended: BTreeMap<Place, Outcome>,
    /// Why the next connection from the same source port failed, if it did.
    pub(super) reopened: BTreeMap<Place, Option<Outcome>>,
}

pub(super) fn observe(site: &ComparedCluster, batch: &Batch) -> Result<Vec<Observation>> {
    let service = |index: usize| batch.services[index].before.service(&batch.allocation(index));
    let (cluster, indexes) = (&site.cluster, 0..batch.services.len());
    let mut run = Run { site, batch, probes: batch.probes.iter().map(State::new).collect() };
    let own_ports = batch.services.iter().filter(|service| service.before.coinciding_node().is_some());
    let _backends =
        own_ports.map(|service| site.serve_bound(service.before.target_port)).collect::<Result<Vec<_>>>()?;
    // Firewall rules and the deletion of stale UDP flows follow a change of the maps, but precede the next change.
    let settle = || cluster.sync().and_then(|()| cluster.sync());
    indexes.clone().for_each(|index| cluster.apply(&service(index)));
    settle()?;
    run.open_connections(0)?;

    for (index, generated) in batch.services.iter().enumerate() {
        match &generated.after {
            Some(spec) => cluster.apply(&spec.service(&batch.allocation(index))),
            None => cluster.delete(&service(index)),
        }
    }
    settle()?;
    for state in &mut run.probes {
        state.held.values_mut().for_each(|connection| connection.request(state.probe.size));
    }
    run.open_connections(1)?;
    run.probes.iter_mut().for_each(|state| state.record_continued(batch));
    run.end_and_reopen()?;

    indexes.for_each(|index| cluster.delete(&service(index)));
    Ok(run.probes.into_iter().map(|state| state.seen).collect())
}

struct Run<'a> {
    site: &'a ComparedCluster,
    batch: &'a Batch,
    probes: Vec<State<'a>>,
}

struct State<'a> {
    probe: &'a Probe,
    /// New connections whose outcome is not recorded yet.
    pending: Vec<Connection>,
    /// One connection to each backend, from before the change.
    held: BTreeMap<Place, Connection>,
    /// UDP sockets that are done. They stay open, because a new socket with the same port would continue their flow.
    done: Vec<Connection>,
    seen: Observation,
}

impl Run<'_> {
    /// Opens connections until each probe has seen all its outcomes. `phase` is 1 after the change.
    fn open_connections(&mut self, phase: usize) -> Result<()> {
        let batch = self.batch;
        for state in &mut self.probes {
            let (probe, service) = (state.probe, &batch.services[state.probe.service]);
            let spec = service.after.as_ref().filter(|_| phase == 1).unwrap_or(&service.before);
            self.site.netns(probe.client).enter(|| {
                for _ in 0..BURSTS[spec.endpoints.len()] {
                    for _ in 0..BURST_SIZE {
                        let mut connection = Connection::open(probe.protocol, 0, batch.destination(probe))?;
                        connection.request(probe.size);
                        state.pending.push(connection);
                    }
                    client::wait(&mut state.pending, BURST_WAIT)?;
                    state.record_new(batch, phase, false)?;
                    if is_complete(spec, &state.seen.new[phase]) {
                        break;
                    }
                }
                anyhow::Ok(())
            })??;
        }
        self.finish()?;
        self.probes.iter_mut().try_for_each(|state| state.record_new(batch, phase, true))
    }

    /// Waits for all pending requests together. Path MTU discovery may cost a large datagram in each direction, so those
    /// are sent three times.
    fn finish(&mut self) -> Result<()> {
        for round in 0..3 {
            for state in self.probes.iter_mut().filter(|state| round > 0 && state.probe.size > FITS_MTU) {
                state.connections().for_each(Connection::resend);
            }
            client::wait(self.probes.iter_mut().flat_map(State::connections), scaled(IDLE))?;
        }
        Ok(())
    }

    /// Ends the TCP connections that survived the change, and connects again from their source ports.
    fn end_and_reopen(&mut self) -> Result<()> {
        for State { probe, held, seen, .. } in &mut self.probes {
            held.retain(|backend, _| {
                probe.protocol == Protocol::Tcp && seen.continued[backend] == Continued::SameBackend
            });
            held.values_mut().try_for_each(|connection| connection.end(probe.ending))?;
        }
        self.finish()?;
        for State { probe, held, seen, .. } in &mut self.probes {
            let is_served = self.batch.services[probe.service].after.is_some()
                && seen.new[1].iter().all(|seen| seen.backend().is_some());
            for (backend, connection) in std::mem::take(held) {
                seen.ended.insert(backend, connection.outcome().clone());
                let (port, to) = (connection.source_port()?, self.batch.destination(probe));
                drop(connection);
                if !is_served {
                    continue;
                }
                match self.site.netns(probe.client).enter(|| Connection::open(Protocol::Tcp, port, to))? {
                    // Another socket of a node, such as that of its agent, has the same source port.
                    Err(error) if error.downcast_ref() == Some(&Errno::ADDRINUSE) => {}
                    next => held.entry(backend).or_insert(next?).request(SMALL),
                }
            }
        }
        self.finish()?;
        for State { held, seen, .. } in &mut self.probes {
            // A process that another test forks holds the closed socket until it calls `exec`.
            held.retain(|_, next| *next.outcome() != Outcome::Failed(ErrorKind::AddrNotAvailable));
            let failure = |outcome: &Outcome| backend(outcome).is_none().then(|| outcome.clone());
            seen.reopened = held.iter().map(|(backend, next)| (*backend, failure(next.outcome()))).collect();
        }
        Ok(())
    }
}

impl<'a> State<'a> {
    fn new(probe: &'a Probe) -> Self {
        Self {
            probe,
            pending: Vec::new(),
            held: BTreeMap::new(),
            done: Vec::new(),
            seen: Observation::default(),
        }
    }

    fn connections(&mut self) -> impl Iterator<Item = &mut Connection> {
        self.pending.iter_mut().chain(self.held.values_mut())
    }

    /// Records the new connections that have an outcome, or all of them if `is_final`.
    fn record_new(&mut self, batch: &Batch, phase: usize, is_final: bool) -> Result<()> {
        for mut connection in self.pending.extract_if(.., |connection| is_final || !connection.is_pending()) {
            let seen = match (backend(connection.outcome()), connection.outcome()) {
                (Some(place), Outcome::Answered { source, .. }) => {
                    Seen::Answered(place, classify(batch, self.probe, *source))
                }
                (_, outcome) => Seen::Failed(outcome.clone()),
            };
            if let Some(place) = seen.backend().filter(|place| phase == 0 && !self.held.contains_key(place)) {
                self.held.insert(place, connection);
            } else if self.probe.protocol == Protocol::Udp && phase == 0 {
                self.done.push(connection);
            } else if self.probe.ending != Ending::ClientCloses {
                // kube-proxy reads the whole conntrack table at each change, and a RST frees the entry sooner.
                connection.end(Ending::ClientResets)?;
            }
            self.seen.new[phase].insert(seen);
        }
        Ok(())
    }

    fn record_continued(&mut self, batch: &Batch) {
        let port = batch.services[self.probe.service].before.target_port;
        for (first, connection) in &self.held {
            let continued = if let Outcome::Answered { backend, .. } = connection.outcome() {
                if *backend == first.backend_name(port) {
                    Continued::SameBackend
                } else {
                    Continued::OtherBackend
                }
            } else {
                Continued::Failed(connection.outcome().clone())
            };
            self.seen.continued.insert(*first, continued);
        }
    }
}

/// Whether connections are refused, or every serving endpoint has replied.
fn is_complete(spec: &Spec, seen: &BTreeSet<Seen>) -> bool {
    seen.contains(&Seen::Failed(Outcome::Refused))
        || spec.serving().all(|place| seen.iter().any(|seen| seen.backend() == Some(place)))
}

fn backend(outcome: &Outcome) -> Option<Place> {
    let Outcome::Answered { backend, .. } = outcome else { return None };
    let (name, _port) = backend.split_once(':')?;
    Place::backends().find(|place| place.name() == name)
}

fn classify(batch: &Batch, probe: &Probe, ip: IpAddr) -> Source {
    let in_pod_cidr =
        |node| [1, 2].iter().any(|offset| addresses::in_pod_cidr(node, *offset).both().contains(&ip));
    if probe.client.has(ip) {
        Source::Client
    } else if let Some(node) = (0..NODES).find(|node| Place::Node(*node).has(ip)) {
        Source::Node(node)
    } else if let Some(node) = (0..NODES).find(|node| in_pod_cidr(*node)) {
        Source::NodeInPodCidr(node)
    } else if batch.allocation(probe.service).cluster_ips.both().contains(&ip)
        || batch.destination(probe).ip() == ip
    {
        Source::Service
    } else {
        Source::Other(ip)
    }
}

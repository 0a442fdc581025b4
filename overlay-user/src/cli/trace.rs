//! Follows a probe through netfilter, the routing tables and the sockets of a network namespace.
//!
//! The agent runs `overlay trace` for its host and the server's container. `explain` itself traces the client's.

mod command;
mod device;
mod firewall;
mod reasons;
mod routing;
mod sockets;

use std::{cell::LazyCell, collections::BTreeSet, fs, io, os::unix::fs::MetadataExt as _};

use ipnet::IpNet;
use overlay_api::types::{Problem, TraceStart, TracedPacket};
use overlay_bpf::KernelDropped;
use overlay_common::header::protocol;
use overlay_host::{
    counters::Counters,
    firewall::trace::{self, Checkpoint, Headers, Journey, LegacyRules, RuleId, Selector, Trace},
    host_ports::Sockets,
    netlink::device_name,
    netns,
};
use overlay_model::problem::Cause;

pub(super) use self::{command::serve, routing::unspecified};

/// The most packets in a report, which must fit into a message to another node.
const MAX_PACKETS: usize = 48;

/// A traced namespace.
#[derive(Clone, Debug)]
pub(super) struct Place {
    pub(super) name: String,
    pub(super) is_host: bool,
}

impl Place {
    /// The place as an adverbial: `on node h1` or `in db`.
    pub(super) fn at(&self) -> String {
        format!("{} {}", if self.is_host { "on node" } else { "in" }, self.name)
    }
}

/// A trace in one namespace. All methods must be called in that namespace.
pub(super) struct Inspector {
    /// What the findings call a request and a reply.
    pub(super) subjects: [&'static str; 2],
    place: Place,
    /// On a host, the subnets of the networks whose containers may reach it.
    subnets: Vec<IpNet>,
    selector: Selector,
    /// The destination port of the requests of interest.
    port: Option<u16>,
    trace: Trace,
    counters: Counters,
    legacy: LegacyRules,
    /// The inode number of the namespace.
    netns: u64,
    /// The client's packets that the kernel has dropped here, or in a socket of any namespace.
    drops: Vec<(Headers, KernelDropped)>,
}

/// A packet that is being examined.
struct Seen<'a> {
    place: &'a Place,
    subnets: &'a [IpNet],
    journey: &'a Journey,
    is_reply: bool,
    what: &'static str,
    /// The counters at the start of the trace, and now.
    counters: [&'a Counters; 2],
    legacy: [&'a LegacyRules; 2],
    /// They are read once for a report, because the kernel scans its whole hash table for them.
    sockets: &'a LazyCell<Sockets>,
    /// A rule that has dropped neighbour discovery meanwhile.
    stops_discovery: Option<&'a RuleId>,
    drops: &'a [(Headers, KernelDropped)],
}

impl Inspector {
    pub(super) fn start(place: Place, start: &TraceStart) -> io::Result<Self> {
        let client = start.client_ip.map_or(trace::Client::Ports(start.client_ports), trace::Client::Address);
        let (selector, port) =
            (Selector { protocol: start.protocol, client }, start.port.filter(|_| place.is_host));
        let trace = Trace::start(selector).map_err(io::Error::other)?;
        let netns = fs::metadata(netns::OWN)?.ino();
        let (counters, legacy) = (Counters::read(), LegacyRules::read());
        let subjects = ["the probe", "the reply"];
        let subnets = Vec::new();
        Ok(Self {
            subjects,
            place,
            subnets,
            selector,
            port,
            trace,
            counters,
            legacy,
            netns,
            drops: Vec::new(),
        })
    }

    fn add_drops(&mut self, drops: &[KernelDropped]) {
        let selector = self.selector;
        let is_selected = |headers: &Headers| {
            let number = if headers.protocol == protocol::ICMPV6 { protocol::ICMP } else { headers.protocol };
            number == selector.protocol
                && [headers.source, headers.destination].into_iter().any(|end| selector.is_client(end))
        };
        let own = drops
            .iter()
            .filter(|dropped| dropped.device.as_ref().is_none_or(|(netns, _)| *netns == self.netns));
        let faults = own.filter(|dropped| reasons::fault(dropped, &self.place, "").is_some());
        let selected = faults
            .filter_map(|dropped| Some((reasons::headers(dropped).find(is_selected)?, dropped.clone())));
        self.drops.extend(selected.take(MAX_PACKETS.saturating_sub(self.drops.len())));
    }

    /// The dropped packets that netfilter has not seen, such as those in VXLAN.
    fn untraced_packets(&mut self) -> Vec<TracedPacket> {
        let (journeys, mut flows) = (self.trace.journeys(), BTreeSet::new());
        let packet = |(headers, dropped): &(Headers, KernelDropped)| {
            let is_reply = !self.selector.is_client(headers.source);
            let [client, server] = if is_reply {
                [headers.destination, headers.source]
            } else {
                [headers.source, headers.destination]
            };
            let is_new =
                dropped.device.is_some() && !journeys.iter().any(|journey| has_flow(journey, headers));
            (is_new && flows.insert((headers.source, headers.destination))).then(|| TracedPacket {
                place: self.place.name.clone(),
                is_host: self.place.is_host,
                is_reply,
                client,
                server: server.ip(),
                input: None,
                output: None,
                is_delivered: false,
                routed_by: None,
                translated_by: None,
                fault: reasons::fault(dropped, &self.place, self.subjects[usize::from(is_reply)]),
                suspects: Vec::new(),
                retransmits: None,
            })
        };
        self.drops.iter().filter_map(packet).collect()
    }

    /// The first request of each flow, and its first reply. `drops` are those since the last call.
    pub(super) fn packets(&mut self, drops: &[KernelDropped]) -> Vec<TracedPacket> {
        self.add_drops(drops);
        let (now, mut ports, mut flows) = (Counters::read(), BTreeSet::new(), BTreeSet::new());
        let (legacy, mut packets) = (LegacyRules::read(), Vec::new());
        let sockets: LazyCell<Sockets> = LazyCell::new(Sockets::read);
        let is_error = |journey: &&Journey| {
            self.selector.protocol == protocol::TCP && journey.first.protocol != protocol::TCP
        };
        let (discovery, journeys): (Vec<_>, Vec<_>) =
            self.trace.journeys().iter().partition(|journey| journey.first.is_neighbour_discovery);
        let stops_discovery =
            discovery.iter().filter_map(|journey| journey.stopped_by.as_ref()).find(|rule| !rule.is_ours());
        let (errors, journeys): (Vec<_>, Vec<_>) = journeys.into_iter().partition(is_error);
        let mut replied = BTreeSet::new();
        for journey in journeys.iter().copied() {
            let (source, destination) = (journey.first.source, journey.first.destination);
            let is_reply = !self.selector.is_client(source);
            // A connection whose reply comes first is older than the trace, and its client may only reset it.
            if is_reply {
                replied.insert(destination.port());
            } else if self.port == Some(destination.port()) && !replied.contains(&source.port()) {
                ports.insert(source.port());
            }
            let client = if is_reply { destination } else { source };
            let is_wanted =
                self.selector.is_client(client) && (self.port.is_none() || ports.contains(&client.port()));
            if is_wanted
                && packets.len() < MAX_PACKETS
                && flows.insert((source, destination, journey.first.input))
            {
                // A firewall may drop only the segments after the handshake.
                let is_probe = matches!(self.selector.client, trace::Client::Ports(_));
                let is_stopped =
                    |later: &&Journey| is_probe && later.first == journey.first && later.stopped_by.is_some();
                let journey = journeys.iter().copied().find(is_stopped).unwrap_or(journey);
                packets.push(
                    Seen {
                        place: &self.place,
                        subnets: &self.subnets,
                        journey,
                        is_reply,
                        what: self.subjects[usize::from(is_reply)],
                        counters: [&self.counters, &now],
                        legacy: [&self.legacy, &legacy],
                        sockets: &sockets,
                        stops_discovery,
                        drops: &self.drops,
                    }
                    .report(),
                );
            }
        }
        if let Some((packet, rule)) =
            packets.first_mut().zip(errors.iter().find_map(|error| error.stopped_by.as_ref()))
        {
            packet.suspects.push(firewall::drops_errors(rule, &self.place));
        }
        packets.extend(self.untraced_packets());
        packets
    }
}

impl Seen<'_> {
    fn report(&self) -> TracedPacket {
        let Journey { first, routed, last, reached, .. } = self.journey;
        TracedPacket {
            place: self.place.name.clone(),
            is_host: self.place.is_host,
            is_reply: self.is_reply,
            client: if self.is_reply { first.destination } else { first.source },
            server: if self.is_reply { first.source } else { routed.destination }.ip(),
            input: first.input.and_then(device_name),
            output: last.output.filter(|_| *reached == Checkpoint::Sent).and_then(device_name),
            is_delivered: *reached == Checkpoint::Delivered,
            routed_by: self.routed_by(),
            translated_by: self.translated_by(),
            fault: self.fault().or_else(|| self.kernel_drop()),
            suspects: self
                .altering_rules()
                .into_iter()
                .chain(self.marked_route())
                .chain(self.device_suspects())
                .collect(),
            retransmits: self.retransmits(),
        }
    }

    fn fault(&self) -> Option<Problem> {
        if let Some(rule) = &self.journey.stopped_by {
            return Some(self.dropped_by(rule));
        }
        match self.journey.reached {
            Checkpoint::Sent => self.foreign_source().or_else(|| self.device_fault()),
            Checkpoint::Delivered if self.is_reply => None,
            Checkpoint::Delivered => {
                self.not_unicast().or_else(|| self.socket_fault()).or_else(|| self.no_route_back())
            }
            Checkpoint::BeforeRouting => Some(
                self.not_unicast()
                    .or_else(|| self.tentative_address())
                    .or_else(|| self.routing_fault())
                    .unwrap_or_else(|| self.vanished()),
            ),
            Checkpoint::AfterOutput => Some(self.vanished()),
            Checkpoint::Received
            | Checkpoint::Input
            | Checkpoint::Forward
            | Checkpoint::Created
            | Checkpoint::Postrouting => Some(self.untraced_drop().unwrap_or_else(|| self.vanished())),
        }
    }

    fn kernel_drop(&self) -> Option<Problem> {
        let is_delivered = self.journey.reached == Checkpoint::Delivered;
        let mut own = self.drops.iter().filter(|(_, dropped)| dropped.device.is_some() || is_delivered);
        let (_, dropped) = own.find(|(headers, _)| has_flow(self.journey, headers))?;
        reasons::fault(dropped, self.place, self.what)
    }

    /// The packet has left no further trace in netfilter.
    fn vanished(&self) -> Problem {
        if let Some(fault) = self.kernel_drop() {
            return fault;
        }
        let hints =
            self.grown_drop_counters().map(|names| format!("; meanwhile these counters grew: {names}"));
        let message = format!(
            "the cause is unknown: {} was last seen {}, in netfilter's {} hook{}",
            self.what,
            self.place.at(),
            self.journey.reached.hook(),
            hints.unwrap_or_default()
        );
        Problem::of(
            Cause::LostInKernel,
            message,
            "repeat the probe while `nstat` or `dropwatch -l kas` runs there",
        )
    }

    fn has_grown(&self, counter: &str) -> bool {
        self.counters[1].has_grown(self.counters[0], counter)
    }

    /// A remedy that is a command.
    fn run_there(&self, command: &str) -> String {
        format!("{}, run: {command}", self.place.at())
    }
}

fn has_flow(journey: &Journey, headers: &Headers) -> bool {
    let stages = [journey.first, journey.routed, journey.last];
    stages.iter().any(|own| (own.source, own.destination) == (headers.source, headers.destination))
}

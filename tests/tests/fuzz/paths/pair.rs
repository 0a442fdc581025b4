//! The programs with and without the fast path, and the comparison of their results.

use std::collections::BTreeMap;

use overlay_common::{
    conntrack::Seconds,
    map::{Connection, ConnectionKey, PortTracking},
};
use overlay_tests::{
    fixture::DEVICE,
    frames::udp_v4,
    harness::{Event, Hook, Kernel, Meta, Verdict},
};

use super::{
    context::Context,
    network::{self, FAR, NEAR, Network, OTHER_PORTS},
    traffic::{Entry, Frame},
};

/// Buffer size for an encapsulated frame.
const BUFFER_SIZE: usize = 4096;
/// How many bytes of a frame depend on its source port: the port itself, and a checksum.
const PORT_BYTES: usize = 4;

/// What the programs did with a frame.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Output {
    pub(super) verdict: Verdict,
    pub(super) meta: Meta,
    /// The frame; empty if it was dropped.
    pub(super) bytes: Vec<u8>,
}

/// One copy of the programs.
struct Programs {
    kernel: Kernel,
    context: Context,
    /// The counters at the last call of `take_counters`.
    counted: BTreeMap<Event, u64>,
}

/// The entries of each map of the connection table.
type Table = [Vec<(ConnectionKey, Connection)>; 3];

impl Programs {
    fn new(mut kernel: Kernel) -> Self {
        network::fill(&mut kernel);
        // Load the programs now, so that verification does not count as a scenario's time.
        for hook in [Hook::FromContainer, Hook::FromNetkit, Hook::FromUnderlay] {
            kernel.run(hook, &udp_v4(&NEAR, &FAR));
        }
        let mut context = Context::new(&kernel.context);
        context.take_written();
        Self { counted: kernel.counted(), context, kernel }
    }

    /// Runs a frame. Also returns how much of the context was written for it.
    fn run(&mut self, frame: &Frame) -> (Output, usize) {
        let hooks: &[Hook] = match frame.entry {
            Entry::Bridged | Entry::Routed => &[Hook::FromContainer],
            Entry::Netkit => &[Hook::FromNetkit, Hook::FromContainer],
            Entry::Underlay => &[Hook::FromUnderlay],
        };
        let (mut verdict, mut meta, mut bytes) = (Verdict::Pass, frame.meta, frame.bytes.clone());
        for &hook in hooks {
            if verdict == Verdict::Pass {
                let mut out = vec![0; BUFFER_SIZE];
                let length;
                (verdict, length) = self.kernel.verdict(hook, &bytes, &mut meta, &mut out);
                out.truncate(if verdict == Verdict::Drop { 0 } else { length });
                bytes = out;
            }
        }
        (Output { verdict, meta, bytes }, self.context.take_written())
    }

    /// The counters that have increased since the last call, and by how much.
    fn take_counters(&mut self) -> BTreeMap<Event, u64> {
        let before = std::mem::replace(&mut self.counted, self.kernel.counted());
        let increase = |(event, count): (&Event, &u64)| (*event, count - before.get(event).unwrap_or(&0));
        self.counted.iter().map(increase).filter(|(_, by)| *by > 0).collect()
    }

    fn table(&self) -> Table {
        let maps = &self.kernel.services;
        [&maps.assured, &maps.lru, &maps.lru_external]
            .map(|map| map.iter().map(|entry| entry.expect("an entry")).collect())
    }

    fn replace_table(&mut self, old: &Table, new: &Table) {
        let maps = &mut self.kernel.services;
        for (index, map) in [&mut maps.assured, &mut maps.lru, &mut maps.lru_external].into_iter().enumerate()
        {
            for (key, _) in &old[index] {
                map.remove(key).expect("an entry");
            }
            for (key, entry) in &new[index] {
                map.insert(key, entry, 0).expect("an entry");
            }
        }
    }
}

/// A table's entries as sorted text, without their times. Without `with_ports`, also without random source ports.
fn describe(table: &Table, with_ports: bool) -> Vec<String> {
    let mut lines = Vec::new();
    for (map, entries) in table.iter().enumerate() {
        for &(mut key, mut entry) in entries {
            (entry.progress.seen, entry.id) = (Seconds(0), 0);
            if !with_ports && entry.has(Connection::REPLY) && key.dst_port != entry.dst_port {
                key.dst_port = [0; 2];
            } else if !with_ports && !entry.has(Connection::REPLY) && key.src_port != entry.src_port {
                entry.src_port = [0; 2];
            }
            lines.push(format!("map {map}: {key:?} {entry:?}"));
        }
    }
    lines.sort();
    lines
}

/// Both copies.
pub(super) struct Pair {
    fast: Programs,
    general: Programs,
}

impl Pair {
    pub(super) fn new() -> Self {
        Self { fast: Programs::new(Kernel::empty()), general: Programs::new(Kernel::without_fast_path()) }
    }

    /// Starts a scenario in a network without connections.
    pub(super) fn reset(&mut self, network: Network) {
        for Programs { kernel, .. } in [&mut self.fast, &mut self.general] {
            network.write(kernel);
            kernel.services.clear(DEVICE);
            for port in OTHER_PORTS {
                kernel.services.ports.set(PortTracking::slot(port), PortTracking::NONE, 0).expect("CT_PORTS");
            }
        }
    }

    /// Runs a frame through both. Returns the output and whether the frame took the fast path, or the difference.
    pub(super) fn run(&mut self, frame: &Frame) -> Result<(Output, bool), String> {
        let ((fast, fast_written), (general, general_written)) =
            (self.fast.run(frame), self.general.run(frame));
        let summary = |output: &Output| (output.verdict, output.meta, output.bytes.len());
        if summary(&fast) != summary(&general) {
            return Err(format!("fast path {:?}, general path {:?}", summary(&fast), summary(&general)));
        }
        let different: Vec<usize> =
            (0..fast.bytes.len()).filter(|at| fast.bytes[*at] != general.bytes[*at]).collect();
        if !(different.is_empty() || different.len() <= PORT_BYTES && self.adopt_ports()?) {
            return Err(format!("the bytes at {different:?} differ"));
        }
        Ok((general, fast_written < general_written))
    }

    /// Ends a scenario: checks that both have counted the same and have the same connections. Reading them for each frame
    /// would take most of the time.
    pub(super) fn finish(&mut self) -> Result<(), String> {
        let (fast, general) = (self.fast.take_counters(), self.general.take_counters());
        if fast != general {
            return Err(format!("the counters differ: fast path {fast:?}, general path {general:?}"));
        }
        self.adopt_ports().map(drop)
    }

    /// Checks that the connections differ at most in random source ports. Makes those the same too, and returns whether
    /// any differed.
    fn adopt_ports(&mut self) -> Result<bool, String> {
        let tables = [self.fast.table(), self.general.table()];
        let [fast, general] = tables.each_ref().map(|table| describe(table, true));
        if fast == general {
            return Ok(false);
        }
        let [fast, general] = tables.each_ref().map(|table| describe(table, false));
        if fast != general {
            let only =
                |one: &[String], other: &[String]| one.iter().find(|line| !other.contains(line)).cloned();
            let (fast, general) = (only(&fast, &general), only(&general, &fast));
            return Err(format!("the connections differ: fast path {fast:?}, general path {general:?}"));
        }
        self.fast.replace_table(&tables[0], &tables[1]);
        Ok(true)
    }
}

//! The programs and their maps.

use overlay_bpf::{Bpf, ConnectionTable};
use overlay_model::datapath::{
    Datapath, DatapathError,
    connections::{Connection, ConnectionUsage},
    translation::Paths,
};

/// A datapath, and what its programs record about packets.
pub(in crate::agent) trait Programs: Datapath + Send + Sync {
    /// `None` if the datapath only holds tables, and so has no connections, counters or events.
    fn bpf(&self) -> Option<&Bpf>;
    fn bpf_mut(&mut self) -> Option<&mut Bpf>;
    fn into_bpf(self: Box<Self>) -> Option<Bpf>;

    fn connections(&self) -> Option<ConnectionTable> {
        self.bpf().map(Bpf::connections)
    }

    fn usage(&self) -> Result<Option<ConnectionUsage>, DatapathError> {
        self.connections().map(|table| table.usage()).transpose()
    }

    fn translated_flows(&self) -> Result<Vec<Connection>, DatapathError> {
        self.bpf().map_or(Ok(Vec::new()), Bpf::translated_flows)
    }

    fn translated_paths(&self) -> Result<Paths, DatapathError> {
        self.bpf().map_or(Ok(Paths::new()), Bpf::translated_paths)
    }
}

impl Programs for Bpf {
    fn bpf(&self) -> Option<&Bpf> {
        Some(self)
    }

    fn bpf_mut(&mut self) -> Option<&mut Bpf> {
        Some(self)
    }

    fn into_bpf(self: Box<Self>) -> Option<Bpf> {
        Some(*self)
    }
}

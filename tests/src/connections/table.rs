//! A node's connection table, as the CLI shows it.

use std::net::SocketAddr;

use overlay_lab::Host;
use serde::Deserialize;

/// `connections` in `overlay status`.
#[derive(Clone, Copy, Debug, Deserialize)]
pub struct Usage {
    pub established: usize,
    pub external: usize,
    pub max: usize,
    pub refused: u64,
}

/// A row of `overlay connections`.
#[derive(Clone, Debug, Deserialize)]
pub struct Entry {
    pub protocol: String,
    pub state: String,
    pub source: SocketAddr,
    pub destination: SocketAddr,
    pub backend: SocketAddr,
}

impl Entry {
    pub fn is_established_tcp(&self) -> bool {
        self.protocol == "tcp" && self.state == "established"
    }
}

pub fn usage(host: &Host) -> Usage {
    serde_json::from_value(host.status().expect("status")["connections"].take()).expect("the table's usage")
}

pub fn entries(host: &Host) -> Vec<Entry> {
    serde_json::from_value(host.query(&["connections", "--limit", "100000"]).expect("connections"))
        .expect("entries")
}

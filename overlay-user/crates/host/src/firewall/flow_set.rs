//! The named sets that rules fill with the flows that they see.

use std::time::Duration;

use netlink_packet_netfilter::nftables::{
    InetHookNumber, NfTablesMessage, SetAttribute, SetDescription, SetFlags, SetMessage,
};

use super::{
    chains::{Base, Chain},
    rule::Rule,
    set::{INET_SERVICE, concatenation},
};

/// As long as connection tracking keeps a UDP flow that has replies (`nf_conntrack_udp_timeout_stream`).
const TIMEOUT: Duration = Duration::from_mins(2);
const MAX_FLOWS: u32 = 65_535;
/// Each of the two ports fills a 32-bit register.
const KEY_BYTES: u32 = 8;

/// The chain whose rules record requests. It sees a request as the server does, after NAT.
pub(super) fn recording_chain(rules: Vec<Rule>) -> Chain {
    let base = Base { kind: "filter", hook: InetHookNumber::LocalIn, priority: 200 };
    Chain { name: "requests".into(), base: Some(base), rules }
}

/// A set of flows, each as the client's port and the server's port.
#[derive(Debug)]
pub(super) struct FlowSet {
    pub(super) name: String,
}

impl FlowSet {
    pub(super) const fn new(name: String) -> Self {
        Self { name }
    }

    /// The message that creates the set. `id` tells it from the other sets in a batch.
    pub(super) fn creation(&self, table: &str, id: u32) -> NfTablesMessage {
        let attributes = vec![
            SetAttribute::Table(table.to_owned()),
            SetAttribute::Name(self.name.clone()),
            SetAttribute::Id(id),
            SetAttribute::Flags(SetFlags::Timeout | SetFlags::Eval),
            SetAttribute::KeyType(concatenation([INET_SERVICE, INET_SERVICE])),
            SetAttribute::KeyLen(KEY_BYTES),
            SetAttribute::Description(vec![SetDescription::Size(MAX_FLOWS)]),
            SetAttribute::Timeout(TIMEOUT.as_millis() as u64),
        ];
        NfTablesMessage::NewSet(SetMessage { attributes })
    }
}

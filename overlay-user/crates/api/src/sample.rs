//! Flows for tests.

use crate::types::{Flow, FlowPeer, FlowVerdict};

/// An allowed TCP flow between two named endpoints of the network `blue`.
pub fn flow(from: &str, to: &str, port: u16) -> Flow {
    let peer = |name: &str, number: u8, port| FlowPeer {
        ip: Some([10, 1, 0, number].into()),
        port: Some(port),
        endpoint: Some(format!("blue.02420a01000{number}")),
        name: Some(name.to_owned()),
        node: Some(format!("h{number}")),
        ..FlowPeer::default()
    };
    Flow {
        id: 0,
        node: "h2".into(),
        network: Some("blue".into()),
        protocol: "tcp".into(),
        source: peer(from, 1, 40_000),
        destination: peer(to, 2, port),
        service: None,
        vtep: None,
        verdict: FlowVerdict::Allowed,
        reason: None,
        policy: None,
        rule: None,
        from_own_node: false,
        refused: false,
        count: 1,
        first_seen: 0,
        last_seen: 0,
    }
}

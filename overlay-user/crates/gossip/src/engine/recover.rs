//! Recovers this node's endpoints from its earlier generations, which its peers still relay.

use std::collections::BTreeMap;

use super::{Gossiper, relay};
use crate::membership::record::{EndpointRecord, Key, Meta, MetaKey, Record};

impl Gossiper {
    /// The records of the other generations with this node's name, by generation.
    pub(crate) async fn other_generations(&self) -> BTreeMap<u64, BTreeMap<Key, Record>> {
        relay::own_generations(&*self.chitchat.chitchat().lock().await)
    }

    /// Publishes the endpoints of earlier generations that still have a device, but are missing from the saved state or
    /// outdated there. `saved` is the generation and the sequence number of that state, which may be a restored backup.
    pub(crate) async fn recover(&mut self, mut saved: (u64, u64)) {
        for (generation, records) in self.other_generations().await.into_iter().rev() {
            let seq =
                if let Some(Record::Node(node)) = records.get(&Key::Node) { Some(node.seq) } else { None };
            let is_this_boot = !matches!(records.get(&Key::Meta(MetaKey::Member)), Some(Record::Meta(Meta::Member(member))) if member.id != self.host.id().to_bits());
            let is_newer = is_this_boot && seq.is_some_and(|seq| (generation, seq) > saved);
            if is_newer {
                saved = (generation, u64::MAX);
            }
            for (key, record) in records {
                let (Some(id), Record::Endpoint(record)) = (key.endpoint(), record) else { continue };
                let is_outdated = |own: &EndpointRecord| {
                    is_newer && *own != record || is_this_boot && own.count < record.count
                };
                if self.machine.endpoint_record(self.machine.name(), id).is_none_or(is_outdated)
                    && self.host.has_device(id)
                {
                    tracing::warn!(endpoint = %id, "missing from the saved state; recovered from the peers");
                    self.machine.recover_endpoint(id, record);
                }
            }
        }
    }
}

//! Recovers this node's endpoints from its earlier generations, which its peers still relay.

use std::collections::BTreeMap;

use super::{Gossiper, relay};
use crate::membership::record::{Key, Record};

impl Gossiper {
    /// The records of the other generations with this node's name, by generation.
    pub(crate) async fn other_generations(&self) -> BTreeMap<u64, BTreeMap<Key, Record>> {
        relay::own_generations(&*self.chitchat.chitchat().lock().await)
    }

    /// Publishes the endpoints of earlier generations that are missing from the saved state but still have a device.
    pub(crate) async fn recover(&mut self) {
        for (key, record) in self.other_generations().await.into_values().rev().flatten() {
            if let (Some(id), Record::Endpoint(record)) = (key.endpoint(), record)
                && !self.machine.publishes(&key)
                && self.host.has_device(id)
            {
                tracing::warn!(endpoint = %id, "missing from the saved state; recovered from the peers");
                self.machine.recover_endpoint(id, record);
            }
        }
    }
}

//! Builds the map of endpoints with little memory.
//!
//! Single insertions leave a B-tree half empty, and collecting a list holds each endpoint twice. `BTreeMap::append` fills its
//! nodes, and frees the old ones as it goes.

use std::collections::BTreeMap;

use super::{Endpoint, EndpointId};

/// Each batch costs a pass over the map.
const BATCH: usize = 1 << 17;

#[derive(Default)]
pub(super) struct Packed {
    map: BTreeMap<EndpointId, Endpoint>,
    batch: Vec<(EndpointId, Endpoint)>,
}

impl Packed {
    pub(super) fn extend(&mut self, endpoints: impl IntoIterator<Item = (EndpointId, Endpoint)>) {
        self.batch.extend(endpoints);
        if self.batch.len() >= BATCH {
            self.flush();
        }
    }

    pub(super) fn finish(mut self) -> BTreeMap<EndpointId, Endpoint> {
        self.flush();
        self.map
    }

    fn flush(&mut self) {
        self.map.append(&mut BTreeMap::from_iter(std::mem::take(&mut self.batch)));
    }
}

//! This node's pods: which numbers of its block they have. Pure.

use std::{collections::BTreeMap, mem};

use arcstr::ArcStr;
use serde::{Deserialize, Serialize};

use super::NETWORK;
use crate::{
    cluster::{Endpoint, EndpointChanges, EndpointId, PodBlock, Wanted},
    util::words::list,
};

/// Why a pod gets no address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PodError {
    /// The node has no block, for this reason.
    #[error("{0}")]
    NoBlock(String),
    /// The block is full.
    #[error(
        "all addresses of this node's podCIDR {0} are taken; run fewer pods here, or give nodes larger podCIDRs"
    )]
    Full(String),
    /// The address asked for cannot be had.
    #[error(
        "the address asked for is taken, or is no pod's in this node's podCIDR {0}; leave it out to get a free one"
    )]
    NotFree(String),
}

/// The content of `PODS_FILE`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Kept {
    /// The number that was given last. The search goes on from there: others may still send to a freed address.
    last: u16,
    /// The names of the pods by their numbers.
    pods: BTreeMap<u16, Option<String>>,
}

pub(super) struct Pods {
    node: ArcStr,
    block: Option<PodBlock>,
    kept: Kept,
    /// Whether an earlier agent left a device of an endpoint.
    is_attached: Box<dyn Fn(&EndpointId) -> bool + Send>,
    changes: EndpointChanges,
}

impl Pods {
    pub(super) fn new(
        node: &str,
        kept: Kept,
        is_attached: impl Fn(&EndpointId) -> bool + Send + 'static,
    ) -> Self {
        let is_attached = Box::new(is_attached);
        Self { node: node.into(), block: None, kept, is_attached, changes: EndpointChanges::new() }
    }

    pub(super) fn kept(&self) -> &Kept {
        &self.kept
    }

    /// Sets the node's block. The first one has the pods of an earlier agent; any other has none.
    pub(super) fn set_block(&mut self, block: &PodBlock) {
        if self.block.as_ref() == Some(block) {
            return;
        }
        let mut names = mem::take(&mut self.kept.pods);
        if self.block.is_none() {
            let attached = block.pods().filter(|number| (self.is_attached)(&id_of(block, *number)));
            self.kept.pods = attached.map(|number| (number, names.remove(&number).flatten())).collect();
        }
        self.block = Some(block.clone());
    }

    /// Gives a pod the next free number of a block that fits its wishes.
    pub(super) fn add(&mut self, block: &PodBlock, wanted: &Wanted) -> Result<EndpointId, PodError> {
        self.set_block(block);
        let fits = |number: &u16| {
            !self.kept.pods.contains_key(number)
                && wanted.ips.iter().all(|ip| block.ips(*number).contains(ip))
                && wanted.mac.is_none_or(|mac| mac == block.mac(*number))
        };
        let later = block.pods().filter(|number| *number > self.kept.last);
        let Some(number) = later.chain(block.pods()).find(fits) else {
            let error = if wanted.ips.is_empty() && wanted.mac.is_none() {
                PodError::Full
            } else {
                PodError::NotFree
            };
            return Err(error(list(block.subnets())));
        };
        self.kept.last = number;
        self.kept.pods.insert(number, wanted.name.clone());
        self.changes.insert(id_of(block, number), Some(self.endpoint(block, number)));
        Ok(id_of(block, number))
    }

    pub(super) fn delete(&mut self, id: &EndpointId) {
        let Some(block) = &self.block else { return };
        if let Some(number) = self.kept.pods.keys().copied().find(|number| block.mac(*number) == id.mac()) {
            self.kept.pods.remove(&number);
            self.changes.insert(id.clone(), None);
        }
    }

    /// The pods that came or went since the last call.
    pub(super) fn take_changes(&mut self) -> EndpointChanges {
        mem::take(&mut self.changes)
    }

    pub(super) fn endpoints(&self) -> impl Iterator<Item = Endpoint> {
        self.block.iter().flat_map(|block| self.kept.pods.keys().map(|number| self.endpoint(block, *number)))
    }

    fn endpoint(&self, block: &PodBlock, number: u16) -> Endpoint {
        Endpoint {
            network: NETWORK.into(),
            node: self.node.clone(),
            ips: block.ips(number),
            mac: block.mac(number),
            name: self.kept.pods.get(&number).cloned().flatten(),
            ..Endpoint::default()
        }
    }
}

fn id_of(block: &PodBlock, number: u16) -> EndpointId {
    EndpointId::new(NETWORK, block.mac(number))
}

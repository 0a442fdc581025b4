//! Resolves endpoints: all of them, or only those that a change may affect.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap},
    net::IpAddr,
    sync::Arc,
};

use overlay_model::cluster::{Endpoint, EndpointId, Network};

use super::view::{Conflict, ConflictReason, View, Visible, decide};
use crate::membership::{
    known::Known,
    limits::Limits,
    record::{EndpointRecord, Key, Record},
};

/// Resolves all endpoints into a view whose networks are already resolved.
pub(super) fn all(visible: &Visible<'_>, limits: Limits, view: &mut View) {
    let mut claims: Vec<Claim<'_>> = Vec::new();
    // Dead nodes claim nothing. Their addresses may have been reused; if not, their endpoints return with them.
    for (node, set) in visible {
        claims.extend(set.records().iter().filter_map(|(key, record)| match (key, record) {
            (Key::Endpoint(id), Record::Endpoint(record)) => Some(Claim { node, id, record }),
            _ => None,
        }));
    }
    claims.sort_unstable_by_key(Claim::order);
    let networks = &view.cluster.networks;
    let reasons =
        decide(&claims, limits.endpoints, |taken: &mut Taken<'_>, claim| taken.take(claim, networks));
    let mut endpoints = Vec::with_capacity(claims.len());
    for (claim, reason) in claims.iter().zip(reasons) {
        match reason {
            None => endpoints.push((claim.id.clone(), claim.endpoint())),
            Some(reason) => view.conflicts.push(claim.conflict(reason)),
        }
    }
    view.cluster.endpoints = endpoints.into_iter().collect();
}

/// The result of resolving a subset of the endpoints.
#[derive(Debug, Default)]
pub(crate) struct Resolved {
    /// Each endpoint of the subset; `None` if it is not in effect.
    pub(crate) endpoints: BTreeMap<EndpointId, Option<Endpoint>>,
    /// The rejected claims.
    pub(crate) conflicts: Vec<Conflict>,
}

/// Resolves the given endpoints and, transitively, all that conflict with them, which gives the same result as a full
/// resolution. Ignores the cluster limit.
pub(crate) fn resolve_subset(
    known: &Known,
    visible: &Visible<'_>,
    networks: &BTreeMap<String, Network>,
    ids: BTreeSet<EndpointId>,
) -> Resolved {
    let mut ids: Vec<EndpointId> = ids.into_iter().collect();
    let (mut seen, mut claims) = (ids.iter().cloned().collect::<BTreeSet<_>>(), Vec::new());
    while let Some(id) = ids.pop() {
        for claim in claims_of(known, visible, &id) {
            for (_, other) in claim.rivals(known) {
                if seen.insert(other.clone()) {
                    ids.push(other.clone());
                }
            }
            claims.push(claim);
        }
    }
    claims.sort_unstable_by_key(Claim::order);
    let mut resolved =
        Resolved { endpoints: seen.into_iter().map(|id| (id, None)).collect(), conflicts: vec![] };
    let mut taken = Taken::default();
    for claim in &claims {
        match taken.take(claim, networks) {
            Ok(()) => _ = resolved.endpoints.insert(claim.id.clone(), Some(claim.endpoint())),
            Err(reason) => resolved.conflicts.push(claim.conflict(reason)),
        }
    }
    resolved
}

/// The claims of visible nodes on an endpoint ID.
fn claims_of<'k>(known: &'k Known, visible: &Visible<'_>, id: &EndpointId) -> Vec<Claim<'k>> {
    let holders = known.index().network(id.network()).and_then(|network| network.ids.get_key_value(id));
    let Some((id, nodes)) = holders else { return Vec::new() };
    let key = Key::Endpoint(id.clone());
    let is_visible = |node: &&Arc<str>| visible.binary_search_by_key(&&***node, |(name, _)| *name).is_ok();
    let visible = nodes.iter().filter(is_visible);
    let claim = |node: &'k Arc<str>| match known.record_set(node)?.records().get(&key)? {
        Record::Endpoint(record) => Some(Claim { node, id, record }),
        Record::Node(_)
        | Record::Network(_)
        | Record::Block(_)
        | Record::Service(_)
        | Record::Hold(_)
        | Record::Meta(_)
        | Record::Revocation(_)
        | Record::Route(_)
        | Record::Published(_)
        | Record::Policy(_) => None,
    };
    visible.filter_map(claim).collect()
}

/// An endpoint that a node publishes.
struct Claim<'k> {
    node: &'k str,
    id: &'k EndpointId,
    record: &'k EndpointRecord,
}

impl<'k> Claim<'k> {
    /// Sort key: latest first.
    fn order(&self) -> (Reverse<u64>, &'k str, &'k EndpointId) {
        (Reverse(self.record.count), self.node, self.id)
    }

    /// All claims on this claim's addresses, including itself.
    fn rivals(&self, known: &'k Known) -> impl Iterator<Item = &'k (Arc<str>, EndpointId)> {
        let network = known.index().network(self.id.network());
        self.record.ips.iter().filter_map(move |ip| network?.ips.get(ip)).flatten()
    }

    fn conflict(&self, reason: ConflictReason) -> Conflict {
        Conflict { node: self.node.to_owned(), key: Key::Endpoint(self.id.clone()), reason }
    }

    fn endpoint(&self) -> Endpoint {
        self.record.to_endpoint(self.id, self.node)
    }
}

/// The addresses of the winning claims.
#[derive(Default)]
struct Taken<'k> {
    ips: HashMap<(&'k str, IpAddr), &'k EndpointId>,
    /// Keyed by endpoint ID, which consists of the network and the MAC address.
    macs: HashMap<&'k EndpointId, &'k str>,
}

impl<'k> Taken<'k> {
    /// Takes a claim's addresses if all are valid and free.
    fn take(
        &mut self,
        claim: &Claim<'k>,
        networks: &BTreeMap<String, Network>,
    ) -> Result<(), ConflictReason> {
        let (name, record) = (claim.id.network(), claim.record);
        let network = networks.get(name).filter(|network| network.vni.get() == record.vni);
        let network = network.ok_or(ConflictReason::NoNetwork)?;
        for (index, ip) in record.ips.iter().enumerate() {
            if network.check_address(*ip).is_err() || record.ips[..index].contains(ip) {
                return Err(ConflictReason::Outside(*ip));
            }
            if let Some(holder) = self.ips.get(&(name, *ip)) {
                return Err(ConflictReason::Address(*ip, EndpointId::clone(holder)));
            }
        }
        if let Some(holder) = self.macs.get(claim.id) {
            return Err(ConflictReason::Mac((*holder).to_owned()));
        }
        self.macs.insert(claim.id, claim.node);
        self.ips.extend(record.ips.iter().map(|ip| ((name, *ip), claim.id)));
        Ok(())
    }
}

//! The result of resolution, and the decision procedure that all kinds of records share.

use std::{cmp::Reverse, net::IpAddr};

use overlay_model::cluster::{Cluster, EndpointId, RouteError, ServiceId};

use crate::membership::{known::RecordSet, record::Key, replicas::Replicated, table::Table};

/// The cluster as this node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// The live nodes, the networks and their routes, the reachable endpoints, and the services.
    pub cluster: Cluster,
    /// Published records that are not in effect.
    pub conflicts: Vec<Conflict>,
}

/// A record that is not in effect.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Conflict {
    /// The node that publishes it.
    pub node: String,
    /// The record's key.
    pub key: Key,
    /// The reason.
    pub reason: ConflictReason,
}

/// The reason why a record is not in effect.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum ConflictReason {
    /// Its network was deleted, or recreated with a different VNI.
    #[error("its network is gone")]
    NoNetwork,
    /// Its address is not valid in its network.
    #[error("its address {0} is outside its network")]
    Outside(IpAddr),
    /// A later claim has its address.
    #[error("its address {0} has been claimed later by {1}")]
    Address(IpAddr, EndpointId),
    /// An endpoint has its VIP, or the VIP's MAC address.
    #[error("its VIP {0}, or the VIP's MAC address, belongs to endpoint {1}")]
    VipOfEndpoint(IpAddr, EndpointId),
    /// A later service has its VIP.
    #[error("its VIP {0} has been claimed later by service {1}")]
    VipOfService(IpAddr, ServiceId),
    /// A later claim has its MAC address.
    #[error("its MAC address has been claimed later on node {0:?}")]
    Mac(String),
    /// A later network has its VNI.
    #[error("its VNI has been claimed later by network {0:?}")]
    Vni(String),
    /// Its networks cannot be routed.
    #[error("{}", .0.what)]
    Unroutable(RouteError),
    /// It is a policy that cannot be parsed, for this reason.
    #[error("its endpoints are isolated, because it cannot be parsed: {0}")]
    Unparsable(String),
    /// The cluster has reached the limit for this kind of record.
    #[error("the cluster has reached its limit, and it was added last")]
    Full,
}

/// The nodes whose endpoints receive traffic, with their record sets, sorted by name.
pub type Visible<'k> = Vec<(&'k str, &'k RecordSet)>;

/// The objects of one kind that are in effect.
type Winners<'k, R> = Vec<(&'k <R as Replicated>::Id, &'k <R as Replicated>::Value)>;

/// Runs `decide` on all live objects of a table. Returns the winners and the conflicts.
pub(super) fn decide_table<'k, R: Replicated, T: Default>(
    table: &'k Table<R>,
    max: usize,
    take: impl Fn(&mut T, &'k R::Id, &'k R::Value) -> Result<(), ConflictReason>,
) -> (Winners<'k, R>, Vec<Conflict>) {
    let claims = table.entries().filter_map(|(id, record, _)| Some((record.stamp(), id, record.value()?)));
    let mut claims: Vec<_> = claims.collect();
    claims.sort_unstable_by_key(|(stamp, id, _)| Reverse((*stamp, *id)));
    let reasons = decide(&claims, max, |taken, (_, id, value)| take(taken, id, value));
    let (mut winners, mut conflicts) = (Vec::new(), Vec::new());
    for ((stamp, id, value), reason) in claims.into_iter().zip(reasons) {
        match reason {
            Some(reason) => conflicts.push(Conflict { node: stamp.node.clone(), key: R::key(id), reason }),
            None => winners.push((id, value)),
        }
    }
    (winners, conflicts)
}

/// Decides claims that are sorted latest first. Returns the reason for rejecting each, or `None` if it wins.
///
/// `take` checks a claim against the resources of the winners before it. If the winners exceed `max`, the latest are
/// rejected, and the claims that lost to them are decided again.
pub(super) fn decide<C, T: Default>(
    claims: &[C],
    max: usize,
    take: impl Fn(&mut T, &C) -> Result<(), ConflictReason>,
) -> Vec<Option<ConflictReason>> {
    let mut first = 0;
    loop {
        let mut taken = T::default();
        let mut reasons = vec![Some(ConflictReason::Full); first];
        reasons.extend(claims[first..].iter().map(|claim| take(&mut taken, claim).err()));
        let winners =
            reasons.iter().enumerate().filter(|(_, reason)| reason.is_none()).map(|(number, _)| number);
        let winners: Vec<usize> = winners.collect();
        let Some(excess) = winners.len().checked_sub(max).filter(|excess| *excess > 0) else {
            return reasons;
        };
        first = winners[excess - 1] + 1;
    }
}

//! The gossip section of `overlay status`, and the engine's health checks.

use std::{collections::BTreeMap, time::Duration};

use overlay_api::types::GossipStatus;
use overlay_gossip::{
    Gossip, Peer,
    bootstrap::is_local,
    membership::{
        known::MAX_NODES,
        limits::Limits,
        liveness::{Alive, UPGRADE},
        machine::MAX_NODE_ENDPOINTS,
        record::{Key, Mode, Record},
        resolve::{Conflict, ConflictReason},
    },
};
use overlay_model::{
    cluster::EndpointId,
    problem::{Problem, ProblemCode},
};
use overlay_util::words::{list, quoted};

/// How long a datagram encrypted with an unknown key counts as a problem.
const WRONG_KEY_TIMEOUT: Duration = Duration::from_mins(1);

/// The result of one check: its code, and the problem if there is one.
type Check = (ProblemCode, Option<Problem>);

pub(super) async fn status(gossip: &Gossip) -> GossipStatus {
    let limits = [
        ("nodes", MAX_NODES),
        ("networks", Limits::GOSSIP.networks),
        ("endpoints", Limits::GOSSIP.endpoints),
        ("services", Limits::GOSSIP.services),
        ("routes", Limits::GOSSIP.routes),
        ("published_ports", Limits::GOSSIP.published),
        ("policies", Limits::GOSSIP.policies),
        ("endpoints_of_a_node", MAX_NODE_ENDPOINTS),
    ];
    let counters = serde_json::to_value(gossip.counters()).and_then(serde_json::from_value);
    GossipStatus {
        address: gossip.address().to_string(),
        seeds: gossip.seeds().iter().map(ToString::to_string).collect(),
        encrypted: gossip.ring().is_some(),
        peers: gossip.peers_seen().await,
        quarantined: endpoints(&gossip.conflicts().await).count(),
        held: gossip.held().await,
        limits: limits.map(|(name, max)| (name.to_owned(), max as u64)).into(),
        // The conversion cannot fail: the counters are a map of numbers.
        counters: with_aliases(counters.unwrap_or_default()),
    }
}

/// Adds the standard name beside each released counter name that is not self-explanatory.
fn with_aliases(mut counters: BTreeMap<String, u64>) -> BTreeMap<String, u64> {
    const ALIASES: [(&str, &str); 5] = [
        ("opened", "accepted"),
        ("no_room", "rate_limited"),
        ("unfinished", "reassembly_failed"),
        ("unread", "parse_failed"),
        ("outrun", "queue_overflow"),
    ];
    for (released, standard) in ALIASES {
        let count = counters.get(released).copied();
        counters.extend(count.map(|count| (standard.to_owned(), count)));
    }
    counters
}

/// Runs all checks.
pub(super) async fn check(gossip: &Gossip) -> Vec<Check> {
    let name_taken = gossip
        .duplicate()
        .await
        .map(|address| format!("another node with this node's name gossips at {address}"));
    let state_error = gossip.fault().await;
    let over_limit = gossip.ignored().await.into_iter().find(|(_, ignored)| ignored.over_limit > 0);
    let over_limit = over_limit.map(|(name, ignored)| {
        format!(
            "node {} publishes more than a node may; {} of its records are ignored",
            quoted(&name),
            ignored.over_limit
        )
    });
    let mass_deletion = Some(gossip.held().await).filter(|count| *count > 0).map(|count| {
        format!("{count} endpoints, most of the remote ones, disappeared at once; they are kept for a minute")
    });
    let seeds_only_self = gossip.seeds_are_local().await;
    let seeds: Vec<_> =
        gossip.current_seeds().await.into_iter().filter(|seed| !is_local(seed.ip())).collect();
    let no_peer = (gossip.peers_seen().await == 0 && !seeds.is_empty() && !seeds_only_self)
        .then(|| format!("no node of the cluster replies; tried {}", list(seeds)));
    let no_peer = all_dead(&gossip.peers().await, gossip.address().port())
        .or_else(|| no_peer.map(|message| Problem::new(ProblemCode::NoPeer, message)));
    let silences = gossip.silences().await;
    let no_peer = no_peer.or_else(|| all_silent(&silences, gossip.address().port()));
    let own_token = seeds_only_self
        .then(|| format!("this host's join token names only {}, its own address", gossip.address()));
    let (mut wrong_key, mut foreign) = (None, None);
    if let Some(last) = gossip.counters().unknown_key_last
        && last.at.elapsed().is_ok_and(|since| since < WRONG_KEY_TIMEOUT)
    {
        // Another cluster keeps trying the address of its dead node, and anyone can send such a datagram.
        let finding = if gossip.knows_host(last.from.ip()).await { &mut wrong_key } else { &mut foreign };
        *finding = Some(format!("{} gossips with a key that this node lacks", last.from));
    }
    let left = gossip
        .has_left()
        .await
        .then(|| "this node has left the cluster, whose nodes drop its traffic".to_owned());
    let checks = [
        (ProblemCode::MassDeletion, mass_deletion),
        (ProblemCode::OwnToken, own_token),
        (ProblemCode::WrongKey, wrong_key),
        (ProblemCode::ForeignGossip, foreign),
        (ProblemCode::NodeLeft, left),
        (ProblemCode::NameTaken, name_taken),
        (ProblemCode::VtepTaken, shared_vtep(&gossip.peers().await)),
        (ProblemCode::GossipState, state_error),
        (ProblemCode::RecordLimit, over_limit),
        (ProblemCode::NodeWithoutPolicy, not_enforcing(gossip).await),
    ];
    let checks = checks.map(|(code, message)| (code, message.map(|message| Problem::new(code, message))));
    let conflicts = check_conflicts(&gossip.conflicts().await);
    [(ProblemCode::NoPeer, no_peer)].into_iter().chain(checks).chain(conflicts).collect()
}

/// Reports that all other nodes are dead, because this node cannot tell that from being cut off. `nodes` includes it.
fn all_dead(nodes: &[Peer], port: u16) -> Option<Problem> {
    let members = nodes.iter().filter(|node| node.record.mode != Mode::Leaving);
    let (alive, dead): (Vec<_>, Vec<_>) =
        members.partition(|node| node.alive.is_visible() && !node.has_just_returned);
    // A node that has left needs no peers, and is not a member itself.
    let has_left = nodes.iter().any(|node| node.record.mode == Mode::Leaving && node.alive == Alive::Up);
    let first = &dead.first().filter(|_| alive.len() == 1 && !has_left)?.name;
    let names = list(dead.iter().map(|node| quoted(&node.name)));
    let problem =
        Problem::new(ProblemCode::NoPeer, format!("every other node is dead or unreachable: {names}"));
    Some(problem.with_fix(format!(
        "start those hosts, or restore the path to their UDP and TCP port {port}; if {first} will not return, run `overlay node forget {first}`; if their addresses have changed, run `overlay cluster join` with a new token"
    )))
}

/// Reports that no other agent is heard, although some hosts reply. This node then misses every change.
fn all_silent(silences: &BTreeMap<String, Duration>, port: u16) -> Option<Problem> {
    // A single peer may just be restarting.
    let timeout = if silences.len() > 1 { UPGRADE / 4 } else { UPGRADE };
    (*silences.values().min()? > timeout).then(|| {
        let names = list(silences.keys().map(|name| quoted(name)));
        Problem::new(ProblemCode::NoPeer, format!("no gossip arrives from any other node: {names}"))
            .with_fix(format!("start their agents, or open UDP port {port} between the hosts"))
    })
}

/// Names two running nodes with the same VTEP address. Behind NAT, that is normal.
fn shared_vtep(nodes: &[Peer]) -> Option<String> {
    let mut owners = BTreeMap::new();
    let running = nodes.iter().filter(|node| {
        node.alive == Alive::Up && node.record.mode == Mode::Up && !node.record.nat.is_behind()
    });
    running.flat_map(|node| node.record.vteps.iter().map(|vtep| (vtep, &node.name))).find_map(
        |(vtep, name)| {
            let other = owners.insert(vtep, name)?;
            Some(format!("the nodes {} and {} both have the address {vtep}", quoted(other), quoted(name)))
        },
    )
}

/// Names the nodes that ignore the cluster's policies.
async fn not_enforcing(gossip: &Gossip) -> Option<String> {
    let nodes = gossip.not_enforcing().await;
    (!nodes.is_empty() && gossip.with_cluster(|cluster| !cluster.policies.is_empty()).await).then(|| {
        format!(
            "policies are not enforced on {}, whose version is too old",
            list(nodes.iter().map(|node| format!("node {}", quoted(node))))
        )
    })
}

/// Reports the first conflict of each kind of record.
fn check_conflicts(conflicts: &[(Conflict, Record)]) -> [Check; 5] {
    let all = || conflicts.iter().map(|(conflict, _)| conflict);
    let endpoint = first_of(endpoints(conflicts), "endpoint").map(|(id, conflict, reason)| {
        let message = format!("endpoint {id} on node {} gets no traffic: {reason}", quoted(&conflict.node));
        Problem::new(ProblemCode::Quarantined, message)
    });
    let services = all().filter_map(|conflict| Some((conflict.key.service()?, conflict)));
    let service = first_of(services, "service").map(|(id, _, reason)| {
        Problem::new(ProblemCode::ServiceRefused, format!("service {id} does not work: {reason}"))
            .with_fix(format!("delete the conflicting object, or the service: overlay service delete {id}"))
    });
    let routes = all().filter_map(|conflict| Some((conflict.key.route()?, conflict)));
    let route = first_of(routes, "route").map(|(route, conflict, reason)| {
        let [one, other] = route.names();
        let remedy = if let ConflictReason::Unroutable(error) = &conflict.reason {
            format!("{}, or ", error.remedy)
        } else {
            String::new()
        };
        Problem::new(
            ProblemCode::RouteRefused,
            format!("networks {one:?} and {other:?} are not routed: {reason}"),
        )
        .with_fix(format!("{remedy}delete the route: overlay route delete {one} {other}"))
    });
    let ports = all().filter_map(|conflict| Some((conflict.key.port()?, conflict)));
    let port = first_of(ports, "publish").map(|(at, _, reason)| {
        Problem::new(ProblemCode::PortRefused, format!("port {at} forwards to no service: {reason}"))
            .with_fix(format!("unpublish it: overlay publish delete {at}"))
    });
    let policies =
        all().filter_map(
            |conflict| if let Key::Policy(name) = &conflict.key { Some((name, conflict)) } else { None },
        );
    let policy = first_of(policies, "policy").map(|(name, _, reason)| {
        Problem::new(ProblemCode::PolicyRefused, format!("policy {} does not apply: {reason}", quoted(name)))
            .with_fix(format!(
                "upgrade this node if a later version wrote it, or delete it: overlay policy delete {name}"
            ))
    });
    [
        (ProblemCode::Quarantined, endpoint),
        (ProblemCode::ServiceRefused, service),
        (ProblemCode::RouteRefused, route),
        (ProblemCode::PortRefused, port),
        (ProblemCode::PolicyRefused, policy),
    ]
}

/// The first conflict and its reason, which points to `overlay COMMAND list` if there are more.
fn first_of<'a, K>(
    mut conflicts: impl Iterator<Item = (K, &'a Conflict)>,
    command: &str,
) -> Option<(K, &'a Conflict, String)> {
    let (key, conflict) = conflicts.next()?;
    let reason = match conflicts.count() {
        0 => conflict.reason.to_string(),
        more => format!("{} (and {more} more: overlay {command} list)", conflict.reason),
    };
    Some((key, conflict, reason))
}

/// The quarantined endpoints.
fn endpoints(conflicts: &[(Conflict, Record)]) -> impl Iterator<Item = (&EndpointId, &Conflict)> {
    conflicts.iter().filter_map(|(conflict, _)| Some((conflict.key.endpoint()?, conflict)))
}

#[cfg(test)]
mod tests {
    use overlay_gossip::{
        membership::record::{NodeRecord, RouteRecord, Stamp},
        transport::Snapshot,
    };
    use overlay_model::cluster::{Route, RouteError};

    use super::*;

    #[test]
    fn a_rejected_route_is_reported_with_its_remedy() {
        let refused = |other: &str, why| {
            let stamp = Stamp { count: 1, node: "h1".to_owned() };
            let key = Key::Route(Route::new("blue", other));
            let record = Record::Route(RouteRecord { stamp, vnis: Some([1, 2]) });
            (Conflict { node: "h1".to_owned(), key, reason: why }, record)
        };
        let route = |refused: &[_]| {
            check_conflicts(refused)[2].1.clone().map(|problem| (problem.message, problem.fix))
        };
        assert_eq!(route(&[]), None);
        let gone = refused("red", ConflictReason::NoNetwork);
        let (message, fix) = route(std::slice::from_ref(&gone)).expect("a problem");
        assert_eq!(message, "networks \"blue\" and \"red\" are not routed: its network is gone");
        assert_eq!(fix, "delete the route: overlay route delete blue red");
        let why = RouteError { what: "they overlap".to_owned(), remedy: "give one another subnet" };
        let (message, fix) =
            route(&[refused("green", ConflictReason::Unroutable(why)), gone]).expect("a problem");
        assert!(message.ends_with("they overlap (and 1 more: overlay route list)"), "{message}");
        assert_eq!(fix, "give one another subnet, or delete the route: overlay route delete blue green");
    }

    #[test]
    fn a_node_that_hears_no_other_agent_says_so() {
        let is_reported = |seconds: &[u64]| {
            let silences =
                seconds.iter().map(|seconds| (format!("h{seconds}"), Duration::from_secs(*seconds)));
            all_silent(&silences.collect(), 7950).is_some()
        };
        assert!(is_reported(&[31, 600]) && is_reported(&[121]));
        assert!(!is_reported(&[30, 600]) && !is_reported(&[120]) && !is_reported(&[]));
    }

    #[test]
    fn only_running_nodes_conflict_by_their_address() {
        let node = |name: &str, alive| Peer {
            name: name.to_owned(),
            record: NodeRecord::new(vec![[10, 88, 0, 3].into()], "0.4.0"),
            alive,
            has_just_returned: false,
            address: None,
            rtt: None,
        };
        assert!(shared_vtep(&[node("h3", Alive::Up), node("h4", Alive::Up)]).is_some());
        assert_eq!(shared_vtep(&[node("h3", Alive::Dead), node("h4", Alive::Up)]), None);
    }

    #[test]
    fn counters_have_their_released_and_their_standard_name() {
        let snapshot = serde_json::to_value(Snapshot { outrun: 3, ..Snapshot::default() }).expect("JSON");
        let released: BTreeMap<String, u64> = serde_json::from_value(snapshot).expect("numbers");
        let both = with_aliases(released.clone());
        assert_eq!((both["outrun"], both["queue_overflow"]), (3, 3));
        assert_eq!(both.len(), released.len() + 5);
    }
}

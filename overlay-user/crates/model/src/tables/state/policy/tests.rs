//! Compiles policies, and reads the tables as the programs do.

use std::sync::Arc;

use overlay_common::policy::{Rule, Service};
use proptest::prelude::*;

use super::*;
use crate::{
    cluster::{
        Protocol,
        policy::{self, Direction, Peer, Pod, PodSelector, Policy, Ports, Requirement, Rules, Selector},
    },
    datapath::{Datapath as _, fake::Fake},
    tables::{
        event::{Event, PortPeer},
        plan,
        state::tests::underlay,
    },
};

/// The port of `db`, the only local endpoint.
const PORT: Ifindex = Ifindex(10);

fn state(policies: &[&str]) -> State {
    let mut blocks = vec![String::from(
        "[[node]]\nname = \"h1\"\nvtep = \"10.88.0.1\"\n[[node]]\nname = \"h2\"\nvtep = \"10.88.0.2\"\n",
    )];
    for (name, vni) in [("blue", 42), ("red", 43)] {
        blocks.push(format!("[[network]]\nname = \"{name}\"\nvni = {vni}\nsubnets = [\"10.1.0.0/24\"]\n"));
    }
    for (network, name, node, number) in [
        ("blue", "db", "h1", 1),
        ("blue", "app", "h2", 2),
        ("blue", "proxy", "h2", 3),
        ("red", "app", "h2", 4),
    ] {
        blocks.push(format!(
            "[[endpoint]]\nnetwork = \"{network}\"\nnode = \"{node}\"\nname = \"{name}\"\nips = [\"10.1.0.{number}\"]\n"
        ));
    }
    for (index, keys) in policies.iter().enumerate() {
        blocks.push(format!(
            "[[policy]]\nname = \"p{index}\"\nnetwork = \"blue\"\nfor = \"endpoint:db\"\n{keys}\n"
        ));
    }
    let cluster = Cluster::parse(&blocks.concat()).expect("valid");
    let id = cluster.endpoints.keys().next().expect("db").clone();
    let mut state = State::new("h1".into(), 4789);
    for event in [Event::Cluster(cluster), Event::Underlay(underlay())] {
        state.apply(event);
    }
    state.apply(Event::PortUp { id, ifindex: PORT, peer: PortPeer::Veth });
    state
}

/// The action for TCP with a peer.
fn action(tables: &Tables, direction: Direction, peer: &str, port: u16) -> u8 {
    let (policy, peer): (_, IpAddr) = (tables.ports[&PORT].policy, peer.parse().expect("an address"));
    let Some(list) = (if direction == Direction::Ingress { policy.ingress } else { policy.egress }) else {
        return Rule::ALLOW;
    };
    let matches = |rule: &&Rule| {
        let prefixes =
            tables.peers.iter().filter(|((set, prefix), _)| set.0 == rule.peers && prefix.contains(&peer));
        let longest = prefixes.max_by_key(|((_, prefix), _)| prefix.prefix_len());
        rule.covers(Service { port, protocol: Protocol::Tcp.number(), is_unknown: false })
            && (rule.peers == 0 || longest.is_some_and(|(_, is_member)| *is_member))
    };
    let first = |from: u16| tables.rules[&list][from.into()..].iter().find(matches).expect("a default");
    if first(0).then == 0 { first(0).action } else { first(first(0).then).action }
}

#[test]
fn denies_come_before_allows_and_an_audit_opens_nothing() {
    const A: u8 = Rule::ALLOW;
    const D: u8 = Rule::DENY;
    const C: u8 = Rule::AUDIT;
    let probes =
        [("10.1.0.2", 5432), ("10.1.0.2", 22), ("10.1.0.3", 5432), ("10.1.0.4", 5432), ("192.0.2.1", 5432)];
    let app = "allow_from = \"endpoint:app 5432\"";
    for (policies, expected) in [
        (&[][..], [A, A, A, A, A]),
        (&[app], [A, D, D, D, D]),
        (&["allow_to = \"none\""], [A, A, A, A, A]),
        (&["deny_from = \"endpoint:proxy, any 22\""], [A, D, D, A, A]),
        (&["allow_from = \"outside\""], [D, D, D, D, A]),
        (&["allow_from = \"network:blue\"", "deny_from = \"10.1.0.3\""], [A, A, D, D, D]),
        (&["allow_from = \"endpoint:app 5432\"\naudit = true"], [A, C, C, C, C]),
        (&[app, "allow_from = \"any\"\naudit = true"], [A, D, D, D, D]),
        (&["allow_from = \"any 5432\"", "deny_from = \"outside\"\naudit = true"], [A, D, A, A, C]),
    ] {
        let tables = state(policies).tables().expect("tables");
        assert_eq!(
            probes.map(|(peer, port)| action(&tables, Direction::Ingress, peer, port)),
            expected,
            "{policies:?}"
        );
    }
}

#[test]
fn a_swarm_services_peer_need_only_be_in_one_of_its_networks() {
    let mut state = state(&[]);
    for (network, notes) in [("red", 1), ("blue", 0)] {
        let (subjects, allow_from) = ("endpoint:app".into(), Some("endpoint:proxy".into()));
        let text = policy::PolicyText {
            network: network.into(),
            subjects,
            allow_from,
            ..policy::PolicyText::default()
        };
        state.apply(Event::Policies([(format!("{network}.app"), text.parse(None).ok())].into()));
        assert_eq!(state.policy_notes().len(), notes);
    }
}

#[test]
fn a_port_keeps_its_rules_if_the_new_ones_cannot_be_written() {
    let [old, new] = ["endpoint:app", "endpoint:proxy"]
        .map(|peer| state(&[&format!("deny_from = \"{peer}\"")]).tables().expect("tables"));
    let preparing = plan::diff(&new, &old).iter().filter(|op| op.prepares_policy()).count();
    assert!(preparing >= 2);
    for failing in 0..preparing {
        let (mut fake, mut installed) = (Fake::new(), Tables::default());
        fake.reconcile(&old, &mut installed).expect("installed");
        fake.fail_after(failing);
        fake.reconcile(&new, &mut installed).expect_err("a step fails");
        let denied = |tables: &Tables| {
            ["10.1.0.2", "10.1.0.3"].map(|peer| action(tables, Direction::Ingress, peer, 1) == Rule::DENY)
        };
        assert_eq!(denied(&fake.tables), [true, false], "step {failing}");
        fake.reconcile(&new, &mut installed).expect("retried");
        assert_eq!((denied(&fake.tables), &fake.tables), ([false, true], &new));
    }
}

#[test]
fn a_list_that_cannot_be_written_holds_back_only_its_own_ports() {
    let [mut desired, other] =
        ["any 1", "any 2"].map(|rule| state(&[&format!("deny_from = \"{rule}\"")]).tables().expect("tables"));
    desired.ports.insert(Ifindex(11), other.ports[&PORT].clone());
    desired.rules.extend(other.rules);
    let (mut fake, mut installed) = (Fake::new(), Tables::default());
    let ops = plan::diff(&desired, &installed);
    fake.fail_after(ops.iter().position(|op| matches!(op, plan::Op::SetRules(..))).expect("a list"));
    fake.reconcile(&desired, &mut installed).expect_err("a step fails");
    let lists: Vec<_> = fake.tables.ports.values().filter_map(|port| port.policy.ingress).collect();
    assert!(matches!(lists[..], [list] if fake.tables.rules.contains_key(&list)), "{lists:?}");
}

fn with_app(value: u8) -> Selector {
    let labels = vec![Requirement::In("app".into(), [value.to_string().into()].into())];
    Selector::Pods(PodSelector { labels, ..PodSelector::default() })
}

fn pod(app: u8, http: u16) -> Arc<Pod> {
    let labels = Arc::new([("app".into(), app.to_string().into())].into());
    Arc::new(Pod { labels, ports: vec![("http".into(), Protocol::Tcp, http)], ..Pod::default() })
}

/// Lets the pods of one app talk to the port `http` with those of another.
fn pod_policy(subjects: u8, peers: u8) -> Policy {
    let ports = vec![Ports::Named(Protocol::Tcp, "http".into())];
    let rule = policy::Rule { peer: Peer::Endpoints(with_app(peers)), ports, text: String::new() };
    let rules = Rules { deny: Vec::new(), allow: Some(vec![rule]) };
    Policy {
        network: "blue".into(),
        subjects: with_app(subjects),
        ingress: rules.clone(),
        egress: rules,
        audit: false,
    }
}

#[test]
fn a_named_port_is_resolved_at_each_destination() {
    let mut state = state(&[]);
    let pods = [(1, pod(0, 80)), (2, pod(1, 81)), (3, pod(1, 82))];
    state.apply(Event::Pods(pods.map(|(number, pod)| ([10, 1, 0, number].into(), Some(pod))).into()));
    state.apply(Event::Policies([("p".into(), Some(pod_policy(0, 1)))].into()));
    let tables = state.tables().expect("tables");
    let allowed = |direction, peer| {
        (80..=82).filter(|port| action(&tables, direction, peer, *port) == Rule::ALLOW).collect::<Vec<_>>()
    };
    assert_eq!(allowed(Direction::Ingress, "10.1.0.2"), [80]);
    assert_eq!(
        [allowed(Direction::Egress, "10.1.0.2"), allowed(Direction::Egress, "10.1.0.3")],
        [[81], [82]]
    );
}

#[test]
fn a_local_pods_label_leaves_the_members_of_its_other_sets_alone() {
    let mut state = state(&[]);
    let ip = |number| IpAddr::from([10, 1, 0, number]);
    state.apply(Event::Pods((1..200).map(|number| (ip(number), Some(pod(0, 80)))).collect()));
    let policies =
        [(0, 0), (1, 0)].map(|(subjects, peers)| (subjects.to_string(), Some(pod_policy(subjects, peers))));
    state.apply(Event::Policies(policies.into()));
    let touched = state.touched(&Event::Pods([(ip(1), Some(pod(1, 80)))].into())).expect("only some");
    let count = |touched: &Touched| state.partial_tables(touched).expect("a part").peers.len();
    assert_eq!([count(&touched), count(&touched.with_whole_sets())], [2, 2 * 199]);
}

#[derive(Clone, Debug)]
enum Change {
    Pod(u8, Option<(u8, u16)>),
    Policy(u8, Option<(u8, u8)>),
    /// Gives an endpoint one of the names that the file's policy uses, or deletes it.
    Endpoint(usize, Option<bool>),
    Port(bool),
}

fn change() -> impl Strategy<Value = Change> {
    prop_oneof![
        3 => (1..5_u8, proptest::option::of((0..2_u8, 80..82_u16))).prop_map(|(number, pod)| Change::Pod(number, pod)),
        1 => (0..2_u8, proptest::option::of((0..2_u8, 0..2_u8))).prop_map(|(name, apps)| Change::Policy(name, apps)),
        2 => (0..4_usize, any::<Option<bool>>()).prop_map(|(index, name)| Change::Endpoint(index, name)),
        1 => any::<bool>().prop_map(Change::Port),
    ]
}

proptest! {
    #[test]
    fn partial_updates_give_the_tables_of_a_full_computation(changes in proptest::collection::vec(change(), 1..30)) {
        let mut state = state(&["allow_from = \"endpoint:app 1, endpoint:db 2\""]);
        let endpoints: Vec<_> = state.cluster().expect("known").endpoints.clone().into_iter().collect();
        let mut installed = state.tables().expect("tables");
        for change in changes {
            let event = match change {
                Change::Pod(number, to) => Event::Pods([([10, 1, 0, number].into(), to.map(|(app, http)| pod(app, http)))].into()),
                Change::Policy(name, to) => Event::Policies([(name.to_string(), to.map(|(one, other)| pod_policy(one, other)))].into()),
                Change::Endpoint(index, is_db) => {
                    let (id, endpoint) = endpoints[index].clone();
                    let named = |is_db| crate::cluster::Endpoint { name: Some(if is_db { "db" } else { "app" }.into()), ..endpoint };
                    Event::Endpoints([(id, is_db.map(named))].into())
                }
                Change::Port(true) => Event::PortUp { id: endpoints[0].0.clone(), ifindex: PORT, peer: PortPeer::Veth },
                Change::Port(false) => Event::PortDown { id: endpoints[0].0.clone() },
            };
            let touched = state.touched(&event);
            let before = touched.as_ref().and_then(|touched| state.partial_tables(touched));
            state.apply(event);
            let desired = state.tables().expect("tables");
            if let Some((before, after)) = before.zip(touched.and_then(|touched| state.partial_tables(&touched))) {
                let ops = plan::diff(&after, &installed.restricted_to(&[&before, &after]));
                for op in ops {
                    op.apply_to(&mut installed);
                }
                prop_assert_eq!(&installed, &desired);
            }
            installed = desired;
        }
    }
}

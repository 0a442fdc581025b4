use std::time::Duration;

use overlay_model::cluster::{
    EndpointId, EndpointRequest,
    error::MembershipError,
    policy::{Peer, Policy, PolicyText, RECOVERED_LABEL, STARTING_LABEL, Selector},
};

use super::{blue, deliver, machine, node, request, restart_h1_empty, sync};
use crate::membership::{
    limits::Limits,
    machine::Machine,
    record::{Definition, Key, NodeRecord},
    resolve::ConflictReason,
};

fn enforcing(name: &str, number: u8) -> Machine {
    Machine::new(name, 1, NodeRecord { enforces_policy: true, ..node(number) }, Vec::new())
}

fn text(allow_from: &str) -> PolicyText {
    PolicyText {
        network: "blue".into(),
        subjects: "db".into(),
        allow_from: Some(allow_from.into()),
        ..PolicyText::default()
    }
}

fn two(network: Definition) -> (Machine, Machine) {
    let (mut one, mut two) = (enforcing("h1", 1), enforcing("h2", 2));
    one.create_network("blue", None, network).expect("created");
    sync(&mut one, &mut two);
    (one, two)
}

#[test]
fn a_policy_outlives_its_creator_and_not_its_network() {
    let (mut one, mut two) = two(blue());
    one.put_policy("db", text("app"), None, false).expect("added");
    sync(&mut one, &mut two);
    two.put_policy("db", text("app"), None, false).expect("the same again");
    assert_eq!(
        two.put_policy("db", text("web"), None, false),
        Err(MembershipError::PolicyExists("db".into()))
    );
    two.tick(Duration::ZERO);
    restart_h1_empty(&mut two);
    assert_eq!(two.view().cluster.policies["db"], text("app").parse(None).expect("valid"));
    two.delete_network("blue").expect("deleted");
    assert_eq!(two.policies().count(), 0);
}

#[test]
fn policies_that_get_one_name_concurrently_both_apply() {
    let (mut one, mut two) = two(blue());
    let names = |machine: &Machine| -> Vec<_> {
        machine.view().cluster.policies.into_keys().filter(|name| !name.contains(':')).collect()
    };
    let heal = |one: &mut Machine, two: &mut Machine| {
        for _ in 0..3 {
            one.tick(Duration::ZERO);
            two.tick(Duration::ZERO);
            sync(one, two);
        }
        assert_eq!(one.view(), two.view());
    };
    for machine in [&mut one, &mut two] {
        machine.put_policy("same", text("app"), None, false).expect("added");
    }
    one.put_policy("db", text("app"), None, false).expect("added");
    two.put_policy("db", text("web"), None, false).expect("added");
    sync(&mut one, &mut two);
    assert_eq!(names(&one), ["db", "db-h2", "same"], "before the loser has renamed its policy");
    heal(&mut one, &mut two);
    assert_eq!(one.view().cluster.policies["db-h2"], text("web").parse(None).expect("valid"));

    one.put_policy("db", text("proxy"), None, true).expect("replaced");
    one.delete_policy("db-h2").expect("deleted");
    one.delete_policy("same").expect("deleted");
    one.put_policy("same", text("web"), None, false).expect("added again");
    heal(&mut one, &mut two);
    assert_eq!(names(&two), ["db", "same"], "later changes replace them");
}

#[test]
fn earlier_versions_block_a_policy_and_are_assigned_no_replica() {
    let (mut one, mut two) = two(blue());
    let names: Vec<String> = (0..20).map(|number| format!("p{number}")).collect();
    for name in &names {
        one.put_policy(name, text("app"), None, false).expect("added");
    }
    sync(&mut one, &mut two);
    (3..12).for_each(|number| deliver(&mut machine(&format!("old{number}"), number), &mut two));
    two.tick(Duration::ZERO);
    assert!(names.into_iter().all(|name| two.publishes(&Key::Policy(name))));
    assert_eq!(
        two.put_policy("db", text("app"), None, false),
        Err(MembershipError::NotEnforcing("old10".into()))
    );
    two.put_policy("blue.db", text("app"), None, true).expect("a label cannot be refused");
}

#[test]
fn a_policy_is_deleted_with_its_network_by_a_node_that_never_saw_it() {
    let (mut one, mut two) = two(blue());
    one.put_policy("db", text("app"), None, false).expect("added");
    one.put_policy("db", text("web"), None, true).expect("replaced");
    one.tick(Duration::ZERO);
    assert_eq!(one.policies().count(), 1, "control");
    two.delete_network("blue").expect("deleted");
    deliver(&mut two, &mut one);
    one.tick(Duration::ZERO);
    assert_eq!(one.policies().count(), 0);
}

#[test]
fn limits_are_refused() {
    let (mut one, _) = two(blue());
    let ports = format!("app{}", " 1".repeat(2000));
    let long = PolicyText { allow_to: Some(ports.clone()), deny_to: Some(ports.clone()), ..text(&ports) };
    assert_eq!(one.put_policy("long", long, None, false), Err(MembershipError::PolicyTooLong));
    one.put_policy("first", text(&ports), None, false).expect("it fits");
    one.put_policy("second", text(&ports), None, false).expect("it fits");
    let refused = one.put_policy("third", text(&ports), None, false).expect_err("too many rules");
    assert!(refused.to_string().contains("4096 ingress rules"), "{refused}");
    one.set_limits(Limits { policies: 2, ..Limits::GOSSIP });
    assert_eq!(one.put_policy("third", text("app"), None, false), Err(MembershipError::PolicyLimit(2)));
    one.put_policy("second", text("app"), None, true).expect("a replacement needs no room");
}

#[test]
fn a_policy_that_cannot_be_parsed_isolates() {
    for (subjects, isolated) in
        [("db", Selector::Service("db".into())), ("new:db", Selector::Network("blue".into()))]
    {
        let (_, mut two) = two(blue());
        let vni = two.view().cluster.networks["blue"].vni.get();
        let text = PolicyText { subjects: subjects.into(), ..text("dns:example.org") };
        let record = serde_json::json!({ "stamp": { "count": 9, "node": "h1" }, "policy": { "vni": vni, "text": text } });
        two.learn("h1", 1, "policy/db", Some(&record.to_string()));
        two.learn("h1", 1, "policy/db", Some("{"));
        let view = two.view();
        assert_eq!(view.cluster.policies["db"], Policy::isolating("blue", isolated));
        assert!(matches!(view.conflicts[0].reason, ConflictReason::Unparsable(_)));
    }
}

fn start(machine: &mut Machine, ip: &str) -> EndpointId {
    machine
        .add_endpoint(EndpointRequest { labels: vec![STARTING_LABEL.into()], ..request(&[ip]) })
        .expect("added")
}

fn is_isolated(machine: &Machine, id: &EndpointId) -> bool {
    let cluster = machine.view().cluster;
    let closed = Policy::isolating("blue", Selector::Unidentified);
    cluster.policies.values().any(|policy| *policy == closed)
        && closed.subjects.selects(&cluster, &cluster.endpoints[id])
}

#[test]
fn a_task_is_isolated_until_the_policy_of_its_service_arrives() {
    let (mut manager, mut worker) = two(Definition { policy: true, ..blue() });
    let (task, standalone) = (start(&mut worker, "10.1.0.2"), start(&mut worker, "10.1.0.3"));
    assert!(is_isolated(&worker, &task) && is_isolated(&worker, &standalone));
    worker.name_endpoint(&task, "shop_db.1.x".into(), Some("shop_db".into()), Some("shop")).expect("named");
    worker.name_endpoint(&standalone, "shell".into(), None, None).expect("named");
    worker.tick(Duration::ZERO);
    assert!(is_isolated(&worker, &task) && !is_isolated(&worker, &standalone));
    manager
        .put_policy("blue.shop_db", PolicyText { allow_from: None, ..text("") }, None, true)
        .expect("added");
    sync(&mut manager, &mut worker);
    worker.tick(Duration::ZERO);
    assert!(!is_isolated(&worker, &task));
    assert_eq!(worker.view().cluster.endpoints[&task].labels, ["stack.shop"]);
    worker.reset_endpoint(&task).expect("reset");
    assert!(is_isolated(&worker, &task) && worker.view().cluster.endpoints[&task].service.is_none());
}

#[test]
fn a_recovered_container_is_isolated_until_docker_names_it() {
    let (mut one, _) = two(Definition { policy: true, ..blue() });
    let recovered = EndpointRequest { labels: vec![RECOVERED_LABEL.into()], ..request(&["10.1.0.2"]) };
    let id = one.add_endpoint(recovered).expect("added");
    assert!(is_isolated(&one, &id));
    one.name_endpoint(&id, "shell".into(), None, None).expect("named");
    assert!(!is_isolated(&one, &id));
}

#[test]
fn containers_start_isolated_only_once_a_policy_is_enforced() {
    let (mut one, _) = two(blue());
    let (starting, unnamed) =
        (start(&mut one, "10.1.0.2"), one.add_endpoint(request(&["10.1.0.3"])).expect("added"));
    assert!(one.view().cluster.policies.is_empty());
    let deny = PolicyText { allow_from: None, deny_from: Some("app 80".into()), ..text("") };
    one.put_policy("db", PolicyText { audit: true, ..deny.clone() }, None, false).expect("added");
    assert!(!is_isolated(&one, &starting));
    one.put_policy("db", deny, None, true).expect("replaced");
    assert!(is_isolated(&one, &starting) && !is_isolated(&one, &unnamed));
    let denies = one.view().cluster.policies["db"].ingress.deny.clone();
    assert_eq!(
        (&denies[1].peer, &denies[1].ports),
        (&Peer::Endpoints(Selector::Unidentified), &denies[0].ports)
    );
}

#[test]
fn the_last_engine_deletes_only_a_network_that_no_operator_has_touched() {
    type Change = fn(&mut Machine) -> Result<(), MembershipError>;
    let cases: [(bool, Change, bool); 4] = [
        (true, |_| Ok(()), true),
        (false, |_| Ok(()), false),
        (true, |node| node.put_policy("db", text("app"), None, false), false),
        (true, |node| node.update_network("blue", Definition { encrypted: true, ..blue() }), false),
    ];
    for (is_engines, change, is_deleted) in cases {
        let (mut one, mut two) = two(blue());
        one.hold_network("blue", is_engines).expect("held");
        sync(&mut one, &mut two);
        two.hold_network("blue", false).expect("held");
        change(&mut two).expect("changed");
        sync(&mut one, &mut two);
        assert!(!one.release_network("blue"), "the other engine uses it");
        sync(&mut one, &mut two);
        assert_eq!(two.release_network("blue"), is_deleted);
    }
}

#[test]
fn engines_that_release_a_network_at_once_find_it_unused_unless_it_has_changed() {
    let (mut one, mut two) = two(blue());
    one.hold_network("blue", true).expect("held");
    sync(&mut one, &mut two);
    two.hold_network("blue", false).expect("held");
    sync(&mut one, &mut two);
    let [created, _] = [&mut one, &mut two].map(|node| node.end_hold("blue").expect("an engine's network"));
    assert!(!one.is_unused("blue", &created), "the release of the other engine is under way");
    sync(&mut one, &mut two);
    assert!(one.is_unused("blue", &created));
    two.update_network("blue", Definition { encrypted: true, ..blue() }).expect("changed");
    sync(&mut one, &mut two);
    assert!(!one.is_unused("blue", &created));
}

#[test]
fn earlier_versions_read_an_open_name_as_a_selector_that_they_know() {
    for (version, on_wire) in [("0.4.0", r#""for":" EndpoinT:db""#), ("0.3.0", r#""for":"ServicE:db""#)] {
        let earlier = NodeRecord { enforces_policy: true, version: version.to_owned(), ..node(2) };
        let (mut one, mut two) = (enforcing("h1", 1), Machine::new("h2", 1, earlier, Vec::new()));
        one.create_network("blue", None, blue()).expect("created");
        sync(&mut one, &mut two);
        let open = PolicyText { subjects: "db, name:db".into(), ..text("web 80, name:web 80") };
        one.put_policy("db", open, None, false).expect("added");
        let record = serde_json::to_string(&one.latest_policy("db")).expect("JSON");
        assert!(record.contains(on_wire) && !record.contains("name:"), "{record}");
        sync(&mut one, &mut two);
        assert_eq!(two.view().cluster.policies["db"].subjects.to_string(), "service:db, endpoint:db");
    }
}

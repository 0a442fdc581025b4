//! `overlay policy` with real agents and traffic.

use overlay_lab::{Release, run, wait_for};
use overlay_tests::{
    connections::{Client, Listeners, assert_alive},
    fleet::{Fleet, v4},
    support::container,
};
use overlay_user::{api::types::PolicyInfo, cluster::LabelHash};
use serde_json::json;

use crate::site::{ROUTED, TIMEOUT, assert_refused, fleet, ok, wait_healthy, wait_reaches};

/// Whether a container gets a reply from `db`.
fn reaches_db(fleet: &Fleet, from: &str) -> bool {
    container(&fleet.lab, from).netns.ping(container(&fleet.lab, "db").ips[0])
}

/// Waits until the host of `db` has the policy in this mode, and returns how many packets it has counted.
fn denied(fleet: &Fleet, audit: bool) -> u64 {
    let policy = || fleet.get::<PolicyInfo>(1, "/v1/policies/db").ok();
    wait_for("the policy arrives", TIMEOUT, || {
        policy().is_some_and(|policy| policy.text.audit == audit && !policy.denials.is_empty())
    });
    policy().expect("a policy").denials[0].packets
}

#[test]
fn a_policy_is_audited_enforced_kept_and_deleted() {
    const ADD: &str = "policy add db --network blue --for endpoint:db --allow-from endpoint:app";
    let mut fleet = fleet("policy", ROUTED, &[(0, "app"), (0, "proxy"), (1, "db")]);
    let host = &fleet.lab.hosts[0];
    assert_refused(host, &format!("{ADD},5432"), "--allow-from: \"5432\" is a port without a peer");
    assert_refused(host, &ADD.replace("blue", "red"), "there is no network \"red\"");
    assert_refused(host, &ADD.replace("add db", "add blue.db"), "not a valid name");
    assert_refused(host, "policy show db", "there is no policy");

    ok(host, &format!("{ADD} --audit"));
    assert_eq!(denied(&fleet, true), 0);
    wait_for("the audit counts what it lets pass", TIMEOUT, || {
        reaches_db(&fleet, "proxy") && denied(&fleet, true) > 0
    });
    assert_refused(host, ADD, "--replace");
    ok(host, &format!("{ADD} --replace"));
    let audited = denied(&fleet, false);
    wait_for("the proxy is denied", TIMEOUT, || {
        !reaches_db(&fleet, "proxy") && denied(&fleet, false) > audited
    });
    wait_reaches(&fleet, "app", "db");
    assert_eq!(ok(host, "policy list").as_array().map(Vec::len), Some(1));
    let shown = run(fleet.lab.hosts[1].overlay().args(["policy", "show", "db"])).expect("shown");
    assert!(shown.contains("allow-from endpoint:app") && shown.contains("ingress    not allowed"), "{shown}");
    wait_healthy(&fleet);

    // The creator is down, and the other agent restarts after a crash.
    fleet.lab.hosts[0].kill_agent().expect("killed");
    fleet.lab.hosts[1].kill_agent().expect("killed");
    fleet.lab.hosts[1].start_agent().expect("started");
    assert!(denied(&fleet, false) > audited);
    wait_reaches(&fleet, "app", "db");
    assert!(!reaches_db(&fleet, "proxy"));
    ok(&fleet.lab.hosts[1], "policy delete db");
    wait_reaches(&fleet, "proxy", "db");
}

#[test]
fn a_name_that_matches_nothing_gets_a_warning() {
    let fleet = fleet("policynames", ROUTED, &[(0, "db")]);
    let host = &fleet.lab.hosts[0];
    let add = |subjects, rules| {
        let mut command = host.overlay();
        command.args([
            "policy",
            "add",
            "p",
            "--network",
            "blue",
            "--replace",
            "--for",
            subjects,
            "--deny-from",
            rules,
        ]);
        let output = command.output().expect("run");
        assert!(output.status.success(), "{output:?}");
        [output.stdout, output.stderr].map(|text| String::from_utf8(text).expect("text"))
    };
    let [table, warnings] = add("dbb", "all, 10.0.0.1-10.0.0.3, example.com, network:bleu");
    assert!(table.contains("enforce (no endpoints)"), "{table}");
    for remedy in
        ["\"endpoint:db\"", "\"any\"", "\"10.0.0.1/32, 10.0.0.2/31\"", "DNS names", "\"network:blue\""]
    {
        assert!(warnings.contains(remedy), "{remedy}: {warnings}");
    }
    let [table, warnings] = add("endpoint:db", "any 80,443");
    assert!(
        warnings.is_empty() && table.contains("any 80 443") && table.contains("endpoint:db  db"),
        "{table}{warnings}"
    );
}

#[test]
fn a_drained_backend_keeps_its_restrictions_and_its_connections() {
    let fleet = fleet("policydrain", ROUTED, &[(0, "app"), (0, "c"), (1, "b"), (1, "d")]);
    let (host, backend) = (&fleet.lab.hosts[0], container(&fleet.lab, "b"));
    let reaches = |from| backend.ips.iter().any(|ip| container(&fleet.lab, from).netns.ping(*ip));
    let is_open_to_backend = || backend.netns.ping(v4(2).into());
    ok(host, "service add web --network blue --endpoint b");
    ok(host, "policy add app --network blue --for endpoint:app --allow-to web");
    ok(host, "policy add c --network blue --for endpoint:c --deny-from web");
    ok(host, "policy add web --network blue --for web --allow-from endpoint:app");
    wait_for("the policies", TIMEOUT, || !reaches("d") && !is_open_to_backend());
    let app = Client::new(&container(&fleet.lab, "app").netns);
    let mut listeners = Listeners::new(&fleet.lab, 80);
    let mut open =
        backend.ips.iter().map(|ip| listeners.open(&app, (*ip, 80).into()).expect("allowed")).collect();
    for line in ["service update web --endpoint-rm b", "service delete web"] {
        ok(&fleet.lab.hosts[1], line);
        wait_for("it matches no allow rule", TIMEOUT, || !reaches("app"));
        assert!(!reaches("d") && !is_open_to_backend(), "{line}");
        assert_alive(&mut open, line);
    }
    ok(host, "policy delete web");
    wait_reaches(&fleet, "d", "b");
}

#[test]
fn a_backend_keeps_its_restrictions_however_it_was_selected() {
    let fleet = fleet("policyselect", ROUTED, &[(0, "app"), (1, "db")]);
    let host = &fleet.lab.hosts[1];
    let identity = json!({ "compose": "shop/db", "labels": [LabelHash::of("tier=data")] });
    let labels = json!({ "name": "db", "stack": "shop", "identity": identity });
    fleet.post(1, "/v1/endpoints/db/labels", &labels).expect("labelled");
    let selectors =
        ["endpoint:db", "label:stack.shop", "compose:shop", "compose:shop/db", "container-label:tier=data"];
    let by_selector = selectors.map(|selector| (format!("--select {selector}"), "--select endpoint:other"));
    let by_label = ("--label stack.shop".to_owned(), "--label other");
    for (select, deselect) in [by_label].into_iter().chain(by_selector) {
        wait_reaches(&fleet, "app", "db");
        ok(host, &format!("service add sql --network blue {select}"));
        ok(host, "policy add sql --network blue --for sql --allow-from none");
        assert!(!reaches_db(&fleet, "app"), "{select} is not protected");
        assert_eq!(ok(host, &format!("service update sql {deselect}"))["backends"], json!([]));
        assert!(!reaches_db(&fleet, "app"), "{select} is open after its removal");
        ok(host, "policy delete sql");
        ok(host, "service delete sql");
    }
}

#[test]
fn a_node_of_an_earlier_release_is_named_and_keeps_working() {
    const ADD: &str = "policy add db --network blue --for any --allow-from none";
    let Some(previous) =
        Release::E297773.binary("policy::a_node_of_an_earlier_release_is_named_and_keeps_working")
    else {
        return;
    };
    let mut fleet = Fleet::unstarted("policyold", 2);
    let seed = fleet.lab.hosts[0].vtep.to_string();
    let token =
        run(fleet.lab.hosts[0].overlay().args(["cluster", "init", "--seed", &seed])).expect("a token");
    fleet.lab.hosts[1].join = Some(token.trim().to_owned());
    fleet.lab.hosts[1].overlay = previous;
    fleet.lab.hosts[0].start_agent().expect("started");
    ok(&fleet.lab.hosts[0], &format!("network create blue {ROUTED}"));
    ok(&fleet.lab.hosts[0], ADD);
    fleet.lab.hosts[1].start_agent().expect("started");
    let [new, old] = [0, 1].map(|host| &fleet.lab.hosts[host]);
    let is_named = || {
        let mut problems = fleet.status(0).problems.into_iter();
        problems.any(|problem| problem.code == "node_without_policy" && problem.message.contains(&old.name))
    };
    wait_for("the old node is named", TIMEOUT, is_named);
    assert_refused(new, &ADD.replace("add db", "add other"), "upgrade it first");
    wait_for("the old node knows the network", TIMEOUT, || old.query(&["network", "show", "blue"]).is_ok());
    assert_eq!(old.status().expect("a status")["state"], "healthy");
    run(old.overlay().args(["network", "delete", "blue"])).expect("deleted");
    wait_for("the policy is deleted with its network", TIMEOUT, || ok(new, "policy list") == json!([]));
    assert!(!is_named());
}

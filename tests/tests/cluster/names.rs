//! Every kind of name means the same in every command.

use std::time::Duration;

use overlay_lab::{Host, wait_for};
use overlay_tests::{
    fleet::{Fleet, v4},
    support::{container, fetch, serve_source},
};
use serde_json::{Value, json};

use crate::site::{ROUTED, TIMEOUT, assert_refused, fleet, ok, wait_reaches};

/// A container on the second host.
struct Target {
    /// Its name in the lab.
    container: &'static str,
    number: u8,
    /// What its runtime tells the agent.
    labels: &'static str,
    names: &'static [&'static str],
}

const TARGETS: [Target; 3] = [
    Target {
        container: "b",
        number: 2,
        labels: r#"{"name":"db","identity":{"aliases":["postgres"]}}"#,
        names: &[
            "db",
            "blue.02420a01c802",
            "10.1.200.2",
            "FD00:1:0::C8:2",
            "postgres",
            "Postgres.blue",
            "postgres.blue.internal.",
        ],
    },
    Target {
        container: "c",
        number: 3,
        labels: r#"{"name":"shop-api-1","identity":{"compose":"shop/api","aliases":["db"]}}"#,
        names: &["shop/api", "api"],
    },
    Target {
        container: "d",
        number: 4,
        labels: r#"{"name":"blog_cache.1.x7k2m9","service":"blog_cache"}"#,
        names: &["blog_cache", "cache", "tasks.cache", "blog_cache.1", "x7k2"],
    },
];

fn id(number: u8) -> String {
    format!("blue.02420a01c8{number:02x}")
}

fn label(fleet: &Fleet, number: u8, labels: &str) {
    let (labels, path): (Value, _) = (labels.parse().expect("JSON"), format!("/v1/endpoints/{}", id(number)));
    let named = fleet.post(1, &format!("{path}/labels"), &labels).expect("named");
    wait_for("both hosts have the names", TIMEOUT, || {
        let known = fleet.get::<Value>(0, &path);
        known.is_ok_and(|known| ["name", "service", "aliases"].iter().all(|key| known[key] == named[key]))
    });
}

#[track_caller]
fn assert_prints(host: &Host, line: &str, text: &str) {
    let printed = host.cli(line).expect(line);
    assert!(printed.contains(text), "`{line}` lacks {text}: {printed}");
}

fn connects(fleet: &Fleet, from: &str, to: u8) -> bool {
    fetch(&container(&fleet.lab, from).netns, (v4(to).into(), 80), Duration::from_secs(1)).is_ok()
}

fn site(name: &str) -> Fleet {
    let fleet = fleet(name, ROUTED, &[(0, "a"), (1, "b"), (1, "c"), (1, "d")]);
    for target in &TARGETS {
        serve_source(&container(&fleet.lab, target.container).netns, (v4(target.number).into(), 80));
    }
    fleet
}

#[test]
fn every_command_takes_every_name_of_a_container() {
    let fleet = site("names");
    let (far, near) = (&fleet.lab.hosts[0], &fleet.lab.hosts[1]);
    ok(far, "flows --cluster --record 10m");
    for target in &TARGETS {
        label(&fleet, target.number, target.labels);
    }
    for Target { number, names, .. } in TARGETS {
        let (id, ip) = (id(number), v4(number).to_string());
        let own = ok(far, &format!("endpoint show {id}"))["name"].as_str().expect("a name").to_owned();
        assert!(connects(&fleet, "a", number));
        for name in names {
            assert_prints(far, &format!("endpoint show {name}"), &id);
            assert_prints(far, &format!("ping {name} -o json"), &id);
            assert_prints(far, &format!("explain a {name}"), &format!("{own} at"));
            assert_prints(near, &format!("explain {name} a"), &format!("{own} on h2"));
            assert_prints(near, &format!("flows --to {name} -o json"), &id);
            assert_prints(near, &format!("connections --endpoint {name}"), &ip);
            assert_prints(near, &format!("capture {name} --duration 1ms -w /dev/null"), "");
            assert_prints(near, &format!("policy suggest --for {name} --format command"), "endpoint:a");
            let add = format!(
                "service add s --network blue --ip 10.1.0.9 --ip fd00:1::9 --endpoint {name} --replace"
            );
            assert_prints(far, &add, &id);
            assert_eq!(ok(far, &format!("service update s --endpoint-rm {name}"))["tasks"], json!([]));
            // Rules have a syntax of their own for addresses and Compose services.
            if name.parse::<std::net::IpAddr>().is_err() && !name.contains('/') {
                let added =
                    ok(far, &format!("policy add p --network blue --for {name} --allow-from {name} --audit"));
                assert_eq!(added["matches"][0]["endpoints"], json!([own]), "{added}");
                assert!(added["allow_from"] == added["for"] && added["warnings"].get(0).is_none(), "{added}");
                ok(far, "policy delete p");
            }
        }
    }
    for command in [
        "endpoint show",
        "endpoint delete",
        "ping",
        "explain a",
        "flows --to",
        "connections --endpoint",
        "capture",
    ] {
        assert_refused(near, &format!("{command} nobody"), "nobody");
    }
    for target in TARGETS.iter().rev() {
        for name in target.names {
            ok(near, &format!("endpoint delete {name}"));
            assert!(!fleet.lists(1, &id(target.number)), "{name}");
            fleet.lab.bind(container(&fleet.lab, target.container)).expect("attached again");
            label(&fleet, target.number, target.labels);
        }
    }
}

#[test]
fn every_command_takes_every_name_of_a_service_and_a_network() {
    let fleet = site("svcnames");
    let host = &fleet.lab.hosts[0];
    for name in ["my_db", "blue.my_db", "10.1.0.9", "MY_DB.blue.internal"] {
        ok(host, "service add my_db --network blue --ip 10.1.0.9 --endpoint b");
        assert_refused(host, "service delete db", "there is no service");
        for command in ["service show", "service update --label x", "publish add 8080:80"] {
            assert_prints(host, &format!("{command} {name}"), "blue.my_db");
        }
        assert_prints(host, &format!("explain a {name}:80"), "10.1.0.9");
        assert_prints(host, &format!("connections --service {name}"), "10.1.0.9");
        assert_prints(host, &format!("flows --to {name} -o json"), "my_db");
        ok(host, &format!("service delete {name}"));
    }
    fleet.post(0, "/v1/services/blue.blog_web", &json!({ "rev": 1, "vips": ["10.1.0.8"] })).expect("stored");
    assert_prints(host, "service show web", "blue.blog_web");
    fleet.post(0, "/v1/networks/blue/label", &json!({ "label": "front" })).expect("labelled");
    for name in ["blue", "front"] {
        for line in [
            "network show NAME",
            "ipam show NAME",
            "ipam reserve NAME 10.1.9.0/24",
            "flows --network NAME",
            "connections --network NAME",
            "service add NAME --network NAME",
            "policy add NAME --network NAME --for a --allow-from any",
            &format!(
                "endpoint add --network NAME --ifname NAME --netns {}",
                container(&fleet.lab, "a").netns.name()
            ),
        ] {
            ok(host, &line.replace("NAME", name));
        }
    }
}

#[test]
fn a_name_of_several_containers_stands_for_all_or_is_refused() {
    let fleet = site("several");
    let host = &fleet.lab.hosts[0];
    label(&fleet, 2, r#"{"name":"db","identity":{"aliases":["sql"]}}"#);
    label(&fleet, 3, r#"{"name":"db"}"#);
    label(&fleet, 4, r#"{"name":"other","identity":{"aliases":["sql"]}}"#);
    for (name, last) in [("db", "c"), ("sql", "d")] {
        assert_eq!(ok(host, &format!("endpoint show {name}")).as_array().map(Vec::len), Some(2));
        for command in
            ["endpoint delete", "connections --endpoint", "service add s --network blue --endpoint"]
        {
            assert_refused(host, &format!("{command} {name}"), "more than one");
        }
        ok(host, &format!("ping {name}"));
        ok(host, &format!("explain a {name}:80"));
        container(&fleet.lab, last).netns.ip("link set eth0 down").expect("down");
        wait_for("the ping fails", TIMEOUT, || host.query(&["ping", name]).is_err());
        assert_refused(host, &format!("explain a {name}:80"), "cause");
    }
    assert_refused(host, "policy add p --network blue --for sql --allow-from none", "covers db, other");
}

#[test]
fn a_policy_for_a_bare_name_protects_the_container_and_a_later_service() {
    let fleet = site("bare");
    let host = &fleet.lab.hosts[1];
    let add = || {
        host.query(&["policy", "add", "p", "--network=blue", "--for=b", "--allow-from=a 80"]).expect("added")
    };
    assert!(connects(&fleet, "d", 2), "the control");
    let added = add();
    assert_eq!([&added["for"], &added["allow_from"]], ["b, endpoint:b", "a 80, endpoint:a 80"]);
    assert!(connects(&fleet, "a", 2) && !connects(&fleet, "d", 2) && connects(&fleet, "d", 3));
    assert!(!ok(host, "status").to_string().contains("policy_unmatched"));
    ok(host, "service add b --network blue --ip 10.1.0.9 --endpoint c");
    assert_eq!(add()["for"], added["for"], "the same command again");
    assert!(connects(&fleet, "a", 3) && !connects(&fleet, "d", 3) && !connects(&fleet, "d", 2));
}

#[test]
fn a_policy_protects_whatever_gets_its_name_later() {
    let fleet = site("early");
    let host = &fleet.lab.hosts[1];
    for Target { number, labels, names, .. } in TARGETS.iter().rev() {
        for name in names.iter().filter(|name| name.chars().all(|c| c.is_ascii_lowercase() || c == '_')) {
            let add = format!("policy add p --network blue --for {name} --allow-from none");
            ok(host, &add);
            assert!(connects(&fleet, "a", *number), "the control");
            label(&fleet, *number, labels);
            assert!(!connects(&fleet, "a", *number), "{name}");
            ok(host, &add);
            ok(host, "policy delete p");
            label(&fleet, *number, r#"{"name":"idle"}"#);
        }
    }
}

#[test]
fn a_rule_for_a_later_name_denies_all_its_containers_and_allows_only_one_workload() {
    let fleet = site("later");
    let host = &fleet.lab.hosts[1];
    let compose = |project| json!({ "name": format!("{project}-web-1"), "identity": { "compose": format!("{project}/web") } });
    let status = || host.status().expect("a status").to_string();
    ok(host, "policy add p --network blue --for b --allow-from web");
    ok(host, "policy add q --network blue --for a --deny-from web");
    assert!(status().contains("policy_unmatched"));
    label(&fleet, 3, &compose("shop").to_string());
    assert!(connects(&fleet, "c", 2) && !connects(&fleet, "d", 2));
    assert!(!status().contains("policy_"), "{}", status());
    wait_reaches(&fleet, "d", "a");
    label(&fleet, 4, &compose("staging").to_string());
    assert!(!connects(&fleet, "d", 2));
    assert!(status().contains("covers shop-web-1, staging-web-1"), "{}", status());
    assert!(["c", "d"].iter().all(|name| !container(&fleet.lab, name).netns.ping(v4(1).into())));
}

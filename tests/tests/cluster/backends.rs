//! A backend that is given by name follows that name.

use overlay_tests::fleet::{Fleet, v4};
use serde_json::json;

use crate::site::{ROUTED, fleet, ok, wait_backends};

/// Gives a container of the second host a name, and a Compose service unless that is empty.
fn name(fleet: &Fleet, number: u8, name: &str, compose: &str) {
    let identity = (!compose.is_empty()).then(|| json!({ "compose": compose }));
    let path = format!("/v1/endpoints/{}/labels", v4(number));
    fleet.post(1, &path, &json!({ "name": name, "identity": identity })).expect("named");
}

/// Waits until both hosts have these backends of `www`.
fn assert_backends(fleet: &Fleet, numbers: &[u8]) {
    for host in [1, 0] {
        wait_backends(fleet, host, "www", numbers);
    }
}

fn is_ambiguous(fleet: &Fleet) -> bool {
    fleet.status(1).notes.iter().any(|note| note.code == "ambiguous_backend")
}

#[test]
fn a_backend_follows_its_name_within_its_project() {
    let fleet = fleet("follow", ROUTED, &[(1, "a"), (1, "b"), (1, "c"), (1, "d")]);
    let host = &fleet.lab.hosts[1];
    name(&fleet, 1, "shop-web-1", "shop/web");
    ok(host, "service add www --network blue --ip 10.1.0.100 --endpoint web");
    name(&fleet, 2, "staging-web-1", "staging/web");
    name(&fleet, 3, "web", "");
    assert!(!is_ambiguous(&fleet));
    name(&fleet, 1, "stranger", "");
    assert_backends(&fleet, &[]);
    name(&fleet, 4, "shop-web-2", "shop/web");
    assert_backends(&fleet, &[4]);

    // The stored service still lists the moved backend at the first address.
    ok(host, "service update www --endpoint-add stranger");
    assert_backends(&fleet, &[1, 4]);
    ok(host, &format!("service update www --endpoint-rm {}", v4(4)));
    assert_backends(&fleet, &[1]);

    name(&fleet, 1, "renamed", "");
    assert_backends(&fleet, &[1]);
    name(&fleet, 2, "stranger", "");
    assert_backends(&fleet, &[2]);

    ok(host, "endpoint delete shop-web-2");
    fleet.lab.bind(&fleet.lab.containers[3]).expect("attached again");
    name(&fleet, 4, "stranger", "");
    assert!(is_ambiguous(&fleet));
    assert_backends(&fleet, &[2]);
    ok(host, &format!("endpoint delete {}", v4(2)));
    assert_backends(&fleet, &[4]);
    assert!(!is_ambiguous(&fleet));
    assert_eq!(ok(host, "service update www --endpoint-rm stranger")["tasks"], json!([]));
}

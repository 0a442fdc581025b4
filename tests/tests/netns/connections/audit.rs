//! An audit of a valid state repairs nothing, in whatever order the state was written.

use overlay_lab::{Host, Lab, Service, run, wait_for};
use overlay_tests::{
    LabBuilder,
    connections::{ServiceLab, TIMEOUT, service},
    support::addresses,
};
use serde_json::{Value, json};

/// Valid but unusual lists of ports.
const PORT_LISTS: [&[&str]; 5] = [
    &["443", "80"],
    &["53/udp", "53", "9/sctp"],
    &["256", "1", "65535", "255"],
    &["81:80", "80:81", "79:80/udp"],
    &["80:80"],
];

/// Declares services with such ports, and with unusual lists of VIPs and backends.
pub(super) fn declare(lab: &mut Lab) {
    let texts = |list: &[&str]| list.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
    let services = &mut lab.cluster.services;
    for (number, ports) in (110..).zip(PORT_LISTS) {
        services.push(Service { ports: texts(ports), ..service(&format!("s{number}"), number, &["d", "b"]) });
    }
    let descending = (1..=64).rev().map(|port| format!("{port}")).collect();
    services.extend([
        Service { ports: descending, ..service("most", 120, &["c"]) },
        Service { ports: texts(&["443", "80"]), ..service("none", 121, &[]) },
        Service { vips: addresses(122).into_iter().rev().collect(), ..service("reversed", 122, &["c", "a"]) },
        Service { vips: addresses(123)[1..].to_vec(), ..service("v6", 123, &["10.1.0.4", "fd00:1::2"]) },
        Service { publish: texts(&["9443:443", "9080:80/udp", "9080:80"]), ..service("public", 125, &["d"]) },
    ]);
}

fn audit(host: &Host) -> Value {
    host.status().expect("status")["audit"].take()
}

fn runs(host: &Host) -> u64 {
    audit(host)["runs"].as_u64().expect("a number")
}

pub(super) fn nothing_was_repaired(site: &mut ServiceLab) {
    let before: Vec<u64> = site.lab.hosts.iter().map(runs).collect();
    for (host, before) in site.lab.hosts.iter().zip(before) {
        wait_for("an audit", TIMEOUT, || runs(host) > before);
        assert_eq!(audit(host)["recent"], json!([]), "repairs on {}", host.name);
    }
}

#[test]
fn services_with_unsorted_ports_need_no_repair() {
    let mut lab = LabBuilder::bare("connaudit", 1).gossip().build();
    lab.start_agents().expect("an agent");
    let host = &lab.hosts[0];
    let overlay = |words: &str| run(host.overlay().args(words.split(' '))).expect("accepted");
    overlay("network create blue --vni 42 --subnet 10.1.0.0/24 --subnet fd00:1::/64 --gateway 10.1.0.254");
    for (number, ports) in PORT_LISTS.iter().enumerate() {
        overlay(&format!(
            "service add web{number} --network blue --label web --port {}",
            ports.join(" --port ")
        ));
    }
    overlay("publish add 8443:443 web0");
    overlay("publish add 8080:80 web0");
    // Control: the same audit finds a real change.
    host.netns.run(&["nft", "delete table inet overlay"]).expect("deleted");
    let before = runs(host);
    wait_for("an audit", TIMEOUT, || runs(host) > before && audit(host)["repaired"] != 0);
    let audit = audit(host);
    assert_eq!(audit["by_kind"], json!({ "filter": 1 }), "{}", audit["recent"]);
}

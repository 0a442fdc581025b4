//! The state directory of each release opens without loss.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path, time::Duration};

use overlay_lab::{Engine, Host, Lab, Options, Release, translation::wait_switched, wait_for};
use serde_json::{Value, json};

use crate::{recorded, resources::enable_forwarding};

/// The commands that fill the state directory, with the first release that has each.
const SETUP: &[(Release, &str)] = &[
    (Release::C81df54, "network create blue --vni 42 --subnet 10.1.0.0/24 --gateway 10.1.0.254"),
    (Release::C81df54, "network create inner --subnet 10.3.0.0/24 --internal"),
    (Release::C81df54, "ipam reserve blue 10.1.0.128/28"),
    (Release::C81df54, "cluster key install"),
    (
        Release::E297773,
        "network create red --vni 43 --subnet 10.2.0.0/24 --gateway 10.2.0.254 --no-multicast",
    ),
    (Release::E297773, "route add blue red"),
    (Release::E297773, "service add web --network red --ip 10.2.0.100 --port 80:8080 --label web"),
    (Release::E297773, "publish add 8080:80 web"),
    (Release::D8f34259, "network create fast --subnet 10.4.0.0/24 --routing auto"),
    (Release::D8f34259, "service update web --port-add 53/udp"),
    (Release::D8f34259, "policy add web --network red --for web --allow-from network:blue --allow-to none"),
    (
        Release::D8f34259,
        "policy add trial --network fast --for any --deny-from 10.9.0.0/16 --deny-to outside --audit",
    ),
    (Release::R3212c772, "network create shop --subnet 10.5.0.0/24 --dns --routing translated"),
    (
        Release::R3212c772,
        "service add db --network shop --ip 10.5.0.100 --select compose:shop/db --select endpoint:db",
    ),
    (
        Release::R3212c772,
        "policy add db --network shop --for compose:shop/db --allow-from container-label:tier=web",
    ),
    (Release::R99f6325f, "network create public --subnet 10.6.0.0/24 --publish"),
    (Release::R99f6325f, "policy add both --network public --for db,endpoint:db --allow-from web"),
];

/// What the state directory of a release must restore, as the commands list it.
fn restored(host: &Host, release: Release) -> Value {
    let query = |words: &[&str]| host.query(words).expect("the command succeeds");
    let list = |words: &[&str], keys: &[&str]| -> Vec<Value> {
        let items = query(words);
        let items = items.as_array().expect("a list").iter();
        items.map(|item| keys.iter().map(|key| item[key].clone()).collect()).collect()
    };
    let mut events = list(&["events"], &["kind", "name", "what"]);
    events.retain(|event| event[0] == "network");
    let mut restored = json!({
        "networks": list(&["network", "list"], &["name", "vni", "subnets", "gateways", "internal"]),
        "reserved": query(&["ipam", "show", "blue"])[0]["subnets"][0]["reserved"],
        "keys": list(&["cluster", "key", "list"], &["id"]),
        "token": query(&["cluster", "token"]),
        "events": events,
    });
    if release >= Release::E297773 {
        restored["multicast"] = list(&["network", "list"], &["name", "multicast"]).into();
        restored["routes"] = list(&["route", "list"], &["id", "networks"]).into();
        restored["services"] = list(&["service", "list"], &["id", "vips", "ports", "label"]).into();
        restored["published"] = list(&["publish", "list"], &["id", "service", "target"]).into();
        restored["public_key"] = host.public_key().expect("a key").into();
    }
    if release >= Release::D8f34259 {
        let keys = ["name", "network", "for", "allow_from", "allow_to", "deny_from", "deny_to", "audit"];
        restored["policies"] = list(&["policy", "list"], &keys).into();
        restored["routing"] = list(&["network", "list"], &["name", "routing"]).into();
    }
    if release >= Release::R3212c772 {
        restored["dns"] = list(&["network", "list"], &["name", "dns", "container_labels"]).into();
        restored["selectors"] = list(&["service", "list"], &["id", "selectors"]).into();
    }
    restored
}

fn copy_files(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("created");
    for file in fs::read_dir(from).expect("a directory") {
        let file = file.expect("an entry");
        if file.file_type().expect("a type").is_file() {
            let copy = to.join(file.file_name());
            fs::copy(file.path(), &copy).expect("copied");
            // Git does not store this mode, and the agent refuses a key that others can read.
            fs::set_permissions(copy, fs::Permissions::from_mode(0o600)).expect("set");
        }
    }
}

fn record(lab: &mut Lab, release: Release) {
    lab.start_agents().expect("an agent");
    let host = &mut lab.hosts[0];
    for (_, command) in SETUP.iter().filter(|(first, _)| *first <= release) {
        host.query(&command.split(' ').collect::<Vec<_>>()).expect(command);
    }
    let expected = serde_json::to_string_pretty(&restored(host, release)).expect("JSON");
    // The audit writes the events.
    let audits = || host.status().expect("a status")["audit"]["runs"].as_u64().expect("a count");
    let before = audits();
    wait_for("the next audit", Duration::from_secs(30), || audits() > before);
    host.stop_agent().expect("stopped");
    copy_files(&host.state_dir(), &recorded::file(release, "state"));
    fs::write(recorded::file(release, "state.json"), expected + "\n").expect("written");
}

fn check(release: Release) {
    let name = format!("c{}", &release.commit()[..4]);
    let options = Options { engine: Engine::Gossip, ..Options::for_test(&name, 1).expect("options") };
    let mut lab = Lab::new(&options).expect("a lab");
    enable_forwarding(&lab.hosts[0]);
    if recorded::being_recorded() == Some(release) {
        return record(&mut lab, release);
    }
    let host = &mut lab.hosts[0];
    copy_files(&recorded::file(release, "state"), &host.state_dir());
    host.start_agent().expect("an agent");
    if release >= Release::R3212c772 {
        wait_switched(std::slice::from_ref(host), 1).expect("the programs for translation");
    }
    let expected = fs::read(recorded::file(release, "state.json")).expect("read");
    assert_eq!(restored(host, release), serde_json::from_slice::<Value>(&expected).expect("JSON"));
    // As after a reboot, the agent has to recreate the host's interface for the published port.
    wait_for("a status without problems", Duration::from_secs(30), || {
        host.status().expect("a status")["problems"] == json!([])
    });
}

#[test]
fn the_state_directory_of_c81df54_opens() {
    check(Release::C81df54);
}

#[test]
fn the_state_directory_of_e297773_opens() {
    check(Release::E297773);
}

#[test]
fn the_state_directory_of_d8f34259_opens() {
    check(Release::D8f34259);
}

#[test]
fn the_state_directory_of_3212c772_opens() {
    check(Release::R3212c772);
}

#[test]
fn the_state_directory_of_99f6325f_opens() {
    check(Release::R99f6325f);
}

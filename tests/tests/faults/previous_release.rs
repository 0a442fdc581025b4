//! A rolling upgrade from 0.1.0, whose maps have other layouts, with open service connections, and the downgrade.

use std::{path::Path, thread, time::Duration};

use overlay_lab::{Release, figure, run, scaled, wait_for};
use overlay_tests::{
    connections::{
        Connection, End, Listeners, ServiceLab, TIMEOUT, assert_alive, close, remove_broken, usage, vip,
    },
    support::{addresses, container, wait_healthy},
};

use crate::footprint::Footprint;

const NAME: &str = "release 0.1.0";
const PORT: u16 = 80;
/// More bytes than the maps of a small cluster take, and far fewer than those of 0.1.0.
const SMALL_MAPS: u64 = 20 << 20;

/// A downgrade loses connections, so this timeout passes.
fn reply_timeout() -> Duration {
    scaled(Duration::from_secs(2))
}

/// Connections of one kind.
struct Group {
    name: &'static str,
    connections: Vec<Connection>,
}

/// Opens 900 service connections and 100 direct ones. With `change_backends`, a hash of their ports then finds another backend.
fn open_idle(site: &mut ServiceLab, first_port: u16, change_backends: bool) -> Vec<Group> {
    let mut listeners = Listeners::new(&site.lab, PORT);
    site.set_backends(&["c"]);
    let (mut direct, mut translated) = (Vec::new(), Vec::new());
    for (port, family) in (first_port..first_port + 100).zip([0, 1].into_iter().cycle()) {
        let client = site.internal.at((addresses(1)[family], port));
        let backend = (container(&site.lab, "c").ips[family], PORT).into();
        direct.push(listeners.open(&client, backend).expect("a direct connection"));
        translated.push(listeners.open(&client, vip(family, PORT)).expect("one from the same port"));
    }
    assert!(translated.iter().all(Connection::is_port_translated), "control: their ports are translated");
    site.set_backends(&["b", "c"]);
    let internal = site.internal_paths(PORT);
    let mut open = |paths: &[_]| -> Vec<Connection> {
        let paths = paths.iter().cycle().take(400);
        paths.map(|(client, to)| listeners.open(client, *to).expect("a connection")).collect()
    };
    let groups = [
        ("of containers", open(&internal)),
        ("of external clients", open(&site.external_paths(PORT))),
        ("with a translated port", translated),
        ("direct", direct),
    ];
    if change_backends {
        site.set_backends(&["d"]);
    }
    groups.map(|(name, connections)| Group { name, connections }).into()
}

/// Replaces the binary on one node after the other, while 100 connections are busy. New connections must work after
/// each node. Returns the busy connections that were lost.
fn roll(site: &mut ServiceLab, mut busy: Vec<Connection>, binary: &Path, downgrade: bool) -> Vec<String> {
    let paths = [site.internal_paths(PORT + 2), site.external_paths(PORT + 2)].concat();
    let mut listeners = Listeners::new(&site.lab, PORT + 2);
    thread::scope(|scope| {
        let nodes = scope.spawn(|| {
            for index in 0..site.lab.hosts.len() {
                let host = &mut site.lab.hosts[index];
                host.stop_agent().expect("stopped");
                binary.clone_into(&mut host.overlay);
                if downgrade {
                    run(host.overlay().args(["upgrade", "--downgrade"])).expect("downgraded");
                }
                host.start_agent().expect("started");
                wait_healthy(&site.lab, TIMEOUT);
                for (client, to) in &paths {
                    let result = listeners.short(client, *to, End::Client);
                    result.unwrap_or_else(|error| panic!("new, to {to}, after node {}: {error}", index + 1));
                }
            }
        });
        let mut lost = Vec::new();
        while !nodes.is_finished() {
            lost.extend(remove_broken(&mut busy, reply_timeout()));
            thread::sleep(Duration::from_millis(10));
        }
        lost.extend(remove_broken(&mut busy, reply_timeout()));
        lost
    })
}

fn open_busy(site: &mut ServiceLab) -> Vec<Connection> {
    site.set_backends(&["b", "c"]);
    let mut listeners = Listeners::new(&site.lab, PORT + 1);
    let (internal, external) = (site.internal_paths(PORT + 1), site.external_paths(PORT + 1));
    let paths = internal.iter().cycle().take(50).chain(external.iter().cycle().take(50));
    paths.map(|(client, to)| listeners.open(client, *to).expect("a connection")).collect()
}

/// Prints how many connections of each group are lost, and returns them all.
fn count_lost(when: &str, groups: &mut [Group], busy: Vec<String>) -> Vec<String> {
    figure(NAME, &format!("{when}, lost, busy"), format!("{} of 100", busy.len()));
    let mut all = busy;
    for Group { name, connections } in groups {
        let count = connections.len();
        let lost = remove_broken(connections, reply_timeout());
        let client_first = lost.iter().filter(|lost| lost.contains("Client first")).count();
        let text = format!("{} of {count}; in {client_first} the client sent first", lost.len());
        figure(NAME, &format!("{when}, lost, idle, {name}"), text);
        all.extend(lost);
    }
    all
}

fn upgrade_and_downgrade(lab: &str, change_backends: bool) {
    let Some(previous) = Release::E297773.binary(NAME) else { return };
    let mut site = ServiceLab::new(lab, 3);
    let current = site.lab.hosts[0].overlay.clone();
    site.lab.hosts.iter_mut().for_each(|host| host.overlay.clone_from(&previous));
    site.start();
    let abi = |site: &ServiceLab| site.lab.hosts[0].status().expect("status")["abi"].take();
    let previous_abi = abi(&site);
    let backends = if change_backends { "other backends" } else { "the same backends" };
    let busy = open_busy(&mut site);
    let mut groups = open_idle(&mut site, 2000, change_backends);
    let lost = roll(&mut site, busy, &current, false);
    let footprint = Footprint::of(&site.lab.hosts[0]);
    assert!(footprint.maps < SMALL_MAPS, "the maps have not shrunk: {footprint}");
    assert_ne!(abi(&site), previous_abi, "control: the ABI differs");
    let lost = count_lost(&format!("upgrade with {backends}"), &mut groups, lost);
    assert!(lost.is_empty(), "{} are lost: {:#?}", lost.len(), &lost[..lost.len().min(8)]);
    for Group { name, mut connections } in groups {
        assert_alive(&mut connections, name);
        close(connections);
    }
    for host in &site.lab.hosts {
        wait_for("converted connections leave the table", TIMEOUT, || usage(host).established == 0);
    }

    let busy = open_busy(&mut site);
    let mut groups = open_idle(&mut site, 3000, change_backends);
    let lost = roll(&mut site, busy, &previous, true);
    assert_eq!(abi(&site), previous_abi);
    count_lost(&format!("downgrade with {backends}"), &mut groups, lost);
}

#[test]
fn rolling_upgrade_keeps_service_connections() {
    upgrade_and_downgrade("prevsame", false);
}

#[test]
fn rolling_upgrade_keeps_connections_to_former_backends() {
    upgrade_and_downgrade("prevother", true);
}

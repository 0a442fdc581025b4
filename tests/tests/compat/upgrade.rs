//! A gossip cluster of the latest release is upgraded node by node, under traffic.

use std::{
    io::ErrorKind,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    thread,
    time::Duration,
};

use overlay_lab::{Host, Load, Receive as _, Release, direct, figure, wait_for};
use overlay_tests::{
    connections::{Client, End, Listeners, assert_alive},
    fleet::{BLUE, Fleet, v4, v6},
    support::{container, wait_healthy},
};

const NAME: &str = "upgrade::a_rolling_upgrade_and_downgrade_keep_traffic_and_policies";
const TIMEOUT: Duration = Duration::from_secs(20);
/// Each container's host and name. `a` is the client, `b` and `c` are its backends, and `d` must not reach them.
const CONTAINERS: [(usize, &str); 4] = [(0, "a"), (1, "b"), (2, "c"), (0, "d")];
const SETUP: [&str; 3] = [
    "network update blue --routing auto",
    "service add db --network blue --ip 10.1.250.1 --port 80 --endpoint b --endpoint c",
    "policy add db --network blue --for db --allow-from endpoint:a",
];
const VIP: (Ipv4Addr, u16) = (Ipv4Addr::new(10, 1, 250, 1), 80);
const UDP_PORT: u16 = 9;

fn overlay(host: &Host, line: &str) -> String {
    host.cli(line).expect(line)
}

fn wait_on_all(fleet: &Fleet, kind: &str, name: &str) {
    wait_for(&format!("all nodes have the {kind} {name}"), TIMEOUT, || {
        fleet.lab.hosts.iter().all(|host| host.query(&[kind, "show", name]).is_ok())
    });
}

fn wait_direct(fleet: &Fleet) {
    direct::wait_direct(&fleet.lab.hosts.iter().collect::<Vec<_>>()).expect("direct routing");
}

fn start(fleet: &mut Fleet) {
    fleet.start();
    for (number, (host, name)) in (1..).zip(CONTAINERS) {
        fleet
            .lab
            .declare_container(host, BLUE, name, &[v4(number).into(), v6(number).into()])
            .expect("declared");
    }
    fleet.lab.bind_all().expect("bound");
    fleet.wait_agreed(&[0, 1, 2], CONTAINERS.len(), TIMEOUT);
    let reaches_backend = || container(&fleet.lab, "d").netns.ping(v4(2).into());
    wait_for("the control: d reaches b without a policy", TIMEOUT, reaches_backend);
    for line in SETUP {
        overlay(&fleet.lab.hosts[0], line);
    }
    wait_on_all(fleet, "policy", "db");
    wait_for("the policy is enforced", TIMEOUT, || !reaches_backend());
    wait_direct(fleet);
}

#[test]
fn a_rolling_upgrade_and_downgrade_keep_traffic_and_policies() {
    let Some(previous) = Release::LATEST.binary(NAME) else { return };
    let mut fleet = Fleet::unstarted("cupgrade", 3);
    let current = fleet.lab.hosts[0].overlay.clone();
    let version = overlay(&fleet.lab.hosts[0], "--version");
    fleet.lab.hosts.iter_mut().for_each(|host| host.overlay.clone_from(&previous));
    assert_ne!(overlay(&fleet.lab.hosts[0], "--version"), version, "the control");
    start(&mut fleet);

    let (client, vip) = (Client::new(&container(&fleet.lab, "a").netns), SocketAddr::from(VIP));
    let mut listeners = Listeners::new(&fleet.lab, vip.port());
    let mut open: Vec<_> = (0..50).map(|_| listeners.open(&client, vip).expect("a connection")).collect();
    let [allowed, server, denied] = ["a", "b", "d"].map(|name| {
        let bind = || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, UDP_PORT));
        container(&fleet.lab, name).netns.enter(bind).expect("inside").expect("bound")
    });
    let load = Load::with_rate(&fleet.lab, "a", "b", 2000).expect("a load");
    let mut forbidden = 0;
    thread::scope(|scope| {
        let upgrade = scope.spawn(|| {
            let rounds =
                [&current, &previous].into_iter().flat_map(|binary| (0..3).map(move |index| (index, binary)));
            for (round, (index, binary)) in rounds.enumerate() {
                let host = &mut fleet.lab.hosts[index];
                host.stop_agent().expect("stopped");
                host.overlay.clone_from(binary);
                host.start_agent().expect("started");
                fleet.wait_connected();
                // The changes cross between the versions in both directions.
                for author in [0, 2] {
                    let name = format!("s{round}{author}");
                    overlay(
                        &fleet.lab.hosts[author],
                        &format!("service add {name} --network blue --endpoint a"),
                    );
                    wait_on_all(&fleet, "service", &name);
                }
                let created = fleet.lab.hosts[index].query(&["network", "create", &format!("n{round}")]);
                assert_eq!(created.expect("created")["routing"], "vxlan", "an upgrade keeps the default");
                wait_direct(&fleet);
                assert_alive(&mut open, "open service connections");
                listeners.short(&client, vip, End::Client).expect("a new service connection");
            }
        });
        while !upgrade.is_finished() {
            denied.send_to(b"d", (v4(2), UDP_PORT)).expect("sent");
            forbidden += 1;
            thread::sleep(Duration::from_millis(2));
        }
    });
    let report = load.stop().expect("a report");
    figure("upgrade", "datagrams lost", format!("{} of {}", report.lost, report.sent));
    figure("upgrade", "forbidden datagrams sent", forbidden);
    report.assert_clean();
    server.set_nonblocking(true).expect("set");
    assert_eq!(
        server.receive(&mut [0]).map_err(|error| error.kind()),
        Err(ErrorKind::WouldBlock),
        "one from d arrived"
    );
    allowed.send_to(b"a", (v4(2), UDP_PORT)).expect("sent");
    wait_for("the control: one from a arrives", TIMEOUT, || server.receive(&mut [0]).is_ok());
    wait_healthy(&fleet.lab, TIMEOUT);
}

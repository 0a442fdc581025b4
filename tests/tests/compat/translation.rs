//! A node of an earlier release in a network that translates or routes directly.

use std::time::Duration;

use aya::maps::MapInfo;
use overlay_lab::{
    Lab, Release, direct, run,
    translation::{TRANSLATED, wait_switched},
    wait_for,
};
use overlay_tests::{
    LabBuilder,
    fleet::{BLUE, Fleet, v4},
    support::{container, forwarded, wait_healthy},
    transfer::{Pair, listen},
};

const NAME: &str = "translation::an_earlier_release_gets_vxlan";
const TIMEOUT: Duration = Duration::from_secs(20);
const PORT: u16 = 7000;

#[test]
fn an_earlier_release_gets_vxlan() {
    let Some(previous) = Release::D8f34259.binary(NAME) else { return };
    let mut fleet = Fleet::unstarted("ctrans", 3);
    fleet.lab.hosts[2].overlay = previous;
    fleet.start();
    for (host, name) in (0..).zip(["a", "b", "old"]) {
        fleet.lab.declare_container(host, BLUE, name, &[v4(host as u8 + 1).into()]).expect("declared");
    }
    fleet.lab.bind_all().expect("bound");
    fleet.wait_agreed(&[0, 1, 2], 3, TIMEOUT);
    let hosts = &fleet.lab.hosts;
    run(hosts[0].overlay().args(["network", "update", BLUE, "--routing", "translated"])).expect("updated");
    wait_switched(&hosts[..2], 1).expect("loaded");
    let [to_new, to_old] = [("b", 2), ("old", 3)].map(|(name, number)| {
        let listener = listen(&container(&fleet.lab, name).netns, PORT);
        Pair::open(&container(&fleet.lab, "a").netns, (v4(number), PORT).into(), &listener)
    });
    wait_for("the control: a flow to a new node is translated", TIMEOUT, || {
        to_new.transfer(1, [4 << 20; 2]).expect("intact");
        forwarded(&hosts[1], "from_translated") != 0
    });
    to_old.transfer(1, [16 << 20; 2]).expect("intact");
    direct::wait_mode(&hosts[0], "h3", "vxlan", "the node does not accept translation").expect("a reason");
    wait_healthy(&fleet.lab, TIMEOUT);
}

#[test]
fn flows_to_and_from_the_latest_release_are_translated() {
    let name = "translation::flows_to_and_from_the_latest_release_are_translated";
    let Some(previous) = Release::LATEST.binary(name) else { return };
    let builder = LabBuilder::pair("ctrans3").network_options(BLUE, TRANSLATED).reuse_programs(false);
    let mut lab = builder.with(|lab| lab.hosts[1].overlay = previous).start();
    wait_switched(&lab.hosts, 1).expect("loaded");
    let listener = listen(&container(&lab, "b").netns, PORT);
    let received = || [0, 1].map(|host| forwarded(&lab.hosts[host], "from_translated"));
    for lengths in [[4 << 20, 0], [0, 4 << 20], [4 << 20; 2]] {
        let to = (container(&lab, "b").ips[0], PORT).into();
        let (pair, before) = (Pair::open(&container(&lab, "a").netns, to, &listener), received());
        wait_for("both directions are translated", TIMEOUT, || {
            pair.transfer(1, lengths).expect("intact");
            received().iter().zip(before).all(|(after, before)| *after > before + 200)
        });
    }
    let pair = Pair::open(&container(&lab, "a").netns, (container(&lab, "b").ips[0], PORT).into(), &listener);
    pair.stream_while(|| upgrade_keeps_host_connections(&mut lab));
    wait_healthy(&lab, TIMEOUT);
}

fn upgrade_keeps_host_connections(lab: &mut Lab) {
    let map_ids = |lab: &Lab| {
        let id = |name| MapInfo::from_pin(lab.hosts[1].pin_dir.join("maps").join(name)).expect(name).id();
        ["BULK_FLOWS", "TRANSLATIONS", "CONNECTIONS"].map(id)
    };
    let before = map_ids(lab);
    lab.hosts[1].overlay = lab.hosts[0].overlay.clone();
    lab.hosts[1].restart_agent().expect("upgraded");
    let received = forwarded(&lab.hosts[1], "from_translated");
    wait_for("the stream is still translated", TIMEOUT, || {
        forwarded(&lab.hosts[1], "from_translated") > received + 200
    });
    assert_eq!(map_ids(lab), before);
}

#[test]
fn an_earlier_release_gets_a_note_on_port_filters() {
    let name = "translation::an_earlier_release_gets_a_note_on_port_filters";
    let Some(previous) = Release::R3212c772.binary(name) else { return };
    let builder =
        LabBuilder::pair("cdirect3").network_options(BLUE, "routing = \"auto\"\n").reuse_programs(false);
    let lab = builder.with(|lab| lab.hosts[1].overlay = previous).start();
    direct::wait_direct(&[&lab.hosts[0], &lab.hosts[1]]).expect("direct routing");
    let status = run(lab.hosts[0].overlay().arg("status")).expect("healthy");
    assert!(status.contains("with h2, whose version cannot fall back"), "{status}");

    let _listeners = [25, PORT].map(|port| listen(&container(&lab, "b").netns, port));
    let filter =
        "table bridge cloud { chain c { type filter hook forward priority 0; tcp dport 25 drop; }; }";
    lab.underlay.netns.run(&["nft", filter]).expect("filtered");
    let explain = |port: u16| {
        lab.hosts[0].overlay().args(["explain", "a", "b", &port.to_string()]).output().expect("it runs")
    };
    assert!(explain(PORT).status.success(), "the control");
    let answer = format!("{:?}", explain(25));
    assert!(answer.contains("the switch's port filters"), "{answer}");
}

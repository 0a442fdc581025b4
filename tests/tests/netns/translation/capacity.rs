//! More bulk flows than the maps of translation hold at first.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    sync::Mutex,
    time::Instant,
};

use overlay_common::translation::MAX_TRANSLATIONS;
use overlay_lab::{
    Lab, figure, over_v4, raise_file_limit,
    translation::{TRANSLATED, wait_switched},
    wait_for,
};
use overlay_tests::{
    LabBuilder,
    support::{BLUE, assert_no_repairs, container, v4},
    transfer::{Pair, listen},
};

use super::{MIB, PORT, TIMEOUT, connect, lab, node, received, wait_translated};

const FLOWS: u32 = MAX_TRANSLATIONS + 108;
/// A process may be limited to 20 000 files, so the tests take turns with their connections.
static FILES: Mutex<()> = Mutex::new(());

/// Both ends of `FLOWS` connections.
fn open_many(lab: &Lab) -> Vec<[TcpStream; 2]> {
    raise_file_limit();
    let listener = listen(&container(lab, "b").netns, PORT + 1);
    let open = |_| {
        [TcpStream::connect((v4(2), PORT + 1)).expect("connected"), listener.accept().expect("accepted").0]
    };
    container(lab, "a").netns.enter(|| (0..FLOWS).map(open).collect()).expect("inside")
}

/// Sends a GSO packet on each connection, and returns whether a new bulk flow is then translated.
fn translates_beside(lab: &Lab, busy: &mut [[TcpStream; 2]]) -> bool {
    let mut message = [0; 3000];
    for [client, server] in busy {
        client.write_all(&message).and_then(|()| server.read_exact(&mut message)).expect("delivered");
    }
    let before = received(lab);
    connect(lab, ("a", "b"), v4(2).into()).transfer(1, [8 * MIB, 0]).expect("intact");
    received(lab)[1] > before[1] + 10
}

#[test]
fn the_maps_grow_with_the_busy_connections() {
    let _turn = FILES.lock();
    let lab = lab("transmany", over_v4, "");
    let (earlier, mut busy) = (connect(&lab, ("a", "b"), v4(2).into()), open_many(&lab));
    wait_translated(&lab, &earlier, [4 * MIB, 0]);
    earlier.stream_while(|| {
        translates_beside(&lab, &mut busy);
        wait_switched(&lab.hosts[..1], 2).expect("the maps have grown");
    });
    wait_for("a new flow is translated", TIMEOUT, || {
        translates_beside(&lab, &mut busy) && node(&lab)["routing"] == "translated"
    });
    wait_translated(&lab, &earlier, [4 * MIB, 0]);
    lab.hosts.iter().for_each(assert_no_repairs);
}

#[test]
fn past_the_limit_the_list_of_nodes_says_so() {
    let _turn = FILES.lock();
    let lab = lab("translimit", over_v4, &format!("[connections]\nmax = {}", 4 * MAX_TRANSLATIONS));
    let mut busy = open_many(&lab);
    assert!(
        translates_beside(&lab, &mut busy[..7000]) && node(&lab)["routing"] == "translated",
        "the control"
    );
    wait_for("the reason", TIMEOUT, || {
        translates_beside(&lab, &mut busy);
        node(&lab)["routing_reason"].to_string().contains("too many host connections")
    });
    drop(busy);
    wait_for("it is translated again", TIMEOUT, || {
        translates_beside(&lab, &mut []) && node(&lab)["routing"] == "translated"
    });
}

#[test]
fn past_the_first_capacity_new_flows_are_translated() {
    let lab = LabBuilder::pair("transrate").network_options(BLUE, TRANSLATED).start();
    wait_switched(&lab.hosts, 1).expect("loaded");
    let (listener, start) = (listen(&container(&lab, "b").netns, PORT), Instant::now());
    let segments = |flows| {
        let before = received(&lab)[1];
        for _ in 0..flows {
            let pair = Pair::open(&container(&lab, "a").netns, (v4(2), PORT).into(), &listener);
            pair.transfer(1, [MIB, 0]).expect("intact");
        }
        received(&lab)[1] - before
    };
    let [first, _, last] = [1000, FLOWS, 1000].map(segments);
    let rate = f64::from(FLOWS + 2000) / start.elapsed().as_secs_f64();
    figure("translation", "new flows per second", format!("{rate:.0}"));
    assert!(last > first / 2, "{first} segments of the first flows were translated, and {last} of the last");
}

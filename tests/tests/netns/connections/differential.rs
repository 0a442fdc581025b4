//! The same seeded histories go through our VIPs and policies, and through nftables with DNAT and `ct state`. What the
//! sockets receive there, they must receive here.

mod history;
mod netfilter;
mod world;

use std::{
    net::UdpSocket,
    ops::Range,
    thread,
    time::{Duration, Instant},
};

use overlay_lab::{Service, figure, first_seed, full, wait_for};
use overlay_tests::{
    connections::{PORTS, ServiceLab, node, published, service, usage},
    support::{container, v4},
};

use self::{
    history::{AFTER_UDP_TIMEOUT, FLOOD_STEP, History, STEPS},
    netfilter::Netfilter,
    world::World,
};
use crate::network_policy::apply;

/// The histories that run at the same time.
const BATCH: u64 = 200;
const STEP_TIME: Duration = Duration::from_millis(500);
/// All timeouts but that of established TCP, in seconds: those of TCP, and those of UDP, which outlast the floods. Ours are
/// longer by the delay that a busy host may add.
const NETFILTER_TIMEOUTS: [u64; 2] = [2, 8];
const OUR_TIMEOUTS: [u64; 2] = [4, 12];
/// Longer than both for TCP.
const PAUSE: Duration = Duration::from_secs(OUR_TIMEOUTS[0] + 2);
/// Longer than both for UDP.
const UDP_PAUSE: Duration = Duration::from_secs(OUR_TIMEOUTS[1] + 2);

const POLICIES: &str = r#"
[[policy]]
name = "client"
network = "blue"
for = "endpoint:a"
allow_from = "none"
allow_to = "endpoint:c 80 80/udp"
[[policy]]
name = "server"
network = "blue"
for = "endpoint:c"
allow_from = "endpoint:a 80 80/udp, outside 80/udp"
allow_to = "none"
"#;

#[test]
fn what_survives_nf_conntrack_survives_our_table() {
    let mut site = ServiceLab::new("conndiff", 2);
    let publish = vec![format!("{}:80/udp", history::UDP_PUBLISHED)];
    site.lab.cluster.services.push(Service { publish, ..service("udp", history::UDP_VIP, &["c"]) });
    site.configure_with(32_768, 8192, OUR_TIMEOUTS);
    site.start();
    let first = first_seed();
    let count = if full() { 2000 } else { BATCH };
    let (mut survivors, mut unexplained) = (0, Vec::new());
    for start in (first..first + count).step_by(BATCH as usize) {
        let histories: Vec<History> = (start..start + BATCH).map(History::of).collect();
        let [ours, theirs] = run(&mut site, &histories);
        for ((history, ours), theirs) in histories.iter().zip(ours).zip(theirs) {
            survivors += u64::from(theirs.iter().flatten().any(|step| *step == STEPS));
            let [late_reply, _, new_reply] = AFTER_UDP_TIMEOUT;
            assert!(history.is_tcp || theirs[0].contains(&new_reply), "the control: {history:?}");
            let expires_alike = ours[0].contains(&late_reply) == theirs[0].contains(&late_reply);
            if !(expires_alike && (0..2).all(|end| ours[end].is_superset(&theirs[end]))) {
                unexplained.push(format!("{history:?}: received {ours:?}, with nf_conntrack {theirs:?}"));
            }
        }
    }
    let summary = format!("{count}, of which {survivors} survive it");
    figure("connections", "histories compared with nf_conntrack", summary);
    assert!(unexplained.is_empty(), "{} differences:\n{}", unexplained.len(), unexplained.join("\n"));
    assert!((count / 2..count).contains(&survivors), "the control: {survivors} survive nf_conntrack");
}

/// What the sockets of each history receive, with our table and with netfilter's.
fn run(site: &mut ServiceLab, histories: &[History]) -> [Vec<world::Received>; 2] {
    site.set_backends(&["c"]);
    apply(&mut site.lab, String::new());
    let netfilter = Netfilter::new(NETFILTER_TIMEOUTS);
    let ours = ["a", "c"].map(|name| &container(&site.lab, name).netns);
    let mut worlds =
        [World::open(ours, Some(&site.external), histories), World::open(netfilter.ends(), None, histories)];
    // From now on a TCP connection that loses its entry does not find its backend again.
    netfilter.remove_backend();
    site.set_backends(&["d"]);
    apply(&mut site.lab, POLICIES.to_owned());
    // A busy neighbour evicts every entry that can be evicted.
    let neighbour = container(&site.lab, "b").netns.bind_udp("0.0.0.0:0").expect("bound");
    let flood = |ports: Range<u16>| {
        ports.for_each(|port| _ = neighbour.send_to(b"x", (v4(history::TCP_VIP), port)).expect("sent"));
    };
    // It takes all the room that it can get before the first request.
    flood(1000..10_000);
    for step in 0..STEPS {
        for world in &mut worlds {
            world.step(step);
        }
        let start = Instant::now();
        if step == FLOOD_STEP {
            flood(20_000..45_000);
            flood_from_outside(site);
        }
        thread::sleep(STEP_TIME.saturating_sub(start.elapsed()));
    }
    for world in &mut worlds {
        world.lose(STEPS);
    }
    thread::sleep(PAUSE);
    flood(1000..20_000);
    for world in &mut worlds {
        world.step(STEPS);
    }
    thread::sleep(UDP_PAUSE);
    for step in AFTER_UDP_TIMEOUT {
        for world in &mut worlds {
            world.step(step);
        }
        thread::sleep(STEP_TIME);
    }
    // Ours is read last, so a delay cannot count against it.
    let [ours, theirs] = worlds;
    let theirs = theirs.finish();
    thread::sleep(STEP_TIME);
    let ours = ours.finish();
    for host in &site.lab.hosts {
        let what = format!("the entries on {} end, for the seeds from {}", host.name, histories[0].seed);
        wait_for(&what, 8 * PAUSE, || usage(host).established == 0);
    }
    [ours, theirs]
}

/// Opens more UDP flows than the external clients' LRU map holds.
fn flood_from_outside(site: &ServiceLab) {
    let flood = || {
        for source in 1000..3500 {
            let socket = UdpSocket::bind((node(98, 0), source)).expect("bound");
            PORTS.for_each(|port| _ = socket.send_to(b"x", published(1, 0, port)).expect("sent"));
        }
    };
    site.outside.enter(flood).expect("inside");
}

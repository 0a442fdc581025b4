//! Transfers while the path and the agents fail at random, with so few source ports that each is soon used again.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::Duration,
};

use overlay_lab::{Host, Netns, Random, figure, first_seed, full, over_v4};
use overlay_tests::{
    delay::Delay,
    support::{addresses, forwarded, v4},
    transfer::{Pair, listen},
};

use super::{MIB, PORT, router};

const CLIENTS: u16 = 4;
/// What the router does to TCP for a while.
const RULES: [&str; 8] = [
    "drop",
    "ip saddr 10.88.0.1 drop",
    "ip saddr 10.88.0.2 drop",
    "meta length gt 600 drop",
    "numgen random mod 20 0 drop",
    "reject with tcp reset",
    "tcp flags syn tcp sequence set 1",
    "tcp flags rst drop",
];

fn inject(random: &mut Random, router: &Netns, hosts: &mut [Host]) {
    let pause = |random: &mut Random, millis| thread::sleep(Duration::from_millis(random.below(millis)));
    pause(random, 3000);
    let host = &mut hosts[random.below(2) as usize];
    match RULES.get(random.below(RULES.len() as u64 + 3) as usize) {
        Some(rule) => {
            router::set_fault(router, rule);
            pause(random, 600);
            router::set_fault(router, "");
        }
        None if random.below(2) == 0 => drop(router.run(&["conntrack", "-F"]).expect("flushed")),
        None => {
            host.kill_agent().expect("killed");
            pause(random, 600);
            host.start_agent().expect("started");
        }
    }
}

/// Runs the transfer of a seed, in bursts so that faults meet it in every state. Returns its longest stall.
fn transfer(seed: u64, pair: &Pair) -> Duration {
    let mut random = Random::new(seed);
    let bursts = (0..=random.below(6)).map(|_| {
        let len = MIB + random.below(7 * MIB as u64) as usize;
        let lengths = [[len, 0], [0, len], [len, len]][random.below(3) as usize];
        let stall =
            pair.transfer(random.next() >> 1, lengths).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        thread::sleep(Duration::from_millis(random.below(250)));
        stall
    });
    bursts.max().unwrap_or_default()
}

#[test]
fn no_fault_breaks_a_connection_or_misdelivers_a_byte() {
    transfer_under_faults("transfault", None);
}

#[test]
fn no_fault_breaks_a_delayed_connection() {
    transfer_under_faults("transdelay", Some(Duration::from_millis(2)));
}

fn transfer_under_faults(name: &str, round_trip: Option<Duration>) {
    let mut lab = super::lab(name, over_v4, "source_ports = \"9000-9015\"");
    let _delay =
        round_trip.map(|time| Delay::insert(&lab.underlay, &lab.hosts[1].name, time).expect("inserted"));
    let (next, count) = (AtomicU64::new(first_seed()), if full() { 1000 } else { 80 });
    let (client, server) = (&lab.containers[0].netns, &lab.containers[1].netns);
    let run = |port| {
        let listener = listen(server, port);
        let seeds = (0..)
            .map(|_| next.fetch_add(1, Ordering::Relaxed))
            .take_while(|seed| *seed < first_seed() + count);
        let stalls = seeds.map(|seed| {
            let to = [addresses(2)[0], addresses(2)[1], v4(100).into()][(seed % 3) as usize];
            transfer(seed, &Pair::open(client, SocketAddr::new(to, port), &listener))
        });
        stalls.max()
    };
    let longest = thread::scope(|scope| {
        let clients: Vec<_> = (PORT..PORT + CLIENTS).map(|port| scope.spawn(move || run(port))).collect();
        let mut random = Random::new(first_seed());
        while !clients.iter().all(thread::ScopedJoinHandle::is_finished) {
            inject(&mut random, &lab.underlay.netns, &mut lab.hosts);
        }
        clients.into_iter().filter_map(|client| client.join().expect("no transfer is broken")).max()
    });
    let sent = |counter| lab.hosts.iter().map(|host| forwarded(host, counter)).sum::<u64>();
    let (translated, tunnelled) = (sent("to_translated"), sent("to_underlay"));
    figure("translation", "packets under faults", format!("{translated} translated, {tunnelled} in VXLAN"));
    figure(
        "translation",
        &format!("longest stall in {count} transfers"),
        format!("{:?}", longest.unwrap_or_default()),
    );
    assert_ne!(translated, 0, "the control");
}

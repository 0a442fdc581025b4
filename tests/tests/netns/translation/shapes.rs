//! Applications on a clean path. Each has its own DSCP, by which the router counts its bytes on either transport.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use overlay_lab::{Lab, Netns, Random, Service, figure, first_seed, full, over_v4, wait_for};
use overlay_tests::{
    LabBuilder,
    connections::service,
    support::{BLUE, Drops, GATEWAYS, container, v4},
    transfer::{Pair, listen},
};

use super::{MIB, PORT, TIMEOUT, connect, node, router, wait_translated};

const KB: usize = 1000;
const MB: usize = 1_000_000;
const PUBLISHED_PORT: u16 = 6999;
/// A container in a network that is routed to blue, and does not translate.
const ROUTED: Ipv4Addr = Ipv4Addr::new(10, 2, 0, 2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Client {
    Pooled,
    /// It sends the large messages.
    Uploading,
    /// It opens a connection for each request.
    Reconnecting,
    /// It is outside the overlay, and TC balances its connection.
    External,
}

#[derive(Debug)]
struct Shape {
    client: Client,
    connections: u16,
    /// The sizes of the messages, which are equally likely.
    sizes: Vec<usize>,
    longest_pause_ms: u64,
}

fn shape(client: Client, connections: u16, sizes: &[(usize, usize)], longest_pause_ms: u64) -> Shape {
    let sizes = sizes.iter().flat_map(|(weight, size)| vec![*size; *weight]).collect();
    Shape { client, connections, sizes, longest_pause_ms }
}

struct TranslatedPair {
    outside: Netns,
    lab: Lab,
}

impl TranslatedPair {
    fn start(name: &str) -> Self {
        let publish = vec![format!("{PUBLISHED_PORT}:{PUBLISHED_PORT}")];
        let builder = LabBuilder::pair(name)
            .network_options(BLUE, GATEWAYS)
            .network("green", 44, &["10.2.0.0/24"])
            .network_options(
                "green",
                "gateways = [\"10.2.0.254\"]\nroutes = [\"blue\"]\nrouting = \"vxlan\"\n",
            )
            .container(1, "green", "routed", &[ROUTED.into()])
            .service(Service { publish, ..service("www", 100, &["b"]) })
            .forwarding()
            .with(|lab| lab.hosts[0].set_tc_balancing(true).expect("set"));
        let lab = super::start(builder, "");
        Self { outside: lab.add_machine("out", &over_v4(99)).expect("attached"), lab }
    }

    /// Runs one connection of a shape until `is_done`.
    fn request(&self, shape: &Shape, dscp: u8, port: u16, is_done: &AtomicBool) {
        let (from, to) = if shape.client == Client::External {
            (&self.outside, SocketAddr::new(over_v4(1)[0], PUBLISHED_PORT))
        } else {
            (
                &container(&self.lab, "a").netns,
                (v4(if port.is_multiple_of(2) { 2 } else { 100 }), port).into(),
            )
        };
        let (listener, mut random) =
            (listen(&container(&self.lab, "b").netns, to.port()), Random::new(port.into()));
        let open = || Pair::open(from, to, &listener).with_dscp(dscp);
        let mut pair = open();
        while !is_done.load(Ordering::Relaxed) {
            let size = shape.sizes[random.below(shape.sizes.len() as u64) as usize];
            let [request, response] =
                if shape.client == Client::Uploading { [size, 100] } else { [100, size] };
            pair.transfer(1, [request, 0]).and_then(|_| pair.transfer(2, [0, response])).expect("intact");
            if shape.client == Client::Reconnecting {
                pair = open();
            }
            thread::sleep(Duration::from_millis(random.below(shape.longest_pause_ms)));
        }
    }

    /// Runs all shapes at once while `watch` runs. Their DSCPs count from 1.
    fn run<T: Send>(&self, shapes: &[Shape], watch: impl FnOnce() -> T + Send) -> T {
        let is_done = &AtomicBool::new(false);
        thread::scope(|scope| {
            let connections = shapes.iter().zip(1..).flat_map(|one| vec![one; one.0.connections.into()]);
            for ((shape, dscp), port) in connections.zip(PORT..) {
                scope.spawn(move || self.request(shape, dscp, port, is_done));
            }
            let result = scope.spawn(watch).join();
            is_done.store(true, Ordering::Relaxed);
            result.expect("watched")
        })
    }
}

#[test]
fn applications_have_most_of_their_bytes_translated() {
    let site = TranslatedPair::start("transapps");
    let (lab, router) = (&site.lab, &site.lab.underlay.netns);
    let drops = Drops::read(&lab.hosts[1]);
    connect(lab, ("a", "routed"), ROUTED.into()).transfer(1, [8 * MIB; 2]).expect("intact");
    let malformed = drops.since(&lab.hosts[1]).total("malformed");
    wait_translated(lab, &connect(lab, ("a", "b"), v4(2).into()), [4 * MIB; 2]);
    let rows = [
        (("4 MB and silence", 85), shape(Client::Pooled, 1, &[(1, 4 * MB)], 1500)),
        (("4 MB and 500 bytes", 85), shape(Client::Pooled, 1, &[(1, 4 * MB), (19, 500)], 60)),
        (("keep-alive", 85), shape(Client::Pooled, 4, &[(16, 2 * KB), (3, 100 * KB), (1, 2 * MB)], 80)),
        (("uploads", 85), shape(Client::Uploading, 1, &[(1, 3 * MB), (9, 30 * KB)], 80)),
        (("new connections of 1 MB", 70), shape(Client::Reconnecting, 1, &[(1, MB)], 300)),
        (("a published port", 85), shape(Client::External, 1, &[(1, 2 * MB)], 500)),
    ];
    let (targets, shapes): (Vec<_>, Vec<_>) = rows.into_iter().unzip();
    let periods = if full() { vec![Duration::from_mins(1); 5] } else { vec![Duration::from_secs(6)] };
    let percents: Vec<Vec<u64>> = site.run(&shapes, || {
        periods.iter().map(|period| router::translated_percents(router, shapes.len(), *period)).collect()
    });
    let mut missed = Vec::new();
    for (index, (name, least)) in targets.into_iter().enumerate() {
        let own: Vec<u64> = percents.iter().map(|period| period[index]).collect();
        figure("translation", &format!("percent translated: {name}"), format!("{own:?}"));
        missed.extend(own.iter().any(|percent| *percent < least).then_some(name));
    }
    assert_eq!((missed, malformed), (Vec::new(), 0), "{percents:?}");
}

fn generate(random: &mut Random) -> Shape {
    let client =
        [Client::Pooled, Client::Pooled, Client::Uploading, Client::Reconnecting][random.below(4) as usize];
    let connections = 1 << random.below(7);
    let mut sizes = vec![(1, 300 * KB + random.below(4 * MB as u64) as usize)];
    sizes.extend((0..random.below(3)).map(|_| (1 << random.below(6), 100 << random.below(12))));
    shape(client, connections, &sizes, (u64::from(connections) * (4 << random.below(7))).min(3000))
}

#[test]
fn no_generated_application_causes_a_fallback() {
    let site = TranslatedPair::start("transshapes");
    let (lab, router) = (&site.lab, &site.lab.underlay.netns);
    wait_translated(lab, &connect(lab, ("a", "b"), v4(2).into()), [4 * MIB; 2]);
    router::count_failures(router);
    for seed in (first_seed()..).take(if full() { 30 } else { 3 }) {
        let mut random = Random::new(seed);
        let shapes: Vec<Shape> = (0..=random.below(3)).map(|_| generate(&mut random)).collect();
        site.run(&shapes, || {
            let start = Instant::now();
            while start.elapsed() < Duration::from_secs(6) {
                for peer in [node(lab), lab.hosts[1].query(&["node", "list"]).expect("listed")[0].clone()] {
                    assert_eq!(peer["routing"], "translated", "seed {seed}: {peer}: {shapes:?}");
                }
                thread::sleep(Duration::from_millis(400));
            }
        });
        assert_eq!(router::failures(router), 0, "seed {seed}: {shapes:?}");
    }
    router::set_fault(router, "meta length gt 600 drop");
    wait_for("the control: a stall is counted", TIMEOUT, || {
        connect(lab, ("a", "b"), v4(2).into()).transfer(1, [4 * MIB, 0]).expect("intact");
        router::failures(router) > 0
    });
}

//! Runs the direct probes against a simulated path.

use overlay_common::{MacAddr, Vni};

use super::*;
use crate::TICK;

struct Simulation {
    paths: DirectPaths,
    now: Duration,
    answer: Answer,
    sent: Vec<Kind>,
}

impl Simulation {
    fn new(count: u32) -> Self {
        let ip = |number: u32| IpAddr::from((0x0a00_0000 + number).to_be_bytes());
        let sample = SamplePacket {
            src_mac: MacAddr::ZERO,
            dst_mac: MacAddr::ZERO,
            src: ip(1),
            dst: ip(2),
            length: 1450,
            replier: ip(3),
        };
        let path = |number| (DirectPath { vtep: ip(number), vni: Vni::FIRST, is_v6: false }, sample);
        let mut paths = DirectPaths::default();
        paths.set((0..count).map(path).collect());
        Self { paths, now: Duration::from_secs(1000), answer: Answer::Yes, sent: Vec::new() }
    }

    fn tick(&mut self, mut passes: impl FnMut(Kind) -> bool) {
        self.now += TICK;
        for Request { kind, serial, .. } in self.paths.round(self.now) {
            self.sent.push(kind);
            if kind == Kind::Question || passes(kind) {
                self.paths.record_reply(serial, self.answer, self.now);
            }
        }
    }

    fn direct(&self) -> usize {
        self.paths.deadlines(self.now).len()
    }

    /// How long it takes until this many paths are direct; `None` if more than ten minutes.
    fn until(&mut self, direct: usize, mut passes: impl FnMut(Kind) -> bool) -> Option<Duration> {
        let start = self.now;
        while self.direct() != direct {
            if self.now > start + Duration::from_mins(10) {
                return None;
            }
            self.tick(&mut passes);
        }
        self.now.checked_sub(start)
    }

    fn obstacle(&self) -> Option<Obstacle> {
        self.paths.obstacles(self.now).into_values().flatten().next().flatten()
    }
}

#[test]
fn a_path_is_direct_only_if_both_protocols_pass() {
    assert!(Simulation::new(1).until(1, |_| true) <= Some(2 * TICK));
    for dropped in [Kind::Tcp, Kind::Udp] {
        let mut simulation = Simulation::new(1);
        assert_eq!(simulation.until(1, |kind| kind != dropped), None);
        assert_eq!(simulation.obstacle(), Some(Obstacle::Filtered));
    }
}

#[test]
fn a_node_that_does_not_accept_gets_only_questions() {
    let mut simulation = Simulation { answer: Answer::No, ..Simulation::new(1) };
    assert_eq!(simulation.until(1, |_| true), None);
    assert!(simulation.sent.iter().all(|kind| *kind == Kind::Question));
    assert_eq!(simulation.obstacle(), Some(Obstacle::NotAccepted));
    simulation.answer = Answer::Yes;
    assert!(simulation.until(1, |_| true).is_some());
}

#[test]
fn a_path_falls_back_quickly_and_returns_ever_more_slowly() {
    let mut simulation = Simulation::new(1);
    simulation.until(1, |_| true).expect("direct");
    for hold in [5, 10, 20].map(Duration::from_secs) {
        assert!(simulation.until(0, |_| false).expect("fell back") <= LIFETIME + TICK);
        simulation.tick(|_| false);
        let took = simulation.until(1, |_| true).expect("returned");
        assert!((hold..hold + 2 * RETRY_INTERVAL).contains(&took), "{took:?}");
    }
}

#[test]
fn two_lost_rounds_in_three_do_not_end_direct_routing() {
    let mut simulation = Simulation::new(1);
    simulation.until(1, |_| true).expect("direct");
    let mut probes = 0;
    let every_third_round = |_| {
        probes += 1;
        (probes - 1) / 3 % 3 == 2
    };
    assert_eq!(simulation.until(0, every_third_round), None);
}

#[test]
fn a_stalled_agent_does_not_blame_the_path() {
    let mut simulation = Simulation::new(1);
    simulation.until(1, |_| true).expect("direct");
    simulation.now += Duration::from_secs(3);
    assert_eq!(simulation.direct(), 0);
    assert_eq!(simulation.until(1, |_| true), Some(TICK));
}

#[test]
fn a_late_reply_does_not_count() {
    let mut simulation = Simulation::new(1);
    for _ in 0..50 {
        let requests = simulation.paths.round(simulation.now);
        simulation.now += LIFETIME;
        for request in requests {
            simulation.paths.record_reply(request.serial, Answer::Yes, simulation.now);
        }
        assert_eq!(simulation.direct(), 0);
    }
    assert_eq!(simulation.obstacle(), Some(Obstacle::Probing));
}

#[test]
fn a_full_table_stays_direct_at_a_bounded_rate() {
    let mut simulation = Simulation::new(MAX_DIRECT_PATHS + 1);
    let full = MAX_DIRECT_PATHS as usize;
    simulation.until(full, |_| true).expect("all but one are direct");
    simulation.sent.clear();
    for _ in 0..600 {
        simulation.tick(|_| true);
    }
    assert_eq!(simulation.direct(), full);
    assert!(simulation.sent.len() <= 600 * 3 * MAX_BURST);
    let last = simulation.paths.obstacles(simulation.now).into_values().next_back();
    assert_eq!(last, Some(vec![Some(Obstacle::TooManyPaths)]));
}

#[test]
fn a_stateful_firewall_ends_direct_routing_once_both_nodes_know_of_it() {
    let mut simulation = Simulation { answer: Answer::YesThroughFirewalls, ..Simulation::new(1) };
    let firewall = |kind| kind != Kind::Stray;
    simulation.until(1, firewall).expect("direct");
    assert_eq!(simulation.until(0, firewall), None);
    simulation.answer = Answer::Yes;
    assert!(simulation.until(0, firewall).expect("fell back") <= LIFETIME + INTERVAL);
    assert_eq!(simulation.until(1, firewall), None);
    assert_eq!(simulation.obstacle(), Some(Obstacle::StatefulFirewall));
    assert!(simulation.until(1, |_| true).is_some());
}

#[test]
fn a_filter_on_one_port_means_vxlan_until_it_is_gone() {
    let frame = |port: u8| {
        let ip = [0x45, 0, 0, 24, 0, 0, 0, 0, 64, 6, 0, 0, 10, 0, 0, 1, 10, 0, 0, 2];
        [&[0; 12][..], &[8, 0], &ip, &[200, 0, 0, port]].concat()
    };
    let passes = |kind| !matches!(kind, Kind::Imitation(headers) if headers.transport[3] == 25);
    for (answer, port, is_filtered) in
        [(Answer::Yes, 25, true), (Answer::Yes, 80, false), (Answer::YesThroughFirewalls, 25, false)]
    {
        let mut simulation = Simulation { answer, ..Simulation::new(1) };
        simulation.until(1, passes);
        assert_eq!(simulation.paths.unverified(simulation.now).is_empty(), answer == Answer::Yes);
        let frame = frame(port);
        simulation
            .paths
            .add_samples((0..=frame.len()).map(|len| (Vni::FIRST.get(), &frame[..len])), simulation.now);
        assert_eq!(simulation.until(0, passes), is_filtered.then_some(7 * TICK), "{answer:?}, {port}");
        if is_filtered {
            assert_eq!(simulation.until(1, passes), None);
            let dropped = simulation.paths.dropped([10, 0, 0, 0].into()).map(ToString::to_string);
            assert_eq!(dropped.as_deref(), Some("TCP from 10.0.0.1:51200 to 10.0.0.2:25"));
            assert!(simulation.until(1, |_| true).is_some_and(|time| time <= RETRY_INTERVAL));
        }
    }
}

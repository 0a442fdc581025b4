//! Two CPUs handle segments of one connection at the same time.

use std::{
    hint,
    ops::Range,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};

use aya::{TestRun as _, TestRunOptions, programs::SchedClassifier};
use overlay_lab::{figure, full};
use overlay_tests::{
    fixture::{EndpointAddrs, OWN, REMOTE, VNI, VTEP},
    frames::vxlan,
    harness::{Hook, Kernel},
};

use crate::{
    policy,
    services::{self, SERVICE, tcp},
};

/// The source ports of one round.
const PORTS: Range<u16> = 1000..1064;
/// How often a thread spins before it leaves its CPU to the other thread.
const SPINS: u32 = 20_000;
/// The segments before the race, those of the two CPUs, and those that end the connection. `<` marks a reply.
const RACES: [(&str, [&str; 2], &str); 6] = [
    ("S <SA", ["A", "FA"], "<FA A"),
    ("S <SA", ["A", "<FA"], "FA <A"),
    ("S <SA", ["FA", "<FA"], "A <A"),
    ("S <SA <FA", ["A", "FA"], "<A"),
    ("S <SA A", ["FA", "<FA"], "A <A"),
    ("S <SA", ["A", "<R"], ""),
];

/// The programs for the client's segments and for the replies.
struct Programs {
    by_direction: [SchedClassifier; 2],
    server: EndpointAddrs,
}

impl Programs {
    /// Builds a segment, and returns the function that runs it.
    fn segment(&self, text: &str, port: u16) -> impl Fn() + use<'_> {
        let (program, frame) = match text.strip_prefix('<') {
            None => (&self.by_direction[0], tcp(&OWN, &self.server, (port, 80), text)),
            Some(flags) => (&self.by_direction[1], vxlan(VTEP, VNI, &tcp(&REMOTE, &OWN, (80, port), flags))),
        };
        move || {
            let options = TestRunOptions { data_in: Some(&frame), ..TestRunOptions::new() };
            program.test_run(options).expect("the kernel runs the program");
        }
    }

    fn play(&self, segments: &str) {
        for text in segments.split_whitespace() {
            PORTS.for_each(|port| self.segment(text, port)());
        }
    }

    fn race(&self, segments: [&str; 2]) {
        let arrivals = &AtomicUsize::new(0);
        let run = |side: usize| {
            for (index, port) in PORTS.enumerate() {
                let send = self.segment(segments[side], port);
                arrivals.fetch_add(1, Ordering::SeqCst);
                while !(0..SPINS).any(|_| arrivals.load(Ordering::SeqCst) >= 2 * (index + 1)) {
                    thread::yield_now();
                }
                // The programs reach the table after different times, so the threads take turns in starting later.
                (0..index / 2 * usize::from(index % 2 == side)).for_each(|_| hint::spin_loop());
                send();
            }
        };
        thread::scope(|scope| {
            scope.spawn(|| run(0));
            run(1);
        });
    }
}

fn assert_every_race_closes(name: &str, kernel: &Kernel, server: EndpointAddrs) {
    let open = |hook: Hook| {
        SchedClassifier::from_program_info(kernel.info(hook), hook.name().into()).expect("loaded")
    };
    let programs = Programs { by_direction: [Hook::FromContainer, Hook::FromUnderlay].map(open), server };
    programs.play("S <SA A");
    assert_eq!(kernel.services.established(), [PORTS.len() as u64, 0], "the control");
    let (duration, mut connections) = (Duration::from_millis(if full() { 5000 } else { 100 }), 0);
    let left_open = RACES.map(|(before, racing, after)| {
        let (start, mut open) = (Instant::now(), 0);
        while start.elapsed() < duration {
            programs.play("R");
            programs.play(before);
            programs.race(racing);
            programs.play(after);
            open += kernel.services.established()[0];
            connections += PORTS.len();
        }
        open
    });
    figure("races", &format!("connections {name}"), connections);
    assert_eq!(left_open, [0; RACES.len()], "the connections that stay open after {RACES:?}");
}

#[test]
fn no_fin_or_reset_is_lost_in_a_handshake() {
    for (name, mut kernel, server) in
        [("to a VIP", services::kernel(&[REMOTE]), SERVICE), ("under a policy", policy::allowing(80), REMOTE)]
    {
        assert_every_race_closes(name, &kernel, server);
        // Most handshakes then start in the LRU map, and move to `CONNECTIONS` during the race.
        kernel.services.configure(|config| config.max = 80);
        assert_every_race_closes(&format!("{name}, in a small table"), &kernel, server);
    }
}

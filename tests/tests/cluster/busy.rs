//! Hosts with saturated CPUs: no node is declared dead, and no policy waits for programs.

use std::{
    hint::black_box,
    io::ErrorKind,
    net::TcpStream,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use overlay_lab::{
    figure, full,
    translation::{has_switched, wait_switched},
    wait_for,
};

use overlay_tests::{
    fleet::{Fleet, millis},
    ring::Ring,
    support::container,
};

use crate::site::{ROUTED, TIMEOUT, fleet, ok};

const HOSTS: u8 = 8;
const MAX_POLICIES: usize = 20;

/// Busy-looping threads; they stop when dropped.
struct CpuLoad {
    end: Arc<AtomicBool>,
    threads: Vec<JoinHandle<u64>>,
}

impl CpuLoad {
    /// Starts two threads per CPU.
    fn start() -> Self {
        let cpus = thread::available_parallelism().expect("a number").get();
        let end = Arc::new(AtomicBool::new(false));
        let compute = || {
            let end = Arc::clone(&end);
            thread::spawn(move || {
                let mut iterations = 0_u64;
                while !end.load(Ordering::Relaxed) {
                    iterations = black_box(iterations + 1);
                }
                iterations
            })
        };
        let threads = (0..2 * cpus).map(|_| compute()).collect();
        Self { end, threads }
    }
}

impl Drop for CpuLoad {
    fn drop(&mut self) {
        self.end.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let iterations = thread.join().expect("it only counts");
            assert!(iterations > 0, "control: the thread ran");
        }
    }
}

#[test]
fn busy_hosts_are_not_taken_for_dead() {
    let mut fleet = Fleet::new("busy", HOSTS);
    fleet.populate();
    let (mark, all) = (fleet.mark(), fleet.all().collect::<Vec<_>>());
    let ring = Ring::start(&fleet, &all);
    let work = CpuLoad::start();
    thread::sleep(Duration::from_secs(if full() { 300 } else { 30 }));
    drop(work);
    let totals = ring.stop();
    let events: Vec<_> = fleet.all().flat_map(|host| fleet.since(&mark, host)).collect();
    let of = |state: &str| events.iter().filter(|(_, what)| what == state).count();
    figure("false_deaths", "lost, all CPUs busy", totals.figure());
    figure("false_deaths", "dead, agent_down", format!("{}, {}", of("dead"), of("agent_down")));
    assert!(events.iter().all(|(_, what)| what == "known"), "no node was seen as down: {events:?}");
    totals.assert_no_loss("all CPUs busy");
}

#[test]
fn policies_are_enforced_while_programs_load() {
    let fleet = fleet("loading", ROUTED, &[(0, "web"), (1, "db")]);
    let ([web, db], hosts) = (["web", "db"].map(|name| container(&fleet.lab, name)), &fleet.lab.hosts);
    let mut replies = Vec::new();
    // The closed port refuses a connection at once, unless a policy drops it.
    let mut wait_until_denied = |is_denied: bool| {
        let start = Instant::now();
        loop {
            let asked = Instant::now();
            fleet.status(1);
            replies.push(asked.elapsed());
            let sent = Instant::now();
            let connect = || TcpStream::connect_timeout(&(db.ips[0], 1).into(), Duration::from_millis(100));
            let error = web.netns.enter(connect).expect("entered").expect_err("closed");
            if (error.kind() == ErrorKind::TimedOut) == is_denied {
                return sent;
            }
            assert!(start.elapsed() < TIMEOUT, "the policy has no effect");
            thread::sleep(Duration::from_millis(20));
        }
    };
    let (work, mut delays) = (CpuLoad::start(), Vec::new());
    ok(&hosts[0], "network create bulk --subnet 10.9.0.0/24 --routing translated");
    wait_for("the load starts", TIMEOUT, || hosts[1].pin_dir.join("next/larger").exists());
    let mut enforced_while_loading = 0;
    while !has_switched(&hosts[1], 1) && delays.len() < MAX_POLICIES {
        let start = Instant::now();
        ok(&hosts[0], "policy add p --network blue --for endpoint:db --allow-from none");
        delays.push(wait_until_denied(true) - start);
        enforced_while_loading += u32::from(!has_switched(&hosts[1], 1));
        ok(&hosts[0], "policy delete p");
        wait_until_denied(false);
    }
    drop(work);
    wait_switched(hosts, 1).expect("loaded");
    assert!(enforced_while_loading > 0, "the policy has waited for the programs: {delays:?}");
    for (what, times) in [("policy add to enforcement", delays), ("API reply", replies)] {
        let longest = millis(*times.iter().max().expect("measured"));
        figure("loading", &format!("{what}, longest of {}", times.len()), longest);
    }
}

//! The traffic of the soak test. Each function is the body of one thread.

use std::{
    net::SocketAddr,
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    thread,
    time::{Duration, Instant},
};

use overlay_lab::{full, hang_timeout, scaled};
use overlay_tests::connections::{Client, Connection, End, Listeners, TIMEOUT, UdpServers, remove_broken};

/// The time between two short connections of one thread, except in a full run.
const PACE: Duration = Duration::from_millis(2);
/// The pause between two rounds over the long connections, or over the UDP flows.
const PAUSE: Duration = Duration::from_millis(100);
/// The number of failures after which the test stops early.
const MAX_FAILURES: usize = 20;

/// The progress of all threads.
#[derive(Default)]
pub(crate) struct Traffic {
    pub(crate) short: AtomicUsize,
    pub(crate) long_rounds: AtomicUsize,
    pub(crate) udp_requests: AtomicUsize,
    pub(crate) udp_lost: AtomicUsize,
    pub(crate) failures: Mutex<Vec<String>>,
    stopped: AtomicBool,
}

impl Traffic {
    pub(crate) fn stop(&self) {
        self.stopped.store(true, Relaxed);
    }

    pub(crate) fn is_running(&self) -> bool {
        !self.stopped.load(Relaxed)
    }

    fn fail(&self, what: String) {
        let mut failures = self.failures.lock().expect("not poisoned");
        failures.push(format!("after {} short connections: {what}", self.short.load(Relaxed)));
        if failures.len() >= MAX_FAILURES {
            self.stop();
        }
    }

    /// Opens and closes connections, on each of the paths in turn.
    pub(crate) fn short(&self, mut listeners: Listeners, paths: &[(Client, SocketAddr)]) {
        let mut due = Instant::now();
        for (number, (client, to)) in paths.iter().cycle().take_while(|_| self.is_running()).enumerate() {
            match listeners.short(client, *to, End::varying(number)) {
                Ok(_) => _ = self.short.fetch_add(1, Relaxed),
                Err(error) => self.fail(format!("a short connection to {to}: {error}")),
            }
            if !full() {
                due += PACE;
                thread::sleep(due.saturating_duration_since(Instant::now()));
            }
        }
    }

    /// Keeps the connections busy.
    pub(crate) fn long(&self, connections: &mut Vec<Connection>) {
        while self.is_running() {
            for lost in remove_broken(connections, hang_timeout(TIMEOUT)) {
                self.fail(format!("long: {lost}"));
            }
            self.long_rounds.fetch_add(1, Relaxed);
            thread::sleep(PAUSE);
        }
    }

    /// Sends requests on one lasting and one new UDP flow for each path. One request is in flight at a time.
    pub(crate) fn udp(&self, servers: &UdpServers, paths: &[(Client, SocketAddr)]) {
        let open = |(client, to): &(Client, SocketAddr)| {
            client.within(scaled(Duration::from_secs(1))).udp(*to).expect("a socket")
        };
        let lasting: Vec<_> = paths.iter().map(open).collect();
        while self.is_running() {
            let new: Vec<_> = paths.iter().map(open).collect();
            for flow in lasting.iter().chain(&new) {
                self.udp_requests.fetch_add(1, Relaxed);
                self.udp_lost.fetch_add(usize::from(servers.exchange(flow, 100).is_err()), Relaxed);
            }
            thread::sleep(PAUSE);
        }
    }
}

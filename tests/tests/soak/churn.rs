//! Idle, long, short and UDP flows while backends change and agents restart.

use std::{
    fs,
    net::SocketAddr,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::atomic::Ordering::Relaxed,
    thread,
    time::{Duration, Instant},
};

use overlay_lab::{Host, figure, full, wait_for};
use overlay_tests::{
    connections::{
        Client, Connection, Entry, Listeners, ServiceLab, TIMEOUT, UdpServers, Unaccepted, assert_alive,
        close, entries, usage, vip,
    },
    support::{Drops, wait_healthy},
};

use crate::traffic::Traffic;

/// The service's ports, one for each kind of flow.
const IDLE: u16 = 80;
const LONG: u16 = 81;
const SHORT_INTERNAL: u16 = 82;
const SHORT_EXTERNAL: u16 = 83;
const UDP: u16 = 84;
/// The lists of backends, in turn.
const BACKEND_LISTS: [&[&str]; 5] = [&["b", "c"], &["d"], &["b", "c", "d"], &["b"], &["c", "d"]];
/// The time between two changes.
const CHURN_INTERVAL: Duration = Duration::from_secs(1);
/// The kernel's counters of connections that were reset, of attempts that failed, and of RSTs that it sent.
const RESET_COUNTERS: [&str; 3] = ["EstabResets", "AttemptFails", "OutRsts"];

/// The sizes of a run.
struct Size {
    short: usize,
    idle: usize,
    /// `connections.max`.
    table: usize,
}

impl Size {
    fn new() -> Self {
        if full() {
            Self { short: 5_000_000, idle: 10_000, table: 32_768 }
        } else {
            Self { short: 30_000, idle: 500, table: 2048 }
        }
    }
}

/// `count` paths, of which half are the container's.
fn mixed_paths(site: &ServiceLab, port: u16, count: usize) -> Vec<(Client, SocketAddr)> {
    let (internal, external) = (site.internal_paths(port), site.external_paths(port));
    let pairs = internal.into_iter().cycle().zip(external.into_iter().cycle());
    pairs.flat_map(<[_; 2]>::from).take(count).collect()
}

/// The resident memory of each agent, in KiB.
fn memory(site: &ServiceLab) -> Vec<u64> {
    let resident = |host: &Host| {
        let status = fs::read_to_string(format!("/proc/{}/status", host.agent_pid()?)).ok()?;
        status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?.split_whitespace().next()?.parse().ok()
    };
    site.lab.hosts.iter().map(|host| resident(host).expect("the agent's memory")).collect()
}

/// Changes the backends and restarts the agents, while the traffic runs.
struct Churn<'a> {
    site: &'a mut ServiceLab,
    traffic: &'a Traffic,
    changes: usize,
}

impl Churn<'_> {
    /// Changes the backends until this many short connections are done.
    fn until(&mut self, short: usize) {
        while self.traffic.is_running() && self.traffic.short.load(Relaxed) < short {
            let backends = BACKEND_LISTS[self.changes % BACKEND_LISTS.len()];
            self.site.lab.cluster.services[0].endpoints = backends.iter().map(|&name| name.into()).collect();
            self.site.lab.write_cluster().expect("written");
            self.changes += 1;
            if self.changes.is_multiple_of(60) {
                eprintln!("soak: {} short connections so far", self.traffic.short.load(Relaxed));
            }
            thread::sleep(CHURN_INTERVAL);
        }
    }

    /// Returns the agents' memory halfway, when the last restart is over.
    fn run(&mut self, size: &Size) -> Vec<u64> {
        self.until(size.short / 10);
        let host = &mut self.site.lab.hosts[0];
        host.kill_agent().and_then(|()| host.start_agent()).expect("restarted");
        self.until(size.short / 10 * 2);
        let host = &mut self.site.lab.hosts[1];
        host.stop_agent().and_then(|()| host.start_agent()).expect("restarted");
        self.until(size.short / 10 * 3);
        // Without agents nothing sweeps the table, while each client opens more connections than it holds.
        self.site.lab.hosts.iter_mut().try_for_each(Host::kill_agent).expect("killed");
        let end = self.traffic.short.load(Relaxed) + 3 * size.table;
        while self.traffic.is_running() && self.traffic.short.load(Relaxed) < end {
            thread::sleep(Duration::from_millis(100));
        }
        self.site.lab.start_agents().expect("started");
        wait_healthy(&self.site.lab, TIMEOUT);
        let restarted = self.traffic.short.load(Relaxed);
        self.until(restarted + size.short / 10);
        let halfway = memory(self.site);
        self.until(size.short.max(restarted + size.short / 10 * 4));
        halfway
    }
}

/// Runs the traffic and the churn. Returns the agents' memory after the last restart.
fn soak(site: &mut ServiceLab, size: &Size) -> Vec<u64> {
    let (traffic, start) = (Traffic::default(), Instant::now());
    let mut listeners = Listeners::new(&site.lab, LONG);
    let open = |(client, to): &(Client, SocketAddr)| listeners.open(client, *to).expect("a connection");
    let mut long: Vec<Connection> = mixed_paths(site, LONG, 100).iter().map(open).collect();
    let short = [
        (Listeners::new(&site.lab, SHORT_INTERNAL), site.internal_paths(SHORT_INTERNAL)),
        (Listeners::new(&site.lab, SHORT_EXTERNAL), site.external_paths(SHORT_EXTERNAL)),
    ];
    let udp = (UdpServers::new(&site.lab, UDP), mixed_paths(site, UDP, 24));
    let mut churn = Churn { site, traffic: &traffic, changes: 0 };
    let halfway = thread::scope(|scope| {
        let traffic = &traffic;
        for (listeners, paths) in short {
            scope.spawn(move || traffic.short(listeners, &paths));
        }
        scope.spawn(|| traffic.long(&mut long));
        scope.spawn(|| traffic.udp(&udp.0, &udp.1));
        let result = catch_unwind(AssertUnwindSafe(|| churn.run(size)));
        traffic.stop();
        result.unwrap_or_else(|panic| resume_unwind(panic))
    });
    let (changes, lost) = (churn.changes, traffic.udp_lost.load(Relaxed));
    figure(
        "soak",
        "short connections",
        format!("{} in {:.0?}", traffic.short.load(Relaxed), start.elapsed()),
    );
    figure("soak", "exchanges on each of 100 long connections", traffic.long_rounds.load(Relaxed));
    figure("soak", "changes of backends", changes);
    figure(
        "soak",
        "UDP requests without a reply",
        format!("{lost} of {}", traffic.udp_requests.load(Relaxed)),
    );
    let failures = traffic.failures.lock().expect("not poisoned");
    assert!(failures.is_empty(), "{failures:#?}");
    // A removed backend loses its UDP flows, and with them the reply that is in flight.
    assert!(lost <= changes, "{lost} UDP requests had no reply, with {changes} changes of backends");
    close(long);
    halfway
}

/// Waits until each node lists only established connections, and returns how many.
fn settled_entries(site: &ServiceLab) -> Vec<usize> {
    let settled = |host: &Host| {
        let mut listed = Vec::new();
        wait_for(&format!("other entries expire on {}", host.name), TIMEOUT, || {
            listed = entries(host);
            listed.iter().all(Entry::is_established_tcp) && usage(host).established == listed.len()
        });
        listed.len()
    };
    site.lab.hosts.iter().map(settled).collect()
}

#[test]
fn no_connection_is_lost_and_no_entry_is_left() {
    let size = Size::new();
    let mut site = ServiceLab::new("soak", 2);
    site.configure(size.table, size.table / 2);
    site.start();
    let first_resets = RESET_COUNTERS.map(|counter| site.tcp_counter(counter));
    let drops: Vec<_> = site.lab.hosts.iter().map(Drops::read).collect();
    // The server ends of half the idle connections wait in the accept queue, to need fewer file descriptors.
    let (mut listeners, paths) = (Listeners::new(&site.lab, IDLE), mixed_paths(&site, IDLE, size.idle / 2));
    let mut idle: Vec<_> =
        paths.iter().map(|(client, to)| listeners.open(client, *to).expect("open")).collect();
    let queued: Vec<_> =
        paths.iter().map(|(client, to)| Unaccepted::open(client, *to).expect("open")).collect();
    let (first_memory, first_entries) = (memory(&site), settled_entries(&site));
    assert!(first_entries.iter().sum::<usize>() >= size.idle, "control: {first_entries:?} are listed");

    let halfway = soak(&mut site, &size);

    let last_memory = memory(&site);
    figure("soak", "retransmitted segments", site.tcp_counter("RetransSegs"));
    let all = format!("{first_memory:?}, {halfway:?}, {last_memory:?}");
    figure("soak", "KiB of each agent at the start, after the restarts, at the end", &all);
    let last_entries = settled_entries(&site);
    figure("soak", "entries of each node, before and after", format!("{first_entries:?}, {last_entries:?}"));
    assert_alive(&mut idle, "idle");
    close(idle);
    let mut queued = queued.into_iter().map(|open| listeners.accept(open).expect("accepted")).collect();
    assert_alive(&mut queued, "idle in the accept queue");
    close(queued);
    figure("soak", "idle connections that survived", size.idle);
    assert_eq!(last_entries, first_entries, "entries of each node");
    assert_eq!(settled_entries(&site), [0, 0], "entries after all connections were closed");
    let resets = || [0, 1, 2].map(|index| site.tcp_counter(RESET_COUNTERS[index]) - first_resets[index]);
    let [reset, failed, sent] = resets();
    figure("soak", "connections reset, attempts failed, RSTs sent", format!("{reset}, {failed}, {sent}"));
    assert_eq!([reset, failed], [0, 0], "connections that were reset, and attempts that failed");
    // If a stalled CPU makes a socket repeat its last FIN, the second ACK finds that socket closed and gets a RST.
    assert!(sent <= site.tcp_counter("RetransSegs"), "{sent} RSTs were sent");
    listeners.open(&site.internal, vip(0, 1)).expect_err("nothing listens");
    assert_eq!(resets(), [0, 1, sent + 1], "control: a reset is counted");
    for (host, before) in site.lab.hosts.iter().zip(drops) {
        assert_eq!(before.since(host).total("table_full"), 0, "refused on {}", host.name);
    }
    assert!(halfway.iter().zip(last_memory).all(|(before, after)| after * 10 <= before * 11), "KiB: {all}");
    wait_healthy(&site.lab, TIMEOUT);
}

//! Endpoint churn leaves no stale map entries and does not grow the agents' memory.

use std::{
    collections::BTreeSet,
    fs,
    net::{IpAddr, Ipv4Addr},
    thread,
    time::{Duration, Instant},
};

use overlay_lab::{Netns, figure, full, map_parallel, wait_for};
use overlay_tests::fleet::Fleet;
use serde_json::Value;

const HOSTS: u8 = 8;
/// Endpoints added or deleted per second, summed over all hosts.
const RATE: u32 = 100;
/// Timeout for all hosts to apply the last change.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum growth of an agent's memory in the second round, in percent.
const MAX_GROWTH: u64 = 20;

/// The address of endpoint `number`, outside the range of the lab's containers.
fn address(number: usize) -> IpAddr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 1, 100, 0).to_bits() + number as u32).into()
}

/// Calls `work` for each of `0..count` at `RATE`, on one thread per host. Returns the rate achieved.
fn paced(count: usize, work: impl Fn(usize, usize) + Sync) -> f64 {
    let start = Instant::now();
    thread::scope(|scope| {
        for host in 0..usize::from(HOSTS) {
            let work = &work;
            scope.spawn(move || {
                for number in (host..count).step_by(HOSTS.into()) {
                    let due = Duration::from_secs(1) * number as u32 / RATE;
                    thread::sleep(due.saturating_sub(start.elapsed()));
                    work(host, number);
                }
            });
        }
    });
    count as f64 / start.elapsed().as_secs_f64()
}

/// Panics unless every host's maps contain exactly the endpoints that it lists.
fn assert_tables(fleet: &Fleet) {
    for host in fleet.all() {
        let endpoints = fleet.endpoints(host);
        let listed: BTreeSet<String> = endpoints.iter().map(|endpoint| endpoint.mac.clone()).collect();
        let ips: BTreeSet<(String, String)> = endpoints
            .iter()
            .flat_map(|endpoint| endpoint.ips.iter().map(|ip| (bare(ip), endpoint.mac.clone())))
            .collect();
        let mut found = (BTreeSet::new(), BTreeSet::new());
        wait_for(&format!("the maps of {} match its endpoint list", fleet.name(host)), TIMEOUT, || {
            let fdb = fleet.fdb(host).into_iter().map(|row| row.mac).collect();
            // An endpoint whose MAC address is derived from its IP address appears through its FDB row.
            let neigh = fleet.neigh(host).into_iter().map(|row| (row.ip, row.mac));
            found = (fdb, neigh.filter(|(ip, _)| !ip.starts_with("fe80:")).collect());
            found.0 == listed && found.1 == ips
        });
        assert_eq!(found, (listed, ips));
    }
}

fn bare(ip: &str) -> String {
    ip.split('/').next().unwrap_or(ip).to_owned()
}

/// The resident memory of every agent, in KiB.
fn resident(fleet: &Fleet) -> Vec<u64> {
    let of = |host: usize| {
        let text =
            fs::read_to_string(format!("/proc/{}/status", fleet.pid(host))).expect("the agent is running");
        let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("a line");
        line.trim().trim_end_matches(" kB").parse().expect("a number")
    };
    fleet.all().map(of).collect()
}

/// Adds `count` endpoints, checks the maps, deletes the endpoints and checks again.
fn round(fleet: &Fleet, containers: &[Netns], count: usize) {
    let all: Vec<usize> = fleet.all().collect();
    let before = fleet.list(0).len();
    let added = paced(count, |host, number| {
        fleet.add(host, &containers[host], &format!("e{number}"), &[address(number)]);
    });
    fleet.wait_agreed(&all, before + count, TIMEOUT);
    assert_tables(fleet);
    let ids = ids(fleet, count);
    let deleted = paced(count, |host, number| fleet.delete(host, &ids[number]));
    fleet.wait_agreed(&all, before, TIMEOUT);
    assert_tables(fleet);
    figure("churn", "added, deleted per second (target 100)", format!("{added:.0}, {deleted:.0}"));
}

/// The IDs of the endpoints `0..count`, each as its host lists it.
fn ids(fleet: &Fleet, count: usize) -> Vec<String> {
    let listings: Vec<_> = fleet.all().map(|host| fleet.endpoints(host)).collect();
    let id = |number: usize| {
        let ip = address(number).to_string();
        let mut endpoints = listings[number % usize::from(HOSTS)].iter();
        let found = endpoints.find(|endpoint| endpoint.ips.iter().any(|own| bare(own) == ip));
        found.expect("it is listed").id.clone()
    };
    (0..count).map(id).collect()
}

#[test]
fn endpoint_churn_leaks_no_map_entries_or_memory() {
    let mut fleet = Fleet::new("churn", HOSTS);
    fleet.populate();
    let containers: Vec<Netns> = fleet
        .all()
        .map(|host| Netns::recreate(&format!("ovt-churn-n{host}")).expect("a namespace"))
        .collect();
    let count = if full() { 1000 } else { 200 };
    let start = resident(&fleet);
    round(&fleet, &containers, count);
    let first = resident(&fleet);
    round(&fleet, &containers, count);
    let second = resident(&fleet);
    let max_mib = |of: &[u64]| of.iter().max().copied().unwrap_or_default() / 1024;
    let figures = format!("{}, {}, {} MiB", max_mib(&start), max_mib(&first), max_mib(&second));
    figure("churn", "largest agent: before, after a round, after two", figures);
    for (host, (first, second)) in first.iter().zip(&second).enumerate() {
        assert!(second * 100 <= first * (100 + MAX_GROWTH), "{}: {first} to {second} KiB", fleet.name(host));
    }
}

/// The size of a host's state files.
fn stored_bytes(fleet: &Fleet, host: usize) -> u64 {
    let files = fs::read_dir(fleet.lab.hosts[host].state_dir()).expect("a directory").flatten();
    files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
}

/// What the first host sends per idle second.
fn idle_bytes(fleet: &Fleet, idle_seconds: u64) -> u64 {
    let host = &fleet.lab.hosts[0];
    let sent = || {
        let link: Value =
            serde_json::from_str(&host.netns.ip("-json -stats link show eth0").expect("listed"))
                .expect("JSON");
        link[0]["stats64"]["tx"]["bytes"].as_u64().expect("a counter")
    };
    let before = sent();
    thread::sleep(Duration::from_secs(idle_seconds));
    (sent() - before) / idle_seconds
}

#[test]
fn container_cycles_level_off() {
    // Only the memory levels off before the history of events is full.
    let (cycles, idle_seconds, levelled) = if full() { (1000, 10, 3) } else { (4, 1, 1) };
    let fleet = Fleet::new("cycles", 2);
    let containers = [0, 1].map(|host| Netns::recreate(&format!("ovt-cycles-n{host}")).expect("a namespace"));
    let samples = [1, 2, 3, 4, 5].map(|round| {
        // A journal grows until it is compacted, so its peak counts.
        let stored = map_parallel(&[0, 1], 2, |&host| {
            (0..cycles / 2).fold(0, |peak, _| {
                fleet.delete(host, &fleet.add(host, &containers[host], "eth0", &[]).id);
                stored_bytes(&fleet, host).max(peak)
            })
        });
        fleet.wait_agreed(&[0, 1], 0, TIMEOUT);
        let sample = [resident(&fleet)[0] * 1024, stored[0], idle_bytes(&fleet, idle_seconds)];
        figure(
            "cycles",
            &format!("bytes of memory, files and traffic after {}", round * cycles),
            format!("{sample:?}"),
        );
        sample
    });
    for (kind, last) in samples[4].into_iter().enumerate().take(levelled) {
        let earlier = samples[..3].iter().map(|sample| sample[kind]).fold(0, u64::max);
        assert!(last <= earlier * (100 + MAX_GROWTH) / 100, "{samples:?}");
    }
}

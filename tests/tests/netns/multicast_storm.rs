//! Multicast storms: the work that one container can cause for others is rate limited, whatever it sends.

use std::{
    net::{IpAddr, SocketAddr, UdpSocket},
    time::{Duration, Instant},
};

use overlay_common::map::rate_limit;
use overlay_lab::{Container, figure, wait_for};
use overlay_tests::{
    groups::{IGMP, REPORTS, UDP, assert_received, dropped, lab, learned, listen, open, reports, settle},
    support::{BLUE, container, forwarded},
};

/// Sends `count` packets as fast as possible, cycling through `data`, and returns the elapsed time.
fn storm(from: &Container, protocol: u8, to: SocketAddr, data: &[Vec<u8>], count: usize) -> Duration {
    let start = Instant::now();
    let sent = from.netns.enter(|| {
        let socket: UdpSocket = open(protocol, (from.ips[0], 0).into()).expect("a socket");
        socket.set_broadcast(true).expect("set");
        data.iter().cycle().take(count).filter(|data| socket.send_to(data, to).is_ok()).count()
    });
    assert_eq!(sent.expect("inside"), count);
    start.elapsed()
}

#[test]
fn replication_is_rate_limited() {
    const SENT: usize = 100_000;
    let lab = lab("storm");
    let [a, b, c, d] = ["a", "b", "c", "d"].map(|name| container(&lab, name));
    let group: IpAddr = "239.1.2.3".parse().expect("a group");
    let sockets = [b, c, d].map(|container| listen(container, group));
    assert_received(a, group, &sockets[1]);
    for (to, cost_per_copy) in [
        (IpAddr::from([255; 4]), rate_limit::TO_ALL),
        ([224, 0, 0, 5].into(), rate_limit::TO_ALL),
        (group, rate_limit::TO_LISTENER),
    ] {
        let counts = || {
            let remote = [1, 2].map(|host: usize| forwarded(&lab.hosts[host], "from_underlay"));
            let local = forwarded(&lab.hosts[0], "to_local");
            (dropped(&lab.hosts[0], "too_many_copies", BLUE), [local, remote[0], remote[1]])
        };
        let (before, lines) =
            (counts(), lab.hosts.iter().map(|host| host.log().lines().count()).sum::<usize>());
        let time = storm(a, UDP, (to, 9).into(), &[vec![0; 64]], SENT);
        let now = counts();
        // The burst allowance plus the refill since. The last frame is replicated in full.
        let allowed = (rate_limit::BURST + time.as_nanos() as u64) / cost_per_copy + 3;
        let copies: u64 = now.1.iter().zip(before.1).map(|(now, before)| now - before).sum();
        let refused = now.0 - before.0;
        let result = format!("{copies} copies, {refused} frames dropped, in {time:.1?}");
        figure("multicast storm", &format!("{SENT} frames to {to}"), result);
        // Containers send a little multicast on their own.
        assert!(copies <= allowed + 100, "{copies} copies, of {allowed}");
        assert!(copies >= 3 * (SENT as u64 - refused) / 2, "the admitted frames arrive: {copies} copies");
        if cost_per_copy == rate_limit::TO_ALL {
            assert!(refused > 0, "the rate limit dropped nothing");
        }
        let logged = lab.hosts.iter().map(|host| host.log().lines().count()).sum::<usize>() - lines;
        assert!(logged <= 3, "{logged} lines in the logs");
    }
    settle(&[&sockets[0], &sockets[1], &sockets[2]]);
    // The limit does not affect other senders.
    assert_received(d, group, &sockets[1]);
}

#[test]
fn report_storm_does_not_starve_the_agent() {
    const SENT: usize = 50_000;
    let lab = lab("reports");
    let [a, c, d] = ["a", "c", "d"].map(|name| container(&lab, name));
    let reports = reports();
    let time = storm(a, IGMP, (REPORTS, 0).into(), &reports, SENT);
    let refused = dropped(&lab.hosts[0], "too_many_copies", BLUE);
    let allowed = (rate_limit::BURST + time.as_nanos() as u64) / rate_limit::MESSAGE + 1;
    println!("{SENT} reports in {time:?}: {refused} were not passed to the agent");
    assert!(SENT as u64 - refused <= allowed, "{refused} of {SENT}, where {allowed} may pass");
    // Another container joins a group while the storm continues.
    std::thread::scope(|scope| {
        let storm = scope.spawn(|| storm(a, IGMP, (REPORTS, 0).into(), &reports, SENT));
        let group = "ff05::1:3".parse().expect("a group");
        assert_received(d, group, &listen(c, group));
        assert!(lab.hosts[0].status().expect("status")["state"].is_string());
        storm.join().expect("no panic");
    });
    // The last report that passed the rate limit may have been a join, so leave all groups again.
    wait_for("all groups to be removed", Duration::from_secs(20), || {
        storm(a, IGMP, (REPORTS, 0).into(), &reports[reports.len() / 2..], reports.len() / 2);
        std::thread::sleep(Duration::from_secs(1));
        lab.hosts.iter().all(|host| learned(host).is_empty())
    });
    figure("a_storm_of_reports", "reports of 50 000 dropped before the agent", refused);
}

#[test]
fn joins_that_a_full_ring_buffer_has_dropped_are_learned() {
    let lab = lab("overflow");
    let [a, b, c, d] = ["a", "b", "c", "d"].map(|name| container(&lab, name));
    let host = &lab.hosts[0];
    // The other nodes have reported, so they get no more startup queries.
    let known: IpAddr = "239.1.2.3".parse().expect("a group");
    let known_sockets = [b, c].map(|container| listen(container, known));
    assert_received(a, known, &known_sockets[1]);
    std::thread::sleep(Duration::from_secs(5));
    host.pause_agent(true).expect("paused");
    // Long reports fill the ring buffer, and short ones the rest of it.
    let short = reports().into_iter().map(|report| report[..8].to_vec()).collect();
    for (reports, seconds) in [(reports(), 3), (short, 1)] {
        let start = Instant::now();
        while start.elapsed() < Duration::from_secs(seconds) {
            storm(a, IGMP, (REPORTS, 0).into(), &reports, 100);
            std::thread::sleep(Duration::from_millis(10));
        }
    }
    let [remote, local] = ["ff05::1:3", "239.1.2.4"].map(|group| group.parse().expect("a group"));
    let sockets = [listen(c, remote), listen(d, local)];
    // Each join is repeated within a second.
    std::thread::sleep(Duration::from_secs(3));
    host.pause_agent(false).expect("resumed");
    assert!(dropped(host, "unheard", BLUE) > 0, "the ring buffer has not overflowed");
    assert_received(a, remote, &sockets[0]);
    assert_received(b, local, &sockets[1]);
}

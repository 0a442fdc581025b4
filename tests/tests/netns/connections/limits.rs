//! A full table, a full quota of external clients, and a change of size.

use std::{
    io::ErrorKind,
    net::SocketAddr,
    ops::RangeInclusive,
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use overlay_lab::{Host, scaled, wait_for};
use overlay_tests::{
    connections::{
        Client, Connection, End, Listeners, ServiceLab, TIMEOUT, assert_alive, published, usage, vip,
    },
    support::{Drops, container, wait_healthy},
};

use super::{MAX, MAX_EXTERNAL, PORT, close, open, wait_until_empty};

/// Opens connections until the host refuses one. Panics unless `limit` fit, and `status` then has the `words`.
fn fill(
    host: &Host,
    listeners: &mut Listeners,
    (client, to): (&Client, SocketAddr),
    limit: RangeInclusive<usize>,
    words: &[&str],
) -> Vec<Connection> {
    let (drops, refused) = (Drops::read(host), usage(host).refused);
    let client = client.within(scaled(Duration::from_millis(200)));
    let mut connections = Vec::new();
    let error = loop {
        match listeners.open(&client, to) {
            Ok(connection) => connections.push(connection),
            Err(error) => break error,
        }
        assert!(connections.len() <= *limit.end(), "more than {limit:?} connections fit");
    };
    assert!(limit.contains(&connections.len()), "{} connections fit", connections.len());
    assert_eq!(error.kind(), ErrorKind::TimedOut, "{error}");
    assert_ne!(drops.since(host).total("table_full"), 0, "the SYN is counted");
    wait_for(&format!("status has {words:?}"), TIMEOUT, || {
        let problems = host.status().expect("status")["problems"].to_string();
        words.iter().all(|word| problems.contains(word))
    });
    assert!(usage(host).refused > refused);
    assert_eq!(host.status().expect("status")["state"], "degraded");
    assert!(host.status().expect("status")["notes"].to_string().contains("udp_evictable"));
    assert_alive(&mut connections, "while new ones are refused");
    connections
}

pub(super) fn full_quota_refuses_only_external_clients(site: &mut ServiceLab) {
    site.set_backends(&["c"]);
    wait_until_empty(site);
    let (host, mut listeners) = (&site.lab.hosts[0], Listeners::new(&site.lab, PORT));
    let to = published(1, 0, PORT);
    let mut connections = fill(
        host,
        &mut listeners,
        (&site.external, to),
        MAX_EXTERNAL..=MAX_EXTERNAL,
        &[&format!("connections.max_external = {MAX_EXTERNAL}")],
    );
    assert_eq!(usage(host).external, MAX_EXTERNAL);
    listeners.short(&site.internal, vip(0, PORT), End::Client).expect("a container still connects");
    close(connections.split_off(MAX_EXTERNAL - 1));
    connections.push(listeners.open(&site.external, to).expect("the place of a closed connection is free"));
    close(connections);
}

pub(super) fn full_table_refuses_until_connections_close(site: &mut ServiceLab) {
    site.set_backends(&["b", "c"]);
    wait_until_empty(site);
    let (host, mut listeners) = (&site.lab.hosts[0], Listeners::new(&site.lab, PORT));
    let to = vip(1, PORT);
    let (share, setting) = ((MAX * 8).div_ceil(9), format!("connections.max = {MAX}"));
    // After a migration under traffic, the count is exact only once a sweep has found the table at rest.
    let limit = share - 8..=share + 8;
    let mut connections =
        fill(host, &mut listeners, (&site.internal, to), limit, &[&setting, r#"endpoint \"a\""#]);
    let neighbour = Client::new(&container(&site.lab, "b").netns);
    close(open(&mut listeners, &[(neighbour, to), (site.external.clone(), published(1, 0, PORT))], 40));
    close(connections.split_off(share - 9));
    connections.push(listeners.open(&site.internal, to).expect("the place of a closed connection is free"));
    close(connections);
}

/// `status` reports refusals for 10 s.
pub(super) fn status_recovers(site: &mut ServiceLab) {
    wait_healthy(&site.lab, Duration::from_secs(30));
}

/// Runs `work` while connections open, and are closed by their servers a moment later. So some open after the first copy of
/// a table, and get a reply before the second.
fn churn(listeners: &mut Listeners, paths: &[(Client, SocketAddr)], work: impl FnOnce() + Send) {
    const LIFETIME: Duration = Duration::from_millis(3);
    let (opened, to_close) = mpsc::sync_channel::<(Instant, SocketAddr, Connection)>(32);
    thread::scope(move |scope| {
        scope.spawn(|| {
            for (since, to, connection) in to_close {
                thread::sleep(LIFETIME.saturating_sub(since.elapsed()));
                connection.close(End::Server).unwrap_or_else(|error| panic!("closing {to}: {error}"));
            }
        });
        let work = scope.spawn(work);
        for (client, to) in paths.iter().cycle().take_while(|_| !work.is_finished()) {
            let connection =
                listeners.open(client, *to).unwrap_or_else(|error| panic!("opening {to}: {error}"));
            opened.send((Instant::now(), *to, connection)).expect("the others were closed");
        }
        drop(opened);
    });
}

pub(super) fn resizing_keeps_connections(site: &mut ServiceLab) {
    site.set_backends(&["c"]);
    wait_until_empty(site);
    let mut listeners = Listeners::new(&site.lab, PORT);
    let paths = [site.internal_paths(PORT), site.external_paths(PORT)].concat();
    let mut connections = open(&mut listeners, &paths, 100);
    // Without its entry, a connection would go to another backend.
    site.set_backends(&["b", "d"]);
    for max in [2 * MAX, MAX] {
        let before = usage(&site.lab.hosts[0]);
        site.configure(max, MAX_EXTERNAL);
        let host = &mut site.lab.hosts[0];
        churn(&mut listeners, &paths, || {
            host.stop_agent().and_then(|()| host.start_agent()).expect("restarted");
        });
        wait_healthy(&site.lab, TIMEOUT);
        wait_for("the same connections are counted", TIMEOUT, || {
            let after = usage(&site.lab.hosts[0]);
            (after.max, after.established, after.external) == (max, before.established, before.external)
        });
        assert_alive(&mut connections, &format!("with max = {max}"));
        if max > MAX {
            close(open(&mut listeners, &site.internal_paths(PORT), MAX + 100));
            wait_for("the others are closed", TIMEOUT, || {
                usage(&site.lab.hosts[0]).established == before.established
            });
        }
    }
    close(connections);
}

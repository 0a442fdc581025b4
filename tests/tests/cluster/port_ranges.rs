//! Ranges of published ports.

use std::{
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use overlay_lab::{Receive as _, figure, full, over_v4, until};
use overlay_tests::support::container;
use serde_json::json;

use crate::site::{ROUTED, TIMEOUT, assert_refused, fleet, ok, wait_healthy};

const FIRST_PORT: u16 = 10_000;
/// The distance from a port to its target.
const OFFSET: u16 = 5000;
const REPLY_TIMEOUT: Duration = Duration::from_millis(300);

#[test]
fn every_port_of_a_range_reaches_its_target_until_it_is_deleted() -> Result<()> {
    let fleet = fleet("ranges", &format!("{ROUTED} --publish"), &[(1, "pbx")]);
    let outside = fleet.lab.add_machine("out", &over_v4(9))?;
    let (hosts, any) = (&fleet.lab.hosts, |port| (Ipv4Addr::UNSPECIFIED, port));
    let exchange = |host: usize, port: u16| -> Result<()> {
        let server = container(&fleet.lab, "pbx").netns.bind_udp(any(port + OFFSET))?;
        let client = outside.bind_udp(any(0))?;
        [&server, &client].into_iter().try_for_each(|socket| socket.set_read_timeout(Some(REPLY_TIMEOUT)))?;
        client.connect((hosts[host].vtep, port))?;
        client.send(b"?")?;
        let (_, from) = server.receive_from(&mut [0])?;
        ensure!(from.ip() == over_v4(9)[0], "the backend sees {from}");
        server.send_to(b"!", from)?;
        Ok(client.receive(&mut [0]).map(drop)?)
    };
    let count: u16 = if full() { 1024 } else { 100 };
    let last = FIRST_PORT + count - 1;
    let add = format!("publish add {FIRST_PORT}-{last}:{}-{}/udp rtp", FIRST_PORT + OFFSET, last + OFFSET);
    ok(&hosts[1], "service add rtp --network blue --ip 10.1.0.100 --endpoint pbx");

    let process = hosts[1].netns.bind_udp(any(last))?;
    assert_refused(&hosts[1], &add, &format!("port {last}/udp of this host is taken"));
    assert_eq!(ok(&hosts[1], "publish list"), json!([]));
    drop((process, hosts[1].netns.bind_udp(any(FIRST_PORT))?));

    let start = Instant::now();
    assert_eq!(ok(&hosts[1], &add).as_array().map(Vec::len), Some(count.into()));
    figure("port_ranges", &format!("time to publish {count} ports"), format!("{:.1?}", start.elapsed()));
    for host in [1, 0] {
        for port in FIRST_PORT..=last {
            until(&format!("port {port} of host {host}"), TIMEOUT, || exchange(host, port))?;
        }
        ensure!(exchange(host, last + 1).is_err(), "the port after the range is open");
    }
    wait_healthy(&fleet);

    ok(&hosts[0], &format!("publish delete {}-{}/udp", FIRST_PORT + 1, last + 1));
    for host in [0, 1] {
        until("only the first port stays", TIMEOUT, || {
            ensure!(exchange(host, FIRST_PORT + 1).is_err() && exchange(host, last).is_err());
            exchange(host, FIRST_PORT)
        })?;
    }
    Ok(())
}

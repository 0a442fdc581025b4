//! Workloads in which one thread holds both sockets, so that no context switch is counted.

use std::{
    io::{self, Read as _, Write as _},
    net::{Ipv4Addr, TcpListener, TcpStream},
    time::Instant,
};

use anyhow::Result;
use overlay_lab::inside;
use rustix::net::sockopt;

use super::windows::Meter;
use crate::modes::{Ends, SERVER_PORT};

/// The operations in a window.
const OPERATIONS: u32 = 100;
/// The size of a large response, which fits the socket's buffer.
const RESPONSE_BYTES: usize = 100_000;

/// Counts a round trip, and a connection with one.
pub(super) fn small(ends: &Ends, meter: Meter) -> Result<()> {
    with_sockets(ends, |connect| {
        let mut open = connect()?;
        meter.least("inline-rr", || window(|| round_trip(&mut open)))?;
        meter.least("inline-crr", || window(|| round_trip(&mut connect()?)))
    })
}

/// Counts what translation cannot speed up: a connection for one large response, and a round trip after many.
pub(super) fn mixed(ends: &Ends, meter: Meter) -> Result<()> {
    let mut response = vec![0; RESPONSE_BYTES];
    let mut fetch = |pair: &mut [TcpStream; 2]| exchange(pair, &mut response);
    with_sockets(ends, |connect| {
        let mut open = connect()?;
        meter.least("pooled-fetch", || window(|| fetch(&mut open)))?;
        meter.least("rr-after-bulk", || window(|| round_trip(&mut open)))?;
        meter.least("fetch", || window(|| fetch(&mut connect()?)))
    })
}

type Connect<'c> = &'c dyn Fn() -> io::Result<[TcpStream; 2]>;

fn with_sockets(ends: &Ends, work: impl FnOnce(Connect<'_>) -> Result<()> + Send) -> Result<()> {
    let listener = inside(&ends.server, || TcpListener::bind((Ipv4Addr::UNSPECIFIED, SERVER_PORT)))??;
    sockopt::set_socket_send_buffer_size(&listener, 2 * RESPONSE_BYTES)?;
    sockopt::set_tcp_nodelay(&listener, true)?;
    // BBR would pace the response, and idle time counts too.
    sockopt::set_tcp_congestion(&listener, "reno")?;
    inside(&ends.client, || {
        work(&|| Ok([TcpStream::connect((ends.to, SERVER_PORT))?, listener.accept()?.0]))
    })?
}

/// The cost of one operation.
pub(super) fn window(mut operation: impl FnMut() -> io::Result<()>) -> Result<f64> {
    let start = Instant::now();
    (0..OPERATIONS).try_for_each(|_| operation())?;
    Ok(start.elapsed().as_secs_f64() * 1e9 / f64::from(OPERATIONS))
}

pub(super) fn round_trip(pair: &mut [TcpStream; 2]) -> io::Result<()> {
    exchange(pair, &mut [0])
}

fn exchange([client, server]: &mut [TcpStream; 2], response: &mut [u8]) -> io::Result<()> {
    client.write_all(&[0])?;
    server.read_exact(&mut [0])?;
    server.write_all(response)?;
    client.read_exact(response)
}

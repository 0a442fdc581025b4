//! Probes from inside a container's network namespace. They are much faster than `docker exec`.

use std::{
    io::{Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, UdpSocket},
    path::Path,
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result};
use overlay_lab::{Receive as _, inside, run, scaled};
use serde_json::Value;

/// Timeout for a reply.
const TIMEOUT: Duration = Duration::from_millis(500);
/// Docker's embedded DNS server.
const RESOLVER: (Ipv4Addr, u16) = (Ipv4Addr::new(127, 0, 0, 11), 53);
/// The lengths of a DNS header, and of an A record whose name is a pointer (RFC 1035 section 4.1).
const HEADER: usize = 12;
const RECORD: usize = 16;

/// A container's interfaces, as `ip -json address` prints them.
pub(super) fn interfaces(netns: &Path) -> Result<Vec<Value>> {
    let listed = run(Command::new("nsenter")
        .arg(format!("--net={}", netns.display()))
        .args(["ip", "-json", "address"]))?;
    serde_json::from_str(&listed).context("ip printed invalid JSON")
}

/// Fetches a page; `None` without a response. With `is_bulk`, the request fills several segments of the full MTU.
pub(super) fn page(netns: &Path, server: SocketAddr, is_bulk: bool) -> Result<Option<String>> {
    inside(netns, || {
        let mut stream = TcpStream::connect_timeout(&server, scaled(TIMEOUT)).ok()?;
        stream.set_read_timeout(Some(scaled(TIMEOUT))).ok()?;
        let padding = "x".repeat(if is_bulk { 6000 } else { 1 });
        stream.write_all(format!("GET / HTTP/1.0\r\nPadding: {padding}\r\n\r\n").as_bytes()).ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).ok()?;
        Some(response.split_once("\r\n\r\n")?.1.trim().to_owned())
    })
}

/// Resolves a name to IPv4 addresses. Docker 20.10 does not reply if its upstream server fails.
pub(super) fn resolve(netns: &Path, name: &str) -> Result<Option<Vec<IpAddr>>> {
    let mut query = vec![0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        query.push(u8::try_from(label.len())?);
        query.extend(label.bytes());
    }
    query.extend([0, 0, 1, 0, 1]);
    let socket = inside(netns, || UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)))??;
    socket.set_read_timeout(Some(scaled(4 * TIMEOUT)))?;
    socket.send_to(&query, RESOLVER)?;
    let mut reply = [0; 512];
    let Ok(length) = socket.receive(&mut reply) else { return Ok(None) };
    // Each record's name is either a pointer or written out, and its address comes last.
    let records = reply[..length].get(query.len()..).unwrap_or_default();
    let is_compressed = records.first().is_some_and(|first| first & 0xc0 != 0);
    let size = if is_compressed { RECORD } else { query.len() - HEADER + RECORD - 6 };
    let records = records.chunks_exact(size).take(usize::from(reply[7]));
    Ok(Some(records.filter_map(|record| record.last_chunk::<4>().map(|ip| IpAddr::from(*ip))).collect()))
}

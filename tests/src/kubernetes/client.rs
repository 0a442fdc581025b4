//! Clients for the test server `answer`, in any network namespace.

use std::{
    collections::BTreeSet,
    io::{self, Read as _, Write as _},
    net::{IpAddr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket},
    path::PathBuf,
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use overlay_lab::{Receive as _, docker::CONVERGE_TIMEOUT, hang_timeout, inside, until};
use rustix::event::{PollFd, PollFlags, poll};

use super::Node;

/// Timeout for a connection or a UDP reply.
const LIMIT: Duration = Duration::from_secs(3);
/// How long a client waits for a connection that must not succeed.
const SILENCE: Duration = Duration::from_millis(500);
/// Flows per check. The chance of missing one of two backends is 2^-31.
const FLOWS: usize = 32;

/// A pod or a host, as a client or a server.
#[derive(Clone, Debug)]
pub struct Peer {
    pub name: String,
    /// IPv4, then IPv6.
    pub ips: [IpAddr; 2],
    pub netns: PathBuf,
}

impl From<&Node> for Peer {
    fn from(node: &Node) -> Self {
        Self { name: node.name.clone(), ips: node.ips, netns: node.netns.path() }
    }
}

impl Peer {
    /// Both addresses with a port.
    pub fn at(&self, port: u16) -> [SocketAddr; 2] {
        self.ips.map(|ip| (ip, port).into())
    }

    /// Sends a request on a new connection. Returns the server's name and the client address that it saw.
    pub fn tcp(&self, to: SocketAddr) -> Result<(String, IpAddr)> {
        let body = inside(&self.netns, || http(to, "GET /", "", LIMIT))?;
        let body = body.with_context(|| format!("TCP from {} to {to}", self.name))?;
        let (server, client) = body.trim().split_once(' ').context("an unexpected response")?;
        Ok((server.to_owned(), client.parse()?))
    }

    /// Sends a request from a new UDP port and returns the server's name. Only a reply from `to` counts.
    pub fn udp(&self, to: SocketAddr, limit: Duration) -> Result<String> {
        let query = || -> io::Result<String> {
            let socket = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?;
            socket.connect(to)?;
            socket.set_nonblocking(true)?;
            socket.send(b"who")?;
            // The kernel rounds a socket's timeout up to ticks of several milliseconds.
            let limit = limit.try_into().map_err(io::Error::other)?;
            overlay_lab::uninterrupted(|| {
                Ok(poll(&mut [PollFd::new(&socket, PollFlags::IN)], Some(&limit))?)
            })?;
            let mut name = [0; 256];
            let length = socket.receive(&mut name)?;
            Ok(String::from_utf8_lossy(&name[..length]).into_owned())
        };
        inside(&self.netns, query)?.with_context(|| format!("UDP from {} to {to}", self.name))
    }

    /// The servers that respond to `FLOWS` connections. Every connection must succeed.
    pub fn servers(&self, to: SocketAddr) -> Result<BTreeSet<String>> {
        (0..FLOWS).map(|_| Ok(self.tcp(to)?.0)).collect()
    }

    /// Waits until exactly these servers respond, over TCP and over UDP.
    pub fn reaches(&self, to: SocketAddr, servers: &[Self]) -> Result<()> {
        let expected: BTreeSet<String> = servers.iter().map(|server| server.name.clone()).collect();
        until(&format!("{} reaches {expected:?} at {to}", self.name), CONVERGE_TIMEOUT, || {
            let tcp = self.servers(to)?;
            let udp: BTreeSet<String> = (0..FLOWS).map(|_| self.udp(to, LIMIT)).collect::<Result<_>>()?;
            ensure!(tcp == expected && udp == expected, "{tcp:?} respond over TCP, {udp:?} over UDP");
            Ok(())
        })
    }

    /// Checks that the servers at `to` see this client with the address of `source`.
    pub fn is_seen_as(&self, to: SocketAddr, source: &Self) -> Result<()> {
        for _ in 0..FLOWS {
            let (server, seen) = self.tcp(to)?;
            ensure!(source.ips.contains(&seen), "{server} at {to} sees {} as {seen}", self.name);
        }
        Ok(())
    }

    /// Waits until a connection fails, and returns the kind of error.
    pub fn cannot_reach(&self, to: SocketAddr) -> Result<io::ErrorKind> {
        until(&format!("{} does not reach {to}", self.name), CONVERGE_TIMEOUT, || {
            match inside(&self.netns, || TcpStream::connect_timeout(&to, SILENCE))? {
                Ok(_) => bail!("it connects"),
                Err(error) => Ok(error.kind()),
            }
        })
    }
}

/// Sends one request and returns the body of a successful response. HTTP/1.0 avoids chunked encoding.
pub fn http(to: SocketAddr, line: &str, body: &str, limit: Duration) -> Result<String> {
    let mut stream = TcpStream::connect_timeout(&to, limit)?;
    stream.set_read_timeout(Some(hang_timeout(limit)))?;
    let kind = if line.starts_with("PATCH") { "merge-patch+json" } else { "json" };
    let head =
        format!("Connection: close\r\nContent-Type: application/{kind}\r\nContent-Length: {}", body.len());
    stream.write_all(format!("{line} HTTP/1.0\r\nHost: localhost\r\n{head}\r\n\r\n{body}").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let (head, body) = response.split_once("\r\n\r\n").context("the response is not HTTP")?;
    let status = head.split(' ').nth(1).unwrap_or_default();
    ensure!(status.starts_with('2'), "{line}: {status} {body}");
    Ok(body.to_owned())
}

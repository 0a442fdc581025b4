//! The client of a [`super::Backend`]. It does not block, so that many requests can wait for their timeout together.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    os::fd::OwnedFd,
    time::Duration,
};

use anyhow::Result;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
    io::retry_on_intr,
    net::{self, AddressFamily, RecvFlags, SendFlags, Shutdown, SocketFlags, SocketType, sockopt},
};

use super::backend::{CLOSE, RESET};
use crate::{Netns, scaled};

/// The size of a request that fits any MTU, in bytes.
pub const SMALL: usize = 64;
/// How long [`ask`] waits, before scaling.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Path MTU discovery that takes more errors than this does not converge.
const MAX_MTU_ERRORS: u8 = 8;

/// A transport protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
}

/// The result of a request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// A backend replied.
    Answered {
        /// Its name.
        backend: String,
        /// The source address that it saw.
        source: IpAddr,
    },
    /// A RST to the SYN, or an ICMP port unreachable.
    Refused,
    /// Another error, such as an ICMP host unreachable.
    Failed(io::ErrorKind),
    /// A RST on an established connection.
    Reset,
    /// A FIN.
    Closed,
    /// The reply has the wrong length or content.
    Corrupt,
    /// Nothing has arrived.
    TimedOut,
}

/// How a TCP connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The client sends the first FIN.
    ClientCloses,
    /// The client sends a RST.
    ClientResets,
    /// The server sends the first FIN.
    ServerCloses,
    /// The server sends a RST.
    ServerResets,
}

/// Sends one small request on a new connection from `netns`, and waits for its outcome.
pub fn ask(netns: &Netns, protocol: Protocol, to: SocketAddr) -> Result<Outcome> {
    netns.enter(|| Connection::open(protocol, 0, to))??.ask(SMALL)
}

/// Drives the requests until all have an outcome, or none has made progress for `idle`.
pub fn wait<'c>(connections: impl IntoIterator<Item = &'c mut Connection>, idle: Duration) -> Result<()> {
    let (mut pending, idle): (Vec<_>, _) = (connections.into_iter().collect(), Timespec::try_from(idle)?);
    loop {
        pending.retain(|connection| connection.is_pending());
        let mut fds: Vec<_> = pending.iter().map(|connection| connection.poll_fd()).collect();
        if fds.is_empty() || retry_on_intr(|| poll(&mut fds, Some(&idle)))? == 0 {
            return Ok(());
        }
        let ready: Vec<bool> = fds.iter().map(|fd| !fd.revents().is_empty()).collect();
        pending
            .iter_mut()
            .zip(ready)
            .filter(|(_, ready)| *ready)
            .for_each(|(connection, _)| connection.advance());
    }
}

/// A TCP connection, or a connected UDP socket.
#[derive(Debug)]
pub struct Connection {
    socket: OwnedFd,
    protocol: Protocol,
    /// The error with which `connect` failed at once.
    error: Option<Errno>,
    request: Vec<u8>,
    sent: usize,
    mtu_errors: u8,
    reply: Vec<u8>,
    outcome: Outcome,
}

impl Connection {
    /// Starts to connect from the calling thread's namespace. With `source_port` 0, the kernel picks the port.
    pub fn open(protocol: Protocol, source_port: u16, to: SocketAddr) -> Result<Self> {
        let (family, any): (_, IpAddr) = match to {
            SocketAddr::V4(_) => (AddressFamily::INET, Ipv4Addr::UNSPECIFIED.into()),
            SocketAddr::V6(_) => (AddressFamily::INET6, Ipv6Addr::UNSPECIFIED.into()),
        };
        let kind = if protocol == Protocol::Tcp { SocketType::STREAM } else { SocketType::DGRAM };
        let socket = net::socket_with(family, kind, SocketFlags::NONBLOCK | SocketFlags::CLOEXEC, None)?;
        // For UDP, the option would let the kernel give two sockets the same port.
        sockopt::set_socket_reuseaddr(&socket, protocol == Protocol::Tcp)?;
        if source_port != 0 {
            net::bind(&socket, &SocketAddr::new(any, source_port))?;
        }
        let error = net::connect(&socket, &to).err().filter(|error| *error != Errno::INPROGRESS);
        let (request, reply) = (Vec::new(), Vec::new());
        Ok(Self {
            socket,
            protocol,
            error,
            request,
            sent: 0,
            mtu_errors: 0,
            reply,
            outcome: Outcome::TimedOut,
        })
    }

    /// Its source port.
    pub fn source_port(&self) -> Result<u16> {
        Ok(SocketAddr::try_from(net::getsockname(&self.socket)?)?.port())
    }

    /// Sends a request of `size` bytes, and waits for its outcome.
    pub fn ask(&mut self, size: usize) -> Result<Outcome> {
        self.request(size);
        wait([&mut *self], scaled(TIMEOUT))?;
        Ok(self.outcome.clone())
    }

    /// Starts a request of `size` bytes, at least [`SMALL`]; [`wait`] completes it.
    pub fn request(&mut self, size: usize) {
        // Discard the replies to an earlier datagram that was sent twice.
        while self.protocol == Protocol::Udp
            && net::recv(&self.socket, &mut [0; 1], RecvFlags::empty()).is_ok()
        {}
        let mut line = vec![b'.'; size - 1];
        line.push(b'\n');
        self.start(line);
    }

    /// Sends the pending datagram again.
    pub fn resend(&mut self) {
        if self.protocol == Protocol::Udp {
            self.sent = 0;
        }
    }

    /// Starts to end a TCP connection; [`wait`] completes it. The client's RST is sent when the connection is dropped.
    pub fn end(&mut self, ending: Ending) -> Result<()> {
        match ending {
            Ending::ClientCloses => {
                self.error = net::shutdown(&self.socket, Shutdown::Write).err();
                self.start(Vec::new());
            }
            Ending::ClientResets => {
                sockopt::set_socket_linger(&self.socket, Some(Duration::ZERO))?;
                self.outcome = Outcome::Reset;
            }
            Ending::ServerCloses => self.start(vec![CLOSE, b'\n']),
            Ending::ServerResets => self.start(vec![RESET, b'\n']),
        }
        Ok(())
    }

    /// The outcome of the last request so far.
    pub fn outcome(&self) -> &Outcome {
        &self.outcome
    }

    /// Whether the last request has no outcome yet.
    pub fn is_pending(&self) -> bool {
        self.outcome == Outcome::TimedOut
    }

    fn start(&mut self, request: Vec<u8>) {
        (self.request, self.sent, self.reply) = (request, 0, Vec::new());
        self.outcome = self.error.map_or(Outcome::TimedOut, failure);
    }

    fn poll_fd(&self) -> PollFd<'_> {
        PollFd::new(&self.socket, if self.sent < self.request.len() { PollFlags::OUT } else { PollFlags::IN })
    }

    fn advance(&mut self) {
        let result = if self.sent < self.request.len() {
            net::send(&self.socket, &self.request[self.sent..], SendFlags::NOSIGNAL)
                .map(|sent| self.sent += sent)
        } else {
            self.receive()
        };
        match result {
            Ok(()) | Err(Errno::AGAIN) => {}
            // Path MTU discovery: the kernel fragments the next datagram.
            Err(Errno::MSGSIZE) if self.mtu_errors < MAX_MTU_ERRORS => {
                self.mtu_errors += 1;
                self.resend();
            }
            // A netfilter rule of this host dropped or rejected the datagram. A rejection also sends an ICMP error.
            Err(Errno::PERM) => self.sent = self.request.len(),
            Err(error) => self.outcome = failure(error),
        }
    }

    fn receive(&mut self) -> Result<(), Errno> {
        let mut buffer = vec![0; self.request.len() + 1];
        // With a timeout, even an ignored signal interrupts the call, such as SIGCHLD while another thread spawns.
        let (length, _) = retry_on_intr(|| net::recv(&self.socket, &mut buffer[..], RecvFlags::empty()))?;
        self.reply.extend(&buffer[..length]);
        if length == 0 {
            self.outcome = Outcome::Closed;
        } else if self.protocol == Protocol::Udp || self.reply.ends_with(b"\n") {
            self.outcome = self.parse_reply().unwrap_or(Outcome::Corrupt);
        }
        Ok(())
    }

    fn parse_reply(&self) -> Option<Outcome> {
        let (backend, source) = str::from_utf8(&self.reply).ok()?.trim_end().split_once(' ')?;
        let answered = Outcome::Answered { backend: backend.to_owned(), source: source.parse().ok()? };
        (self.reply.len() == self.request.len()).then_some(answered)
    }
}

fn failure(error: Errno) -> Outcome {
    match error {
        Errno::CONNREFUSED => Outcome::Refused,
        Errno::CONNRESET | Errno::PIPE => Outcome::Reset,
        other => Outcome::Failed(other.kind()),
    }
}

//! Real connections through services, for tests of the connection table.
//!
//! The test holds both ends of each connection, and one thread drives both. So there is no server thread, either end
//! can send first, and thousands of connections cost little.

mod client;
mod site;
mod table;
mod tcp;
mod udp;

use std::{io, os::fd::AsFd, time::Duration};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

pub use self::{
    client::Client,
    site::{BACKENDS, PORTS, ServiceLab, node, published, service, vip},
    table::{Entry, Usage, entries, usage},
    tcp::{Connection, End, Listeners, Unaccepted, assert_alive, close, remove_broken},
    udp::UdpServers,
};

/// Timeout for a packet that must arrive, or for the agents to apply a change.
pub const TIMEOUT: Duration = Duration::from_secs(5);

/// Waits until one of the sockets is readable, and returns its index.
fn readable(sockets: &[(impl AsFd, &'static str)], timeout: Duration) -> io::Result<usize> {
    let mut fds: Vec<_> = sockets.iter().map(|(socket, _)| PollFd::new(socket, PollFlags::IN)).collect();
    let timeout = Timespec::try_from(timeout).map_err(io::Error::other)?;
    rustix::io::retry_on_intr(|| poll(&mut fds, Some(&timeout)))?;
    fds.iter().position(|fd| !fd.revents().is_empty()).ok_or_else(|| io::ErrorKind::TimedOut.into())
}

/// A number that identifies one connection or datagram in this process.
pub(crate) fn token() -> [u8; 8] {
    use std::sync::atomic::{AtomicU64, Ordering};
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed).to_be_bytes()
}

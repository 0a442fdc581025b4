//! The sockets with which our DNS server takes the place of Docker's resolver in a container's network namespace.
//!
//! An nftables table redirects the container's queries to these sockets. The kernel deletes that table when the sockets are closed,
//! so Docker's resolver answers again if our server exits.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener, UdpSocket},
    os::fd::{AsFd as _, BorrowedFd, OwnedFd},
};

use overlay_common::dns::PORT;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, listen, socket_with, sockopt};

use crate::firewall::redirect_queries;

/// Where a container of Docker sends its queries.
pub const DOCKER_RESOLVER: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::new(127, 0, 0, 11), PORT));
/// The source address of the queries that our server relays to Docker's resolver. The table does not redirect them.
const RELAY_SOURCE: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 12);
const BACKLOG: i32 = 128;

/// The non-blocking sockets in one namespace.
#[derive(Debug)]
#[non_exhaustive]
pub struct ResolverSockets {
    /// The netlink socket that owns the table.
    pub table: OwnedFd,
    /// Receives the container's queries over UDP.
    pub udp: UdpSocket,
    /// Accepts the container's connections.
    pub tcp: TcpListener,
    /// Relays queries over UDP.
    pub udp_relay: UdpSocket,
    /// Relays queries over TCP. The server cannot create a socket in the namespace, so it reconnects this socket for each query.
    pub tcp_relay: OwnedFd,
}

impl ResolverSockets {
    /// The number of descriptors.
    pub const COUNT: usize = 5;

    /// Opens the sockets in the namespace of the calling thread, and installs the table.
    pub(crate) fn open() -> io::Result<Self> {
        let own = SocketAddr::new(DOCKER_RESOLVER.ip(), 0);
        let udp = UdpSocket::from(bound(SocketType::DGRAM, own)?);
        let tcp = TcpListener::from(bound(SocketType::STREAM, own)?);
        listen(&tcp, BACKLOG)?;
        let udp_relay = bound(SocketType::DGRAM, (RELAY_SOURCE, 0).into())?;
        let tcp_relay = bound(SocketType::STREAM, (RELAY_SOURCE, 0).into())?;
        let table =
            redirect_queries(DOCKER_RESOLVER, RELAY_SOURCE.into(), udp.local_addr()?, tcp.local_addr()?)?;
        Ok(Self { table, udp, tcp, udp_relay: udp_relay.into(), tcp_relay })
    }

    /// The descriptors, in the order in which they are sent.
    pub fn as_fds(&self) -> [BorrowedFd<'_>; Self::COUNT] {
        [
            self.table.as_fd(),
            self.udp.as_fd(),
            self.tcp.as_fd(),
            self.udp_relay.as_fd(),
            self.tcp_relay.as_fd(),
        ]
    }

    /// Wraps the descriptors that another process has sent; `None` if their number is wrong.
    pub fn from_received(fds: Vec<OwnedFd>) -> Option<Self> {
        let [table, udp, tcp, udp_relay, tcp_relay] = fds.try_into().ok()?;
        Some(Self { table, udp: udp.into(), tcp: tcp.into(), udp_relay: udp_relay.into(), tcp_relay })
    }
}

fn bound(kind: SocketType, address: SocketAddr) -> io::Result<OwnedFd> {
    let socket = socket_with(AddressFamily::INET, kind, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, None)?;
    // The loopback device may still be down.
    sockopt::set_ip_freebind(&socket, true)?;
    bind(&socket, &address)?;
    Ok(socket)
}

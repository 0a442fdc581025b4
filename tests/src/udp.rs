//! UDP sockets for tests that use a port more than once.

use std::{
    io,
    net::{SocketAddr, UdpSocket},
};

use rustix::net::{self, AddressFamily, SocketFlags, SocketType, sockopt};

/// Binds a socket to a port that an earlier, closed socket may still hold: a process that another test is spawning has
/// a copy of every descriptor until it calls exec. The newest socket receives the datagrams.
pub fn bind(at: impl Into<SocketAddr>) -> io::Result<UdpSocket> {
    let at = at.into();
    let family = if at.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket = net::socket_with(family, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
    // With this option, the kernel could choose an ephemeral port that is in use.
    sockopt::set_socket_reuseaddr(&socket, at.port() != 0)?;
    net::bind(&socket, &at)?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use std::{net::Ipv4Addr, time::Duration};

    use super::*;

    #[test]
    fn a_copy_of_a_closed_socket_neither_blocks_its_port_nor_takes_its_datagrams() -> io::Result<()> {
        // An address of its own, so that no other test has the port.
        let at = (Ipv4Addr::new(127, 0, 50, 7), 5007);
        let _copy = bind(at)?.try_clone()?;
        let socket = bind(at)?;
        socket.set_read_timeout(Some(Duration::from_secs(5)))?;
        bind((Ipv4Addr::LOCALHOST, 0))?.send_to(b"hello", at)?;
        assert_eq!(socket.recv(&mut [0; 16])?, 5);
        Ok(())
    }
}

//! Finds the ports on which other processes listen, without reading the host's TCP connections.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{BufRead as _, BufReader},
};

use overlay_model::cluster::{NodePort, Protocol};

use super::{Inode, LISTS, Socket, is_own_socket, list_path};

/// Selects the ports on which another process listens at an address other than loopback.
pub fn with_server(ports: &BTreeSet<NodePort>) -> BTreeSet<NodePort> {
    let servers = servers().filter(|(at, inode)| ports.contains(at) && !is_own_socket(*inode));
    servers.map(|(at, _)| at).collect()
}

/// The ports on which any process listens, at any address.
pub fn listening_ports() -> BTreeSet<NodePort> {
    sockets().filter(|socket| socket.listening).map(|socket| port_of(&socket)).collect()
}

fn servers() -> impl Iterator<Item = (NodePort, Inode)> {
    sockets().filter(Socket::is_open).map(|socket| (port_of(&socket), socket.inode))
}

const fn port_of(socket: &Socket) -> NodePort {
    NodePort { port: socket.at.port(), protocol: socket.protocol }
}

/// The listening TCP sockets, and all UDP sockets.
fn sockets() -> impl Iterator<Item = Socket> {
    LISTS.into_iter().flat_map(|(list, protocol, listen_state)| {
        let lines = File::open(list_path(list)).into_iter().flat_map(|file| BufReader::new(file).lines());
        let all =
            lines.map_while(Result::ok).filter_map(move |line| Socket::parse(&line, protocol, listen_state));
        // The kernel lists the listening TCP sockets first (`tcp_get_idx`).
        all.take_while(move |socket| socket.listening || protocol != Protocol::Tcp)
    })
}

#[cfg(test)]
mod tests {
    use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};

    use super::*;

    #[test]
    fn only_a_server_that_other_hosts_reach_is_found() -> std::io::Result<()> {
        let (tcp, local) = (TcpListener::bind("[::]:0")?, TcpListener::bind("127.0.0.1:0")?);
        let (udp, client) = (UdpSocket::bind("0.0.0.0:0")?, TcpStream::connect(local.local_addr()?)?);
        let at = |protocol, address: SocketAddr| NodePort { port: address.port(), protocol };
        let open = [at(Protocol::Tcp, tcp.local_addr()?), at(Protocol::Udp, udp.local_addr()?)];
        let closed = [at(Protocol::Tcp, local.local_addr()?), at(Protocol::Tcp, client.local_addr()?)];
        let found: BTreeSet<_> = servers().map(|(at, _)| at).collect();
        assert!(open.iter().all(|at| found.contains(at)) && !closed.iter().any(|at| found.contains(at)));
        assert_eq!(with_server(&open.into()), BTreeSet::new(), "the sockets belong to this process");
        Ok(())
    }
}

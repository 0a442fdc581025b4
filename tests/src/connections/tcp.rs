//! TCP connections, each with both of its ends.

use std::{
    collections::BTreeMap,
    io::{self, Read as _, Write as _},
    net::{Ipv6Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    time::{Duration, Instant},
};

use overlay_lab::{Lab, hang_timeout, uninterrupted};
use rustix::net::{SocketType, listen};

use super::{BACKENDS, Client, TIMEOUT, readable, token};
use crate::support::container;

/// One end of a connection.
#[derive(Clone, Copy, Debug)]
pub enum End {
    Client,
    Server,
}

/// A listener on one port of each backend.
#[derive(Debug)]
pub struct Listeners {
    listeners: Vec<(TcpListener, &'static str)>,
    /// Connections that were accepted while waiting for another, by token.
    accepted: BTreeMap<[u8; 8], (TcpStream, &'static str)>,
}

/// An established connection whose server end is still in the accept queue, where it needs no file descriptor.
#[derive(Debug)]
pub struct Unaccepted {
    client: TcpStream,
    ends: [SocketAddr; 2],
    token: [u8; 8],
}

/// An established connection.
#[derive(Debug)]
pub struct Connection {
    pub client: TcpStream,
    pub server: TcpStream,
    /// The client's address.
    pub source: SocketAddr,
    /// The address that it connected to.
    pub destination: SocketAddr,
    /// The container that accepted it.
    pub backend: &'static str,
    token: [u8; 8],
}

impl Listeners {
    /// Listens on `port` of all backends, in both families.
    pub fn new(lab: &Lab, port: u16) -> Self {
        let listeners = BACKENDS.map(|name| {
            let listener =
                container(lab, name).netns.listen_tcp((Ipv6Addr::UNSPECIFIED, port)).expect("bound");
            listen(&listener, i32::MAX).expect("the longest accept queue");
            (listener, name)
        });
        Self { listeners: listeners.into(), accepted: BTreeMap::new() }
    }

    /// Connects to `to`, which must lead to these listeners.
    pub fn open(&mut self, client: &Client, to: SocketAddr) -> io::Result<Connection> {
        self.accept(Unaccepted::open(client, to)?)
    }

    /// Opens a connection, exchanges a request and a reply, and closes it. Returns its source address.
    pub fn short(&mut self, client: &Client, to: SocketAddr, closes: End) -> io::Result<SocketAddr> {
        let connection = self.open(client, to)?;
        connection.send(End::Server)?;
        connection.receive(End::Client)?;
        let source = connection.source;
        connection.close(closes).map(|()| source)
    }

    /// Finds the server end of a connection.
    pub fn accept(&mut self, Unaccepted { client, ends, token }: Unaccepted) -> io::Result<Connection> {
        loop {
            if let Some((server, backend)) = self.accepted.remove(&token) {
                let [source, destination] = ends;
                return Ok(Connection { client, server, source, destination, backend, token });
            }
            let (listener, backend) = &self.listeners[readable(&self.listeners, hang_timeout(TIMEOUT))?];
            let (mut server, _) = listener.accept()?;
            server.set_read_timeout(Some(hang_timeout(TIMEOUT)))?;
            let mut received = [0; 8];
            // A connection without a token is one whose client has already reported a failure.
            if server.read_exact(&mut received).is_ok() {
                self.accepted.insert(received, (server, backend));
            }
        }
    }
}

impl Unaccepted {
    /// Connects to `to` and sends a request.
    pub fn open(client: &Client, to: SocketAddr) -> io::Result<Self> {
        let (mut client, token) = (TcpStream::from(client.connect(SocketType::STREAM, to)?), token());
        client.set_read_timeout(Some(hang_timeout(TIMEOUT)))?;
        client.write_all(&token)?;
        Ok(Self { ends: [client.local_addr()?, to], client, token })
    }
}

impl End {
    /// Each end for half of the numbers. Strict alternation would coincide with that of the address families.
    pub fn varying(number: usize) -> Self {
        if number.count_ones().is_multiple_of(2) { Self::Client } else { Self::Server }
    }

    fn other(self) -> Self {
        match self {
            Self::Client => Self::Server,
            Self::Server => Self::Client,
        }
    }
}

impl Connection {
    fn stream(&self, end: End) -> &TcpStream {
        match end {
            End::Client => &self.client,
            End::Server => &self.server,
        }
    }

    fn send(&self, end: End) -> io::Result<()> {
        self.stream(end).write_all(&self.token)
    }

    fn receive(&self, end: End) -> io::Result<()> {
        let mut received = [0; 8];
        self.stream(end).read_exact(&mut received)?;
        if received == self.token { Ok(()) } else { Err(io::Error::other("data of another connection")) }
    }

    /// Whether the backend sees another source port than the client uses.
    pub fn is_port_translated(&self) -> bool {
        self.server.peer_addr().expect("connected").port() != self.source.port()
    }

    /// Closes the connection with a FIN in each direction, and checks that both arrive.
    pub fn close(self, first: End) -> io::Result<()> {
        for end in [first, first.other()] {
            self.stream(end).shutdown(Shutdown::Write)?;
            if uninterrupted(|| self.stream(end.other()).read(&mut [0]))? != 0 {
                return Err(io::Error::other("data instead of a FIN"));
            }
        }
        Ok(())
    }
}

/// Closes the connections, half of them from the server.
pub fn close(connections: Vec<Connection>) {
    for (number, connection) in connections.into_iter().enumerate() {
        connection.close(End::varying(number)).expect("closed");
    }
}

/// Sends data in both directions of each connection; in half of them the server sends first. Removes the
/// connections that fail, and describes them. They share one timeout for each direction.
pub fn remove_broken(connections: &mut Vec<Connection>, timeout: Duration) -> Vec<String> {
    let mut results: Vec<io::Result<()>> = connections.iter().map(|_| Ok(())).collect();
    for is_reply in [false, true] {
        let mut each = |step: &dyn Fn(&Connection, End) -> io::Result<()>| {
            for (index, (connection, result)) in connections.iter().zip(&mut results).enumerate() {
                if result.is_ok() {
                    let first = End::varying(index);
                    *result = step(connection, if is_reply { first.other() } else { first });
                }
            }
        };
        each(&Connection::send);
        let deadline = Instant::now() + timeout;
        each(&|connection, sender| {
            let left = deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
            let receiver = connection.stream(sender.other());
            receiver.set_read_timeout(Some(left))?;
            connection.receive(sender.other())?;
            receiver.set_read_timeout(Some(hang_timeout(TIMEOUT)))
        });
    }
    let (mut results, mut broken) = (results.into_iter().enumerate(), Vec::new());
    connections.retain(|Connection { source, destination, backend, .. }| {
        let Some((index, Err(error))) = results.next() else { return true };
        broken.push(format!(
            "{source} to {destination} at {backend}, {:?} first: {error}",
            End::varying(index)
        ));
        false
    });
    broken
}

/// Panics unless each connection carries data in both directions.
#[track_caller]
pub fn assert_alive(connections: &mut Vec<Connection>, what: &str) {
    let all = connections.len();
    let broken = remove_broken(connections, hang_timeout(TIMEOUT));
    let examples = &broken[..broken.len().min(4)];
    assert!(broken.is_empty(), "{what}: {} of {all} connections are lost: {examples:#?}", broken.len());
}

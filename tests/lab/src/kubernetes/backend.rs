//! A TCP and UDP server that replies with its name and the client's address.
//!
//! A request is one line. Its reply is the line `NAME ADDRESS`, padded to the length of the request.

use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    os::fd::AsFd as _,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::Duration,
};

use anyhow::{Context as _, Result};
use rustix::{
    event::{PollFd, PollFlags, poll},
    net::{Shutdown, listen, shutdown, sockopt},
};

use crate::{Netns, load::spawn_high_priority};

/// As the first byte of a request over TCP, these make the server close or reset the connection without a reply.
pub(super) const CLOSE: u8 = b'c';
pub(super) const RESET: u8 = b'r';
/// Large enough that a burst of requests is not dropped.
const BACKLOG: i32 = 4096;
const RECEIVE_BUFFER: usize = 16 << 20;

/// The server. It stops when it is dropped.
#[derive(Debug)]
pub struct Backend {
    stop: Arc<AtomicBool>,
    listener: TcpListener,
    thread: Option<JoinHandle<()>>,
}

impl Backend {
    /// Listens on the wildcard address, so the source address of a UDP reply depends on the route to the client.
    pub fn serve(netns: &Netns, name: &str, port: u16) -> Result<Self> {
        Self::serve_at(netns, name, (Ipv6Addr::UNSPECIFIED, port).into())
    }

    /// Listens on one address.
    pub fn serve_at(netns: &Netns, name: &str, at: SocketAddr) -> Result<Self> {
        let sockets = netns.listen_tcp(at).and_then(|tcp| Ok((tcp, netns.bind_udp(at)?)));
        let (tcp, udp) = sockets.with_context(|| format!("cannot listen at {at} in {}", netns.name()))?;
        listen(&tcp, BACKLOG)?;
        sockopt::set_socket_recv_buffer_size_force(&udp, RECEIVE_BUFFER)?;
        tcp.set_nonblocking(true)?;
        udp.set_nonblocking(true)?;
        let stop = Arc::new(AtomicBool::new(false));
        let (stopped, listener) = (Arc::clone(&stop), tcp.try_clone()?);
        let mut server =
            Server { name: name.to_owned(), tcp, udp, clients: Vec::new(), buffer: vec![0; 1 << 16] };
        let thread = spawn_high_priority(move || {
            while !stopped.load(Ordering::Relaxed) {
                server.serve_ready();
            }
        });
        Ok(Self { stop, listener, thread: Some(thread) })
    }
}

impl Drop for Backend {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        // This wakes the thread.
        let _ = shutdown(&self.listener, Shutdown::Both);
        if let Some(thread) = self.thread.take() {
            // A panic in it was printed when it happened.
            let _ = thread.join();
        }
    }
}

struct Server {
    name: String,
    tcp: TcpListener,
    udp: UdpSocket,
    clients: Vec<Client>,
    buffer: Vec<u8>,
}

struct Client {
    stream: TcpStream,
    ip: IpAddr,
    request: Vec<u8>,
}

impl Server {
    fn serve_ready(&mut self) {
        let fds = self
            .clients
            .iter()
            .map(|client| client.stream.as_fd())
            .chain([self.tcp.as_fd(), self.udp.as_fd()]);
        let mut fds: Vec<_> = fds.map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)).collect();
        // After an interruption, nothing is ready.
        let _ = poll(&mut fds, None);
        let ready: Vec<bool> = fds.iter().map(|fd| !fd.revents().is_empty()).collect();
        let mut ready = ready.into_iter();
        self.clients
            .retain_mut(|client| ready.next() == Some(false) || client.serve(&self.name, &mut self.buffer));
        while let Ok((stream, from)) = self.tcp.accept() {
            if stream.set_nonblocking(true).is_ok() {
                self.clients.push(Client { stream, ip: from.ip(), request: Vec::new() });
            }
        }
        while let Ok((length, from)) = self.udp.recv_from(&mut self.buffer) {
            // The client sees a failure as a timeout.
            let _ = self.udp.send_to(&reply(&self.name, from.ip(), length), from);
        }
    }
}

impl Client {
    /// Reads, and replies to a complete request. Returns whether the connection stays open.
    fn serve(&mut self, name: &str, buffer: &mut [u8]) -> bool {
        match self.stream.read(buffer) {
            Ok(0) => return false,
            Ok(length) => self.request.extend(&buffer[..length]),
            Err(error) => return error.kind() == ErrorKind::WouldBlock,
        }
        match self.request[..] {
            [CLOSE, .., b'\n'] => false,
            [RESET, .., b'\n'] => sockopt::set_socket_linger(&self.stream, Some(Duration::ZERO)).is_err(),
            [.., b'\n'] => {
                let length = std::mem::take(&mut self.request).len();
                self.stream.write_all(&reply(name, self.ip, length)).is_ok()
            }
            _ => true,
        }
    }
}

fn reply(name: &str, client: IpAddr, length: usize) -> Vec<u8> {
    let mut line = format!("{name} {}", client.to_canonical()).into_bytes();
    line.resize(line.len().max(length.saturating_sub(1)), b' ');
    line.push(b'\n');
    line
}

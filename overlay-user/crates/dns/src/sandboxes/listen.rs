//! Receives the queries of one sandbox.

use std::{
    io,
    net::SocketAddr,
    os::fd::{AsFd as _, BorrowedFd, OwnedFd},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use overlay_host::resolver::ResolverSockets;
use rustix::net::{SendFlags, sendto};
use tokio::{
    net::{TcpListener, TcpStream, UdpSocket},
    sync::{Semaphore, mpsc, oneshot},
    task::JoinSet,
    time::{sleep, timeout},
};

use super::relay::Relay;
use crate::{
    forward::{MAX_DATAGRAM, read_message, write_message},
    tcp::{BUFFER_BYTES, IDLE_TIMEOUT, MAX_OF_CLIENT},
};

/// Delay after a failure to accept a connection, as when the process is out of descriptors.
const ACCEPT_DELAY: Duration = Duration::from_millis(100);

pub(super) struct Listener {
    pub(super) path: PathBuf,
    pub(super) relay: Relay,
    table: OwnedFd,
    udp: UdpSocket,
    tcp: TcpListener,
    /// Further connections wait in the listener's backlog.
    connections: Arc<Semaphore>,
    queue: mpsc::Sender<Received>,
}

pub(super) struct Received {
    pub(super) listener: Arc<Listener>,
    pub(super) responder: Responder,
    pub(super) message: Vec<u8>,
}

/// Where the response to a query goes.
pub(super) enum Responder {
    Udp(SocketAddr),
    Tcp(oneshot::Sender<Vec<u8>>),
}

impl Listener {
    pub(super) fn new(
        path: PathBuf,
        sockets: ResolverSockets,
        queue: mpsc::Sender<Received>,
    ) -> io::Result<Self> {
        Ok(Self {
            path,
            relay: Relay::new(sockets.udp_relay.try_into()?, sockets.tcp_relay),
            table: sockets.table,
            udp: sockets.udp.try_into()?,
            tcp: sockets.tcp.try_into()?,
            connections: Arc::new(Semaphore::new(MAX_OF_CLIENT)),
            queue,
        })
    }

    /// The descriptors, in the order of `ResolverSockets::as_fds`.
    pub(super) fn as_fds(&self) -> [BorrowedFd<'_>; ResolverSockets::COUNT] {
        [
            self.table.as_fd(),
            self.udp.as_fd(),
            self.tcp.as_fd(),
            self.relay.udp.as_fd(),
            self.relay.tcp.as_fd(),
        ]
    }

    pub(super) fn has_no_connection(&self) -> bool {
        self.connections.available_permits() == MAX_OF_CLIENT
    }

    pub(super) async fn run(self: &Arc<Self>) {
        tokio::join!(self.receive_datagrams(), self.accept_connections(), self.relay.receive_responses());
    }

    pub(super) fn respond(&self, responder: Responder, response: Vec<u8>) {
        match responder {
            Responder::Udp(client) => _ = sendto(&self.udp, &response, SendFlags::empty(), &client),
            Responder::Tcp(connection) => _ = connection.send(response),
        }
    }

    /// A datagram stays in the socket until the queue has room, so that an upgrade loses no query.
    async fn receive_datagrams(self: &Arc<Self>) {
        while self.udp.readable().await.is_ok()
            && let Ok(room) = self.queue.reserve().await
        {
            let mut message = Vec::with_capacity(MAX_DATAGRAM);
            if let Ok((_, client)) = self.udp.try_recv_buf_from(&mut message) {
                room.send(Received {
                    listener: Arc::clone(self),
                    responder: Responder::Udp(client),
                    message,
                });
            }
        }
    }

    async fn accept_connections(self: &Arc<Self>) {
        let mut tasks = JoinSet::new();
        loop {
            let Ok((stream, _)) = self.tcp.accept().await else {
                sleep(ACCEPT_DELAY).await;
                continue;
            };
            let permit = Arc::clone(&self.connections).acquire_owned().await;
            while tasks.try_join_next().is_some() {}
            let listener = Arc::clone(self);
            tasks.spawn(async move {
                listener.serve_connection(stream).await;
                drop(permit);
            });
        }
    }

    /// Returns `None` when the connection has ended.
    async fn serve_connection(self: Arc<Self>, mut stream: TcpStream) -> Option<()> {
        loop {
            let message =
                timeout(IDLE_TIMEOUT, read_message(&mut stream, BUFFER_BYTES as u16)).await.ok()?.ok()?;
            let (sender, response) = oneshot::channel();
            let received =
                Received { listener: Arc::clone(&self), responder: Responder::Tcp(sender), message };
            self.queue.send(received).await.ok()?;
            timeout(IDLE_TIMEOUT, write_message(&mut stream, &response.await.ok()?)).await.ok()?.ok()?;
        }
    }
}

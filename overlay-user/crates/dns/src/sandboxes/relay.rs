//! Asks Docker's resolver in one sandbox.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    io,
    os::fd::OwnedFd,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use overlay_host::resolver::DOCKER_RESOLVER;
use rustix::net::{connect_unspec, sockopt};
use tokio::{
    net::{TcpSocket, UdpSocket},
    sync::{Semaphore, oneshot},
    time::timeout,
};

use crate::forward::{MAX_DATAGRAM, MAX_IN_FLIGHT, read_message, response_code, write_message};

/// Docker's resolver gives each of three servers 4 s.
const TIMEOUT: Duration = Duration::from_secs(13);

pub(super) struct Relay {
    pub(super) udp: UdpSocket,
    pub(super) tcp: OwnedFd,
    udp_turns: Semaphore,
    tcp_turn: Semaphore,
    pending: Mutex<Pending>,
}

/// The queries over UDP share a socket, so each query gets an ID of ours.
#[derive(Default)]
struct Pending {
    last_id: u16,
    by_id: BTreeMap<u16, oneshot::Sender<Vec<u8>>>,
}

impl Relay {
    pub(super) fn new(udp: UdpSocket, tcp: OwnedFd) -> Self {
        Self {
            udp,
            tcp,
            udp_turns: Semaphore::new(MAX_IN_FLIGHT),
            tcp_turn: Semaphore::new(1),
            pending: Mutex::default(),
        }
    }

    /// `None` if the resolver does not respond.
    pub(super) async fn ask(&self, query: &[u8], is_tcp: bool) -> Option<Vec<u8>> {
        let exchange = async {
            if is_tcp { self.ask_over_tcp(query).await.ok() } else { self.ask_over_udp(query).await }
        };
        timeout(TIMEOUT, exchange).await.ok()?.filter(|response| response_code(query, response).is_some())
    }

    async fn ask_over_udp(&self, query: &[u8]) -> Option<Vec<u8>> {
        let _turn = self.udp_turns.acquire().await;
        let (clients_id, rest) = query.split_first_chunk::<2>()?;
        let (sender, receiver) = oneshot::channel();
        let id = self.pending().add(sender);
        self.udp.send_to(&[&id.to_be_bytes(), rest].concat(), DOCKER_RESOLVER).await.ok()?;
        let mut response = receiver.await.ok()?;
        *response.first_chunk_mut()? = *clients_id;
        Some(response)
    }

    /// Passes each response over UDP to its query.
    pub(super) async fn receive_responses(&self) {
        loop {
            let mut response = Vec::with_capacity(MAX_DATAGRAM);
            if let Ok((_, DOCKER_RESOLVER)) = self.udp.recv_buf_from(&mut response).await
                && let Some(id) = response.first_chunk().copied().map(u16::from_be_bytes)
                && let Some(query) = self.pending().by_id.remove(&id)
            {
                let _timed_out = query.send(response);
            }
        }
    }

    async fn ask_over_tcp(&self, query: &[u8]) -> io::Result<Vec<u8>> {
        let _turn = self.tcp_turn.acquire().await;
        // This resets the previous connection, whose error must not count for the next connection (`tcp_disconnect`).
        connect_unspec(&self.tcp)?;
        let _was_reset = sockopt::socket_error(&self.tcp)?;
        let mut stream =
            TcpSocket::from_std_stream(self.tcp.try_clone()?.into()).connect(DOCKER_RESOLVER).await?;
        write_message(&mut stream, query).await?;
        read_message(&mut stream, u16::MAX).await
    }

    fn pending(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Pending {
    fn add(&mut self, sender: oneshot::Sender<Vec<u8>>) -> u16 {
        self.by_id.retain(|_, sender| !sender.is_closed());
        loop {
            self.last_id = self.last_id.wrapping_add(1);
            if let Entry::Vacant(free) = self.by_id.entry(self.last_id) {
                free.insert(sender);
                return self.last_id;
            }
        }
    }
}

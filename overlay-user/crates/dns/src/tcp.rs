//! DNS over TCP (RFC 7766). Networks may share a subnet, so each connection has a TCP stack of its own.

use std::{
    collections::{BTreeMap, VecDeque},
    hash::{BuildHasher as _, RandomState},
    time::{Duration, Instant},
};

use overlay_common::dns::PORT;
use smoltcp::{
    iface::{Config, Interface, SocketHandle, SocketSet},
    phy::{self, DeviceCapabilities, Medium},
    socket::tcp::{Socket, SocketBuffer, State},
    time,
    wire::{HardwareAddress, IpCidr},
};

use crate::frame::Peer;

/// Limits on the connections of one client, and of all.
pub(crate) const MAX_OF_CLIENT: usize = 64;
const MAX_CONNECTIONS: usize = 256;
/// The size of a socket's buffers, and so the limit for a query.
pub(crate) const BUFFER_BYTES: usize = 4096;
/// How many queries of a connection may wait for a response.
const MAX_PENDING: usize = 16;
/// A connection is reset after this long without a complete query or a response.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// All connections.
#[derive(Default)]
pub(crate) struct Connections {
    all: BTreeMap<Peer, Connection>,
}

struct Connection {
    interface: Interface,
    sockets: SocketSet<'static>,
    socket: SocketHandle,
    mtu: u16,
    /// The responses that the socket has not taken yet.
    unsent: VecDeque<u8>,
    pending: usize,
    last_active: Instant,
}

/// The device of a connection during one poll.
struct Wire<'w> {
    peer: &'w Peer,
    mtu: u16,
    received: Option<&'w [u8]>,
    frames: &'w mut Vec<Vec<u8>>,
}

impl Connections {
    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Handles a segment, and appends the frames to send.
    pub(crate) fn receive(
        &mut self,
        peer: Peer,
        (packet, is_syn): (&[u8], bool),
        mtu: u16,
        now: Instant,
        frames: &mut Vec<Vec<u8>>,
    ) {
        if is_syn && !self.all.contains_key(&peer) {
            self.make_room(peer.port, now, frames);
            let mut connection = Connection::new(&peer, mtu, now);
            // Fails only for port 0.
            let _listening = connection.socket().listen(PORT);
            self.all.insert(peer, connection);
        }
        match self.all.get_mut(&peer) {
            Some(connection) => connection.poll(&peer, Some(packet), now, frames),
            // A closed socket replies with a RST.
            None => Connection::new(&peer, mtu, now).poll(&peer, Some(packet), now, frames),
        }
    }

    /// At a limit, resets the least active connection of this client, or of the client that has the most.
    fn make_room(&mut self, port: u32, now: Instant, frames: &mut Vec<Vec<u8>>) {
        let mut counts: BTreeMap<u32, usize> = BTreeMap::new();
        for peer in self.all.keys() {
            *counts.entry(peer.port).or_default() += 1;
        }
        let own = counts.get(&port).is_some_and(|count| *count >= MAX_OF_CLIENT).then_some(port);
        let largest =
            counts.into_iter().max_by_key(|(_, count)| *count).filter(|_| self.all.len() >= MAX_CONNECTIONS);
        let Some(port) = own.or(largest.map(|(port, _)| port)) else { return };
        let oldest =
            self.all.iter().filter(|(peer, _)| peer.port == port).min_by_key(|(_, it)| it.last_active);
        if let Some((peer, mut connection)) =
            oldest.map(|(peer, _)| *peer).and_then(|peer| self.all.remove_entry(&peer))
        {
            connection.socket().abort();
            connection.poll(&peer, None, now, frames);
        }
    }

    /// The next complete query of a connection, unless its client lags behind with the responses.
    pub(crate) fn next_query(&mut self, peer: &Peer, now: Instant) -> Option<Vec<u8>> {
        let connection = self.all.get_mut(peer)?;
        connection.flush();
        if !connection.unsent.is_empty() || connection.pending >= MAX_PENDING {
            return None;
        }
        let (socket, mut prefix) = (connection.socket(), [0; 2]);
        let length =
            (socket.peek_slice(&mut prefix) == Ok(2)).then(|| 2 + usize::from(u16::from_be_bytes(prefix)))?;
        if length > BUFFER_BYTES {
            socket.abort();
        }
        let mut message = (socket.recv_queue() >= length).then(|| vec![0; length])?;
        socket.recv_slice(&mut message).ok()?;
        connection.pending += 1;
        connection.last_active = now;
        Some(message.split_off(2))
    }

    /// Queues the response to a query. Without one, the connection is reset.
    pub(crate) fn respond(&mut self, peer: &Peer, message: Option<Vec<u8>>, now: Instant) {
        let Some(connection) = self.all.get_mut(peer) else { return };
        connection.pending = connection.pending.saturating_sub(1);
        connection.last_active = now;
        match message {
            Some(message) => {
                connection.unsent.extend((message.len() as u16).to_be_bytes().into_iter().chain(message));
            }
            None => connection.socket().abort(),
        }
    }

    /// Sends what a connection has queued, and forgets it once it has ended.
    pub(crate) fn transmit(&mut self, peer: &Peer, now: Instant, frames: &mut Vec<Vec<u8>>) {
        let Some(connection) = self.all.get_mut(peer) else { return };
        connection.flush();
        if now >= connection.last_active + IDLE_TIMEOUT {
            connection.socket().abort();
        } else if connection.pending == 0
            && connection.unsent.is_empty()
            && connection.socket().state() == State::CloseWait
        {
            connection.socket().close();
        }
        connection.poll(peer, None, now, frames);
        if !connection.socket().is_active() {
            self.all.remove(peer);
        }
    }

    pub(crate) fn peers(&self) -> Vec<Peer> {
        self.all.keys().copied().collect()
    }
}

impl Connection {
    fn new(peer: &Peer, mtu: u16, now: Instant) -> Self {
        let mut config = Config::new(HardwareAddress::Ip);
        config.random_seed = RandomState::new().hash_one(now);
        let mut wire = Wire { peer, mtu, received: None, frames: &mut Vec::new() };
        let mut interface = Interface::new(config, &mut wire, time::Instant::from(now));
        // The programs pass only packets for a gateway, whose address is unicast. The stack panics at any other.
        if !(peer.server.is_multicast()
            || peer.server.is_unspecified()
            || smoltcp::wire::IpAddress::from(peer.server).is_broadcast())
        {
            // With a prefix length of 0, every client is on the link.
            interface.update_ip_addrs(|addresses| _ = addresses.push(IpCidr::new(peer.server.into(), 0)));
        }
        let buffer = || SocketBuffer::new(vec![0; BUFFER_BYTES]);
        let (mut socket, mut sockets) = (Socket::new(buffer(), buffer()), SocketSet::new(Vec::new()));
        socket.set_nagle_enabled(false);
        let socket = sockets.add(socket);
        Self { interface, sockets, socket, mtu, unsent: VecDeque::new(), pending: 0, last_active: now }
    }

    fn socket(&mut self) -> &mut Socket<'static> {
        self.sockets.get_mut(self.socket)
    }

    fn flush(&mut self) {
        let socket: &mut Socket<'_> = self.sockets.get_mut(self.socket);
        let taken = socket.send_slice(self.unsent.make_contiguous()).unwrap_or_default();
        self.unsent.drain(..taken);
        if self.unsent.is_empty() {
            self.unsent.shrink_to_fit();
        }
    }

    fn poll(&mut self, peer: &Peer, received: Option<&[u8]>, now: Instant, frames: &mut Vec<Vec<u8>>) {
        let mut wire = Wire { peer, mtu: self.mtu, received, frames };
        self.interface.poll(now.into(), &mut wire, &mut self.sockets);
    }
}

struct Received<'w>(&'w [u8]);
struct Sender<'w>(&'w Peer, &'w mut Vec<Vec<u8>>);

impl phy::Device for Wire<'_> {
    type RxToken<'t>
        = Received<'t>
    where
        Self: 't;
    type TxToken<'t>
        = Sender<'t>
    where
        Self: 't;

    fn receive(&mut self, _now: time::Instant) -> Option<(Received<'_>, Sender<'_>)> {
        Some((Received(self.received.take()?), Sender(self.peer, self.frames)))
    }

    fn transmit(&mut self, _now: time::Instant) -> Option<Sender<'_>> {
        Some(Sender(self.peer, self.frames))
    }

    fn capabilities(&self) -> DeviceCapabilities {
        let mut capabilities = DeviceCapabilities::default();
        (capabilities.medium, capabilities.max_transmission_unit) = (Medium::Ip, self.mtu.into());
        capabilities
    }
}

impl phy::RxToken for Received<'_> {
    fn consume<R, F: FnOnce(&[u8]) -> R>(self, read: F) -> R {
        read(self.0)
    }
}

impl phy::TxToken for Sender<'_> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, length: usize, write: F) -> R {
        let mut packet = vec![0; length];
        let result = write(&mut packet);
        self.1.push(self.0.frame(&packet));
        result
    }
}

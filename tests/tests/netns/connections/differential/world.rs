//! Plays histories on real sockets.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{SocketAddr, UdpSocket},
    os::fd::OwnedFd,
    path::PathBuf,
    process::Command,
    time::Duration,
};

use etherparse::{Ipv4Header, TcpHeader};
use overlay_common::{header::protocol, tcp};
use overlay_lab::{Netns, inside, run};
use overlay_tests::{
    connections::{Client, node},
    support::{links, v4},
    wire::{MAX_FRAME_SIZE, Wire},
};
use rustix::net::{self, RecvFlags, SendFlags, Shutdown, SocketType, sockopt};

use super::{
    super::PORT,
    history::{Action, CLIENT, History, SERVER, UDP_PUBLISHED},
};

/// The offsets of the IPv4 and the TCP header in a frame.
const IP: usize = 14;
const TCP: usize = IP + 20;

/// The steps whose data the client and the server have received.
pub(super) type Received = [BTreeSet<u8>; 2];

/// The client's or the server's side of all histories.
struct Side {
    netns: PathBuf,
    wire: Wire,
    /// The TCP segments that it has sent, by the client's port.
    sent: BTreeMap<u16, Vec<Vec<u8>>>,
}

pub(super) struct World<'h> {
    sides: [Side; 2],
    connections: Vec<(&'h History, [OwnedFd; 2])>,
    /// A server keeps listening.
    _listener: std::net::TcpListener,
}

impl<'h> World<'h> {
    /// Without `external`, all clients are at the first end.
    pub(super) fn open(ends: [&Netns; 2], external: Option<&Client>, histories: &'h [History]) -> Self {
        let sides = ends.map(|netns| {
            // As in real time, retransmissions must come more often than the timeouts.
            netns.sysctl("net/ipv4/tcp_thin_linear_timeouts", "1").expect("set");
            // Otherwise a few milliseconds decide whether a stray segment gets a reply.
            netns.sysctl("net/ipv4/tcp_invalid_ratelimit", "0").expect("set");
            let ifindex = links(netns)["eth0"]["ifindex"].as_u64().expect("an index") as u32;
            let wire = netns.enter(|| Wire::tap(ifindex)).expect("inside").expect("a packet socket");
            Side { netns: netns.path(), wire, sent: BTreeMap::new() }
        });
        let ([client, server], at) = (ends.map(Client::new), SocketAddr::from((v4(SERVER), PORT)));
        let listener = ends[1].listen_tcp(at).expect("bound");
        let open = |history: &'h History| {
            let (client, ip, to) = match external.filter(|_| history.is_external()) {
                Some(external) => (external, node(97, 0), (node(1, 0), UDP_PUBLISHED).into()),
                None => (&client, v4(CLIENT).into(), (v4(history.to), PORT).into()),
            };
            let from = SocketAddr::new(ip, history.client_port());
            let sockets = if history.is_tcp {
                [
                    client.at(from).connect(SocketType::STREAM, to),
                    listener.accept().map(|(stream, _)| stream.into()),
                ]
            } else {
                [client.at(from).udp(to), server.at(at).udp(from)].map(|socket| socket.map(UdpSocket::into))
            };
            (history, sockets.map(|socket| socket.expect("connected")))
        };
        Self { sides, connections: histories.iter().map(open).collect(), _listener: listener }
    }

    /// Makes each end drop what it must not receive during a step.
    pub(super) fn lose(&self, step: u8) {
        for (end, (side, field)) in self.sides.iter().zip(["dport", "sport"]).enumerate() {
            let lost = self.connections.iter().filter(|(history, _)| history.is_lost(step, end));
            let rules: String =
                lost.map(|(history, _)| format!("tcp {field} {} drop; ", history.client_port())).collect();
            let table = format!(
                "flush ruleset; add table ip t {{ chain c {{ type filter hook input priority 0; {rules}}}; }}"
            );
            inside(&side.netns, || run(Command::new("nft").arg(table))).expect("inside").expect("applied");
        }
    }

    pub(super) fn step(&mut self, now: u8) {
        self.lose(now);
        for (end, side) in self.sides.iter_mut().enumerate() {
            side.capture(end);
        }
        for (history, sockets) in &self.connections {
            for &(_, end, action) in history.actions.iter().filter(|(step, ..)| *step == now) {
                let (side, socket) = (&self.sides[end], &sockets[end]);
                let sent = || &side.sent[&history.client_port()];
                // A socket that has failed shows that by what its peer does not receive.
                match action {
                    Action::Send | Action::SendLost | Action::SendUnacknowledged => {
                        _ = net::send(socket, &[now], SendFlags::NOSIGNAL);
                    }
                    Action::Shutdown => _ = net::shutdown(socket, Shutdown::Write),
                    Action::Repeat(index) => side.inject(sent()[index.min(sent().len() - 1)].clone()),
                    Action::Stray(flags) => side.inject(moved(sent(), 0xc0 << 24, flags)),
                    Action::NearReset => side.inject(moved(sent(), 1 << 20, tcp::RST)),
                    Action::Vanish => {}
                }
            }
        }
    }

    /// Reads what has arrived, and resets the connections.
    pub(super) fn finish(self) -> Vec<Received> {
        let read = |socket: &OwnedFd| {
            sockopt::set_socket_linger(socket, Some(Duration::ZERO)).expect("set");
            let mut byte = [0];
            std::iter::from_fn(|| {
                matches!(net::recv(socket, &mut byte, RecvFlags::DONTWAIT), Ok((1, _))).then_some(byte[0])
            })
            .collect()
        };
        self.connections.iter().map(|(_, sockets)| sockets.each_ref().map(read)).collect()
    }
}

/// The last of some segments, with a later sequence number and other flags.
fn moved(sent: &[Vec<u8>], distance: u32, flags: u8) -> Vec<u8> {
    let mut frame = sent.last().expect("a handshake").clone();
    let seq = frame[TCP + 4..].first_chunk_mut().expect("a header");
    *seq = u32::from_be_bytes(*seq).wrapping_add(distance).to_be_bytes();
    frame[TCP + tcp::FLAGS] = flags;
    frame
}

impl Side {
    fn capture(&mut self, end: usize) {
        let (own, mut buffer) = (v4([CLIENT, SERVER][end]).octets(), [0; MAX_FRAME_SIZE]);
        while let Some(frame) = self.wire.receive(&mut buffer).expect("read") {
            if frame[12..IP] == [8, 0] && frame[IP + 9] == protocol::TCP && frame[IP + 12..IP + 16] == own {
                let port = u16::from_be_bytes([frame[TCP + 2 * end], frame[TCP + 2 * end + 1]]);
                self.sent.entry(port).or_default().push(frame.to_vec());
            }
        }
    }

    /// Sends a segment. A captured one has only the partial checksum of an offload.
    fn inject(&self, mut frame: Vec<u8>) {
        let (ip, segment) = Ipv4Header::from_slice(&frame[IP..]).expect("IPv4");
        let (header, data) = TcpHeader::from_slice(segment).expect("TCP");
        let checksum = header.calc_checksum_ipv4(&ip, data).expect("a checksum");
        frame[TCP + tcp::CHECKSUM..][..2].copy_from_slice(&checksum.to_be_bytes());
        self.wire.send(&frame).expect("sent");
    }
}

//! The frames on the server's device. See `overlay_common::dns`.

use std::net::{IpAddr, SocketAddr};

use etherparse::{EtherType, Ethernet2Header, NetSlice, PacketBuilder, SlicedPacket, TransportSlice};
use overlay_common::{
    MacAddr,
    dns::{PORT, SERVER_MAC, port_mac, port_of},
};

const HOP_LIMIT: u8 = 64;

/// The other end of an exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Peer {
    /// The interface index of its port.
    pub(crate) port: u32,
    mac: [u8; 6],
    pub(crate) address: SocketAddr,
    /// The gateway address that it has used.
    pub(crate) server: IpAddr,
    /// It is set if the query has come through a socket in a sandbox, and not in a frame.
    pub(crate) ticket: Option<Ticket>,
}

/// Identifies one query from a sandbox.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(pub(crate) u64);

/// What a frame carries.
pub(crate) enum Payload<'f> {
    /// A DNS message.
    Udp(&'f [u8]),
    /// The whole IP packet of a segment.
    Tcp { packet: &'f [u8], is_syn: bool },
}

/// The port that a frame comes from.
pub(crate) fn port(frame: &[u8]) -> Option<u32> {
    port_of(MacAddr::new(*frame.first_chunk()?))
}

/// Parses a frame. Fragments are ignored: no query needs them.
pub(crate) fn parse(frame: &[u8]) -> Option<(Peer, Payload<'_>)> {
    let (ethernet, packet) = Ethernet2Header::from_slice(frame).ok()?;
    let sliced = SlicedPacket::from_ip(packet).ok()?;
    let (source, server): (IpAddr, IpAddr) = match sliced.net? {
        NetSlice::Ipv4(ip) => (ip.header().source_addr().into(), ip.header().destination_addr().into()),
        NetSlice::Ipv6(ip) => (ip.header().source_addr().into(), ip.header().destination_addr().into()),
        NetSlice::Arp(_) => return None,
    };
    let (source_port, payload) = match sliced.transport? {
        TransportSlice::Udp(udp) if udp.destination_port() == PORT => {
            (udp.source_port(), Payload::Udp(udp.payload()))
        }
        TransportSlice::Tcp(tcp) if tcp.destination_port() == PORT => {
            (tcp.source_port(), Payload::Tcp { packet, is_syn: tcp.syn() && !tcp.ack() })
        }
        TransportSlice::Udp(_)
        | TransportSlice::Tcp(_)
        | TransportSlice::Icmpv4(_)
        | TransportSlice::Icmpv6(_)
        | TransportSlice::Igmp(_) => return None,
    };
    let address = SocketAddr::new(source, source_port);
    Some((Peer { port: port(frame)?, mac: ethernet.source, address, server, ticket: None }, payload))
}

impl Peer {
    /// A client in a sandbox, with the port and the address of its endpoint.
    pub(crate) const fn in_sandbox((port, ip): (u32, IpAddr), ticket: Ticket) -> Self {
        Self { port, mac: [0; 6], address: SocketAddr::new(ip, 0), server: ip, ticket: Some(ticket) }
    }

    /// The frame with a DNS message over UDP.
    pub(crate) fn datagram(&self, message: &[u8]) -> Option<Vec<u8>> {
        self.udp(self.mac, (self.server, PORT).into(), self.address, message)
    }

    /// The frame that tells the programs which rule denies a query to a resolver.
    pub(crate) fn denial(&self, resolver: IpAddr, counter: u64) -> Option<Vec<u8>> {
        // The gateway stands in for a resolver of the other family.
        let to = if resolver.is_ipv4() == self.server.is_ipv4() { resolver } else { self.server };
        self.udp(SERVER_MAC.octets(), self.address, (to, PORT).into(), &counter.to_ne_bytes())
    }

    fn udp(&self, mac: [u8; 6], from: SocketAddr, to: SocketAddr, message: &[u8]) -> Option<Vec<u8>> {
        let ethernet = PacketBuilder::ethernet2(port_mac(self.port).octets(), mac);
        let ip = match (from.ip(), to.ip()) {
            (IpAddr::V4(from), IpAddr::V4(to)) => ethernet.ipv4(from.octets(), to.octets(), HOP_LIMIT),
            (IpAddr::V6(from), IpAddr::V6(to)) => ethernet.ipv6(from.octets(), to.octets(), HOP_LIMIT),
            _ => return None,
        };
        let udp = ip.udp(from.port(), to.port());
        let mut frame = Vec::with_capacity(udp.size(message.len()));
        udp.write(&mut frame, message).ok()?;
        Some(frame)
    }

    /// The frame with an IP packet.
    pub(crate) fn frame(&self, packet: &[u8]) -> Vec<u8> {
        let ether_type = if self.server.is_ipv4() { EtherType::IPV4 } else { EtherType::IPV6 };
        let header =
            Ethernet2Header { source: port_mac(self.port).octets(), destination: self.mac, ether_type };
        [&header.to_bytes(), packet].concat()
    }
}

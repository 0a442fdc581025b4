//! Sends full-size segments on a TCP connection, which pass the same policies, services and firewalls as its data.
//!
//! Like a keepalive, each has old sequence numbers. The server's kernel acknowledges and discards it (RFC 9293
//! section 3.10.7.4), so the application receives nothing.

use std::{
    io::{self, ErrorKind},
    iter,
    net::{IpAddr, SocketAddr, TcpStream, UdpSocket},
};

use etherparse::{TcpHeader, TcpOptionElement};
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, ipproto, recv, socket_with, sockopt};

use super::{
    HEADER_BYTES, MAX_QUEUED_FRAMES, TAP_BUFFER, TIMEOUT, exchange,
    size::{self, FullSize, forbid_fragments, known_mtu, transport},
};

/// The MSS of a server that announces none.
const DEFAULT_MSS: u16 = 536;

/// A raw socket that is connected to an address, and the length of the headers of its segments.
fn raw_socket(to: IpAddr) -> io::Result<(UdpSocket, u16)> {
    let family = if to.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let raw =
        UdpSocket::from(socket_with(family, SocketType::RAW, SocketFlags::CLOEXEC, Some(ipproto::TCP))?);
    let headers = forbid_fragments(&raw, to)? + TcpHeader::MIN_LEN as u16;
    // The socket also gets the segments of other connections to that server.
    sockopt::set_socket_recv_buffer_size_force(&raw, TAP_BUFFER)?;
    raw.connect((to, 0))?;
    Ok((raw, headers))
}

/// Whether segments of `length` bytes from a server's port to a client are lost, while small ones arrive. They
/// belong to no connection, so the client's kernel replies with an RST (RFC 9293 section 3.10.7.1).
pub fn loses_segments(port: u16, client: SocketAddr, length: u16) -> io::Result<bool> {
    let to = client.ip();
    let (raw, headers) = raw_socket(to)?;
    let arrives = |length: u16| {
        // The RST has the next sequence number, which tells the sizes apart.
        let peer = TcpHeader::new(client.port(), port, length.into(), 0);
        let data = length.min(known_mtu(&raw, to)?).saturating_sub(headers);
        let segment = old_segment(&peer, [raw.local_addr()?.ip(), to], data)?;
        let is_reset = |packet: &[u8]| {
            TcpHeader::from_slice(transport(packet, to))
                .is_ok_and(|(reply, _)| reply.rst && reply.sequence_number == peer.sequence_number + 1)
        };
        io::Result::Ok(exchange(&raw, (to, 0).into(), &segment, size::MIN_TIMEOUT, is_reset).is_ok())
    };
    Ok(arrives(headers + 1)? && !arrives(length)? && !arrives(length)? && arrives(headers + 2)?)
}

pub(super) fn full_size(server: SocketAddr) -> io::Result<FullSize> {
    let to = server.ip();
    let (raw, headers) = raw_socket(to)?;
    let stream = TcpStream::connect_timeout(&server, TIMEOUT)?;
    let client = stream.local_addr()?;
    let without_data = |packet: &[u8]| {
        let (header, data) = TcpHeader::from_slice(transport(packet, to)).ok()?;
        let is_ours = [header.source_port, header.destination_port] == [server.port(), client.port()];
        (is_ours && data.is_empty()).then_some(header)
    };
    let syn_ack = queued(&raw).filter_map(|packet| without_data(&packet)).find(|header| header.syn);
    let syn_ack = syn_ack.ok_or(ErrorKind::NotFound)?;
    let mss = syn_ack.options_iterator().find_map(|option| {
        if let Ok(TcpOptionElement::MaximumSegmentSize(mss)) = option { Some(mss) } else { None }
    });
    let longest = mss.unwrap_or(DEFAULT_MSS).saturating_add(headers);
    let send = |length: u16, timeout| {
        // A late acknowledgement must not count for this segment.
        queued(&raw).for_each(drop);
        let segment = old_segment(&syn_ack, [client.ip(), to], length.saturating_sub(headers))?;
        exchange(&raw, (to, 0).into(), &segment, timeout, |packet| {
            without_data(packet).is_some_and(|header| !(header.syn || header.fin || header.rst))
        })
    };
    let found = size::search(headers + 1, || Ok(known_mtu(&raw, to)?.min(longest)), send)?;
    // No path has such a small MTU, but a strict firewall may pass only real keepalives.
    let black_hole = found.black_hole.filter(|hole| hole.longest >= DEFAULT_MSS);
    Ok(FullSize { black_hole, path_mtu: Some(known_mtu(&raw, to)?), ..found })
}

/// The headers of the packets that a socket has received.
fn queued(socket: &UdpSocket) -> impl Iterator<Item = Vec<u8>> {
    let next = move || {
        let mut buffer = [0; HEADER_BYTES];
        let (length, _) = recv(socket, &mut buffer, RecvFlags::DONTWAIT).ok()?;
        Some(buffer[..length].to_vec())
    };
    iter::from_fn(next).take(MAX_QUEUED_FRAMES)
}

/// A segment whose data ends just before the first byte that the server expects.
fn old_segment(syn_ack: &TcpHeader, ends: [IpAddr; 2], length: u16) -> io::Result<Vec<u8>> {
    let (data, sequence) =
        (vec![0; length.into()], syn_ack.acknowledgment_number.wrapping_sub(length.into()));
    let mut header = TcpHeader::new(syn_ack.destination_port, syn_ack.source_port, sequence, DEFAULT_MSS);
    header.ack = true;
    header.acknowledgment_number = syn_ack.sequence_number.wrapping_add(1);
    let checksum = match ends {
        [IpAddr::V4(from), IpAddr::V4(to)] => {
            header.calc_checksum_ipv4_raw(from.octets(), to.octets(), &data)
        }
        [IpAddr::V6(from), IpAddr::V6(to)] => {
            header.calc_checksum_ipv6_raw(from.octets(), to.octets(), &data)
        }
        _ => return Err(ErrorKind::InvalidInput.into()),
    };
    header.checksum = checksum.map_err(io::Error::other)?;
    Ok([&header.to_bytes()[..], &data].concat())
}

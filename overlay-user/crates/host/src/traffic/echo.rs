//! Sends echo requests.

use std::{
    io,
    net::{IpAddr, UdpSocket},
    time::Duration,
};

use etherparse::{IcmpEchoHeader, Icmpv4Header, Icmpv4Type};
use overlay_common::icmp;
use rustix::net::SocketType;

use super::{
    exchange, ip_socket,
    size::{self, FIRST_TIMEOUT, FullSize, MIN_TIMEOUT, forbid_fragments, known_mtu, transport},
};

/// An echo request.
#[derive(Clone, Copy)]
pub(super) struct Echo {
    pub(super) to: IpAddr,
    pub(super) id: u16,
    /// The length of its payload, which is also its sequence number.
    pub(super) payload: u16,
    pub(super) timeout: Duration,
}

impl Echo {
    /// Sends it through a raw socket, and waits for the reply.
    pub(super) fn send(self, socket: &UdpSocket) -> io::Result<()> {
        let (echo, payload) =
            (IcmpEchoHeader { id: self.id, seq: self.payload }, vec![0; self.payload.into()]);
        let header = Icmpv4Header::with_checksum(Icmpv4Type::EchoRequest(echo), &payload).to_bytes();
        let mut request = [&header[..], &payload].concat();
        if self.to.is_ipv6() {
            // The kernel computes the checksum.
            request[..4].copy_from_slice(&[icmp::ECHO_V6, 0, 0, 0]);
        }
        let is_reply = |packet: &[u8]| {
            let message = transport(packet, self.to).first_chunk::<{ icmp::HEADER }>();
            message
                .is_some_and(|message| message[0] != request[0] && message[4..] == request[4..icmp::HEADER])
        };
        exchange(socket, (self.to, 0).into(), &request, self.timeout, is_reply)
    }
}

/// A raw socket whose packets may not be fragmented, and the length of the headers of its echo requests.
fn unfragmented(to: IpAddr) -> io::Result<(UdpSocket, u16)> {
    let socket = UdpSocket::from(ip_socket(to, SocketType::RAW)?);
    let ip_header = forbid_fragments(&socket, to)?;
    Ok((socket, ip_header + icmp::HEADER as u16))
}

/// Whether a full-size echo request gets a reply, and a fragmented one does not.
pub fn loses_fragments(to: IpAddr) -> io::Result<bool> {
    let (whole, headers) = unfragmented(to)?;
    let payload = known_mtu(&whole, to)?.saturating_sub(headers);
    let echo = Echo { to, id: !std::process::id() as u16, payload, timeout: FIRST_TIMEOUT };
    let socket = UdpSocket::from(ip_socket(to, SocketType::RAW)?);
    let is_lost = |_| Echo { payload: payload.saturating_add(headers), ..echo }.send(&socket).is_err();
    Ok(echo.send(&whole).is_ok() && (0..2).all(is_lost) && echo.send(&whole).is_ok())
}

/// Pings with full-size packets. The identifier of each is its length, so that a trace can select one size.
pub(super) fn full_size(to: IpAddr) -> io::Result<FullSize> {
    let (socket, headers) = unfragmented(to)?;
    let send = |length: u16, timeout| {
        Echo { to, id: length, payload: length.saturating_sub(headers), timeout }.send(&socket)
    };
    let found = size::search(headers, || known_mtu(&socket, to), send)?;
    // Routers report the path MTU even if the destination ignores pings.
    let _only_an_error_matters = send(known_mtu(&socket, to)?, MIN_TIMEOUT);
    Ok(FullSize { path_mtu: Some(known_mtu(&socket, to)?), ..found })
}

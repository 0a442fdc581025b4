//! Checks that traffic between two of our nodes is routed directly.

use std::{
    net::{IpAddr, UdpSocket},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use etherparse::{NetSlice, SlicedPacket, TransportSlice};
use overlay_lab::{Host, inside};
use rustix::{
    io::read,
    net::{AddressFamily, SocketFlags, SocketType, eth, socket_with},
};

use super::Ends;

/// The payload of the test datagrams.
const MARKER: &[u8] = b"is this routed directly?";
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Captures a request and its reply on the server's host, and fails if one of them has outer headers.
pub(super) fn check_wire(host: &Host, ends: &Ends) -> Result<()> {
    let server = inside(&ends.server, || UdpSocket::bind((ends.to, 0)))??;
    let client = inside(&ends.client, || UdpSocket::bind((IpAddr::from([0; 4]), 0)))??;
    let open = || socket_with(AddressFamily::PACKET, SocketType::RAW, SocketFlags::NONBLOCK, Some(eth::ALL));
    let capture = host.netns.enter(open)??;
    server.set_read_timeout(Some(REPLY_TIMEOUT))?;
    client.set_read_timeout(Some(REPLY_TIMEOUT))?;
    client.send_to(MARKER, server.local_addr()?)?;
    let (_, from) = server.recv_from(&mut [0]).context("the request was lost")?;
    server.send_to(MARKER, from)?;
    client.recv(&mut [0]).context("the reply was lost")?;
    let (mut buffer, mut requests) = ([0; 2048], 0);
    while let Ok(length) = read(&capture, &mut buffer) {
        let frame = &buffer[..length];
        if !frame.ends_with(MARKER) {
            continue;
        }
        let packet = SlicedPacket::from_ethernet(frame)?;
        let is_plain = matches!(&packet.transport, Some(TransportSlice::Udp(udp)) if udp.payload() == MARKER);
        ensure!(is_plain, "a packet was encapsulated: {frame:02x?}");
        if matches!(&packet.net, Some(NetSlice::Ipv4(ip)) if ip.header().destination_addr() == ends.to) {
            requests += 1;
        }
    }
    ensure!(requests > 0, "the request was not captured");
    Ok(())
}

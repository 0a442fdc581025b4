//! Builds the probes: the payloads of UDP datagrams to the VXLAN port.

use std::net::{IpAddr, SocketAddr};

use overlay_common::{
    MacAddr, Vni,
    direct::{PROBE_PORTS, PROBE_TTL, REPLY_OFFSET},
    header::{Eth, Header as _, ethertype, protocol},
    probe::Probe,
    tcp, vxlan,
};

use super::direct::{Headers, Kind, Request};

/// The length of a VXLAN header.
pub(super) const VXLAN: usize = 8;
const UDP: usize = 8;

/// Builds a VXLAN probe whose inner packet has the given length.
pub(super) fn probe(probe: Probe, length: u16) -> Vec<u8> {
    let mut datagram = [&vxlan_header()[..], &probe.to_bytes()].concat();
    datagram.resize((VXLAN + Eth::LEN + usize::from(length)).max(datagram.len()), 0);
    datagram
}

/// Builds an anchor probe: a broadcast frame with a datagram `from` the other node `to` our socket.
pub(super) fn anchor(from: SocketAddr, to: SocketAddr, payload: &[u8]) -> Vec<u8> {
    let header = [from.port(), to.port(), (UDP + payload.len()) as u16, 0].map(u16::to_be_bytes).concat();
    let macs = [MacAddr::BROADCAST, MacAddr::new([2, 0, 0, 0, 0, 0])];
    ip_frame(macs, [from.ip(), to.ip()], protocol::UDP, &[&header, payload].concat())
}

/// Builds a direct probe. `probe` is the request that its reply answers.
pub(super) fn direct(Request { path, sample, kind, .. }: &Request, probe: Probe) -> Vec<u8> {
    let probe = probe.asking_about(path.vni);
    let ip_header = if path.is_v6 { 40 } else { 20 };
    let reply_at = REPLY_OFFSET - Eth::LEN - ip_header;
    let mut segment = vec![0; reply_at];
    segment[..4].copy_from_slice(&PROBE_PORTS);
    segment.extend(probe.reply().to_bytes());
    let (protocol, flags) = match kind {
        Kind::Question => return self::probe(probe, 0),
        Kind::Tcp => (protocol::TCP, tcp::SYN),
        Kind::Stray => (protocol::TCP, tcp::FIN | tcp::ACK),
        Kind::Udp => {
            segment.resize(usize::from(sample.length).saturating_sub(ip_header).max(segment.len()), 0);
            (protocol::UDP, 0)
        }
        Kind::Imitation(Headers { protocol, transport, .. }) => {
            segment[..transport.len()].copy_from_slice(transport);
            // It must not close the connection in a device that tracks it.
            (*protocol, if transport[tcp::FLAGS] & tcp::SYN == 0 { tcp::ACK } else { transport[tcp::FLAGS] })
        }
    };
    complete(&mut segment, [sample.src, sample.dst], protocol, flags);
    ip_frame([sample.dst_mac, sample.src_mac], [sample.src, sample.dst], protocol, &segment)
}

/// Writes the lengths, the TCP flags and the checksum of a transport header. A firewall may check them.
fn complete(segment: &mut [u8], ips: [IpAddr; 2], protocol: u8, flags: u8) {
    let length = (segment.len() as u16).to_be_bytes();
    let checksum_at = match protocol {
        protocol::TCP => {
            // The data offset, the flags, and the window.
            segment[tcp::FLAGS - 1..][..4].copy_from_slice(&[5 << 4, flags, 0xff, 0xff]);
            tcp::CHECKSUM
        }
        protocol::UDP => {
            segment[4..6].copy_from_slice(&length);
            6
        }
        protocol::ICMP | protocol::ICMPV6 => 2,
        _ => return,
    };
    segment[checksum_at..][..2].fill(0);
    let pseudo_header = [&ips.map(octets).concat()[..], &[0, protocol], &length].concat();
    let sum = if protocol == protocol::ICMP {
        checksum(segment)
    } else {
        checksum(&[&pseudo_header, &*segment].concat())
    };
    segment[checksum_at..][..2].copy_from_slice(&if sum == [0; 2] { [0xff; 2] } else { sum });
}

fn vxlan_header() -> [u8; VXLAN] {
    let [_, a, b, c] = Vni::ANCHOR.to_be_bytes();
    [vxlan::FLAG_VNI, 0, 0, 0, a, b, c, 0]
}

/// Builds a VXLAN header and an Ethernet frame with an IP packet. The addresses are in the order of their headers.
fn ip_frame(macs: [MacAddr; 2], ips: [IpAddr; 2], protocol: u8, payload: &[u8]) -> Vec<u8> {
    let addresses = ips.map(octets).concat();
    let (ethertype, header) = if ips[0].is_ipv6() {
        let [high, low] = (payload.len() as u16).to_be_bytes();
        (ethertype::IPV6, [&[0x60, 0, 0, 0, high, low, protocol, PROBE_TTL], &addresses[..]].concat())
    } else {
        let [high, low] = (payload.len() as u16 + 20).to_be_bytes();
        let mut header =
            [&[0x45, 0, high, low, 0, 0, 0x40, 0, PROBE_TTL, protocol, 0, 0], &addresses[..]].concat();
        let sum = checksum(&header);
        header[10..12].copy_from_slice(&sum);
        (ethertype::IPV4, header)
    };
    [&vxlan_header()[..], &macs.map(MacAddr::octets).concat(), &ethertype, &header, payload].concat()
}

fn octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().into(),
        IpAddr::V6(ip) => ip.octets().into(),
    }
}

/// The Internet checksum (RFC 1071).
fn checksum(bytes: &[u8]) -> [u8; 2] {
    let word = |pair: &[u8]| u32::from(pair[0]) << 8 | u32::from(pair.get(1).copied().unwrap_or(0));
    (!vxlan::fold(bytes.chunks(2).map(word).sum())).to_be_bytes()
}

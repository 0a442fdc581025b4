//! A packet description from the generator, and its serialization.

use std::net::IpAddr;

use super::{
    checksums,
    packet::{FRAGMENT, ICMP, ICMPV6, Key, SCTP, TCP, UDP},
};

/// Each segment has the number that its peer has acknowledged, so every FIN and RST counts.
pub(crate) const TCP_NUMBERS: [u8; 8] = [0xff, 0xff, 0xff, 0, 0xff, 0xff, 0xff, 0];

/// A packet that serializes with correct lengths and checksums.
#[derive(Clone, Debug)]
pub(crate) struct Draft {
    /// MAC addresses: destination, source.
    pub(crate) macs: [[u8; 6]; 2],
    /// IP addresses: source, destination.
    pub(crate) ips: [IpAddr; 2],
    pub(crate) protocol: u8,
    /// The transport header and what follows.
    pub(crate) payload: Vec<u8>,
    /// For a fragment: its identification, its offset in units of eight bytes, and the More Fragments flag.
    pub(crate) fragment: Option<(u32, u16, bool)>,
    /// The number of IPv4 option words or IPv6 extension headers.
    pub(crate) options: u8,
}

impl Draft {
    pub(crate) fn new(macs: [[u8; 6]; 2], ips: [IpAddr; 2], protocol: u8, payload: Vec<u8>) -> Self {
        Self { macs, ips, protocol, payload, fragment: None, options: 0 }
    }

    /// The frame.
    pub(crate) fn frame(&self) -> Vec<u8> {
        let ethertype = if self.ips[0].is_ipv6() { [0x86, 0xdd] } else { [0x08, 0] };
        let mut frame = [&self.macs[0][..], &self.macs[1], &ethertype, &self.packet()].concat();
        checksums::recompute(&mut frame);
        frame
    }

    /// The packet without checksums.
    pub(crate) fn packet(&self) -> Vec<u8> {
        match self.ips {
            [IpAddr::V4(src), IpAddr::V4(dst)] => self.v4(src.octets(), dst.octets()),
            [IpAddr::V6(src), IpAddr::V6(dst)] => self.v6(src.octets(), dst.octets()),
            ips => unreachable!("one family in a packet: {ips:?}"),
        }
    }

    fn v4(&self, src: [u8; 4], dst: [u8; 4]) -> Vec<u8> {
        let options = usize::from(self.options) * 4;
        let length = (20 + options + self.payload.len()) as u16;
        let (id, offset) = self
            .fragment
            .map_or((0, 0x4000), |(id, offset, more)| (id as u16, offset | if more { 0x2000 } else { 0 }));
        let mut header = vec![0x45 + self.options, 0];
        for word in [length, id, offset] {
            header.extend(word.to_be_bytes());
        }
        header.extend([64, self.protocol, 0, 0]);
        // NOP options.
        [&header[..], &src, &dst, &vec![1; options], &self.payload].concat()
    }

    fn v6(&self, src: [u8; 16], dst: [u8; 16]) -> Vec<u8> {
        let (mut next, mut chain) = (self.protocol, Vec::new());
        if let Some((id, offset, more)) = self.fragment {
            let offset = offset << 3 | u16::from(more);
            chain = [&[next, 0][..], &offset.to_be_bytes(), &id.to_be_bytes()].concat();
            next = FRAGMENT;
        }
        for _ in 0..self.options {
            // Destination options with padding only.
            chain = [&[next, 0, 1, 4, 0, 0, 0, 0][..], &chain].concat();
            next = 60;
        }
        let length = (chain.len() + self.payload.len()) as u16;
        let mut header = vec![0x60, 0, 0, 0];
        header.extend(length.to_be_bytes());
        header.extend([next, 64]);
        [&header[..], &src, &dst, &chain, &self.payload].concat()
    }
}

/// The transport header and data for one direction of a flow. `is_sent` means from the container.
pub(crate) fn payload(key: &Key, is_sent: bool, flags: u8, numbers: u64, data: usize) -> Vec<u8> {
    let (from, to) = if is_sent { (key.own, key.peer) } else { (key.peer, key.own) };
    let mut out = [from.port.to_be_bytes(), to.port.to_be_bytes()].concat();
    match key.protocol {
        TCP => {
            out.extend(TCP_NUMBERS);
            out.extend([0x50, flags, 0x10, 0, 0, 0, 0, 0]);
        }
        UDP => {
            out.extend((8 + data as u16).to_be_bytes());
            out.extend([0, 1]);
        }
        // A verification tag and a CRC.
        SCTP => out.extend(numbers.to_be_bytes()),
        ICMP | ICMPV6 => {
            let [request, reply] = if key.protocol == ICMP { [8, 0] } else { [128, 129] };
            let (kind, id) = if to.port == 0 { (request, from.port) } else { (reply, to.port) };
            out = [&[kind, 0, 0, 0][..], &id.to_be_bytes(), &[0, 1]].concat();
        }
        _ => {}
    }
    out.extend((0..data).map(|at| (numbers as usize + at * 7) as u8));
    out
}

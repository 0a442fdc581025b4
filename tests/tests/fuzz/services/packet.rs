//! The model's packet parser. It follows the RFCs and uses none of the product's types.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub(crate) const ETH: usize = 14;
pub(crate) const ICMP: u8 = 1;
pub(crate) const TCP: u8 = 6;
pub(crate) const UDP: u8 = 17;
pub(crate) const FRAGMENT: u8 = 44;
pub(crate) const ICMPV6: u8 = 58;
pub(crate) const SCTP: u8 = 132;

/// TCP flags.
pub(crate) const FIN: u8 = 1;
pub(crate) const SYN: u8 = 2;
pub(crate) const RST: u8 = 4;
pub(crate) const PSH: u8 = 8;
pub(crate) const ACK: u8 = 16;

/// One end of a flow. For ICMP echo, the port of the end that sends the requests is the identifier, and the other is 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct End {
    pub(crate) ip: IpAddr,
    pub(crate) port: u16,
}

/// A flow as a container or the network sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) protocol: u8,
    /// The container's end.
    pub(crate) own: End,
    pub(crate) peer: End,
}

impl Key {
    /// Whether the container's packets are echo replies.
    pub(crate) const fn is_echo_reply(&self) -> bool {
        matches!(self.protocol, ICMP | ICMPV6) && self.peer.port != 0
    }
}

/// Whether a packet is a fragment, with the datagram's identification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fragment {
    Whole,
    First(u32),
    Later(u32),
}

/// A parsed IP header.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ip {
    /// Its offset.
    pub(crate) at: usize,
    pub(crate) src: IpAddr,
    pub(crate) dst: IpAddr,
    pub(crate) protocol: u8,
    /// Offset of the payload, after any options or extension headers.
    pub(crate) next: usize,
    /// Offset of the packet's end according to the length field.
    pub(crate) declared_end: usize,
    /// The declared end, limited to the frame's length.
    pub(crate) end: usize,
    pub(crate) fragment: Fragment,
}

/// The flow information in a packet.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FlowInfo {
    /// The source and destination.
    Ends([End; 2]),
    /// A non-first fragment.
    Later(u32),
    /// An ICMP error that quotes a packet with this source and destination.
    Error(Ip, [End; 2]),
    /// An ICMP error whose quote identifies no flow.
    UnmatchedError,
    /// A protocol without flows.
    Other,
}

/// A packet in a frame.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Packet {
    pub(crate) ip: Ip,
    pub(crate) flow: FlowInfo,
    /// The TCP flags, or 0.
    pub(crate) flags: u8,
    /// Whether the transport header is truncated.
    pub(crate) is_truncated: bool,
}

/// Two bytes of a frame.
pub(crate) fn word(frame: &[u8], at: usize) -> Option<u16> {
    frame.get(at..at + 2).map(|bytes| u16::from_be_bytes([bytes[0], bytes[1]]))
}

fn long(frame: &[u8], at: usize) -> Option<u32> {
    frame.get(at..at + 4).map(|bytes| u32::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]))
}

impl Ip {
    /// Parses a header. Returns `None` if it is invalid.
    pub(crate) fn read(frame: &[u8], at: usize, is_v6: bool) -> Option<Self> {
        let version = frame.get(at)? >> 4;
        match (is_v6, version) {
            (false, 4) => Self::v4(frame, at),
            (true, 6) => Self::v6(frame, at),
            _ => None,
        }
    }

    fn v4(frame: &[u8], at: usize) -> Option<Self> {
        let header = frame.get(at..at + 20)?;
        let length = usize::from(header[0] & 0xf) * 4;
        if length < 20 {
            return None;
        }
        let (offset, id) = (word(header, 6)?, u32::from(word(header, 4)?));
        let fragment = match (offset & 0x1fff, offset & 0x2000) {
            (0, 0) => Fragment::Whole,
            (0, _) => Fragment::First(id),
            _ => Fragment::Later(id),
        };
        let ip = |at: usize| Some(IpAddr::from(Ipv4Addr::from(long(header, at)?)));
        let declared_end = at + usize::from(word(header, 2)?);
        let end = declared_end.min(frame.len());
        let (src, dst, protocol) = (ip(12)?, ip(16)?, header[9]);
        Some(Self { at, src, dst, protocol, next: at + length, declared_end, end, fragment })
    }

    /// Parses up to four extension headers, as the programs do.
    fn v6(frame: &[u8], at: usize) -> Option<Self> {
        let header = frame.get(at..at + 40)?;
        let ip = |at: usize| <[u8; 16]>::try_from(&header[at..at + 16]).ok().map(Ipv6Addr::from);
        let declared_end = at + 40 + usize::from(word(header, 4)?);
        let end = declared_end.min(frame.len());
        let (src, dst) = (ip(8)?.into(), ip(24)?.into());
        let mut this = Self {
            at,
            src,
            dst,
            protocol: header[6],
            next: at + 40,
            declared_end,
            end,
            fragment: Fragment::Whole,
        };
        for _ in 0..5 {
            match this.protocol {
                0 | 43 | 60 => {
                    this.protocol = *frame.get(this.next)?;
                    this.next += (usize::from(*frame.get(this.next + 1)?) + 1) * 8;
                }
                FRAGMENT => {
                    let (offset, id) = (word(frame, this.next + 2)?, long(frame, this.next + 4)?);
                    if offset & 0xfff8 != 0 {
                        this.fragment = Fragment::Later(id);
                        return Some(this);
                    }
                    this.fragment = Fragment::First(id);
                    this.protocol = *frame.get(this.next)?;
                    this.next += 8;
                }
                _ => return Some(this),
            }
        }
        None
    }

    pub(crate) fn is_v6(&self) -> bool {
        self.src.is_ipv6()
    }

    /// The reassembly key: the identification, and for IPv4 also the protocol (RFC 791 section 3.2).
    pub(crate) fn datagram(&self, id: u32) -> (u8, u32) {
        (if self.is_v6() { FRAGMENT } else { self.protocol }, id)
    }

    /// Whether the header has no options or extension headers.
    pub(crate) fn has_no_options(&self) -> bool {
        self.next == self.at + if self.is_v6() { 40 } else { 20 }
    }

    /// Whether the header has no options, and no extension header other than a Fragment header.
    pub(crate) fn is_quotable(&self) -> bool {
        let has_fragment_header = self.is_v6() && self.fragment != Fragment::Whole;
        self.has_no_options() || has_fragment_header && self.next == self.at + 48
    }

    /// The source and destination, or `None` for a protocol without ports.
    fn ends(&self, frame: &[u8]) -> Option<[End; 2]> {
        let [src, dst] = match self.protocol {
            TCP | UDP | SCTP => [word(frame, self.next)?, word(frame, self.next + 2)?],
            ICMP | ICMPV6 if is_echo_request(frame, self) => [word(frame, self.next + 4)?, 0],
            ICMP | ICMPV6 => [0, word(frame, self.next + 4)?],
            _ => return None,
        };
        Some([End { ip: self.src, port: src }, End { ip: self.dst, port: dst }])
    }
}

impl Packet {
    /// Parses the packet in a frame. Returns `None` if it is not IP or is unparsable.
    pub(crate) fn read(frame: &[u8]) -> Option<Self> {
        let is_v6 = match word(frame, 12)? {
            0x0800 => false,
            0x86dd => true,
            _ => return None,
        };
        let ip = Ip::read(frame, ETH, is_v6)?;
        let mut this = Self { ip, flow: FlowInfo::Other, flags: 0, is_truncated: false };
        if let Fragment::Later(id) = ip.fragment {
            this.flow = FlowInfo::Later(id);
            return Some(this);
        }
        let min_len = match ip.protocol {
            TCP => 20,
            SCTP => 12,
            UDP | ICMP | ICMPV6 => 8,
            _ => return Some(this),
        };
        this.is_truncated = frame.len() < ip.next + min_len;
        if ip.protocol == TCP {
            // A segment truncated before the end of its checksum is dropped, so its FIN or RST does not count.
            let lost = if frame.len() < ip.next + 18 { FIN | RST } else { 0 };
            this.flags = frame.get(ip.next + 13)? & !lost;
        }
        this.flow = if matches!(ip.protocol, ICMP | ICMPV6) {
            Self::icmp(frame, &ip)?
        } else {
            FlowInfo::Ends(ip.ends(frame)?)
        };
        Some(this)
    }

    fn icmp(frame: &[u8], ip: &Ip) -> Option<FlowInfo> {
        let kind = *frame.get(ip.next)?;
        let (is_echo, is_error) = if ip.is_v6() {
            (matches!(kind, 128 | 129), kind < 128)
        } else {
            (matches!(kind, 0 | 8), matches!(kind, 3 | 4 | 5 | 11 | 12))
        };
        if is_echo {
            return ip.ends(frame).map(FlowInfo::Ends);
        }
        if !is_error {
            return Some(FlowInfo::Other);
        }
        // The programs look up no flow if the quoted packet has options headers or is a later fragment. An error about a
        // packet that its receiver did not send belongs to no flow.
        let quoted = Ip::read(frame, ip.next + 8, ip.is_v6())
            .filter(|quoted| {
                !matches!(quoted.fragment, Fragment::Later(_)) && (!ip.is_v6() || quoted.is_quotable())
            })
            .filter(|quoted| quoted.src == ip.dst)
            .filter(|quoted| frame.len() >= quoted.next + 8);
        Some(
            quoted
                .and_then(|quoted| Some(FlowInfo::Error(quoted, quoted.ends(frame)?)))
                .unwrap_or(FlowInfo::UnmatchedError),
        )
    }

    /// Whether it is an initial SYN.
    pub(crate) fn is_syn(&self) -> bool {
        self.ip.protocol == TCP && self.flags & (SYN | ACK | RST) == SYN
    }

    /// Whether it is any other TCP segment.
    pub(crate) fn is_mid_stream(&self) -> bool {
        self.ip.protocol == TCP && !self.is_syn()
    }

    /// Whether it is an SCTP fragment. Its ports cannot change, because the checksum covers the later fragments.
    pub(crate) fn is_sctp_fragment(&self) -> bool {
        self.ip.protocol == SCTP && self.ip.fragment != Fragment::Whole
    }

    /// The frame translated to this source and destination. In an ICMP error the quoted packet is translated, and so
    /// are the outer addresses that belong to the flow.
    pub(crate) fn translated(&self, frame: &[u8], [src, dst]: [End; 2]) -> Vec<u8> {
        let mut out = frame.to_vec();
        match &self.flow {
            FlowInfo::Ends(_) => {
                set_ips(&mut out, &self.ip, [src.ip, dst.ip]);
                set_ports(&mut out, &self.ip, [src.port, dst.port]);
            }
            FlowInfo::Later(_) => set_ips(&mut out, &self.ip, [src.ip, dst.ip]),
            FlowInfo::Error(quoted, [to, from]) => {
                set_ips(&mut out, quoted, [dst.ip, src.ip]);
                set_ports(&mut out, quoted, [dst.port, src.port]);
                let own = |old: IpAddr, end: &End, new: IpAddr| if old == end.ip { new } else { old };
                let ips = [own(self.ip.src, from, src.ip), own(self.ip.dst, to, dst.ip)];
                set_ips(&mut out, &self.ip, ips);
            }
            FlowInfo::UnmatchedError | FlowInfo::Other => {}
        }
        super::checksums::update(self, frame, &mut out);
        out
    }
}

fn is_echo_request(frame: &[u8], ip: &Ip) -> bool {
    frame.get(ip.next) == Some(if ip.is_v6() { &128 } else { &8 })
}

fn set_ips(frame: &mut [u8], ip: &Ip, ips: [IpAddr; 2]) {
    for (at, address) in [(0, ips[0]), (1, ips[1])] {
        match address {
            IpAddr::V4(v4) => frame[ip.at + 12 + at * 4..][..4].copy_from_slice(&v4.octets()),
            IpAddr::V6(v6) => frame[ip.at + 8 + at * 16..][..16].copy_from_slice(&v6.octets()),
        }
    }
}

fn set_ports(frame: &mut [u8], ip: &Ip, [src, dst]: [u16; 2]) {
    if matches!(ip.protocol, ICMP | ICMPV6) {
        // One of the two is 0.
        frame[ip.next + 4..ip.next + 6].copy_from_slice(&src.max(dst).to_be_bytes());
    } else {
        frame[ip.next..ip.next + 2].copy_from_slice(&src.to_be_bytes());
        frame[ip.next + 2..ip.next + 4].copy_from_slice(&dst.to_be_bytes());
    }
}

/// A short description of a frame.
pub(crate) fn describe(frame: &[u8]) -> String {
    let Some(packet) = Packet::read(frame) else { return "no packet".to_owned() };
    let ends = |[from, to]: [End; 2]| format!("{} port {} to {} port {}", from.ip, from.port, to.ip, to.port);
    let flow = match packet.flow {
        FlowInfo::Ends(both) => ends(both),
        FlowInfo::Later(id) => format!("later fragment of datagram {id}"),
        FlowInfo::Error(quoted, both) => format!("error about protocol {}, {}", quoted.protocol, ends(both)),
        FlowInfo::UnmatchedError => "error without a flow".to_owned(),
        FlowInfo::Other => "no ports".to_owned(),
    };
    let flags: String = [(SYN, 'S'), (ACK, 'A'), (FIN, 'F'), (RST, 'R')]
        .into_iter()
        .filter(|(flag, _)| packet.flags & flag != 0)
        .map(|(_, letter)| letter)
        .collect();
    format!("protocol {}, {flow} {flags}", packet.ip.protocol)
}

//! Path probes between two VTEPs: VXLAN frames that the other node's programs reflect.
//!
//! A probe takes the same path as container traffic, so whatever blocks one blocks the other. It uses the reserved VNI.
//! The agent sends it from a socket; the reply arrives on the VXLAN port like all traffic, and the programs pass it to
//! that socket.
//!
//! A checksum probe detects NICs that corrupt checksums inside a tunnel. The agent sends a datagram whose checksum is
//! offloaded, like those of containers. `to_underlay` swaps its addresses and ports, so that it seems to come from the
//! other node, and encapsulates it to that node, which reflects it unchanged. The local stack accepts it only if the
//! checksum is valid.
//!
//! An anchor probe is such a datagram with a broadcast MAC address. When it returns, it passes the host's firewall and the
//! anchor, like the frames for a container that forwards.
//!
//! A request may also ask whether the other node accepts a network's packets without outer headers. Earlier versions
//! reflect the question unanswered, which means no.
//!
//! A challenge asks whether a host is a certain node. It has that node's alias and ID, which only members know. The node
//! replies even if its maps lack the sender, and straight to the sender's socket. Any other host drops the challenge.

use core::net::Ipv4Addr;

use network_types::{
    ip::{Ipv4Hdr, Ipv6Hdr},
    udp::UdpHdr,
};

#[doc(hidden)]
pub use crate::deprecated::probe::*;
use crate::{
    Vni,
    header::{Eth, Header as _},
    map::NodeConfig,
    vxlan::{self, OuterV4, OuterV6},
};

/// The IEEE 802 local experimental EtherType, which means nothing to containers.
const ETHERTYPE: [u8; 2] = [0x88, 0xb5];

/// Tells a node from other hosts with its name or address, and from itself before a reboot. Zero means none.
#[repr(transparent)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeId([u8; 3]);

impl NodeId {
    /// The ID of the versions before 0.4.0.
    pub const NONE: Self = Self([0; 3]);

    /// The ID in the lowest 24 bits of a number.
    #[inline(always)]
    pub const fn from_bits(bits: u32) -> Self {
        let [a, b, c, _] = bits.to_le_bytes();
        Self([a, b, c])
    }

    /// The ID as a number.
    #[inline(always)]
    pub const fn to_bits(self) -> u32 {
        u32::from_le_bytes([self.0[0], self.0[1], self.0[2], 0])
    }
}

/// The inner frame of a probe.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probe {
    /// The VNI that a request asks about, big-endian, or 0. It takes the place of the MAC addresses.
    direct_vni: [u8; 4],
    /// Nonzero in a reply from a node that routes that network directly: 1 from 0.2.0, else `AVOIDS_FIREWALLS`.
    accepts_direct: u8,
    /// The ID of the `responder`.
    responder_id: NodeId,
    /// In a reply, the [alias](crate::alias) of the node that sent it; zero before 0.3.0.
    responder: [u8; 4],
    ethertype: [u8; 2],
    /// `REQUEST`, `REPLY` or `CHALLENGE`.
    kind: [u8; 2],
    /// The UDP port of the requesting socket, big-endian.
    port: [u8; 2],
    /// Matches the reply to its request.
    number: [u8; 8],
}

/// The node sends no direct packets through a stateful firewall.
const AVOIDS_FIREWALLS: u8 = 2;
/// A probe request.
const REQUEST: [u8; 2] = [0, 1];
/// A probe reply.
const REPLY: [u8; 2] = [0, 2];
/// A challenge.
const CHALLENGE: [u8; 2] = [0, 3];

impl Probe {
    /// Creates a request from the socket with this UDP port.
    pub const fn new(port: u16, number: u64) -> Self {
        Self {
            direct_vni: [0; 4],
            accepts_direct: 0,
            responder_id: NodeId::NONE,
            responder: [0; 4],
            ethertype: ETHERTYPE,
            kind: REQUEST,
            port: port.to_be_bytes(),
            number: number.to_be_bytes(),
        }
    }

    /// Creates a challenge for a node.
    pub const fn challenge(alias: Ipv4Addr, id: NodeId, number: u64) -> Self {
        Self { kind: CHALLENGE, responder: alias.octets(), responder_id: id, ..Self::new(0, number) }
    }

    /// Whether it is a challenge for this node.
    #[inline(always)]
    pub fn challenges(&self, config: &NodeConfig) -> bool {
        (self.ethertype, self.kind) == (ETHERTYPE, CHALLENGE)
            && self.responder == config.alias
            && self.responder_id.to_bits() == config.id
    }

    /// Turns the request into this node's reply.
    #[inline(always)]
    pub const fn reply_as(&mut self, config: &NodeConfig) {
        self.make_reply();
        self.set_responder(config.alias);
        self.responder_id = NodeId::from_bits(config.id);
    }

    /// The ID of the node that has replied.
    pub const fn responder_id(&self) -> NodeId {
        self.responder_id
    }

    /// Makes the request ask whether the other node routes a network directly.
    #[must_use]
    pub const fn asking_about(self, vni: Vni) -> Self {
        Self { direct_vni: vni.get().to_be_bytes(), ..self }
    }

    /// The VNI that the request asks about, in host order; 0 for none.
    #[inline(always)]
    pub const fn direct_vni(&self) -> u32 {
        u32::from_be_bytes(self.direct_vni)
    }

    /// Answers that question with yes.
    #[inline(always)]
    pub const fn accept_direct(&mut self) {
        self.accepts_direct = AVOIDS_FIREWALLS;
    }

    /// The answer in a reply.
    pub const fn accepts_direct(&self) -> bool {
        self.accepts_direct != 0
    }

    /// Whether the node that accepts also keeps its own direct packets away from stateful firewalls.
    pub const fn avoids_firewalls(&self) -> bool {
        self.accepts_direct >= AVOIDS_FIREWALLS
    }

    /// Whether it is a request or a reply; `None` if the frame is not a probe.
    #[inline(always)]
    pub fn is_request(&self) -> Option<bool> {
        match (self.ethertype, self.kind) {
            (ETHERTYPE, REQUEST) => Some(true),
            (ETHERTYPE, REPLY) => Some(false),
            _ => None,
        }
    }

    /// Turns the request into its reply.
    #[inline(always)]
    pub const fn make_reply(&mut self) {
        self.kind = REPLY;
    }

    /// Records the alias of the node that replies.
    #[inline(always)]
    pub const fn set_responder(&mut self, alias: [u8; 4]) {
        self.responder = alias;
    }

    /// The alias of the node that has replied, if its version tells.
    pub fn responder(&self) -> Option<Ipv4Addr> {
        Some(Ipv4Addr::from(self.responder)).filter(|alias| !alias.is_unspecified())
    }

    /// The reply to this request.
    #[must_use]
    pub const fn reply(mut self) -> Self {
        self.make_reply();
        self
    }

    /// The UDP port of the requesting socket in network order.
    #[inline(always)]
    pub const fn port_be(&self) -> [u8; 2] {
        self.port
    }

    /// The number that matches a reply to its request.
    pub const fn number(&self) -> u64 {
        u64::from_be_bytes(self.number)
    }

    /// Serialises the probe.
    pub fn to_bytes(self) -> [u8; Self::LEN] {
        let mut bytes = [0; Self::LEN];
        bytes[..4].copy_from_slice(&self.direct_vni);
        bytes[4] = self.accepts_direct;
        bytes[5..8].copy_from_slice(&self.responder_id.0);
        bytes[8..12].copy_from_slice(&self.responder);
        bytes[12..14].copy_from_slice(&self.ethertype);
        bytes[14..16].copy_from_slice(&self.kind);
        bytes[16..18].copy_from_slice(&self.port);
        bytes[18..].copy_from_slice(&self.number);
        bytes
    }

    /// Parses a frame as a reply; `None` if it is anything else.
    pub fn parse_reply(bytes: &[u8]) -> Option<Self> {
        let probe = *Self::of(bytes.first_chunk::<{ Self::LEN }>()?);
        (probe.is_request() == Some(false)).then_some(probe)
    }
}

/// The outer header that tunnels an IPv4 datagram to its own destination.
#[inline(always)]
pub fn outer_v4(eth: Eth, ip: &Ipv4Hdr, datagram: &UdpHdr) -> OuterV4 {
    let more = size_of::<OuterV4>() as u16;
    let longer = |length: [u8; 2]| u16::from_be_bytes(length).wrapping_add(more);
    let mut ip = Ipv4Hdr { tot_len: longer(ip.tot_len).to_be_bytes(), check: [0; 2], ..*ip };
    ip.check = (!vxlan::fold(vxlan::sum(&vxlan::ipv4_bytes(&ip)))).to_be_bytes();
    let udp = vxlan::udp(datagram.src, datagram.dst, longer(datagram.len));
    OuterV4 { eth, ip, udp, vxlan: vxlan::header(Vni::ANCHOR) }
}

/// Like `outer_v4`, for IPv6.
#[inline(always)]
pub fn outer_v6(eth: Eth, ip: &Ipv6Hdr, datagram: &UdpHdr) -> OuterV6 {
    let length = u16::from_be_bytes(datagram.len).wrapping_add(size_of::<OuterV6>() as u16);
    let ip = Ipv6Hdr { payload_len: length.to_be_bytes(), ..*ip };
    let udp = vxlan::udp(datagram.src, datagram.dst, length);
    OuterV6 { eth, ip, udp, vxlan: vxlan::header(Vni::ANCHOR) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_reply_parses_as_a_reply() {
        let request = Probe::new(4321, 7);
        assert_eq!((request.is_request(), request.reply().is_request()), (Some(true), Some(false)));
        assert_eq!(Probe::parse_reply(&request.to_bytes()), None);
        let reply = Probe::parse_reply(&request.reply().to_bytes()).expect("a reply");
        assert_eq!((reply.number(), reply.port_be()), (7, 4321_u16.to_be_bytes()));
        assert_eq!(Probe::parse_reply(&reply.to_bytes()[1..]), None);
    }
}

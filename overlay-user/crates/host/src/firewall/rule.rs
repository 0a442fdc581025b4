//! A builder for nftables rules.
//!
//! A match loads a packet field into the first register and compares it. The first failed match ends the rule
//! (`nft_do_chain`).

mod actions;
mod connection;
mod flows;
mod key;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ipnet::IpNet;
use netlink_packet_core::DefaultNla;
use netlink_packet_netfilter::nftables::{
    Bitwise, Cmp, DataAttribute, Expressions, Meta, MetaKey, Operator, Payload, Register,
};
use overlay_common::header::protocol;
use overlay_model::cluster::{NodePort, Protocol};

pub(super) use self::{connection::State, key::Key};
use crate::forwarding::Family;

/// The first two registers (`NFT_REG_1`, `NFT_REG_2`).
const REGISTERS: [u32; 2] = [1, 2];
/// The size of a device name in a register (`IFNAMSIZ`).
const IFNAMSIZ: usize = 16;
/// `NFPROTO_IPV4` and `NFPROTO_IPV6`.
const IPV4: u8 = 2;
const IPV6: u8 = 10;
/// Headers that offsets count from (`enum nft_payload_bases`).
const NETWORK_HEADER: u32 = 1;
const TRANSPORT_HEADER: u32 = 2;
/// The `fib` result (`NFT_FIB_RESULT_ADDRTYPE`), its inputs (`NFTA_FIB_F_SADDR`, `_DADDR`), and the type of a local address
/// (`RTN_LOCAL`).
const FIB_ADDRESS_TYPE: u32 = 3;
const FIB_SOURCE: u32 = 1;
const FIB_DESTINATION: u32 = 1 << 1;
const LOCAL: u32 = 2;
/// The ICMPv6 types of neighbour solicitation and advertisement (RFC 4861 sections 4.3 and 4.4).
const NEIGHBOURS: [u8; 2] = [135, 136];

/// Selects the source or the destination. Of devices, those are the input and the output device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Source,
    Destination,
}

/// A rule: matches, followed by actions.
///
/// Adjacent rules with one comment may become one lookup (`index`), so their order must not matter.
#[derive(Clone, Debug)]
pub(super) struct Rule {
    /// The comment that `nft list` shows.
    pub(super) comment: &'static str,
    pub(super) parts: Vec<Part>,
    pub(super) target: Option<Target>,
}

/// A match or an action.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Part {
    Key(Key),
    Expression(Expressions),
}

/// A last action that can come from a map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Dnat(SocketAddr),
    Jump(String),
    Goto(String),
}

impl Rule {
    pub(super) fn new(comment: &'static str) -> Self {
        Self { comment, parts: Vec::new(), target: None }
    }

    /// The rule as the kernel takes it.
    pub(super) fn expressions(self) -> Vec<Expressions> {
        let parts = self.parts.into_iter().flat_map(|part| match part {
            Part::Key(key) => key.comparison().expressions(),
            Part::Expression(expression) => vec![expression],
        });
        parts.chain(self.target.into_iter().flat_map(Target::expressions)).collect()
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.parts.iter().filter_map(|part| if let Part::Key(key) = part { Some(key) } else { None })
    }

    pub(super) fn key(mut self, key: Key) -> Self {
        self.parts.push(Part::Key(key));
        self
    }

    /// Matches an IP version.
    pub(super) fn of_family(self, family: Family) -> Self {
        let any = if family == Family::V4 { IpAddr::from([0; 4]) } else { IpAddr::from([0_u16; 8]) };
        self.in_family_of(any)
    }

    /// Matches the input device.
    pub(super) fn iifname(self, device: &str) -> Self {
        self.key(Key::Device(End::Source, device.to_owned()))
    }

    /// Matches any other input device.
    pub(super) fn iifname_not(self, device: &str) -> Self {
        self.meta(MetaKey::Iifname).compare(Operator::NotEqual, name(device))
    }

    /// Matches an input device whose name does not start with `prefix`.
    pub(super) fn iifname_without_prefix(self, prefix: &str) -> Self {
        self.meta(MetaKey::Iifname).compare(Operator::NotEqual, prefix)
    }

    /// Matches the output device.
    pub(super) fn oifname(self, device: &str) -> Self {
        self.key(Key::Device(End::Destination, device.to_owned()))
    }

    /// Matches any other output device.
    pub(super) fn oifname_not(self, device: &str) -> Self {
        self.meta(MetaKey::Oifname).compare(Operator::NotEqual, name(device))
    }

    /// Matches packets that have no input device.
    pub(super) fn locally_generated(self) -> Self {
        self.meta(MetaKey::Iif).compare(Operator::Equal, [0; 4])
    }

    /// Matches packets that have an input device.
    pub(super) fn forwarded(self) -> Self {
        self.meta(MetaKey::Iif).compare(Operator::NotEqual, [0; 4])
    }

    /// Matches the next hop of the packet's route.
    pub(super) fn next_hop(self, gateway: Ipv4Addr) -> Self {
        const NFT_RT_NEXTHOP4: u32 = 1;
        self.push(raw_expression("rt", &[REGISTERS[0], NFT_RT_NEXTHOP4]))
            .compare(Operator::Equal, gateway.octets())
    }

    /// Matches an address in the subnet.
    pub(super) fn in_subnet(self, end: End, net: IpNet) -> Self {
        self.key(Key::Prefix(end, net.trunc()))
    }

    /// Matches the other addresses of a subnet's family.
    pub(super) fn not_in_subnet(self, end: End, net: IpNet) -> Self {
        let address = self.address(end, net.addr());
        address.masked(octets(net.netmask())).compare(Operator::NotEqual, octets(net.network()))
    }

    /// Matches the destination address.
    pub(super) fn daddr(self, ip: IpAddr) -> Self {
        self.in_subnet(End::Destination, ip.into())
    }

    /// Matches any local destination address.
    pub(super) fn daddr_local(self) -> Self {
        self.has_local_address(FIB_DESTINATION)
    }

    /// Matches packets from an address of this host.
    pub(super) fn saddr_local(self) -> Self {
        self.has_local_address(FIB_SOURCE)
    }

    fn has_local_address(self, address: u32) -> Self {
        let fib = raw_expression("fib", &[REGISTERS[0], FIB_ADDRESS_TYPE, address]);
        self.push(fib).compare(Operator::Equal, LOCAL.to_ne_bytes())
    }

    /// Matches a packet that a socket would receive.
    pub(super) fn has_socket(self) -> Self {
        // The lookup ends the rule if it finds no socket. The comparison always holds, and lets `nft` list the rule.
        const NFT_SOCKET_WILDCARD: u32 = 2;
        self.push(raw_expression("socket", &[NFT_SOCKET_WILDCARD, REGISTERS[0]]))
            .compare(Operator::LessThanEqual, [1])
    }

    /// Matches the protocol and destination port.
    pub(super) fn port(self, protocol: Protocol, port: u16) -> Self {
        self.key(Key::Port(NodePort { port, protocol }))
    }

    /// Matches a port at an offset from the transport header.
    pub(super) fn port_at(self, offset: u32, port: u16) -> Self {
        self.key(Key::PortAt { offset, port })
    }

    /// Matches the IP protocol.
    pub(super) fn protocol(self, number: u8) -> Self {
        self.meta(MetaKey::L4Proto).compare(Operator::Equal, [number])
    }

    /// Matches a TTL or hop limit from `first` to `last`.
    pub(super) fn ttl_in(self, is_ipv4: bool, [first, last]: [u8; 2]) -> Self {
        self.meta(MetaKey::Nfproto)
            .compare(Operator::Equal, [if is_ipv4 { IPV4 } else { IPV6 }])
            .payload(NETWORK_HEADER, ttl_offset(is_ipv4), 1)
            .compare(Operator::GreatherThanEqual, [first])
            .compare(Operator::LessThanEqual, [last])
    }

    /// Matches neighbour solicitations and advertisements.
    pub(super) fn neighbour_discovery(self) -> Self {
        let [first, last] = NEIGHBOURS;
        self.protocol(protocol::ICMPV6)
            .payload(TRANSPORT_HEADER, 0, 1)
            .compare(Operator::GreatherThanEqual, [first])
            .compare(Operator::LessThanEqual, [last])
    }

    /// Matches bytes at an offset from the transport header.
    pub(super) fn bytes_at(self, offset: u32, bytes: &[u8]) -> Self {
        self.payload(TRANSPORT_HEADER, offset, bytes.len() as u32).compare(Operator::Equal, bytes)
    }

    /// Like `bytes_at`, for the bits of one byte that are in `mask`.
    pub(super) fn bits_at(self, offset: u32, mask: u8, bits: u8) -> Self {
        self.payload(TRANSPORT_HEADER, offset, 1).masked(vec![mask]).compare(Operator::Equal, [bits])
    }

    /// Like `bits_at`, if any of these bits is set.
    pub(super) fn any_bit_at(self, offset: u32, bits: u8) -> Self {
        self.payload(TRANSPORT_HEADER, offset, 1).masked(vec![bits]).compare(Operator::NotEqual, [0])
    }

    /// Like `bytes_at`, for a 16-bit number from `first` to `last`.
    pub(super) fn word_in(self, offset: u32, [first, last]: [u16; 2]) -> Self {
        self.payload(TRANSPORT_HEADER, offset, 2)
            .compare(Operator::GreatherThanEqual, first.to_be_bytes())
            .compare(Operator::LessThanEqual, last.to_be_bytes())
    }

    /// Matches the bits of the packet mark that are in `mask`.
    pub(super) fn has_mark(self, mask: u32, mark: u32) -> Self {
        self.meta(MetaKey::Mark)
            .masked(mask.to_ne_bytes().to_vec())
            .compare(Operator::Equal, mark.to_ne_bytes())
    }

    fn push(mut self, expression: Expressions) -> Self {
        self.parts.push(Part::Expression(expression));
        self
    }

    fn meta(self, key: MetaKey) -> Self {
        self.push(Expressions::Meta(vec![Meta::DestinationRegister(Register::Reg1), Meta::Key(key)]))
    }

    fn payload(self, base: u32, offset: u32, length: u32) -> Self {
        self.push(Expressions::Payload(vec![
            Payload::DestinationRegister(Register::Reg1),
            Payload::Base(base),
            Payload::Offset(offset),
            Payload::Len(length),
        ]))
    }

    /// Loads an address of the same family as `like`. Packets of the other family do not match.
    fn address(self, end: End, like: IpAddr) -> Self {
        let (offset, length) = address_field(end, like);
        self.in_family_of(like).payload(NETWORK_HEADER, offset, length)
    }

    /// Matches the IP version of an address.
    pub(super) fn in_family_of(self, ip: IpAddr) -> Self {
        self.meta(MetaKey::Nfproto).compare(Operator::Equal, [family(ip)])
    }

    fn masked(self, mask: Vec<u8>) -> Self {
        let none = vec![0; mask.len()];
        self.bitwise(Register::Reg1, mask, none)
    }

    fn bitwise(self, register: Register, mask: Vec<u8>, xor: Vec<u8>) -> Self {
        self.push(Expressions::Bitwise(vec![
            Bitwise::SourceRegister(register),
            Bitwise::DestinationRegister(register),
            Bitwise::Length(mask.len() as u32),
            Bitwise::Mask(DataAttribute::Value(mask)),
            Bitwise::Xor(DataAttribute::Value(xor)),
        ]))
    }

    fn compare(self, operator: Operator, value: impl Into<Vec<u8>>) -> Self {
        self.push(Expressions::Cmp(vec![
            Cmp::SourceRegister(Register::Reg1),
            Cmp::Op(operator),
            Cmp::Data(DataAttribute::Value(value.into())),
        ]))
    }
}

/// Builds an expression that the library has no type for. Its attributes are integers, numbered from 1.
fn raw_expression(name: &str, attributes: &[u32]) -> Expressions {
    let attributes =
        (1..).zip(attributes).map(|(kind, value)| DefaultNla::new(kind, value.to_be_bytes().to_vec()));
    Expressions::Other { expression_type: name.to_owned(), attributes: attributes.collect() }
}

/// The offset and the length of an address in the header of its family.
const fn address_field(end: End, like: IpAddr) -> (u32, u32) {
    match (like, end) {
        (IpAddr::V4(_), End::Source) => (12, 4),
        (IpAddr::V4(_), End::Destination) => (16, 4),
        (IpAddr::V6(_), End::Source) => (8, 16),
        (IpAddr::V6(_), End::Destination) => (24, 16),
    }
}

/// The register that starts this many bytes into the first one, as the kernel reports it (`nft_dump_register`).
const fn register_at(offset: usize) -> u32 {
    const NFT_REG32_00: usize = 8;
    (if offset.is_multiple_of(16) { 1 + offset / 16 } else { NFT_REG32_00 + offset / 4 }) as u32
}

fn name(device: &str) -> Vec<u8> {
    let mut name = device.as_bytes().to_vec();
    name.resize(IFNAMSIZ, 0);
    name
}

fn family(ip: IpAddr) -> u8 {
    if ip.is_ipv4() { IPV4 } else { IPV6 }
}

const fn ttl_offset(is_ipv4: bool) -> u32 {
    if is_ipv4 { 8 } else { 7 }
}

pub(super) fn octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    }
}

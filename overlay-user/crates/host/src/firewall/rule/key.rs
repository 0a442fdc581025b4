//! The matches whose values can come from a set.

use std::net::IpAddr;

use ipnet::IpNet;
use netlink_packet_netfilter::nftables::{Expressions, Lookup, Meta, MetaKey, Operator, Register};
use overlay_model::cluster::NodePort;

use super::{
    End, NETWORK_HEADER, Rule, TRANSPORT_HEADER, address_field, name, octets, raw_expression, register_at,
};

/// The offset of the destination port in a transport header.
const DESTINATION_PORT: u32 = 2;

/// A field of a packet, with the value that it must have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::firewall) enum Key {
    Device(End, String),
    Prefix(End, IpNet),
    /// The protocol and the destination port.
    Port(NodePort),
    /// A port at an offset from the transport header.
    PortAt {
        offset: u32,
        port: u16,
    },
}

impl Key {
    /// Whether both compare the same bits of a packet.
    pub(in crate::firewall) fn has_field_of(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Device(end, _), Self::Device(same, _)) => end == same,
            (Self::Prefix(end, one), Self::Prefix(same, other)) => {
                end == same && one.netmask() == other.netmask()
            }
            (Self::PortAt { offset, .. }, Self::PortAt { offset: same, .. }) => offset == same,
            (Self::Port(_), Self::Port(_)) => true,
            _ => false,
        }
    }

    /// The value in a set. Each part of a concatenation fills whole 32-bit registers.
    pub(in crate::firewall) fn bytes(&self) -> Vec<u8> {
        match self {
            Self::Device(_, device) => name(device),
            Self::Prefix(_, net) => octets(net.addr()),
            Self::Port(at) => {
                [&[at.protocol.number(), 0, 0, 0][..], &at.port.to_be_bytes(), &[0, 0]].concat()
            }
            Self::PortAt { port, .. } => port.to_be_bytes().into(),
        }
    }

    /// The match without a set.
    pub(super) fn comparison(&self) -> Rule {
        let rule = Rule::new("");
        match self {
            Self::Port(at) => {
                rule.protocol(at.protocol.number()).bytes_at(DESTINATION_PORT, &at.port.to_be_bytes())
            }
            Self::Device(..) | Self::Prefix(..) | Self::PortAt { .. } => {
                rule.load_all(&[self]).compare(Operator::Equal, self.bytes())
            }
        }
    }

    fn address(&self) -> Option<IpAddr> {
        if let Self::Prefix(_, net) = self { Some(net.addr()) } else { None }
    }
}

impl Rule {
    /// Looks the fields of these keys up in a set of this batch. A map writes its value to `result`.
    pub(in crate::firewall) fn lookup(
        self,
        keys: &[&Key],
        (name, id): (&str, u32),
        result: Option<Register>,
    ) -> Self {
        let set = [Lookup::Set(name.to_owned()), Lookup::SetId(id), Lookup::SourceRegister(Register::Reg1)];
        self.load_all(keys).push(Expressions::Lookup(
            set.into_iter().chain(result.map(Lookup::DestinationRegister)).collect(),
        ))
    }

    /// Loads the fields of these keys into consecutive registers.
    fn load_all(self, keys: &[&Key]) -> Self {
        let mut families: Vec<_> = keys.iter().filter_map(|key| key.address()).collect();
        families.dedup_by_key(|ip| ip.is_ipv4());
        let (mut rule, mut filled) = (families.into_iter().fold(self, Self::in_family_of), 0);
        for key in keys {
            rule = rule.load(key, filled);
            filled += key.bytes().len();
        }
        rule
    }

    /// Loads a key's field after the bytes of the registers that are `filled`.
    fn load(self, key: &Key, filled: usize) -> Self {
        let register = register_at(filled);
        let meta = |key| Expressions::Meta(vec![Meta::DestinationRegister(register.into()), Meta::Key(key)]);
        let word = |register, offset| raw_expression("payload", &[register, TRANSPORT_HEADER, offset, 2]);
        match key {
            Key::Device(End::Source, _) => self.push(meta(MetaKey::Iifname)),
            Key::Device(End::Destination, _) => self.push(meta(MetaKey::Oifname)),
            Key::Port(_) => {
                self.push(meta(MetaKey::L4Proto)).push(word(register_at(filled + 4), DESTINATION_PORT))
            }
            Key::PortAt { offset, .. } => self.push(word(register, *offset)),
            Key::Prefix(end, net) => {
                let (offset, length) = address_field(*end, net.addr());
                let loaded =
                    self.push(raw_expression("payload", &[register, NETWORK_HEADER, offset, length]));
                if net.prefix_len() == net.max_prefix_len() {
                    return loaded;
                }
                loaded.bitwise(register.into(), octets(net.netmask()), vec![0; length as usize])
            }
        }
    }
}

//! The entries of netfilter's connection tracking, through ctnetlink.

pub(super) mod masqueraded;
pub(super) mod stale;

use std::{
    io,
    net::{IpAddr, SocketAddr},
};

use netlink_packet_core::{DefaultNla, NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage};
use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterProtoFamily,
    conntrack::{ConntrackAttribute, ConntrackMessage},
};
use netlink_sys::Socket;
use rustix::io::Errno;

use super::attributes::Attributes;
use crate::netlink::generic;

/// Attributes of an entry: its two tuples and the zone (`enum ctattr_type`).
const ORIGINAL: u16 = 1;
const REPLY: u16 = 2;
const ZONE: u16 = 18;
/// Attributes of a tuple: the addresses and the L4 part (`enum ctattr_tuple`).
const ADDRESSES: u16 = 1;
const PROTOCOL: u16 = 2;
/// The attribute of the L4 part with the protocol number (`enum ctattr_l4proto`).
const NUMBER: u16 = 1;
/// The attributes of a tuple's source and destination: the IPv4 and IPv6 address (`enum ctattr_ip`), and the port.
const SOURCE: [u16; 3] = [1, 3, 2];
const DESTINATION: [u16; 3] = [2, 4, 3];

/// The packets of one direction, before NAT.
#[derive(Clone, Copy, Debug)]
struct Tuple {
    protocol: u8,
    source: SocketAddr,
    destination: SocketAddr,
}

impl Tuple {
    fn read(tuple: &Attributes) -> Option<Self> {
        let (addresses, l4) = (tuple.nested(ADDRESSES)?, tuple.nested(PROTOCOL)?);
        let end = |[v4, v6, port]: [u16; 3]| {
            let ip = match addresses.get(v4) {
                Some(octets) => IpAddr::from(<[u8; 4]>::try_from(octets).ok()?),
                None => IpAddr::from(<[u8; 16]>::try_from(addresses.get(v6)?).ok()?),
            };
            Some(SocketAddr::new(ip, u16::from_be_bytes(l4.get(port)?.try_into().ok()?)))
        };
        let protocol = *l4.get(NUMBER)?.first()?;
        Some(Self { protocol, source: end(SOURCE)?, destination: end(DESTINATION)? })
    }
}

struct Entry {
    original: Tuple,
    reply: Tuple,
    attributes: Attributes,
}

impl Entry {
    /// The entries of all protocols that have ports.
    fn list(socket: &Socket) -> io::Result<impl Iterator<Item = Self>> {
        let all =
            request(socket, NetfilterProtoFamily::Unspec, ConntrackMessage::Get(Vec::new()), NLM_F_DUMP)?;
        Ok(all.into_iter().filter_map(|attributes| {
            let tuple = |kind| Tuple::read(&attributes.nested(kind)?);
            Some(Self { original: tuple(ORIGINAL)?, reply: tuple(REPLY)?, attributes })
        }))
    }

    fn family(&self) -> NetfilterProtoFamily {
        if self.original.source.is_ipv4() { NetfilterProtoFamily::IPv4 } else { NetfilterProtoFamily::IPv6 }
    }

    /// Copies of those of these attributes that it has.
    fn copies(&self, kinds: &[u16]) -> Vec<ConntrackAttribute> {
        let copy = |kind: &u16| Some(DefaultNla::new(*kind, self.attributes.get(*kind)?.to_vec()));
        kinds.iter().filter_map(copy).map(ConntrackAttribute::Other).collect()
    }

    fn delete(&self, socket: &Socket) -> io::Result<()> {
        match request(
            socket,
            self.family(),
            ConntrackMessage::Delete(self.copies(&[ORIGINAL, ZONE])),
            NLM_F_ACK,
        ) {
            // The entry has expired since the dump.
            Err(error) if Errno::from_io_error(&error) == Some(Errno::NOENT) => Ok(()),
            result => result.map(drop),
        }
    }
}

fn request(
    socket: &Socket,
    family: NetfilterProtoFamily,
    message: ConntrackMessage,
    flags: u16,
) -> io::Result<Vec<Attributes>> {
    let mut message =
        NetlinkMessage::from(NetfilterMessage::new(NetfilterHeader::new(family, 0, 0), message));
    message.header.flags = NLM_F_REQUEST | flags;
    message.finalize();
    let mut bytes = vec![0; message.buffer_len()];
    message.serialize(&mut bytes);
    generic::exchange_on(socket, &bytes)
}

//! Keeps masqueraded connections alive while their route moves to another device.
//!
//! The kernel deletes the entry of such a connection at its next packet (`nf_nat_oif_changed`). An entry that ctnetlink has
//! created belongs to no device, so each is replaced with a copy, as conntrackd creates it after a failover.

use std::{io, net::SocketAddr};

use ipnet::IpNet;
use netlink_packet_core::{DefaultNla, Emitable as _, NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_netfilter::{
    conntrack::{ConntrackAttribute, ConntrackMessage},
    nftables::InetHookNumber::{LocalOut, PostRouting, PreRouting},
};
use netlink_sys::{Socket, protocols::NETLINK_NETFILTER};
use overlay_common::{header::protocol, tcp};

use super::{ADDRESSES, DESTINATION, Entry, NUMBER, ORIGINAL, PROTOCOL, REPLY, SOURCE, Tuple, ZONE, request};
use crate::{
    firewall::{
        batch::Contents,
        chains::{Base, Chain},
        rule::{End, Rule, State, octets},
    },
    netlink::generic,
};

/// `enum ctattr_type`.
const STATUS: u16 = 3;
const PROTOCOL_INFO: u16 = 4;
const SNAT: u16 = 6;
const TIMEOUT: u16 = 7;
const MARK: u16 = 8;
const DNAT: u16 = 13;
/// The attributes of a NAT range: the first IPv4 and IPv6 address (`enum ctattr_nat`), and the first port.
const RANGE: [u16; 3] = [1, 4, 1];
/// `CTA_NAT_PROTO`.
const RANGE_PORTS: u16 = 3;
/// `CTA_PROTOINFO_TCP`, and its attributes: the state, and the flags of each direction.
const TCP_INFO: u16 = 1;
const TCP_STATE: u16 = 1;
const TCP_FLAGS: [u16; 2] = [4, 5];
/// `TCP_CONNTRACK_TIME_WAIT` and `TCP_CONNTRACK_CLOSE`.
const CLOSED: [u8; 2] = [7, 8];
/// `IP_CT_TCP_FLAG_BE_LIBERAL`. The kernel does not export the windows, so the copy cannot check them.
const LIBERAL: u8 = 8;

/// A change of routes in progress. Until it is dropped, no new connection to their destinations leaves the host.
#[derive(Debug, Default)]
pub struct Rerouting {
    _table_owner: Option<Socket>,
}

impl Rerouting {
    /// Unbinds the masqueraded connections to these subnets from their output device.
    pub fn start(subnets: &[IpNet]) -> io::Result<Self> {
        let socket = generic::connect(NETLINK_NETFILTER)?;
        Contents::new("overlay-rerouting", chains(subnets)).install_owned(&socket)?;
        let is_affected = |entry: &Entry| {
            entry.reply.destination != entry.original.source
                && entry.tcp_state().is_none_or(|state| !CLOSED.contains(&state))
                && subnets.iter().any(|subnet| subnet.contains(&entry.reply.source.ip()))
        };
        for entry in Entry::list(&socket)?.filter(is_affected) {
            if let Err(error) = entry.delete(&socket).and_then(|()| entry.create(&socket)) {
                tracing::warn!(%error, client = %entry.original.source, "cannot keep a masqueraded connection");
            }
        }
        Ok(Self { _table_owner: Some(socket) })
    }
}

/// A segment that arrives while its entry is missing would cause a reset, and a new connection would miss the dump. Their
/// senders retransmit both.
fn chains(subnets: &[IpNet]) -> Vec<Chain> {
    let segment =
        Rule::new("without an entry").protocol(protocol::TCP).any_bit_at(tcp::FLAGS as u32, tcp::ACK);
    let unknown = [State::New, State::Invalid].map(|state| segment.clone().state(state).drop_counted());
    let new = IpNet::aggregate(&subnets.to_vec())
        .into_iter()
        .map(|subnet| Rule::new("new").in_subnet(End::Destination, subnet).unconfirmed().drop_counted());
    let chain = |name: &'static str, hook, rules| Chain {
        name: name.into(),
        base: Some(Base { kind: "filter", hook, priority: 0 }),
        rules,
    };
    vec![
        chain("prerouting", PreRouting, unknown.to_vec()),
        chain("output", LocalOut, unknown.to_vec()),
        chain("postrouting", PostRouting, new.collect()),
    ]
}

impl Entry {
    fn tcp_state(&self) -> Option<u8> {
        self.attributes.nested(PROTOCOL_INFO)?.nested(TCP_INFO)?.get(TCP_STATE)?.first().copied()
    }

    /// The kernel derives the reply tuple from the untranslated one and the two ranges (`ctnetlink_setup_nat`).
    fn create(&self, socket: &Socket) -> io::Result<()> {
        let mut all = self.copies(&[ORIGINAL, ZONE, STATUS, TIMEOUT, MARK]);
        let translation = [
            untranslated_reply(self.original),
            range(SNAT, self.reply.destination),
            range(DNAT, self.reply.source),
        ];
        all.extend(translation.map(ConntrackAttribute::Other));
        match self.tcp_state() {
            Some(state) => all.push(ConntrackAttribute::Other(tcp_info(state))),
            None => all.extend(self.copies(&[PROTOCOL_INFO])),
        }
        let flags = NLM_F_CREATE | NLM_F_EXCL | NLM_F_ACK;
        request(socket, self.family(), ConntrackMessage::New(all), flags).map(drop)
    }
}

fn untranslated_reply(original: Tuple) -> DefaultNla {
    let (source, source_port) = address_and_port(SOURCE, original.destination);
    let (destination, destination_port) = address_and_port(DESTINATION, original.source);
    let l4 = [DefaultNla::new(NUMBER, vec![original.protocol]), source_port, destination_port];
    nested(REPLY, &[nested(ADDRESSES, &[source, destination]), nested(PROTOCOL, &l4)])
}

fn range(kind: u16, to: SocketAddr) -> DefaultNla {
    let (address, port) = address_and_port(RANGE, to);
    nested(kind, &[address, nested(RANGE_PORTS, &[port])])
}

fn tcp_info(state: u8) -> DefaultNla {
    // The flags, and their mask.
    let [original, reply] = TCP_FLAGS.map(|kind| DefaultNla::new(kind, vec![LIBERAL, LIBERAL]));
    nested(PROTOCOL_INFO, &[nested(TCP_INFO, &[DefaultNla::new(TCP_STATE, vec![state]), original, reply])])
}

fn address_and_port([v4, v6, port]: [u16; 3], at: SocketAddr) -> (DefaultNla, DefaultNla) {
    let address = DefaultNla::new(if at.is_ipv4() { v4 } else { v6 }, octets(at.ip()));
    (address, DefaultNla::new(port, at.port().to_be_bytes().into()))
}

fn nested(kind: u16, attributes: &[DefaultNla]) -> DefaultNla {
    let mut bytes = vec![0; attributes.buffer_len()];
    attributes.emit(&mut bytes);
    DefaultNla::new(kind, bytes)
}

//! The packets that our own rules drop: their reasons, their counters, and a log of them (NFLOG).

use std::{collections::BTreeMap, io};

use netlink_packet_core::{DefaultNla, Emitable as _, NLM_F_ACK, NLM_F_REQUEST, NetlinkHeader};
use netlink_sys::{AsyncSocket as _, AsyncSocketExt as _, TokioSocket, protocols::NETLINK_NETFILTER};
use overlay_common::{DropReason, map::EVENT_FRAME_BYTES};
use overlay_model::tables::Ifindex;

use super::{
    FirewallError, Interface,
    attributes::Attributes,
    batch::{self, USERDATA},
    chains::Chain,
    comment, forward_stats, none_if_missing, redirects, transit,
};
use crate::netlink::generic;

/// Our NFLOG group.
const GROUP: u16 = 4789;
/// `NFULNL_MSG_CONFIG` of `NFNL_SUBSYS_ULOG`.
const CONFIG: u16 = 4 << 8 | 1;
/// `NFULA_CFG_CMD`, `_MODE` and `_TIMEOUT`, with `NFULNL_CFG_CMD_BIND` and `NFULNL_COPY_PACKET`.
const COMMAND: u16 = 1;
const MODE: u16 = 2;
const TIMEOUT: u16 = 4;
const BIND: u8 = 1;
const COPY_PACKET: u8 = 2;
/// How long the kernel collects packets for one datagram, in hundredths of a second.
const BATCH_TIME: u32 = 5;
/// `enum nfulnl_attr_type`.
const INPUT: u16 = 4;
const OUTPUT: u16 = 5;
const PAYLOAD: u16 = 9;
const PREFIX: u16 = 10;

/// The reason of each drop rule, by its comment.
const REASONS: [(&str, DropReason); 13] = [
    (redirects::NOT_REDIRECTED, DropReason::HostPort),
    ("martian", DropReason::HostPort),
    ("a port of the overlay", DropReason::HostPort),
    ("the host elsewhere", DropReason::HostPort),
    ("VXLAN", DropReason::VxlanFromContainer),
    ("unpublished port on a bridge", DropReason::NotPublished),
    ("from another network", DropReason::NotPublished),
    ("not published", DropReason::NotPublished),
    ("no way out", DropReason::NotForwarded),
    (transit::COMMENT, DropReason::NotForwarded),
    ("bypasses a deny rule", DropReason::PolicyBypass),
    ("a service with ingress rules", DropReason::PolicyBypass),
    ("IP options", DropReason::PolicyBypass),
];

pub(super) fn reason(comment: &str) -> Option<DropReason> {
    REASONS.iter().find(|(known, _)| *known == comment).map(|(_, reason)| *reason)
}

/// Makes the drop rules of a chain log their packets, if the interfaces ask for that.
pub(super) fn with_log(mut chain: Chain, interfaces: &[Interface]) -> Chain {
    if !interfaces.iter().any(|iface| iface.logs_drops) {
        return chain;
    }
    for rule in &mut chain.rules {
        if let Some(reason) = reason(rule.comment) {
            rule.log_before_drop(GROUP, reason.name());
        }
    }
    chain
}

/// The packets that the installed table has dropped.
pub fn drop_counts() -> Result<BTreeMap<DropReason, u64>, FirewallError> {
    let mut counts = BTreeMap::new();
    for rule in none_if_missing(batch::rules(batch::TABLE))?.unwrap_or_default() {
        let Some(reason) = rule.get(USERDATA).and_then(comment::decode).and_then(reason) else { continue };
        if let Some(count @ 1..) = forward_stats::packets(&rule) {
            *counts.entry(reason).or_default() += count;
        }
    }
    Ok(counts)
}

/// A packet that one of our rules has dropped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DroppedPacket {
    /// Why.
    pub reason: DropReason,
    /// Its input and its output device.
    pub devices: [Option<Ifindex>; 2],
    /// Its start, from the IP header.
    pub bytes: Vec<u8>,
}

/// A subscription to the dropped packets. The kernel discards what it does not read in time.
pub struct DropLog(TokioSocket);

impl DropLog {
    /// Subscribes in the calling thread's network namespace. Needs a tokio runtime.
    pub fn open() -> io::Result<Self> {
        let mut socket = TokioSocket::new(NETLINK_NETFILTER)?;
        socket.socket_mut().bind_auto()?;
        let mode = [&(EVENT_FRAME_BYTES as u32).to_be_bytes()[..], &[COPY_PACKET, 0]].concat();
        let attributes = [(COMMAND, vec![BIND]), (MODE, mode), (TIMEOUT, BATCH_TIME.to_be_bytes().into())];
        let attributes = attributes.map(|(kind, value)| DefaultNla::new(kind, value));
        let mut header = NetlinkHeader::default();
        let start = header.buffer_len() + 4;
        let mut request = vec![0; start + attributes.as_slice().buffer_len()];
        (header.message_type, header.flags) = (CONFIG, NLM_F_REQUEST | NLM_F_ACK);
        header.length = request.len() as u32;
        header.emit(&mut request);
        request[start - 2..start].copy_from_slice(&GROUP.to_be_bytes());
        attributes.as_slice().emit(&mut request[start..]);
        // The kernel has replied when `send` returns.
        generic::exchange_on::<Attributes>(socket.socket_ref(), &request)?;
        Ok(Self(socket))
    }

    /// Waits for the next packets. Returns none after an overrun.
    pub async fn next(&self) -> Vec<DroppedPacket> {
        self.0.recv_from_full().await.map_or_default(|(datagram, _)| DroppedPacket::read_all(&datagram))
    }
}

impl DroppedPacket {
    pub(crate) fn read_all(datagram: &[u8]) -> Vec<Self> {
        let mut messages = Vec::<Attributes>::new();
        let _keeps_the_readable = generic::read(datagram, &mut messages);
        let read = |message: &Attributes| {
            Some(Self {
                reason: DropReason::from_name(message.text(PREFIX))?,
                devices: [INPUT, OUTPUT].map(|kind| message.number(kind).map(Ifindex)),
                bytes: message.get(PAYLOAD)?.to_vec(),
            })
        };
        messages.iter().filter_map(read).collect()
    }
}

//! Deletes UDP conntrack entries. Every packet refreshes its entry, so a client that keeps sending would never reach a
//! newly published port or a port's new container.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr},
};

use netlink_packet_core::{DefaultNla, NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage};
use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterProtoFamily,
    conntrack::{ConntrackAttribute, ConntrackMessage},
};
use netlink_sys::protocols::NETLINK_NETFILTER;
use overlay_model::cluster::Protocol;
use rustix::io::Errno;

use super::{Translation, attributes::Attributes};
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
/// The IANA protocol number of UDP.
const UDP: u8 = 17;

/// The destination of a UDP flow.
#[derive(Clone, Copy, Debug)]
struct Flow {
    /// Where the client sends to.
    original: SocketAddr,
    /// Where its packets go after DNAT.
    translated: SocketAddr,
}

/// A DNAT rule that was added or removed.
#[derive(Clone, Copy, Debug)]
pub enum RuleChange {
    /// The flows that no rule has translated are stale.
    Added(Translation),
    /// The flows that it has translated are stale.
    Removed(Translation),
}

/// Deletes the stale UDP entries, so that the next packet is translated afresh. `local` has the host's addresses.
pub fn flush_udp_conntrack(changes: &[RuleChange], local: &BTreeSet<IpAddr>) -> io::Result<()> {
    let mut by_port = BTreeMap::<u16, Vec<RuleChange>>::new();
    for change @ (RuleChange::Added(rule) | RuleChange::Removed(rule)) in changes {
        if rule.protocol == Protocol::Udp {
            by_port.entry(rule.port).or_default().push(*change);
        }
    }
    if by_port.is_empty() {
        return Ok(());
    }
    let is_stale = |flow: &Flow| {
        by_port.get(&flow.original.port()).into_iter().flatten().any(|change| flow.is_stale(change, local))
    };
    let known: Vec<Attributes> =
        request(NetfilterProtoFamily::Unspec, ConntrackMessage::Get(Vec::new()), NLM_F_DUMP)?;
    for entry in &known {
        let Some(flow) = Flow::read(entry).filter(is_stale) else { continue };
        let family =
            if flow.original.is_ipv4() { NetfilterProtoFamily::IPv4 } else { NetfilterProtoFamily::IPv6 };
        let named = [ORIGINAL, ZONE].into_iter().filter_map(|kind| {
            let value = entry.get(kind)?.to_vec();
            Some(ConntrackAttribute::Other(DefaultNla::new(kind, value)))
        });
        match request(family, ConntrackMessage::Delete(named.collect()), NLM_F_ACK) {
            // The entry has expired since the dump.
            Err(error) if Errno::from_io_error(&error) == Some(Errno::NOENT) => {}
            result => _ = result?,
        }
    }
    Ok(())
}

impl Flow {
    /// Parses an entry; `None` for other protocols.
    fn read(entry: &Attributes) -> Option<Self> {
        let end = |tuple, [v4, v6, port]: [u16; 3]| {
            let tuple = entry.nested(tuple)?;
            let l4 =
                tuple.nested(PROTOCOL).filter(|l4| l4.get(NUMBER).is_some_and(|number| number == [UDP]))?;
            let addresses = tuple.nested(ADDRESSES)?;
            let ip = match addresses.get(v4) {
                Some(octets) => IpAddr::from(<[u8; 4]>::try_from(octets).ok()?),
                None => IpAddr::from(<[u8; 16]>::try_from(addresses.get(v6)?).ok()?),
            };
            Some(SocketAddr::new(ip, u16::from_be_bytes(l4.get(port)?.try_into().ok()?)))
        };
        Some(Self { original: end(ORIGINAL, DESTINATION)?, translated: end(REPLY, SOURCE)? })
    }

    /// Whether a change of a rule for the flow's port makes it stale.
    fn is_stale(&self, change: &RuleChange, local: &BTreeSet<IpAddr>) -> bool {
        let ip = self.original.ip();
        match change {
            RuleChange::Added(rule) => {
                self.translated == self.original
                    && ip.is_ipv4() == rule.to.is_ipv4()
                    && rule.address.map_or(local.contains(&ip), |address| address == ip)
            }
            RuleChange::Removed(rule) => {
                // A backend on this host may listen at the rule's own address and port.
                let was_for_host = self.original != rule.to || local.contains(&ip);
                self.translated == rule.to && rule.address.map_or(was_for_host, |address| address == ip)
            }
        }
    }
}

fn request(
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
    generic::exchange(NETLINK_NETFILTER, &bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_flows_that_a_change_misdirects_are_stale() {
        let at = |text: &str| text.parse::<SocketAddr>().expect("a socket address");
        let local = ["10.88.0.1:0", "[fd88::1]:0"].map(|text| at(text).ip()).into();
        let node_port = Translation {
            protocol: Protocol::Udp,
            address: None,
            port: 53,
            to: at("10.96.0.10:53"),
            from: None,
        };
        let external_ip = Translation { address: Some(at("192.0.2.1:0").ip()), ..node_port };
        let changes =
            [RuleChange::Added(node_port), RuleChange::Added(external_ip), RuleChange::Removed(node_port)];
        for (original, translated, expected) in [
            ("10.88.0.1:53", "10.88.0.1:53", [true, false, false]),
            ("10.88.0.1:53", "10.96.0.10:53", [false, false, true]),
            ("10.88.0.1:53", "10.244.0.7:53", [false; 3]),
            ("10.88.0.9:53", "10.96.0.10:53", [false, false, true]),
            ("192.0.2.1:53", "192.0.2.1:53", [false, true, false]),
            ("198.51.100.1:53", "198.51.100.1:53", [false; 3]),
            ("10.96.0.10:53", "10.96.0.10:53", [false; 3]),
            ("[fd88::1]:53", "[fd88::1]:53", [false; 3]),
        ] {
            let flow = Flow { original: at(original), translated: at(translated) };
            assert_eq!(
                changes.map(|change| flow.is_stale(&change, &local)),
                expected,
                "{original} to {translated}"
            );
        }
    }

    #[test]
    fn a_flow_to_a_removed_backend_at_the_frontend_is_stale() {
        let to = "10.88.0.1:53".parse::<SocketAddr>().expect("a socket address");
        let flow = Flow { original: to, translated: to };
        for (address, expected) in [(None, true), (Some(to.ip()), true), (Some([192, 0, 2, 1].into()), false)]
        {
            let rule = Translation { protocol: Protocol::Udp, address, port: 53, to, from: None };
            assert_eq!(flow.is_stale(&RuleChange::Removed(rule), &[to.ip()].into()), expected, "{address:?}");
        }
    }
}

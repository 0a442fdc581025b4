//! Generates traffic from the container and the network, based on a random state and the existing flows.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use overlay_lab::{
    Random,
    fixture::{EndpointAddrs, OWN, endpoint_addrs},
};

use super::{
    connection::SERVER,
    draft::{Draft, TCP_NUMBERS, payload},
    fixture::{ENDPOINTS, LOCAL, REMOTE, ROUTER, ip_like},
    model::{Model, own_mac},
    packet::{ACK, End, FIN, FlowInfo, ICMP, ICMPV6, Key, PSH, Packet, RST, SCTP, SYN, TCP, UDP},
};
use crate::grammar::pick;

/// Few ports, so that flows collide.
const OWN_PORTS: [u16; 6] = [40_000, 40_001, 40_002, 40_003, 8080, 80];
const PORTS: [u16; 5] = [80, 8080, 443, 53, 40_001];

/// What happens next.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    /// The container sends a frame.
    Sent(Vec<u8>),
    /// A frame arrives for the container.
    Received(Vec<u8>),
    /// A service's backends change.
    Backends(usize, Vec<EndpointAddrs>),
    /// A few seconds pass.
    Wait,
}

/// Generates the next step.
pub(crate) fn step(model: &Model, random: &mut Random) -> Step {
    // Few fragment IDs, so that datagrams reuse them.
    let id = random.below(4) as u32;
    match random.below(400) {
        0..4 => {
            let service = random.below(model.services.len() as u64) as usize;
            let count = random.below(4) as usize;
            Step::Backends(service, random.choose(vec![OWN, REMOTE, LOCAL, ENDPOINTS[2]], count))
        }
        4 => Step::Wait,
        5..=219 => {
            let frame = sent(model, random, id);
            Step::Sent(mutated(random, frame, is_allowed(model)))
        }
        220..=238 => Step::Sent(error_sent(model, random)),
        239 => Step::Sent(not_ip(random)),
        240..=259 => Step::Received(error_received(model, random)),
        _ => {
            let frame = received(model, random, id);
            // The programs would act on the flags of a truncated segment that the container's stack drops.
            let is_whole = |frame: &[u8]| Packet::read(frame).is_none_or(|packet| !packet.is_truncated);
            Step::Received(mutated(random, frame, is_whole))
        }
    }
}

/// A frame from the container, for an existing or a new flow.
fn sent(model: &Model, random: &mut Random, id: u32) -> Vec<u8> {
    if let Some(fragment) = later_fragment(model, random, true) {
        return fragment;
    }
    let any = new_key(random);
    let known = match random.below(16) {
        0..8 => near(&model.translations, &any),
        8 => near_in(&model.direct, &any),
        // The ports of another flow, to provoke a clash.
        9..12 => near(&model.translations, &any)
            .map(|key| Key {
                peer: End {
                    ip: ip_like(&endpoint_addrs(*pick(random, &[3, 50, 52, 54])), key.own.ip),
                    ..key.peer
                },
                ..key
            })
            .filter(|key| key.own.port != 0),
        _ => None,
    };
    let key = known.unwrap_or(any);
    let is_known = model.translations.contains_key(&key) || model.direct.contains(&key);
    let is_syn = if is_known { random.below(12) == 0 } else { random.below(4) > 0 };
    let is_server = model.translations.get(&key).is_some_and(|translation| translation.side == SERVER);
    let flags = if is_syn && !is_server { SYN } else { some_flags(random) };
    // Only known flows send oversized packets, because the error does not show the chosen backend.
    let may_be_long = is_known && flags != SYN;
    let mut draft = draft(random, &key, true, flags, may_be_long);
    draft.macs = [mac_of(model, key.peer.ip), own_mac()];
    finish(draft, random, id)
}

/// A frame for the container: a reply to an existing flow, or an unrelated packet.
fn received(model: &Model, random: &mut Random, id: u32) -> Vec<u8> {
    if let Some(fragment) = later_fragment(model, random, false) {
        return fragment;
    }
    let mut any = new_key(random);
    any.peer.ip = ip_like(pick(random, &ENDPOINTS), any.peer.ip);
    let known = match random.below(16) {
        0..12 => near(&model.reverse, &any),
        12 => near_in(&model.direct, &any),
        13 => near_in(&model.former, &any),
        _ => None,
    };
    let key = known.unwrap_or(any);
    let flags = match random.below(8) {
        0 => SYN,
        1..4 => SYN | ACK,
        _ => some_flags(random),
    };
    let mut draft = draft(random, &key, false, flags, false);
    draft.macs = [own_mac(), mac_of(model, key.peer.ip)];
    finish(draft, random, id)
}

fn some_flags(random: &mut Random) -> u8 {
    match random.below(16) {
        0..3 => FIN | ACK,
        3 => RST,
        4 => SYN | ACK,
        5 => random.next() as u8 & !SYN,
        6..9 => PSH | ACK,
        _ => ACK,
    }
}

fn draft(random: &mut Random, key: &Key, is_sent: bool, flags: u8, may_be_long: bool) -> Draft {
    let data = match random.below(64) {
        0 if may_be_long => 1400 + random.below(200) as usize,
        1..9 => random.below(600) as usize,
        _ => random.below(24) as usize,
    };
    let ips = if is_sent { [key.own.ip, key.peer.ip] } else { [key.peer.ip, key.own.ip] };
    let payload = payload(key, is_sent, flags, random.next(), data);
    Draft::new([[0; 6]; 2], ips, key.protocol, payload)
}

/// Serializes a draft, sometimes with options, as a first fragment, or without a UDP checksum.
fn finish(mut draft: Draft, random: &mut Random, id: u32) -> Vec<u8> {
    if random.below(16) == 0 {
        draft.options = 1 + random.below(3) as u8;
    }
    // SCTP does its own path MTU discovery.
    if draft.protocol != SCTP && draft.payload.len() < 1000 && random.below(12) == 0 {
        draft.fragment = Some((id, 0, true));
    }
    if draft.protocol == UDP && random.below(8) == 0 {
        draft.payload[6..8].fill(0);
    }
    draft.frame()
}

/// A non-first fragment, usually of a datagram whose first fragment was seen.
fn later_fragment(model: &Model, random: &mut Random, is_sent: bool) -> Option<Vec<u8>> {
    if random.below(12) > 0 || model.fragments.is_empty() {
        return None;
    }
    let index = random.below(model.fragments.len() as u64) as usize;
    let (sent, src, dst, (protocol, id)) = *model.fragments.keys().nth(index)?;
    let id = if random.below(8) == 0 { id ^ 0x8000 } else { id };
    if sent != is_sent {
        return None;
    }
    let macs = if sent { [mac_of(model, dst), own_mac()] } else { [own_mac(), mac_of(model, src)] };
    let bytes = (0..random.below(64)).map(|at| at as u8).collect();
    let mut draft = Draft::new(macs, [src, dst], protocol, bytes);
    draft.fragment = Some((id, 1 + random.below(100) as u16, random.below(2) == 0));
    Some(draft.frame())
}

fn new_key(random: &mut Random) -> Key {
    let is_v6 = random.below(2) == 0;
    let family: IpAddr = if is_v6 { OWN.v6.into() } else { OWN.v4.into() };
    let echo = if is_v6 { ICMPV6 } else { ICMP };
    let protocol = *pick(random, &[TCP, TCP, TCP, UDP, UDP, echo, SCTP, 99]);
    let peer = match random.below(8) {
        0..2 => *pick(random, &ENDPOINTS),
        _ => endpoint_addrs(50 + random.below(6) as u8),
    };
    let own = End { ip: family, port: *pick(random, &OWN_PORTS) };
    let port = if protocol == echo { 0 } else { *pick(random, &PORTS) };
    Key { protocol, own, peer: End { ip: ip_like(&peer, family), port } }
}

/// A non-IP frame for a VIP.
fn not_ip(random: &mut Random) -> Vec<u8> {
    let vip = endpoint_addrs(50 + random.below(6) as u8).mac.octets();
    [&vip[..], &own_mac(), &[0x88, 0xb5], &[0xa5; 60]].concat()
}

/// An ICMP error from the container about a packet that it received.
fn error_sent(model: &Model, random: &mut Random) -> Vec<u8> {
    let any = new_key(random);
    let key = near(&model.translations, &any).unwrap_or(any);
    let quoted = quoted(random, &key, false);
    let to = misdirected(random, key.peer.ip);
    error(random, [mac_of(model, to), own_mac()], [key.own.ip, to], &quoted)
}

/// An ICMP error from a backend or a router about a translated packet from the container.
fn error_received(model: &Model, random: &mut Random) -> Vec<u8> {
    let any = new_key(random);
    let key = near(&model.reverse, &any).unwrap_or(any);
    let from = if random.below(3) == 0 { ip_like(&ROUTER, key.own.ip) } else { key.peer.ip };
    let quoted = quoted(random, &key, true);
    let to = misdirected(random, key.own.ip);
    error(random, [own_mac(), mac_of(model, key.peer.ip)], [from, to], &quoted)
}

/// The destination of an ICMP error: usually the sender of the quoted packet.
fn misdirected(random: &mut Random, sender: IpAddr) -> IpAddr {
    if random.below(16) == 0 { ip_like(pick(random, &[LOCAL, endpoint_addrs(50)]), sender) } else { sender }
}

/// The start of a packet, as quoted in an ICMP error.
fn quoted(random: &mut Random, key: &Key, is_sent: bool) -> Vec<u8> {
    let mut draft = draft(random, key, is_sent, ACK, false);
    draft.fragment = match random.below(16) {
        // A later fragment, whose first bytes only look like ports.
        0 => Some((7, 5, false)),
        1 | 2 => Some((7, 0, true)),
        _ => None,
    };
    // The quoted header has a valid checksum.
    let mut packet = draft.frame().split_off(14);
    let header = packet.len() - draft.payload.len();
    packet.truncate(header + 8 + random.below(24) as usize);
    packet
}

fn error(random: &mut Random, macs: [[u8; 6]; 2], ips: [IpAddr; 2], quoted: &[u8]) -> Vec<u8> {
    let is_v6 = ips[0].is_ipv6();
    let kinds: [[u8; 2]; 3] = if is_v6 { [[1, 4], [2, 0], [3, 0]] } else { [[3, 3], [3, 4], [11, 0]] };
    let message = [pick(random, &kinds), &[0, 0, 0, 0, 5, 0xaa][..], quoted].concat();
    let protocol = if is_v6 { ICMPV6 } else { ICMP };
    Draft::new(macs, ips, protocol, message).frame()
}

/// Mutates one frame in sixteen: its length, or bytes other than its addresses. Keeps the original if `is_allowed`
/// rejects the result.
fn mutated(random: &mut Random, frame: Vec<u8>, is_allowed: impl Fn(&[u8]) -> bool) -> Vec<u8> {
    if random.below(16) > 0 {
        return frame;
    }
    let header = 14 + if frame[12] == 0x86 { 40 } else { 20 };
    let addresses = if header == 34 { 26..34 } else { 22..54 };
    let mut other = frame.clone();
    match random.below(4) {
        0 => other.truncate(header + random.below((frame.len() - header + 1) as u64) as usize),
        1 => other.extend(vec![0x5a; 1 + random.below(40) as usize]),
        _ => {
            for _ in 0..=random.below(3) {
                let at = 14 + random.below((frame.len() - 14) as u64) as usize;
                if !addresses.contains(&at) {
                    other[at] ^= 1 << random.below(8);
                }
            }
        }
    }
    let has_other_numbers = Packet::read(&other).is_some_and(|packet| {
        packet.ip.protocol == TCP
            && other.get(packet.ip.next + 4..packet.ip.next + 12).is_some_and(|bytes| bytes != TCP_NUMBERS)
    });
    if is_allowed(&other) && !has_other_numbers { other } else { frame }
}

/// Whether a host could send this frame: it sends no SYN on a tuple for which it is already the server.
fn is_allowed(model: &Model) -> impl Fn(&[u8]) -> bool {
    |frame| {
        let Some(packet) = Packet::read(frame) else { return true };
        let FlowInfo::Ends([own, peer]) = packet.flow else { return true };
        let key = Key { protocol: packet.ip.protocol, own, peer };
        let is_server = model.translations.get(&key).is_some_and(|translation| translation.side == SERVER);
        // A truncated packet may be assigned a backend before the truncation is noticed.
        if packet.is_syn() {
            return !is_server && !packet.is_truncated;
        }
        !packet.is_truncated || model.translations.contains_key(&key) || model.direct.contains(&key)
    }
}

/// The MAC address for an IP address.
fn mac_of(model: &Model, ip: IpAddr) -> [u8; 6] {
    let vips = model.services.iter().map(|service| &service.vip);
    let mut endpoints = ENDPOINTS.iter().chain([&OWN]).chain(vips);
    endpoints.find(|endpoint| ip == endpoint.v4 || ip == endpoint.v6).unwrap_or(&REMOTE).mac.octets()
}

/// The next flow at or after this key. The choice is mostly stable when shrinking removes other flows.
fn near<V>(flows: &BTreeMap<Key, V>, ends: &Key) -> Option<Key> {
    flows.range(ends..).chain(flows).next().map(|(key, _)| *key)
}

/// Like `near`, in a set.
fn near_in(flows: &BTreeSet<Key>, ends: &Key) -> Option<Key> {
    flows.range(ends..).chain(flows).next().copied()
}

//! Generates the frames of a scenario: mostly those that the fast path is for, and others that narrowly miss it.

use std::net::IpAddr;

use overlay_common::mark;
use overlay_lab::{
    Family, Random,
    fixture::{EndpointAddrs, NOBODY},
};
use overlay_tests::{
    fixture::{BESIDE, LOCAL, OWN, REMOTE, REMOTE_V6, UNRESOLVED, UNROUTED, VNI, VTEP, VTEP_V6},
    frames::{fix_checksum, min_test_length, vxlan, vxlan_v6},
    harness::{Meta, Verdict},
};

use super::{
    network::{CLUSTER_IP, FAR, FAR_VIP, GATEWAY, HOST, NEAR, Network, OUTSIDE, POD, POD_HOST, VIPS, Vips},
    pair::Output,
};
use crate::{
    grammar::{Grammar, pick},
    mutate::{mutate_frame, mutate_vxlan},
    services::{
        draft::{Draft, payload},
        packet::{self, ACK, ETH, End, FIN, FlowInfo, ICMP, ICMPV6, Key, Packet, RST, SYN, TCP, UDP},
    },
};

/// Few ports, so that flows clash. 67 and 547 are those of DHCP servers.
const PORTS: [u16; 16] = [80, 80, 80, 80, 80, 80, 80, 80, 80, 80, 81, 81, 81, 81, 67, 547];
/// A mark of other software.
const FOREIGN_MARK: u32 = 0x4000;

/// How a frame reaches the programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Entry {
    Bridged,
    Routed,
    Netkit,
    Underlay,
}

impl Entry {
    pub(super) const ALL: [(Self, &'static str); 4] = [
        (Self::Bridged, "from_container, within the network"),
        (Self::Routed, "from_container, to the gateway"),
        (Self::Netkit, "from_netkit, then from_container"),
        (Self::Underlay, "from_underlay"),
    ];
}

/// A frame to run.
#[derive(Clone, Debug)]
pub(super) struct Frame {
    pub(super) entry: Entry,
    pub(super) meta: Meta,
    pub(super) bytes: Vec<u8>,
    /// A description of the inner packet before any mutation.
    pub(super) origin: String,
}

/// The generator.
pub(super) struct Traffic<'a> {
    grammar: &'a Grammar,
    network: Network,
    random: Random,
    /// The flows so far, before and after translation.
    flows: Vec<Key>,
}

impl<'a> Traffic<'a> {
    pub(super) const fn new(grammar: &'a Grammar, network: Network, random: Random) -> Self {
        Self { grammar, network, random, flows: Vec::new() }
    }

    /// The next frame, of a new flow or of a recent one in either direction.
    pub(super) fn frame(&mut self) -> Frame {
        let is_new = self.flows.is_empty() || self.one_in(4);
        if is_new {
            let key = self.new_flow();
            self.flows.push(key);
        }
        let recent = &self.flows[self.flows.len().saturating_sub(if is_new { 1 } else { 4 })..];
        let key = *pick(&mut self.random, recent);
        let is_sent = !self.one_in(3);
        let flags = if is_new && !self.one_in(4) {
            SYN
        } else {
            *pick(
                &mut self.random,
                &[SYN, SYN | ACK, SYN | ACK, FIN | ACK, RST, ACK, ACK, ACK, ACK, ACK, ACK, ACK],
            )
        };
        let inner = self.packet(&key, is_sent, flags);
        let origin = packet::describe(&inner);
        let (entry, mark, mut bytes) = if is_sent { self.sent(inner, &key) } else { self.received(&inner) };
        bytes.resize(bytes.len().max(min_test_length(&bytes)), 0);
        // Segments around the path MTUs.
        let gso_size = if self.one_in(8) { 1300 + self.random.below(150) as u32 } else { 0 };
        Frame { entry, meta: Meta { gso_size, mark, priority: 0 }, bytes, origin }
    }

    /// Remembers the flow of an output frame, so that it gets replies.
    pub(super) fn learn(&mut self, frame: &Frame, output: &Output) {
        if output.verdict != Verdict::Redirect {
            return;
        }
        let is_encapsulated = mark::parse_encap(output.meta.mark).is_some();
        let inner = &output.bytes[if is_encapsulated { Family::of(&output.bytes).inner() } else { 0 }..];
        let Some(Packet { ip, flow: FlowInfo::Ends([from, to]), .. }) = Packet::read(inner) else { return };
        let is_for_us = frame.entry == Entry::Underlay || inner[..6] == OWN.mac.octets();
        let (own, peer) = if is_for_us { (to, from) } else { (from, to) };
        let key = Key { protocol: ip.protocol, own, peer };
        if matches!(key.protocol, TCP | UDP) && !self.flows.contains(&key) {
            self.flows.push(key);
        }
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.random.below(count) == 0
    }

    fn new_flow(&mut self) -> Key {
        let is_v6 = self.one_in(2);
        let ip = |addrs: &EndpointAddrs| if is_v6 { IpAddr::from(addrs.v6) } else { addrs.v4.into() };
        let echo = if is_v6 { ICMPV6 } else { ICMP };
        let protocol = *pick(&mut self.random, &[TCP, TCP, TCP, TCP, TCP, UDP, UDP, UDP, echo]);
        let peers: &[EndpointAddrs] = match (self.random.below(16), self.network.vips) {
            (0, _) => {
                &[UNROUTED, UNRESOLVED, BESIDE, NOBODY, GATEWAY, HOST, POD_HOST, VIPS[2], FAR_VIP, CLUSTER_IP]
            }
            (1..4, Vips::Own) => &VIPS[..2],
            (1..4, Vips::Routed) => &[VIPS[0], VIPS[1], FAR_VIP],
            (1..4, Vips::Pods) => &[CLUSTER_IP],
            (4..6, _) => &[OUTSIDE],
            (6..10, Vips::Pods) => &[POD, POD, FAR],
            (6..10, _) => &[FAR, NEAR],
            _ => &[LOCAL, REMOTE, REMOTE, REMOTE_V6],
        };
        let peer = ip(pick(&mut self.random, peers));
        let own = ip(if self.network.is_host && self.one_in(2) { &OUTSIDE } else { &OWN });
        let [own_port, peer_port] = [(); 2].map(|()| *pick(&mut self.random, &PORTS));
        let peer_port = if protocol == echo { 0 } else { peer_port };
        Key { protocol, own: End { ip: own, port: own_port }, peer: End { ip: peer, port: peer_port } }
    }

    /// A valid frame of a flow.
    fn packet(&mut self, key: &Key, is_sent: bool, flags: u8) -> Vec<u8> {
        let data = if self.one_in(12) { 1320 + self.random.below(130) } else { self.random.below(24) };
        let payload = payload(key, is_sent, flags, self.random.next(), data as usize);
        let (peer, own) = (self.peer_mac(key.peer.ip, is_sent), OWN.mac.octets());
        let mut draft = if is_sent {
            Draft::new([peer, own], [key.own.ip, key.peer.ip], key.protocol, payload)
        } else {
            let to =
                if self.one_in(12) { pick(&mut self.random, &[LOCAL, HOST, REMOTE, GATEWAY]) } else { &OWN };
            Draft::new([to.mac.octets(), peer], [key.peer.ip, key.own.ip], key.protocol, payload)
        };
        match self.random.below(48) {
            0 => draft.options = 1,
            1 => draft.fragment = Some((1, 0, true)),
            2 => draft.fragment = Some((1, 5, false)),
            _ => {}
        }
        let mut frame = draft.frame();
        if self.one_in(8) {
            set_tos(&mut frame, self.random.next() as u8);
        }
        if self.one_in(16) {
            set_ttl(&mut frame, self.random.below(3) as u8);
        }
        frame
    }

    /// The MAC address that a peer's frames have at the port under test.
    fn peer_mac(&mut self, ip: IpAddr, is_sent: bool) -> [u8; 6] {
        let has = |addrs: &&EndpointAddrs| ip == addrs.v4 || ip == addrs.v6;
        let neighbours = [LOCAL, REMOTE, REMOTE_V6, UNROUTED, UNRESOLVED, BESIDE, NOBODY, HOST];
        let addrs = match neighbours.iter().chain(&VIPS).find(has) {
            Some(neighbour) if !self.one_in(12) => *neighbour,
            _ if is_sent => GATEWAY,
            // An external client, through one of two ingress hosts.
            _ if has(&&OUTSIDE) => *pick(&mut self.random, &[REMOTE, REMOTE, REMOTE_V6]),
            // An external client whose address also has a route in the cluster.
            _ if self.network.is_published() && self.one_in(4) => REMOTE,
            _ if has(&&POD) => POD,
            _ => GATEWAY,
        };
        addrs.mac.octets()
    }

    /// The entry, mark and bytes of a frame from the endpoint.
    fn sent(&mut self, mut frame: Vec<u8>, key: &Key) -> (Entry, u32, Vec<u8>) {
        let entry = match () {
            () if !self.network.is_host && self.one_in(3) => Entry::Netkit,
            () if frame[..6] == GATEWAY.mac.octets() => Entry::Routed,
            () => Entry::Bridged,
        };
        // The firewall marks what the host forwards, and its own connections to a published port.
        let is_forwarded = key.own.ip != OWN.v4 && key.own.ip != OWN.v6;
        let firewall = match () {
            () if !self.network.is_host || !(is_forwarded || self.one_in(4)) => 0,
            () if !self.network.is_published() => mark::ADMITTED,
            () => *pick(
                &mut self.random,
                &[mark::ADMITTED, mark::PUBLISHED, mark::PUBLISHED_FROM_NODE, mark::ROUTED],
            ),
        };
        if self.one_in(6) {
            let from = *pick(&mut self.random, &[0, 12, 12]);
            mutate_frame(&mut frame, from, &mut self.random);
        }
        (entry, firewall | if self.one_in(8) { FOREIGN_MARK } else { 0 }, frame)
    }

    /// The entry, mark and bytes of a frame from a VTEP.
    fn received(&mut self, inner: &[u8]) -> (Entry, u32, Vec<u8>) {
        let family = *pick(&mut self.random, &Family::ALL);
        let mut frame =
            if family == Family::V4 { vxlan(VTEP, VNI, inner) } else { vxlan_v6(VTEP_V6, VNI, inner) };
        if self.one_in(8) {
            set_tos(&mut frame, self.random.next() as u8);
        }
        if self.one_in(4) {
            mutate_vxlan(&mut frame, family, self.grammar, &mut self.random);
        }
        let mark = match () {
            () if self.network.is_encrypted && !self.one_in(4) => mark::DECRYPTED,
            () if self.one_in(8) => FOREIGN_MARK,
            () => 0,
        };
        (Entry::Underlay, mark, frame)
    }
}

/// Sets the TOS or traffic class of a frame.
fn set_tos(frame: &mut [u8], tos: u8) {
    if Family::of(frame) == Family::V4 {
        frame[ETH + 1] = tos;
        fix_checksum(frame, ETH);
    } else {
        (frame[ETH], frame[ETH + 1]) = (0x60 | tos >> 4, tos << 4);
    }
}

/// Sets the TTL or hop limit of a frame.
fn set_ttl(frame: &mut [u8], ttl: u8) {
    if Family::of(frame) == Family::V4 {
        frame[ETH + 8] = ttl;
        fix_checksum(frame, ETH);
    } else {
        frame[ETH + 7] = ttl;
    }
}

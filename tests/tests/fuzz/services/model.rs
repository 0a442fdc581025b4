//! A stateful model of service translation: the oracle for `from_container` and `from_underlay`.
//!
//! The model does not predict which backend a flow gets, or which source port after a clash. It learns them from the
//! first output frame and requires the same afterwards.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use overlay_lab::fixture::{EndpointAddrs, OWN};

use super::{
    connection::{CLIENT, Connection, SERVER},
    fixture::{Service, ip_like, services},
    packet::{End, FlowInfo, Fragment, Key, Packet, TCP},
};

/// What a program did with a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    Dropped,
    /// Passed to the host.
    Passed,
    /// Sent to a VTEP with this inner frame.
    Remote(Vec<u8>),
    /// Delivered to a local container, which may be the sender.
    Local(Vec<u8>),
}

/// The classification of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    NewFlow,
    KnownFlow,
    Remapped,
    Reopened,
    Moved,
    Yielded,
    Hairpin,
    Direct,
    SentFragment,
    SentError,
    Refused,
    Unanswered,
    TooBig,
    Reply,
    ReplyFragment,
    ReplyError,
    Clash,
    FormerBackend,
    Untouched,
    Malformed,
    Unchecked,
}

impl Kind {
    pub(crate) const ALL: [(Self, &'static str); 21] = [
        (Self::NewFlow, "new flow, to a backend"),
        (Self::KnownFlow, "known flow, to the same backend"),
        (Self::Remapped, "source port remapped after a collision"),
        (Self::Reopened, "SYN on the tuple of a closing connection"),
        (Self::Moved, "flow that leaves a removed backend"),
        (Self::Yielded, "new flow with the tuple of a closed one"),
        (Self::Hairpin, "hairpin to the container itself"),
        (Self::Direct, "to an endpoint's own address"),
        (Self::SentFragment, "later fragment to a backend"),
        (Self::SentError, "ICMP error to a backend"),
        (Self::Refused, "rejected with a reset or ICMP error"),
        (Self::Unanswered, "dropped silently"),
        (Self::TooBig, "too big, and quoted as it was sent"),
        (Self::Reply, "reply, from the VIP"),
        (Self::ReplyFragment, "later fragment of a reply"),
        (Self::ReplyError, "ICMP error about a flow"),
        (Self::Clash, "reply to a SYN from another socket"),
        (Self::FormerBackend, "from a flow's former backend"),
        (Self::Untouched, "for the container, without a flow"),
        (Self::Malformed, "malformed"),
        (Self::Unchecked, "not checked: neighbour discovery, or timing"),
    ];
}

/// The translation of a flow's packets from the container.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Translation {
    /// The translated source and destination.
    pub(crate) to: [End; 2],
    /// The destination and source MAC addresses.
    pub(crate) macs: [[u8; 6]; 2],
    /// The flow is hairpinned back to the container.
    pub(crate) is_hairpin: bool,
    /// The key in `connections`, and which side of the connection this is.
    pub(crate) connection: Key,
    pub(crate) side: usize,
}

/// The reverse translation of a flow as the network sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reverse {
    /// The flow as the container sees it.
    pub(crate) key: Key,
    /// The source MAC address of translated replies.
    pub(crate) mac: [u8; 6],
}

/// What has a translated tuple, for a flow that wants it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Holder {
    Nobody,
    /// A closed connection that gives it up.
    Yields(Key),
    /// An untranslated TCP connection.
    Direct,
    /// A connection that keeps it.
    Keeps,
}

/// A fragmented datagram: whether the container sent it, its addresses, and its protocol and identification.
pub(crate) type Datagram = (bool, IpAddr, IpAddr, (u8, u32));

/// The new source and destination of a packet, and its new destination and source MAC addresses.
pub(crate) type Rewrite = ([End; 2], [[u8; 6]; 2]);

/// The flows of the container.
pub(crate) struct Model {
    pub(crate) services: Vec<Service>,
    pub(crate) translations: BTreeMap<Key, Translation>,
    pub(crate) reverse: BTreeMap<Key, Reverse>,
    pub(crate) connections: BTreeMap<Key, Connection>,
    /// The tuples of untranslated TCP connections.
    pub(crate) direct: BTreeSet<Key>,
    /// The translated tuples of flows that have ended.
    pub(crate) former: BTreeSet<Key>,
    /// The translation for the later fragments of each datagram. `None` once they are no longer translated.
    pub(crate) fragments: BTreeMap<Datagram, Option<Rewrite>>,
    /// The backend of each flow. It depends only on the tuple while the backend set is unchanged.
    pub(crate) choices: BTreeMap<Key, IpAddr>,
    /// A frame may have changed the connections in a way that its output does not show, so no later one can be checked.
    pub(crate) is_unsure: bool,
}

impl Model {
    pub(crate) fn new() -> Self {
        Self {
            services: services(),
            translations: BTreeMap::new(),
            reverse: BTreeMap::new(),
            connections: BTreeMap::new(),
            direct: BTreeSet::new(),
            former: BTreeSet::new(),
            fragments: BTreeMap::new(),
            choices: BTreeMap::new(),
            is_unsure: false,
        }
    }

    /// What has the tuple of a translation, apart from the flow itself. `packet` is the flow's first.
    pub(crate) fn holder(&self, translation: &Translation, packet: &Packet) -> Holder {
        let tuple = translation.tuple();
        let holder = if translation.is_hairpin {
            // Hairpinned replies are sent by the container too.
            self.translations.get(&tuple).map(|holder| holder.connection)
        } else if self.direct.contains(&tuple) {
            return Holder::Direct;
        } else {
            self.reverse.get(&tuple).map(|back| back.key)
        };
        match holder.filter(|holder| *holder != translation.connection) {
            None => Holder::Nobody,
            Some(holder) if self.connections[&holder].yields_to(packet) => Holder::Yields(holder),
            Some(_) => Holder::Keeps,
        }
    }

    /// The translation of a flow, unless this packet must open the flow anew.
    pub(crate) fn current(&mut self, key: &Key, is_syn: bool) -> Option<Translation> {
        let translation = *self.translations.get(key)?;
        let connection = &self.connections[&translation.connection];
        if is_syn && connection.is_closing() {
            return None;
        }
        let has = |endpoint: &EndpointAddrs, ip| ip_like(endpoint, ip) == ip;
        let is_removed = self.services.iter().any(|service| {
            has(&service.vip, key.peer.ip)
                && !service.backends.iter().any(|backend| has(backend, translation.to[1].ip))
        });
        if !is_removed || translation.side == SERVER || key.protocol == TCP && !is_syn {
            return Some(translation);
        }
        let moves = if is_syn { connection.moves_at_syn() } else { Some(true) };
        self.is_unsure |= moves.is_none();
        (moves == Some(false)).then_some(translation)
    }

    /// Opens the connection of a packet, in place of those that had its key or its translated tuple.
    pub(crate) fn open(&mut self, translation: Translation, packet: &Packet, peer_mac: [u8; 6]) {
        let (key, tuple) = (translation.connection, translation.tuple());
        self.close(&key);
        if let Holder::Yields(holder) = self.holder(&translation, packet) {
            self.close(&holder);
        }
        self.connections.insert(key, Connection::new(key, packet, translation.is_hairpin && tuple == key));
        if translation.is_hairpin {
            self.translations
                .insert(tuple, Translation { to: [key.peer, key.own], side: SERVER, ..translation });
        } else {
            self.reverse.insert(tuple, Reverse { key, mac: peer_mac });
        }
        self.translations.insert(key, translation);
        self.track(packet, &translation);
    }

    /// Forgets the connection of a client's flow, if it has one.
    pub(crate) fn close(&mut self, key: &Key) {
        if self.connections.remove(key).is_none() {
            return;
        }
        let Some(translation) = self.translations.remove(key) else { return };
        if translation.is_hairpin {
            self.translations.remove(&translation.tuple());
        } else {
            self.reverse.remove(&translation.tuple());
            self.former.insert(translation.tuple());
        }
    }

    /// Applies a translated packet from the container.
    pub(crate) fn track(&mut self, packet: &Packet, translation: &Translation) {
        if let Some(connection) = self.connections.get_mut(&translation.connection) {
            connection.update(translation.side, packet.flags);
        }
        self.record_fragment(true, packet, Some((translation.to, translation.macs)));
    }

    /// If the packet is a first fragment, records how the later ones are translated.
    pub(crate) fn record_fragment(&mut self, is_sent: bool, packet: &Packet, rewrite: Option<Rewrite>) {
        if let (Fragment::First(id), FlowInfo::Ends(_)) = (packet.ip.fragment, &packet.flow) {
            self.fragments.insert((is_sent, packet.ip.src, packet.ip.dst, packet.ip.datagram(id)), rewrite);
        }
    }

    /// The frame that a later fragment must become, if it is translated.
    pub(crate) fn later_fragment(
        &self,
        is_sent: bool,
        packet: &Packet,
        id: u32,
        frame: &[u8],
    ) -> Option<Vec<u8>> {
        let datagram = (is_sent, packet.ip.src, packet.ip.dst, packet.ip.datagram(id));
        let (to, macs) = (*self.fragments.get(&datagram)?)?;
        Some(set_macs(packet.translated(frame, to), macs))
    }

    /// Replaces a service's backends.
    pub(crate) fn set_backends(&mut self, service: usize, backends: Vec<EndpointAddrs>) {
        self.services[service].backends = backends;
        self.choices.clear();
    }

    /// Lets a few seconds pass: closed connections give up their tuples, and datagrams their translations.
    pub(crate) fn wait(&mut self) {
        self.connections.values_mut().for_each(|connection| connection.is_idle = true);
        self.fragments.values_mut().for_each(|rewrite| *rewrite = None);
    }

    /// Whether an established connection has this translated tuple.
    pub(crate) fn is_established(&self, tuple: &Key) -> bool {
        self.reverse.get(tuple).is_some_and(|back| self.connections[&back.key].is_established())
    }

    /// The number of established and pending connections, and of their entries.
    pub(crate) fn assured(&self) -> (u64, u64) {
        let entries =
            self.connections.values().map(Connection::assured_entries).filter(|entries| *entries != 0);
        (entries.clone().count() as u64, entries.sum())
    }

    /// The index of the service whose VIP a frame is addressed to.
    pub(crate) fn service_of(&self, frame: &[u8]) -> Option<usize> {
        self.services.iter().position(|service| frame[..6] == service.vip.mac.octets())
    }
}

impl Translation {
    /// The identity translation.
    pub(crate) fn identity(key: &Key, macs: [[u8; 6]; 2]) -> Self {
        Self { to: [key.own, key.peer], macs, is_hairpin: false, connection: *key, side: CLIENT }
    }

    /// The key of the replies: as the network sees the flow, or as the container does in the server's role.
    pub(crate) fn tuple(&self) -> Key {
        let ([from, to], protocol) = (self.to, self.connection.protocol);
        if self.is_hairpin {
            Key { protocol, own: to, peer: from }
        } else {
            Key { protocol, own: from, peer: to }
        }
    }

    /// The translated frame.
    pub(crate) fn apply(&self, packet: &Packet, frame: &[u8]) -> Vec<u8> {
        set_macs(packet.translated(frame, self.to), self.macs)
    }
}

/// Replaces the destination and source MAC addresses.
pub(crate) fn set_macs(mut frame: Vec<u8>, [dst, src]: [[u8; 6]; 2]) -> Vec<u8> {
    frame[..6].copy_from_slice(&dst);
    frame[6..12].copy_from_slice(&src);
    frame
}

/// The MAC address of the container.
pub(crate) fn own_mac() -> [u8; 6] {
    OWN.mac.octets()
}

/// Describes the first difference between two frames.
pub(crate) fn difference(expected: &[u8], actual: &[u8]) -> String {
    let at =
        expected.iter().zip(actual).position(|(a, b)| a != b).unwrap_or(expected.len().min(actual.len()));
    format!("byte {at} differs (lengths {} and {})", expected.len(), actual.len())
}

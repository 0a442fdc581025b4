//! The connection table: `CONNECTIONS`, `CT_LRU` and `CT_LRU_EXTERNAL`, and the maps that describe it.
//!
//! A connection is tracked at the port of a local endpoint, with one entry per direction. An entry's key is the tuple
//! that arrives, and its value is the tuple to rewrite it to. The inverse of that is the key of the other entry, its
//! *twin*. The entry of the original direction holds the connection's state.
//!
//! A connection that XDP opened (`Connection::BYPASS`) arrives at no port, so its original key has `NO_PORT`.

use super::{Backend, map_type};
use crate::{
    Ip16, MacAddr,
    conntrack::{Progress, Seconds, Timeouts},
    copy, dns, entropy,
    header::protocol,
    sequence::Sequence,
};

/// The smallest and the largest capacity of the table, in established connections.
pub const MIN_CONNECTIONS: u32 = 1 << 6;
/// See `MIN_CONNECTIONS`.
pub const MAX_CONNECTIONS: u32 = 1 << 24;
/// Capacity of `FRAGMENTS`, in datagrams.
pub const MAX_FRAGMENTED: u32 = 1 << 13;
/// Number of slots in `CT_PORTS` and `CT_SHARES`.
pub const PORT_SLOTS: u32 = 1 << 14;

map_type! {
    /// A key of the connection table.
    pub struct ConnectionKey {
        /// The source address.
        pub src: Ip16,
        /// The destination address.
        pub dst: Ip16,
        /// The source port, big-endian; the identifier of an ICMP echo request.
        pub src_port: [u8; 2],
        /// The destination port, big-endian; the identifier of an ICMP echo reply.
        pub dst_port: [u8; 2],
        /// Interface index of the endpoint's port, host order.
        pub ifindex: u32,
        /// The transport protocol.
        pub protocol: u8,
        /// `ConnectionKey::OUTBOUND` or `INBOUND`.
        pub direction: u8,
        /// For an external client's packets to a backend, the MAC address of the ingress host; else zero. Two ingress
        /// hosts may forward the same tuple.
        pub via: MacAddr,
    } size 48, align 8
}

impl ConnectionKey {
    /// Direction: the endpoint sends the packet.
    pub const OUTBOUND: u8 = 0;
    /// Direction: the packet is delivered to the endpoint.
    pub const INBOUND: u8 = 1;
    /// In place of a direction: the entry is a `Connection::POLICY`, and the source is the endpoint.
    pub const POLICY: u8 = 2;
    /// In place of an interface index: the packet comes from an external client, and has not passed netfilter.
    pub const NO_PORT: u32 = 0;

    /// The hash of the tuple.
    #[inline(always)]
    pub const fn hash(&self) -> u64 {
        let ([a, b], [c, d]) = (self.src_port, self.dst_port);
        entropy::flow(self.src, self.dst, self.protocol, u32::from_ne_bytes([a, b, c, d]))
    }

    /// Makes this the key of the twin of an entry. Works in place, since BPF stack is scarce.
    #[inline(always)]
    pub fn set_twin(&mut self, key: &Self, entry: &Connection) {
        copy(&mut self.src, &entry.dst);
        copy(&mut self.dst, &entry.src);
        (self.src_port, self.dst_port) = (entry.dst_port, entry.src_port);
        (self.ifindex, self.protocol) = (key.ifindex, key.protocol);
        if entry.has(Connection::BYPASS | Connection::LOCAL) {
            self.ifindex = if entry.has(Connection::REPLY) { Self::NO_PORT } else { entry.host_port };
        }
        self.direction = key.direction ^ u8::from(!entry.has(Connection::HAIRPIN | Connection::LOCAL));
        let has_via = entry.has(Connection::RETURN_PATH) && entry.has(Connection::REPLY);
        self.via = MacAddr::from_word(if has_via { entry.mac.word() } else { 0 });
    }
}

map_type! {
    /// An entry of the connection table: the translation of one direction of a connection.
    pub struct Connection {
        /// The translated source address.
        pub src: Ip16,
        /// The translated destination address.
        pub dst: Ip16,
        /// The translated source port, as in the key.
        pub src_port: [u8; 2],
        /// The translated destination port, as in the key.
        pub dst_port: [u8; 2],
        /// The MAC address of the endpoint's peer: the destination of outbound frames, the source of inbound ones.
        pub mac: MacAddr,
        /// Bits of `Connection::REPLY` and the following constants. They never change.
        pub flags: u16,
        /// A hash of the original key and its translation, which twins share. It tells a twin from a later entry with the same key.
        pub id: u32,
        /// The connection's state; unused in the reply direction.
        pub progress: Progress,
        /// `ConntrackConfig::generation` when the backend was last known to be serving, or the policy to allow it.
        pub generation: u32,
        /// In an original entry with `Connection::BYPASS`, as in `Published`. See also `LOCAL` and `ROUTED_BACK`.
        pub host_port: u32,
        /// See `host_port`.
        pub vip: Ip16,
        /// See `host_port`.
        pub vip_port: [u8; 2],
        /// What this direction of a TCP connection has sent; unused with `Connection::POLICY`.
        pub sequence: Sequence,
    } size 88, align 8
}

impl Connection {
    /// The entry is that of the reply direction.
    pub const REPLY: u16 = 1;
    /// The backend is behind the client's own port, so both directions are outbound and have the VIP as their source.
    pub const HAIRPIN: u16 = 1 << 1;
    /// The client is external. The connection counts against that quota, and expires when idle.
    pub const EXTERNAL: u16 = 1 << 2;
    /// The endpoint is the backend of an external client, and `mac` is the ingress host.
    pub const RETURN_PATH: u16 = 1 << 3;
    /// The original destination is a VIP.
    pub const SERVICE: u16 = 1 << 4;
    /// The first packet seen was not the connection's first.
    pub const PICKED_UP: u16 = 1 << 5;
    /// Not a connection, and without a twin: reserves the reply tuple of an untranslated TCP connection.
    pub const RESERVATION: u16 = 1 << 6;
    /// With `RETURN_PATH`: the client is in another node's pod CIDR, so the fast path would route replies to it directly.
    pub const FROM_POD: u16 = 1 << 7;
    /// XDP opened the connection, which bypasses netfilter: it is translated from the published port to the backend.
    pub const BYPASS: u16 = 1 << 8;
    /// Not a connection: translates a packet of a `BYPASS` connection that netfilter has translated to the VIP.
    pub const ALIAS: u16 = 1 << 9;
    /// The entry has no twin and translates nothing: it says that the port's policy allows the connection.
    pub const POLICY: u16 = 1 << 10;
    /// With `POLICY`: the peer opened the connection.
    pub const ACCEPTED: u16 = 1 << 11;
    /// With `ACCEPTED`: the peer is a socket of the endpoint's own node, which no rule can deny.
    pub const OWN_NODE: u16 = 1 << 12;
    /// With `SERVICE`: a container has addressed a published port, a host port of a node or a host gateway, in place of a VIP.
    pub const PUBLISHED: u16 = 1 << 13;
    /// With `BYPASS` or `ALIAS`: the backend is on this node. `host_port` is its port, where the replies are outbound.
    pub const LOCAL: u16 = 1 << 14;
    /// With `SERVICE`, at the host's port: the backend is on this node, and its egress route returns its replies to the host.
    /// So the backend's port, which is `host_port`, needs no `RETURN_PATH`.
    pub const ROUTED_BACK: u16 = 1 << 15;

    /// Whether the first reply establishes the connection of an original entry. A UDP client may never send again, and must
    /// keep its entry; DNS queries are too many for that, and need none afterwards.
    #[inline(always)]
    pub const fn needs_only_reply(&self, key: &ConnectionKey) -> bool {
        self.has(Self::PICKED_UP)
            || key.protocol == protocol::UDP
                && u16::from_be_bytes(key.dst_port) != dns::PORT
                && u16::from_be_bytes(key.src_port) != dns::PORT
    }

    /// Whether the first datagram of an original entry may be a subscription, whose first reply can take long.
    #[inline(always)]
    pub const fn may_subscribe(&self, key: &ConnectionKey) -> bool {
        key.protocol == protocol::UDP && self.needs_only_reply(key)
    }

    /// Whether any of these flags is set.
    #[inline(always)]
    pub const fn has(&self, flags: u16) -> bool {
        self.flags & flags != 0
    }

    /// Makes this a new entry that leaves the packets of a key unchanged.
    #[inline(always)]
    pub fn set_identity(&mut self, key: &ConnectionKey, mac: &MacAddr, flags: u16, now: Seconds) {
        copy(&mut self.src, &key.src);
        copy(&mut self.dst, &key.dst);
        (self.src_port, self.dst_port) = (key.src_port, key.dst_port);
        copy(&mut self.mac, mac);
        (self.flags, self.progress) = (flags, Progress::new(now));
    }

    /// Sets the ID of an original entry. Two CPUs that open the same connection get the same ID.
    #[inline(always)]
    pub const fn set_id(&mut self, key: &ConnectionKey) {
        let ([a, b], [c, d]) = (self.src_port, self.dst_port);
        let translated = entropy::flow(self.src, self.dst, key.direction, u32::from_ne_bytes([a, b, c, d]));
        self.id = entropy::pick_index(u32::MAX, key.hash().rotate_left(17) ^ translated ^ key.via.word());
    }

    /// Makes this the reply entry of a connection; `mac` is the address that the client has for its peer.
    #[inline(always)]
    pub fn set_reply(&mut self, key: &ConnectionKey, original: &Self, mac: &MacAddr) {
        copy(&mut self.src, &key.dst);
        copy(&mut self.dst, &key.src);
        (self.src_port, self.dst_port) = (key.dst_port, key.src_port);
        copy(&mut self.mac, mac);
        (self.flags, self.id, self.progress) = (original.flags | Self::REPLY, original.id, original.progress);
        self.sequence = Sequence::UNKNOWN;
    }

    /// The index of the connection's class in `ConntrackUsage`.
    #[inline(always)]
    pub const fn class(&self) -> usize {
        Self::class_of(self.flags)
    }

    /// Like `class`, for an entry with these flags.
    #[inline(always)]
    pub const fn class_of(flags: u16) -> usize {
        ((flags / Self::EXTERNAL) & 1) as usize
    }

    /// Whether an assured entry counts against its port's share of the table, in `CT_SHARES`.
    #[inline(always)]
    pub const fn is_in_share(&self) -> bool {
        Self::is_share_of(self.flags)
    }

    /// Like `is_in_share`, for an entry with these flags.
    #[inline(always)]
    pub const fn is_share_of(flags: u16) -> bool {
        flags & (Self::REPLY | Self::EXTERNAL | Self::POLICY) == 0
    }

    /// Whether an original entry or a reservation has timed out.
    #[inline(always)]
    pub const fn is_expired(&self, protocol: u8, timeouts: &Timeouts, now: Seconds) -> bool {
        self.progress.idle(now).0 > self.progress.timeout(protocol, self.has(Self::EXTERNAL), timeouts).0
    }
}

map_type! {
    /// The value of `CT_PORTS`: which lookups a port's packets need. Each flag has its own byte, so that CPUs can set
    /// them concurrently.
    pub struct PortTracking {
        /// The endpoint has had a translated flow as a client.
        pub is_client: u8,
        /// The port has had a connection whose outbound packets look like any on the fast path: a direct one with
        /// another source port, one to a published port, or one with `Connection::FROM_POD`.
        pub has_direct: u8,
        /// The port has had a flow of an external client.
        pub has_external: u8,
        /// In the slot of `ConnectionKey::NO_PORT`: there may be connections with `Connection::BYPASS`.
        pub has_bypass: u8,
        /// The endpoint has had a flow with `Connection::PUBLISHED`.
        pub has_published: u8,
        /// The endpoint has had an entry in `BULK_FLOWS`.
        pub has_bulk: u8,
        pad: [u8; 2],
    } size 8, align 1
}

impl PortTracking {
    /// A port that has had no entries.
    pub const NONE: Self = Self {
        is_client: 0,
        has_direct: 0,
        has_external: 0,
        has_bypass: 0,
        has_published: 0,
        has_bulk: 0,
        pad: [0; 2],
    };

    /// A port's slot. Ports may share one, which only costs extra lookups.
    #[inline(always)]
    pub const fn slot(ifindex: u32) -> u32 {
        ifindex % PORT_SLOTS
    }

    /// Sets the flags that a connection needs, given its original entry or its reservation.
    #[inline(always)]
    pub const fn add(&mut self, original: &Connection) {
        raise(&mut self.has_external, original.has(Connection::EXTERNAL));
        raise(&mut self.has_bypass, original.has(Connection::BYPASS));
        raise(&mut self.has_direct, original.has(Connection::FROM_POD | Connection::PUBLISHED));
        raise(&mut self.has_published, original.has(Connection::PUBLISHED));
        if !original
            .has(Connection::RETURN_PATH | Connection::RESERVATION | Connection::POLICY | Connection::LOCAL)
        {
            raise(&mut self.is_client, true);
            raise(&mut self.has_direct, !original.has(Connection::SERVICE));
        }
    }
}

/// Sets a flag of `PortTracking`. Every CPU reads its cache line for every packet, so it is written only once.
#[inline(always)]
const fn raise(flag: &mut u8, is_needed: bool) {
    if is_needed && *flag == 0 {
        *flag = 1;
    }
}

map_type! {
    /// The value of `AFFINITY`. Its key is that of the client's outbound packets, with source port 0.
    pub struct Affinity {
        /// The client's backend.
        pub backend: Backend,
        /// When the client last opened a connection.
        pub used: Seconds,
        /// The service's affinity timeout at that time.
        pub timeout: Seconds,
    } size 32, align 8
}

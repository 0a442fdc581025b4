//! Drop reasons. The programs return them, our nftables rules log them, counters are indexed by them, metrics and listings
//! are labelled with them, and tests assert on them.

/// Defines `DropReason` with its names and descriptions, so that none of the three can drift.
macro_rules! drop_reasons {
    ($($variant:ident = $index:literal, $name:literal, $describe:literal;)+) => {
        /// Why a frame was dropped.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u32)]
        pub enum DropReason {
            $(#[doc = $describe] $variant = $index,)+
        }

        impl DropReason {
            /// All reasons, in numeric order.
            pub const ALL: [Self; [$($index),+].len()] = [$(Self::$variant),+];

            /// The name used in listings and metrics.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }

            /// What the reason means, as one clause.
            pub const fn describe(self) -> &'static str {
                match self {
                    $(Self::$variant => $describe,)+
                }
            }
        }
    };
}

drop_reasons! {
    Malformed = 0, "malformed", "an invalid length, checksum, flag or address";
    UnknownVtep = 1, "unknown_vtep", "VXLAN from an address that is not a VTEP of the cluster";
    VtepNotInVni = 2, "vtep_not_in_vni", "VXLAN from a VTEP with no endpoint in this network or in one routed to it";
    UnknownVni = 3, "unknown_vni", "VXLAN with a VNI that belongs to no network of the cluster";
    UnknownMac = 4, "unknown_mac", "a destination MAC address that no endpoint of the network has";
    SpoofedMac = 5, "spoofed_mac", "a source MAC address that is not the sender's own";
    SpoofedIp = 6, "spoofed_ip", "a source IP address that is not the sender's own";
    SpoofedArp = 7, "spoofed_arp", "ARP with a sender MAC or IP address that is not the sender's own";
    SpoofedNd = 8, "spoofed_nd", "neighbour discovery that claims an address which is not the sender's own";
    RogueRa = 9, "rogue_ra", "a router advertisement or redirect from a container that is not allowed to send them";
    RogueDhcp = 10, "rogue_dhcp", "a DHCP server message from a container that is not allowed to send them";
    SplitHorizon = 11, "split_horizon", "a frame from a VTEP for an endpoint behind another VTEP";
    Hairpin = 12, "hairpin", "a frame for an endpoint behind the port it came from";
    Bum = 13, "bum", "broadcast or multicast in a network with multicast disabled, or to a group that is not forwarded";
    UnknownNeigh = 14, "unknown_neigh", "ARP or neighbour solicitation for an address that no endpoint has";
    OwnNeigh = 15, "own_neigh", "ARP or neighbour solicitation for the sender's own address, which needs no reply";
    VlanTagged = 16, "vlan_tagged", "an inner frame with a VLAN tag";
    TooBig = 17, "too_big", "a frame that does not fit the underlay's MTU once encapsulated";
    NotEncrypted = 18, "not_encrypted", "a frame of an encrypted network that arrived, or would be sent, unencrypted";
    CeNotEct = 19, "ce_not_ect", "an outer ECN congestion mark on a packet that is not ECN-capable (RFC 6040)";
    OuterFragment = 20, "outer_fragment", "a fragmented VXLAN packet (RFC 7348 section 4.3)";
    NoPort = 21, "no_port", "a frame from a device that is not in the port table";
    NoRoute = 22, "no_route", "a frame for a VTEP with no underlay route or next hop";
    KernelRefused = 23, "kernel_refused", "a kernel helper refused to change or redirect the frame";
    VxlanFromContainer = 24, "vxlan_from_container", "outgoing VXLAN for an overlay network that the BPF programs did not encapsulate";
    Unguarded = 25, "unguarded", "a frame from a port whose `from_container` program is detached";
    NoAnchor = 26, "no_anchor", "a frame that needs the device `overlay-anchor` or `overlay-anchor6` for decapsulation, while that device is missing";
    ForgedAnchor = 27, "forged_anchor", "a frame on `overlay-anchor` or `overlay-anchor6` that `from_underlay` did not send there";
    NoBackend = 28, "no_backend", "a frame for a VIP with no backends, or for a port that the service does not expose";
    NotVxlan = 29, "not_vxlan", "a packet from the device `overlay-wg` that is not VXLAN for this node";
    NotRouted = 30, "not_routed", "a packet for which the network's gateway has no route";
    TtlExceeded = 31, "ttl_exceeded", "a packet whose TTL or hop limit expired at the gateway";
    ForGateway = 32, "for_gateway", "a packet other than a ping addressed to the gateway, or any packet to the gateway from an external node";
    NoListener = 33, "no_listener", "a frame for a multicast group with no other member in the network";
    TooManyCopies = 34, "too_many_copies", "a broadcast or multicast frame whose sender exceeded its rate limit";
    Unheard = 35, "unheard", "an IGMP or MLD message that did not fit in the agent's queue";
    TableFull = 36, "table_full", "a new TCP connection while the connection table, or the external clients' quota of it, is full";
    NoSourcePort = 37, "no_source_port", "a new flow for which no free source port was found";
    SpoofedDirect = 38, "spoofed_direct", "a directly routed packet that did not come from the MAC address of its source's node";
    DirectFromHost = 39, "direct_from_host", "an outgoing packet between two addresses of a directly routed network that the BPF programs did not send";
    DirectProbe = 40, "direct_probe", "a probe for direct routing for a network that this node no longer routes directly, or not from the MAC address of its source's node";
    PolicyIngress = 41, "policy_ingress", "a packet that the policies of the receiving endpoint deny";
    PolicyEgress = 42, "policy_egress", "a packet that the policies of the sending endpoint deny";
    UnknownReset = 43, "unknown_reset", "a TCP RST of an unknown connection while the agent replaces the connection table, or with the translated tuple of a connection to a VIP";
    FragmentOutOfOrder = 44, "fragment_out_of_order", "a fragment for a VIP that does not follow a forwarded first fragment";
    TableIncomplete = 45, "table_incomplete", "a TCP segment of a connection that the agent has yet to copy into a new connection table";
    StraySegment = 46, "stray_segment", "a TCP segment of a host connection that has ended, is not established, or has other sequence numbers";
    SegmentFromHost = 47, "segment_from_host", "an outgoing TCP segment of a host connection that the BPF programs did not send";
    DnsFlood = 48, "dns_flood", "a DNS packet to the gateway from a container that has too many unanswered";
    HostPort = 49, "host_port", "a packet from a container to a port of its own host that `egress.allow` does not list";
    NotPublished = 50, "not_published", "a connection through the host to a container's port that is not published for this client";
    NotForwarded = 51, "not_forwarded", "a packet that the host does not forward: its network has no egress, its source address is outside that network, conntrack considers it invalid, or it is between other devices while forwarding is on only for `--publish`";
    PolicyBypass = 52, "policy_bypass", "a connection through a host's port or Docker's routing mesh that would bypass a policy";
}

impl DropReason {
    /// The reasons that only our nftables rules have.
    pub const OF_FIREWALL: [Self; 4] =
        [Self::HostPort, Self::NotPublished, Self::NotForwarded, Self::PolicyBypass];

    /// The reason at a counter index; `None` if this version does not know the number.
    pub fn from_index(index: u32) -> Option<Self> {
        Self::ALL.get(index as usize).copied()
    }

    /// The reason with a name; `None` if this version does not know it.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| reason.name() == name)
    }
}

const _: () = {
    let mut index = 0;
    while index < DropReason::ALL.len() {
        assert!(DropReason::ALL[index] as usize == index);
        index += 1;
    }
};

//! The datapath tables, independent of the map layout: both the desired and the installed state.

pub mod direct;
pub mod event;
mod hook;
pub mod plan;
pub mod policy;
mod published;
pub mod state;
mod vip;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use ipnet::{IpNet, Ipv4Net};
use overlay_common::{MacAddr, Vni, policy::Rule, probe::NodeId};

pub use self::hook::{Hook, Program};
use self::policy::{PolicyId, PortPolicy};
pub use self::{
    published::{PublishedMatch, PublishedPorts, PublishedTarget},
    vip::{BackendSet, BackendSetKey, Clients, Vip},
};
#[doc(hidden)]
pub use crate::deprecated::tables::*;
use crate::tables::event::NextHop;

/// The index of a network device.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ifindex(pub u32);

impl fmt::Display for Ifindex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// All tables. Desired and installed tables share this type, so that they can be compared.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tables {
    /// This node; none when nothing is installed.
    pub node: Option<NodeEntry>,
    /// The networks by VNI.
    pub nets: BTreeMap<Vni, Net>,
    /// The VTEPs of the other nodes, by destination address.
    pub vteps: BTreeMap<IpAddr, Vtep>,
    /// Which VTEP may send into which network.
    pub members: BTreeSet<(Vni, IpAddr)>,
    /// The ARP and NDP entries that `FdbEntry::derived` does not cover.
    pub neigh: BTreeMap<(Vni, IpAddr), MacAddr>,
    /// The forwarding database.
    pub fdb: BTreeMap<(Vni, MacAddr), FdbEntry>,
    /// The services by network and VIP.
    pub vips: BTreeMap<(Vni, IpAddr), Vip>,
    /// The routes of each network's gateway, and under `RouteKey::UNDERLAY` those into directly routed networks.
    pub routes: BTreeMap<(Vni, IpNet), Route>,
    /// The listeners of each multicast group, and whether their copies must be encrypted.
    pub listeners: BTreeMap<(Vni, Group, Listener), bool>,
    /// The prefixes of each address set, and whether each is a member or an exception.
    pub peers: BTreeMap<(PolicyId, IpNet), bool>,
    /// The rule lists.
    pub rules: BTreeMap<PolicyId, Vec<Rule>>,
    /// The local endpoints by the host side of their veth.
    pub ports: BTreeMap<Ifindex, Port>,
    /// The published ports that XDP balances.
    pub published: PublishedPorts,
    /// The attached programs.
    pub hooks: BTreeSet<Hook>,
}

impl Tables {
    /// The entries of these tables whose keys occur in any of `others`, regardless of the values. An address set that only
    /// some of them use is included whole.
    #[must_use]
    pub fn restricted_to(&self, others: &[&Self]) -> Self {
        let all = || others.iter();
        let mut peers = select_entries(&self.peers, all().flat_map(|other| other.peers.keys()));
        let used: Vec<_> = all().map(|other| other.used_sets()).collect();
        for set in used.iter().flatten().filter(|set| !used.iter().all(|sets| sets.contains(set))) {
            let members = self.peers.range((*set, IpNet::default())..).take_while(|((of, _), _)| of == set);
            peers.extend(members);
        }
        Self {
            node: self.node.clone().filter(|_| all().any(|other| other.node.is_some())),
            nets: select_entries(&self.nets, all().flat_map(|other| other.nets.keys())),
            vteps: select_entries(&self.vteps, all().flat_map(|other| other.vteps.keys())),
            members: select_keys(&self.members, all().flat_map(|other| &other.members)),
            neigh: select_entries(&self.neigh, all().flat_map(|other| other.neigh.keys())),
            fdb: select_entries(&self.fdb, all().flat_map(|other| other.fdb.keys())),
            vips: select_entries(&self.vips, all().flat_map(|other| other.vips.keys())),
            routes: select_entries(&self.routes, all().flat_map(|other| other.routes.keys())),
            listeners: select_entries(&self.listeners, all().flat_map(|other| other.listeners.keys())),
            peers,
            rules: select_entries(&self.rules, all().flat_map(|other| other.rules.keys())),
            ports: select_entries(&self.ports, all().flat_map(|other| other.ports.keys())),
            published: select_entries(&self.published, all().flat_map(|other| other.published.keys())),
            hooks: select_keys(&self.hooks, all().flat_map(|other| &other.hooks)),
        }
    }

    /// The address sets that the rules refer to.
    fn used_sets(&self) -> BTreeSet<PolicyId> {
        self.rules.values().flatten().map(|rule| PolicyId(rule.peers)).collect()
    }
}

fn select_entries<'k, K: Ord + Clone + 'k, V: Clone>(
    map: &BTreeMap<K, V>,
    keys: impl Iterator<Item = &'k K>,
) -> BTreeMap<K, V> {
    keys.filter_map(|key| Some((key.clone(), map.get(key)?.clone()))).collect()
}

fn select_keys<'k, K: Ord + Clone + 'k>(set: &BTreeSet<K>, keys: impl Iterator<Item = &'k K>) -> BTreeSet<K> {
    keys.filter(|key| set.contains(key)).cloned().collect()
}

/// This node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeEntry {
    /// Its IPv4 address on the underlay.
    pub vtep_v4: Option<Ipv4Addr>,
    /// Its IPv6 address on the underlay.
    pub vtep_v6: Option<Ipv6Addr>,
    /// Its [alias](overlay_common::alias).
    pub alias: Ipv4Addr,
    /// The ID in its probe replies.
    pub id: NodeId,
    /// Its underlay device.
    pub underlay: Ifindex,
    /// The MAC address of the underlay device.
    pub mac: MacAddr,
    /// The UDP port of VXLAN.
    pub udp_port: u16,
    /// The anchors, our fallback vxlan devices.
    pub anchors: Anchors,
    /// Whether other vxlan devices share the UDP port. Packets with an unknown VNI may be theirs.
    pub shared: bool,
    /// Whether some network has `Net::shared_vni`.
    pub shared_vni: bool,
    /// Whether there are routes from the underlay.
    pub direct: bool,
    /// Whether TC balances published ports.
    pub balances: bool,
    /// Whether it also serves their local backends.
    pub balances_local: bool,
    /// The devices through which other nodes are reached. VXLAN packets that enter by one of them may be forwarded.
    pub uplinks: BTreeSet<Ifindex>,
}

/// The fallback vxlan devices that exist: one for each address family of the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Anchors {
    /// The device for an IPv4 underlay.
    pub v4: Option<Ifindex>,
    /// The device for an IPv6 underlay.
    pub v6: Option<Ifindex>,
}

impl Anchors {
    /// Iterates over the existing devices.
    pub fn iter(&self) -> impl Iterator<Item = Ifindex> + use<> {
        self.v4.into_iter().chain(self.v6)
    }
}

/// The WireGuard devices that exist.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WireguardDevices {
    /// The device that frames are sent through.
    pub active: Option<Ifindex>,
    /// The device that only receives, during a key rotation.
    pub receive_only: Option<Ifindex>,
}

impl WireguardDevices {
    /// Iterates over the existing devices.
    pub fn iter(&self) -> impl Iterator<Item = Ifindex> + use<> {
        self.active.into_iter().chain(self.receive_only)
    }
}

/// A network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Net {
    /// Whether its frames may cross the underlay only encrypted.
    pub encrypted: bool,
    /// The WireGuard device that encrypts them, if it exists.
    pub wireguard: Option<Ifindex>,
    /// Whether a vxlan device of the host has the same VNI and UDP port.
    pub shared_vni: bool,
    /// Whether it is routed directly where the path allows it.
    pub direct: bool,
    /// Whether it translates bulk TCP.
    pub translated: bool,
    /// Its first IPv4 subnet. Most of the network's MAC addresses are derived from addresses in it.
    pub subnet: Option<Ipv4Net>,
    /// The IPv4 gateway, which is the source of ICMP "fragmentation needed" errors.
    pub gateway_v4: Option<Ipv4Addr>,
    /// The IPv6 gateway, which is the source of ICMPv6 "packet too big" errors.
    pub gateway_v6: Option<Ipv6Addr>,
}

/// The VTEP of another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vtep {
    /// The next hop. Without one the VTEP is unroutable, and frames to it are dropped and counted.
    pub next_hop: Option<NextHop>,
    /// The second address of a dual-stack node, which it may also send from.
    pub secondary: Option<IpAddr>,
    /// Whether it is a plain VXLAN device. It does no source checks, so the receiver must.
    pub external: bool,
    /// Whether WireGuard has its public key.
    pub keyed: bool,
    /// Whether its address is an alias. Frames to it are sent from this node's alias.
    pub is_alias: bool,
}

/// The FDB entry of a MAC address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FdbEntry {
    /// Where its frames are delivered.
    pub target: FdbTarget,
    /// Which of the IP addresses derived from the MAC address the endpoint has.
    pub derived: DerivedIps,
    /// Whether the endpoint is a router, and is flagged as one in neighbour advertisements.
    pub router: bool,
    /// Whether its network has VIPs, so that its frames may belong to service flows.
    pub services: bool,
}

/// The IP addresses that can be derived from a MAC address, and so need no NEIGH entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DerivedIps {
    /// The IPv4 address of `MacAddr::from_ipv4`.
    pub ipv4: bool,
    /// The link-local address of `MacAddr::link_local`.
    pub link_local: bool,
}

impl DerivedIps {
    /// The derived addresses of an endpoint with this MAC address and these IPs. Every endpoint has the link-local one.
    pub fn of(mac: MacAddr, ips: &[IpAddr]) -> Self {
        Self { ipv4: mac.ipv4().is_some_and(|ip| ips.contains(&ip.into())), link_local: true }
    }

    /// The IP addresses for this MAC address.
    pub fn ips(self, mac: MacAddr) -> impl Iterator<Item = IpAddr> {
        let ipv4 = mac.ipv4().filter(|_| self.ipv4).map(IpAddr::from);
        ipv4.into_iter().chain(self.link_local.then(|| mac.link_local().into()))
    }
}

/// Where frames for a MAC address are delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FdbTarget {
    /// To a local port.
    Local {
        /// The host side of the endpoint's veth.
        ifindex: Ifindex,
        /// Whether the endpoint forwards packets.
        forwards: bool,
        /// Whether the endpoint is this host.
        host: bool,
        /// Whether a published port forwards into its network.
        published: bool,
        /// Whether its port has a rule list.
        policy: bool,
    },
    /// To another node.
    Remote {
        /// The VTEP of that node.
        vtep: IpAddr,
        /// Whether the frame must be encrypted.
        encrypted: bool,
    },
    /// To a VIP, whose backends are in `Tables::vips`.
    Service {
        /// Whether the service accepts only its declared ports.
        named: bool,
    },
    /// To the network's gateway. Each node is the gateway for its own containers.
    Gateway,
    /// To the gateway of a network with DNS.
    DnsGateway {
        /// The device of the DNS server.
        server: Ifindex,
    },
    /// To the DNS server, whatever the IP address.
    Dns {
        /// Its device.
        server: Ifindex,
    },
}

/// The recipients of a broadcast or multicast frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Group {
    /// Every endpoint in the network.
    All,
    /// The endpoints that may have addresses missing from the tables. They get ARP and NDP requests for unknown
    /// addresses.
    UnknownNeigh,
    /// The listeners of this multicast group.
    Multicast(IpAddr),
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => f.write_str("all"),
            Self::UnknownNeigh => f.write_str("asked"),
            Self::Multicast(group) => group.fmt(f),
        }
    }
}

/// A recipient of multicast copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Listener {
    /// The container on a local port.
    Port(Ifindex),
    /// A remote VTEP.
    Vtep(IpAddr),
}

impl fmt::Display for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Port(ifindex) => write!(f, "device #{ifindex}"),
            Self::Vtep(vtep) => vtep.fmt(f),
        }
    }
}

/// A route from one network to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    /// The destination network.
    pub vni: Vni,
    /// The MAC address of its gateway.
    pub gateway: MacAddr,
    /// The MAC address of the next hop, if the destination is not an endpoint of the network.
    pub next: Option<MacAddr>,
    /// For a route to a pod CIDR, the mask that derives each pod's MAC address from `next`, so that packets go directly
    /// to the pod; otherwise 0.
    pub pod_mask: u16,
    /// The MTU of the destination network, if it is smaller than the sender's.
    pub mtu: Option<u16>,
}

/// A local endpoint's port, with the data for its anti-spoofing checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    /// The network.
    pub vni: Vni,
    /// The MAC addresses it may send from, its own first.
    pub macs: Vec<MacAddr>,
    /// The allowed source addresses: its own, its link-local address, then any additional prefixes.
    pub allowed: Vec<IpNet>,
    /// Whether it may send router advertisements.
    pub allow_ra: bool,
    /// Whether it may act as a DHCP server.
    pub allow_dhcp_server: bool,
    /// Whether it is the host's port and carries external clients' traffic to published ports.
    pub external_clients: bool,
    /// Whether it is the host's port and carries the network's egress traffic.
    pub egress: bool,
    /// Whether packets from its own addresses may be routed directly.
    pub direct: bool,
    /// Whether its bulk TCP flows may be translated.
    pub translated: bool,
    /// Its rule lists.
    pub policy: PortPolicy,
    /// The peer device, if that is this host's interface.
    pub host_end: Option<Ifindex>,
}

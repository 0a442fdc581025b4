//! Reads devices and their addresses, and selects the underlay device.

pub use super::underlay::addresses::DeviceAddress;
use super::{
    Host, OWN_DEVICES, UnderlayError, UnderlaySelect, generic,
    nics::framing,
    socket::{Rtnl, RtnlError, Verb},
    veth::{Pair, host_end::has_arp},
};
use netlink_packet_route::{
    AddressFamily, RouteNetlinkMessage,
    address::{AddressAttribute, AddressHeaderFlags, AddressMessage, AddressScope},
    link::{InfoData, InfoVxlan, LinkAttribute, LinkFlags, LinkInfo, LinkMessage, State},
    nsid::{NsidAttribute, NsidMessage},
};
use netlink_sys::protocols::NETLINK_ROUTE;
use overlay_common::MacAddr;
use overlay_model::{
    cluster::Vteps,
    tables::{Ifindex, event::Framing},
};
use rustix::io::Errno;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    os::fd::{AsRawFd as _, BorrowedFd},
};

/// The device to which kube-proxy in IPVS mode assigns the addresses of all Services.
const IPVS_DEVICE: &str = "kube-ipvs0";

/// `LOOPBACK_IFINDEX`.
const LOOPBACK: Ifindex = Ifindex(1);

/// The attributes of a network device that the agent uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// Its index.
    pub ifindex: Ifindex,
    /// Its name.
    pub name: String,
    /// The kind of a virtual device, as `ip` names it; `None` for hardware.
    pub kind: Option<String>,
    /// Its MAC address, if it is an Ethernet device.
    pub mac: Option<MacAddr>,
    /// Its framing; `None` if the device type cannot reach other hosts.
    pub framing: Option<Framing>,
    /// Its MTU.
    pub mtu: u32,
    /// Whether it is set up (`IFF_UP`).
    pub up: bool,
    /// Whether it answers ARP (no `IFF_NOARP`).
    pub arp: bool,
    /// Whether it can transmit: up, with carrier, and operationally up.
    pub operational: bool,
    /// The index of its peer, if it is one end of a veth or netkit pair.
    pub peer: Option<Ifindex>,
    /// The bridge, or other device, that it is a port of (`IFLA_MASTER`).
    pub controller: Option<Ifindex>,
    /// Its vxlan attributes, if it is a vxlan device.
    pub vxlan: Option<Vxlan>,
}

/// A vxlan device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vxlan {
    /// Its VNI.
    pub vni: u32,
    /// The UDP port that it listens on.
    pub port: u16,
    /// Whether it receives every VNI (`external`), and so cannot share its port with a single-VNI device.
    pub external: bool,
    /// Whether it accepts IPv6 datagrams with a zero UDP checksum.
    pub zero_checksums: bool,
}

impl Link {
    /// Its peer, if that is in the same namespace. The peer index may refer to another namespace, so both ends must
    /// agree.
    pub fn peer_among<'a>(&self, links: &'a BTreeMap<Ifindex, Self>) -> Option<&'a Self> {
        links.get(&self.peer?).filter(|peer| peer.peer == Some(self.ifindex))
    }

    /// The type of pair that it is an end of, if any.
    pub fn pair(&self) -> Option<Pair> {
        Pair::of_kind(self.kind.as_deref())
    }

    /// Whether it is `lo` or a dummy device. A routed host keeps its address there, and has routes through its uplinks.
    pub fn only_holds_addresses(&self) -> bool {
        self.ifindex == LOOPBACK || self.kind.as_deref() == Some("dummy")
    }

    /// Its MTU, capped at 65535. Only loopback has a larger one, and no packet can be longer anyway.
    pub fn mtu_u16(&self) -> u16 {
        u16::try_from(self.mtu).unwrap_or(u16::MAX)
    }
}

/// The ID that this namespace has for that of a device's peer; `None` if the peer is here, or cannot be read.
pub fn peer_netns(device: Ifindex) -> Option<i32> {
    let mut link = LinkMessage::default();
    link.header.index = device.0;
    let replies = generic::request_over(NETLINK_ROUTE, &RouteNetlinkMessage::GetLink(link), 0).ok()?;
    let RouteNetlinkMessage::NewLink(link) = replies.first()? else { return None };
    link.attributes
        .iter()
        .find_map(|found| if let LinkAttribute::LinkNetNsId(id) = found { Some(*id) } else { None })
}

/// The ID that this namespace has for another one.
pub(crate) fn netns_id(netns: BorrowedFd<'_>) -> Option<i32> {
    let mut request = NsidMessage::default();
    request.attributes.push(NsidAttribute::Fd(netns.as_raw_fd().try_into().ok()?));
    let replies = generic::request_over(NETLINK_ROUTE, &RouteNetlinkMessage::GetNsId(request), 0).ok()?;
    let RouteNetlinkMessage::NewNsId(reply) = replies.first()? else { return None };
    reply.attributes.iter().find_map(|found| if let NsidAttribute::Id(id) = found { Some(*id) } else { None })
}

/// The device that has the VTEP addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnderlayLink {
    /// The index of the device.
    pub ifindex: Ifindex,
    /// Its name.
    pub name: String,
    /// See `Link::only_holds_addresses`.
    pub only_holds_addresses: bool,
    /// The addresses that are the node's VTEP.
    pub vteps: Vteps,
}

impl Host {
    /// Finds the underlay device and checks that it is usable. `declared` has this node's addresses in the cluster.
    pub async fn underlay_link(
        &self,
        select: &UnderlaySelect,
        declared: Option<Vteps>,
    ) -> Result<UnderlayLink, UnderlayError> {
        let links = self.links().await?;
        let (link, vteps) = choose_link(&links, &addresses(&self.rtnl).await?, select, declared)?;
        let (name, only_holds_addresses) = (link.name.clone(), link.only_holds_addresses());
        Ok(UnderlayLink { ifindex: link.ifindex, name, only_holds_addresses, vteps })
    }

    /// Reads all devices of the namespace.
    pub async fn links(&self) -> Result<BTreeMap<Ifindex, Link>, RtnlError> {
        let replies =
            self.rtnl.request(RouteNetlinkMessage::GetLink(LinkMessage::default()), Verb::Dump).await?;
        Ok(replies.into_iter().filter_map(link_of_reply).map(|link| (link.ifindex, link)).collect())
    }

    /// Deletes a bridge, if it exists and has no ports.
    pub async fn remove_empty_bridge(&self, name: &str) -> Result<(), RtnlError> {
        let links = self.links().await?;
        let is_it = |link: &&Link| link.name == name && link.kind.as_deref() == Some("bridge");
        match links.values().find(is_it).map(|bridge| bridge.ifindex) {
            Some(bridge) if links.values().all(|link| link.controller != Some(bridge)) => {
                self.delete_link(bridge).await
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Deletes a device if it exists.
    pub(super) async fn delete_link(&self, ifindex: Ifindex) -> Result<(), RtnlError> {
        let mut message = LinkMessage::default();
        message.header.index = ifindex.0;
        match self.rtnl.request(RouteNetlinkMessage::DelLink(message), Verb::Plain).await {
            Err(error) if error.errno() == Some(Errno::NODEV) => Ok(()),
            result => result.map(|_| ()),
        }
    }

    /// Reads one device by its index; `None` if there is no such device.
    pub async fn link(&self, ifindex: Ifindex) -> Result<Option<Link>, RtnlError> {
        link_by_index(&self.rtnl, ifindex).await
    }
}

/// Like `Host::underlay_link`, with existing dumps of all devices and addresses.
pub(super) fn choose_link<'a>(
    links: &'a BTreeMap<Ifindex, Link>,
    addresses: &[Address],
    select: &UnderlaySelect,
    declared: Option<Vteps>,
) -> Result<(&'a Link, Vteps), UnderlayError> {
    let (link, vteps) = match select {
        UnderlaySelect::Device(name) => {
            let link = links
                .values()
                .find(|link| link.name == *name)
                .ok_or_else(|| missing(name, links, addresses))?;
            (link, vteps_of(link, declared, addresses)?)
        }
        UnderlaySelect::Addresses(vteps) => {
            let first = vteps.first();
            let address = addresses.iter().find(|address| address.ip == first);
            let link = address.and_then(|address| links.get(&address.ifindex));
            let link = link.ok_or(UnderlayError::AddressMissing(first))?;
            check_has_addresses(link, vteps, addresses)?;
            (link, *vteps)
        }
    };
    let name = link.name.clone();
    if link.framing.is_none() && (link.ifindex != LOOPBACK || vteps.first().is_loopback()) {
        return Err(UnderlayError::UnusableType { name });
    }
    if !link.up {
        return Err(UnderlayError::Down { name });
    }
    Ok((link, vteps))
}

fn missing(name: &str, links: &BTreeMap<Ifindex, Link>, addresses: &[Address]) -> UnderlayError {
    let is_usable = |link: &&Link| {
        link.ifindex != LOOPBACK
            && !link.name.starts_with(OWN_DEVICES)
            && vteps_of(link, None, addresses).is_ok()
    };
    let known: Vec<&str> = links.values().filter(is_usable).map(|link| link.name.as_str()).collect();
    let known = if known.is_empty() { "(no device has an address)".to_owned() } else { known.join(", ") };
    UnderlayError::Missing { name: name.to_owned(), known }
}

/// Leaves out IPv6 link-local addresses, which come and go with the containers of other networks.
pub(super) fn local_ips<'a>(
    links: &BTreeMap<Ifindex, Link>,
    all: impl IntoIterator<Item = &'a Address>,
) -> BTreeSet<IpAddr> {
    let own =
        all.into_iter().filter(|own| links.get(&own.ifindex).is_some_and(|link| link.name != IPVS_DEVICE));
    own.map(|own| own.ip).filter(|ip| !matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local())).collect()
}

/// The declared addresses that the device has, or else its first primary address, preferring IPv4.
fn vteps_of(link: &Link, declared: Option<Vteps>, all: &[Address]) -> Result<Vteps, UnderlayError> {
    let own = || all.iter().filter(|address| address.ifindex == link.ifindex);
    let present = declared.iter().flat_map(Vteps::iter).filter(|vtep| own().any(|own| own.ip == *vtep));
    let usable = |address: &&Address| {
        let link_local = matches!(address.ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
        address.primary && !link_local
    };
    let first = || {
        let v4 = own().filter(usable).find(|address| address.ip.is_ipv4());
        v4.or_else(|| own().find(usable)).map(|address| Vteps::from(address.ip))
    };
    Vteps::of(present).or_else(first).ok_or_else(|| UnderlayError::NoAddress { name: link.name.clone() })
}

/// Checks that a device has all of these addresses.
fn check_has_addresses(link: &Link, vteps: &Vteps, all: &[Address]) -> Result<(), UnderlayError> {
    let own: Vec<IpAddr> =
        all.iter().filter(|address| address.ifindex == link.ifindex).map(|address| address.ip).collect();
    match vteps.iter().find(|vtep| !own.contains(vtep)) {
        Some(vtep) => {
            let found = own.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            Err(UnderlayError::OtherAddress { name: link.name.clone(), vtep, found })
        }
        None => Ok(()),
    }
}

/// Reads one device by its index; `None` if there is no such device.
pub(crate) async fn link_by_index(rtnl: &Rtnl, ifindex: Ifindex) -> Result<Option<Link>, RtnlError> {
    let mut message = LinkMessage::default();
    message.header.index = ifindex.0;
    one_link(rtnl, message).await
}

/// Reads one device by its name; `None` if there is no such device.
pub(crate) async fn link_by_name(rtnl: &Rtnl, name: &str) -> Result<Option<Link>, RtnlError> {
    let mut message = LinkMessage::default();
    message.attributes.push(LinkAttribute::IfName(name.to_owned()));
    one_link(rtnl, message).await
}

async fn one_link(rtnl: &Rtnl, message: LinkMessage) -> Result<Option<Link>, RtnlError> {
    match rtnl.request(RouteNetlinkMessage::GetLink(message), Verb::Plain).await {
        Ok(replies) => Ok(replies.into_iter().find_map(link_of_reply)),
        Err(error) if error.errno() == Some(Errno::NODEV) => Ok(None),
        Err(error) => Err(error),
    }
}

pub(super) fn link_of_reply(reply: RouteNetlinkMessage) -> Option<Link> {
    if let RouteNetlinkMessage::NewLink(message) = reply { Some(link_of(message)) } else { None }
}

pub(super) fn link_of(message: LinkMessage) -> Link {
    let flags = message.header.flags;
    let mut link = Link {
        ifindex: Ifindex(message.header.index),
        name: String::new(),
        kind: None,
        mac: None,
        framing: framing(message.header.link_layer_type),
        mtu: 0,
        up: flags.contains(LinkFlags::Up),
        arp: has_arp(flags),
        operational: false,
        peer: None,
        controller: None,
        vxlan: None,
    };
    let mut lower = None;
    for attribute in message.attributes {
        // Only these of some eighty attribute types are needed.
        if let LinkAttribute::IfName(name) = attribute {
            link.name = name;
        } else if let LinkAttribute::Mtu(mtu) = attribute {
            link.mtu = mtu;
        } else if let LinkAttribute::Address(address) = attribute {
            link.mac = mac_of(&address).filter(|_| link.framing == Some(Framing::Ethernet));
        } else if let LinkAttribute::OperState(state) = attribute {
            // Devices without an operational state report Unknown.
            link.operational = link.up && matches!(state, State::Up | State::Unknown);
        } else if let LinkAttribute::Link(index) = attribute {
            lower = Some(Ifindex(index));
        } else if let LinkAttribute::Controller(index) = attribute {
            link.controller = Some(Ifindex(index));
        } else if let LinkAttribute::LinkInfo(infos) = attribute {
            link.kind = infos
                .iter()
                .find_map(|info| if let LinkInfo::Kind(kind) = info { Some(kind.to_string()) } else { None });
            link.vxlan = vxlan(&infos);
        }
    }
    link.peer = lower.filter(|_| link.pair().is_some());
    link
}

fn vxlan(infos: &[LinkInfo]) -> Option<Vxlan> {
    let values = infos.iter().find_map(|info| {
        if let LinkInfo::Data(InfoData::Vxlan(values)) = info { Some(values) } else { None }
    })?;
    let mut vxlan = Vxlan { vni: 0, port: 0, external: false, zero_checksums: false };
    for value in values {
        if let InfoVxlan::Id(vni) = value {
            vxlan.vni = *vni;
        } else if let InfoVxlan::Port(port) = value {
            vxlan.port = *port;
        } else if let InfoVxlan::CollectMetadata(external) = value {
            vxlan.external = *external;
        } else if let InfoVxlan::UDPZeroCsumRX(zero_checksums) = value {
            vxlan.zero_checksums = *zero_checksums;
        }
    }
    Some(vxlan)
}

/// The MAC address of a link-layer address, if it has six bytes.
pub(super) fn mac_of(address: &[u8]) -> Option<MacAddr> {
    <[u8; 6]>::try_from(address).ok().map(MacAddr::new)
}

/// An address of a device.
pub(super) struct Address {
    pub(super) ifindex: Ifindex,
    pub(super) ip: IpAddr,
    pub(super) primary: bool,
    /// The kernel's original message.
    pub(super) message: AddressMessage,
}

pub(super) async fn addresses(rtnl: &Rtnl) -> Result<Vec<Address>, RtnlError> {
    let mut message = AddressMessage::default();
    message.header.family = AddressFamily::Unspec;
    let replies = rtnl.request(RouteNetlinkMessage::GetAddress(message), Verb::Dump).await?;
    Ok(replies.into_iter().filter_map(address_of_reply).collect())
}

pub(super) fn address_of_reply(reply: RouteNetlinkMessage) -> Option<Address> {
    let RouteNetlinkMessage::NewAddress(message) = reply else { return None };
    let mut local = None;
    let mut address = None;
    for attribute in &message.attributes {
        if let AddressAttribute::Local(ip) = attribute {
            local = Some(*ip);
        } else if let AddressAttribute::Address(ip) = attribute {
            address = Some(*ip);
        }
    }
    Some(Address {
        ifindex: Ifindex(message.header.index),
        // On a point-to-point device `Address` is the peer's. Other IPv6 addresses have no `Local`.
        ip: local.or(address)?,
        primary: !message.header.flags.contains(AddressHeaderFlags::Secondary)
            && message.header.scope != AddressScope::Host,
        message,
    })
}

#[cfg(test)]
mod tests;

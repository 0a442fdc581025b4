//! The table of forwarded host ports, and the sockets that reserve them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    os::fd::OwnedFd,
};

use overlay_host::{
    host_ports::{Holder, Inode, Sockets, is_own_socket},
    proxy::Proxy,
};
use overlay_model::cluster::{Destination, EndpointId, NodeFrontend, Protocol, Translation};
use overlay_probe::SOURCE_PORTS;
use rustix::io::Errno;

use crate::agent::{
    broadcasts::{Broadcasts, Target, Unrelayed},
    edge::Reserve,
};

/// Whether a packet could match both frontends.
pub(super) fn overlap(one: &NodeFrontend, other: &NodeFrontend) -> bool {
    one.at == other.at && slots(one).any(|slot| slots(other).any(|other| slot.overlaps(&other)))
}

fn slots(port: &NodeFrontend) -> impl Iterator<Item = Slot> {
    port.translations.iter().map(Slot::of)
}

/// Why a port cannot be acquired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::agent::firewall) enum Conflict {
    /// It is already forwarded to this destination.
    Forwarded(Destination),
    /// The node itself uses it for this purpose.
    Reserved(&'static str),
    /// A process listens on it. The inode is `None` if the socket is not listed.
    Listener(Option<Inode>),
    /// `bind` failed for this address.
    Bind(Errno, IpAddr),
}

/// The protocol, port and address that one socket can bind. The sort order keeps the slots of one port adjacent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Slot {
    protocol: Protocol,
    port: u16,
    ip: IpAddr,
}

impl Slot {
    fn of(translation: &Translation) -> Self {
        let Translation { protocol, address, port, to, .. } = *translation;
        let all: IpAddr =
            if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        Self { protocol, port, ip: address.unwrap_or(all) }
    }

    /// Whether a packet could match both slots.
    fn overlaps(&self, other: &Self) -> bool {
        (self.protocol, self.port) == (other.protocol, other.port)
            && self.ip.is_ipv4() == other.ip.is_ipv4()
            && (self.ip.is_unspecified() || other.ip.is_unspecified() || self.ip == other.ip)
    }

    /// Binds the slot. Returns `None` if its current user is not reachable from outside, which is no
    /// conflict.
    fn hold(&self, reserve: Reserve, sockets: &mut Option<Sockets>) -> Result<Option<OwnedFd>, Conflict> {
        let at = SocketAddr::new(self.ip, self.port);
        match reserve(self.protocol, at) {
            Ok(socket) => Ok(socket),
            Err(Errno::ADDRINUSE) => {
                match sockets.get_or_insert_with(Sockets::read).holder(self.protocol, at) {
                    // The replies to a probe belong to its connection, so they are not translated.
                    Holder::Server(Some(inode))
                        if self.protocol == Protocol::Udp
                            && SOURCE_PORTS.contains(&self.port)
                            && is_own_socket(inode) =>
                    {
                        Ok(None)
                    }
                    Holder::Server(inode) => Err(Conflict::Listener(inode)),
                    Holder::Internal => Ok(None),
                }
            }
            Err(errno) => Err(Conflict::Bind(errno, self.ip)),
        }
    }
}

#[derive(Debug)]
struct Owner {
    to: Destination,
    /// `None` while the slot cannot be bound.
    socket: Option<OwnedFd>,
    /// Relays the broadcasts that the socket receives.
    proxy: Option<(Target, Proxy)>,
    /// The loopback addresses at which the port has had a server. It keeps them, and can bind them again after a restart.
    servers: BTreeSet<IpAddr>,
}

impl Owner {
    fn unbound(port: &NodeFrontend) -> Self {
        Self { to: port.to.clone(), socket: None, proxy: None, servers: BTreeSet::new() }
    }

    fn open_proxy(&mut self, target: Target, broadcasts: &Broadcasts) -> Result<(), String> {
        let socket = self.socket.as_ref().ok_or("another program has bound the port")?;
        let capacity = broadcasts.capacity_for(target);
        let proxy = socket.try_clone().and_then(|socket| Proxy::for_broadcasts(socket, target.to, capacity));
        self.proxy = Some((target, proxy.map_err(|error| error.to_string())?));
        Ok(())
    }
}

/// The owner of each forwarded slot.
#[derive(Debug)]
pub(in crate::agent::firewall) struct PortTable {
    owners: BTreeMap<Slot, Owner>,
    /// A cache of the other processes' sockets.
    sockets: Option<Sockets>,
    reserve: Reserve,
}

impl PortTable {
    pub(super) const fn new(reserve: Reserve) -> Self {
        Self { owners: BTreeMap::new(), sockets: None, reserve }
    }

    /// Whether a port is forwarded to its destination.
    pub(in crate::agent::firewall) fn is_forwarded(&self, port: &NodeFrontend) -> bool {
        slots(port).any(|slot| self.owners.get(&slot).is_some_and(|owner| owner.to == port.to))
    }

    pub(super) fn has_any(&self, id: &EndpointId) -> bool {
        self.owners.values().any(|owner| matches!(&owner.to, Destination::Endpoint(to) if to == id))
    }

    /// Releases all ports of an endpoint.
    pub(in crate::agent::firewall) fn release(&mut self, id: &EndpointId) {
        self.owners.retain(|_, owner| !matches!(&owner.to, Destination::Endpoint(to) if to == id));
    }

    /// Releases all ports except these. If two want the same slot, the later one wins.
    pub(super) fn retain<'a>(&mut self, ports: impl Iterator<Item = &'a NodeFrontend>) {
        let desired: BTreeMap<Slot, &Destination> =
            ports.flat_map(|port| slots(port).map(|slot| (slot, &port.to))).collect();
        self.owners.retain(|slot, owner| desired.get(slot).is_some_and(|to| **to == owner.to));
    }

    /// Returns the first port that needs a proxy and has none.
    pub(super) fn relay_broadcasts(
        &mut self,
        targets: &BTreeMap<u16, Target>,
        broadcasts: &Broadcasts,
    ) -> Option<Unrelayed> {
        let is_listener = |slot: &Slot| slot.protocol == Protocol::Udp && slot.ip.is_unspecified();
        let mut unrelayed = None;
        for (slot, owner) in self.owners.iter_mut().filter(|(slot, _)| is_listener(slot)) {
            let desired = targets.get(&slot.port).filter(|_| matches!(owner.to, Destination::Endpoint(_)));
            owner.proxy.take_if(|(target, _)| desired != Some(target));
            let (None, Some(&target)) = (&owner.proxy, desired) else { continue };
            // IPv6 has no broadcasts, and the host may lack it.
            if let Err(why) = owner.open_proxy(target, broadcasts)
                && slot.ip.is_ipv4()
            {
                unrelayed.get_or_insert(Unrelayed { port: slot.port, why });
            }
        }
        unrelayed
    }

    /// Makes the next conflict read the host's sockets again.
    pub(super) fn forget_sockets(&mut self) {
        self.sockets = None;
    }

    /// Whether a server of the host keeps the loopback address of this rule.
    pub(super) fn has_server(&self, rule: &Translation) -> bool {
        let owner = self.owners.get(&Slot::of(&Translation { address: None, ..*rule }));
        owner.zip(rule.address).is_some_and(|(owner, ip)| owner.servers.contains(&ip))
    }

    /// Acquires all slots of a port, or none. Without `binds`, another program reserves the port.
    pub(super) fn take(&mut self, port: &NodeFrontend, binds: bool) -> Result<(), Conflict> {
        slots(port).try_for_each(|slot| self.check_free(slot, port))?;
        let mut taken = Vec::new();
        for slot in slots(port) {
            let known = self.owners.get(&slot);
            if known.is_some_and(|owner| owner.socket.is_some() == binds) {
                continue;
            }
            let mut owner = Owner::unbound(port);
            owner.servers.extend(known.into_iter().flat_map(|known| &known.servers));
            let socket = if binds { slot.hold(self.reserve, &mut self.sockets)? } else { None };
            if socket.is_none() && (binds || port.includes_loopback) {
                let listeners =
                    self.sockets.get_or_insert_with(Sockets::read).listeners(slot.protocol, slot.port);
                owner.servers.extend(listeners.filter(IpAddr::is_loopback));
            }
            if owner.servers.is_empty() {
                owner.socket = socket;
            }
            taken.push((slot, owner));
        }
        self.owners.extend(taken);
        Ok(())
    }

    /// Checks that a slot is not forwarded to another destination.
    fn check_free(&self, slot: Slot, port: &NodeFrontend) -> Result<(), Conflict> {
        let first = Slot { ip: Ipv4Addr::UNSPECIFIED.into(), ..slot };
        let mut same_port = self
            .owners
            .range(first..)
            .take_while(|(other, _)| (other.protocol, other.port) == (slot.protocol, slot.port));
        let others = same_port.find(|(other, owner)| other.overlaps(&slot) && owner.to != port.to);
        if let Some((_, other)) = others {
            return Err(Conflict::Forwarded(other.to.clone()));
        }
        Ok(())
    }

    /// Records a port as forwarded, even if another process has bound it.
    pub(super) fn keep(&mut self, port: &NodeFrontend) {
        for slot in slots(port) {
            self.owners.entry(slot).or_insert_with(|| Owner::unbound(port));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use overlay_host::host_ports::reserve;
    use overlay_model::cluster::EndpointPort;

    use super::*;
    use crate::agent::fixture::endpoint;

    fn slot(ip: &str, port: u16) -> Slot {
        Slot { protocol: Protocol::Tcp, port, ip: ip.parse().expect("an address") }
    }

    #[test]
    fn slots_overlap_if_a_packet_could_match_both() {
        for (one, other, expected) in [
            ("0.0.0.0", "0.0.0.0", true),
            ("0.0.0.0", "192.0.2.1", true),
            ("::", "192.0.2.1", false),
            ("192.0.2.1", "192.0.2.2", false),
            ("192.0.2.1", "192.0.2.1", true),
        ] {
            assert_eq!(slot(one, 80).overlaps(&slot(other, 80)), expected, "{one} and {other}");
            assert_eq!(slot(other, 80).overlaps(&slot(one, 80)), expected, "{other} and {one}");
            assert!(!slot(one, 80).overlaps(&slot(other, 81)));
        }
    }

    /// A port of both families, or of one address.
    fn port(port: u16, to: Destination, address: Option<IpAddr>) -> NodeFrontend {
        let ips = ["10.1.0.2", "fd00::2"].map(|ip| ip.parse().expect("an address"));
        let mut frontend = NodeFrontend::host_port(
            EndpointPort { protocol: Protocol::Tcp, address, port, target: 80 },
            &endpoint(),
            &ips,
        );
        frontend.to = to;
        frontend
    }

    fn web() -> Destination {
        Destination::Endpoint(endpoint())
    }

    fn service() -> Destination {
        Destination::Service("blue.web".parse().expect("an ID"))
    }

    #[test]
    fn a_port_stays_bound_while_it_is_forwarded() {
        let other = TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0)).expect("bound");
        let number = other.local_addr().expect("an address").port();
        let desired = port(number, web(), None);
        let mut ports = PortTable::new(reserve);
        let refused = ports.take(&desired, true).expect_err("in use");
        assert!(matches!(refused, Conflict::Listener(Some(_))), "{refused:?}");
        assert!(ports.owners.is_empty(), "no family stays bound");
        drop(other);
        ports.take(&desired, true).expect("free");
        ports.take(&desired, true).expect("it is ours");
        TcpListener::bind((Ipv4Addr::UNSPECIFIED, number)).expect_err("held");
        ports.retain([&desired].into_iter());
        assert!(ports.is_forwarded(&desired));
        ports.retain([].into_iter());
        TcpListener::bind((Ipv4Addr::UNSPECIFIED, number)).expect("free again");
    }

    #[test]
    fn a_port_has_one_destination() {
        let free = TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0)).expect("bound");
        let number = free.local_addr().expect("an address").port();
        drop(free);
        let (to_service, to_web) =
            (port(number, service(), None), port(number, web(), Some(Ipv4Addr::LOCALHOST.into())));
        let mut ports = PortTable::new(reserve);
        ports.take(&to_service, true).expect("free");
        assert_eq!(ports.take(&to_web, true), Err(Conflict::Forwarded(service())));
        ports.retain([].into_iter());
        ports.take(&to_web, true).expect("free again");
        assert_eq!(ports.take(&to_service, true), Err(Conflict::Forwarded(web())));
        assert!(ports.is_forwarded(&to_web) && !ports.is_forwarded(&to_service));
    }

    #[test]
    fn a_loopback_listener_keeps_its_address_and_can_restart() {
        for binds in [true, false] {
            let local = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("bound");
            let at = local.local_addr().expect("an address");
            let mut desired = port(at.port(), service(), None);
            desired.includes_loopback = true;
            let mut ports = PortTable::new(reserve);
            ports.take(&desired, binds).expect("free for others");
            assert!(ports.is_forwarded(&desired));
            drop(local);
            ports.forget_sockets();
            ports.take(&desired, binds).expect("free");
            let kept: Vec<_> = desired.loopback_translations().map(|rule| ports.has_server(&rule)).collect();
            assert_eq!(kept, [true, false]);
            TcpListener::bind(at).expect("the server restarts");
        }
    }
}

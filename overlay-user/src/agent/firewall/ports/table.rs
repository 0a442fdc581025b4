//! The table of forwarded host ports, and the sockets that reserve them.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    os::fd::OwnedFd,
};

use overlay_host::{
    firewall::Translation,
    host_ports::{Holder, Inode, Sockets},
};
use overlay_model::cluster::{EndpointId, NodePort, Protocol, ServiceId};
use rustix::io::Errno;

use crate::agent::edge::Reserve;

/// The target of a host port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::agent::firewall) enum Destination {
    Endpoint(EndpointId),
    Service(ServiceId),
}

/// A host port and its target.
#[derive(Clone, Debug)]
pub(in crate::agent::firewall) struct HostPort {
    pub(in crate::agent::firewall) at: NodePort,
    pub(in crate::agent::firewall) to: Destination,
    /// Its DNAT rules; at least one.
    pub(in crate::agent::firewall) translations: Vec<Translation>,
    /// Whether Docker reserves the port, for its routing mesh.
    pub(in crate::agent::firewall) is_mesh: bool,
}

impl HostPort {
    /// Whether the two ports conflict.
    pub(in crate::agent::firewall) fn overlaps(&self, other: &Self) -> bool {
        self.slots().any(|slot| other.slots().any(|other| slot.overlaps(&other)))
    }

    fn slots(&self) -> impl Iterator<Item = Slot> {
        self.translations.iter().map(Slot::of)
    }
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
    pub(in crate::agent::firewall) fn is_forwarded(&self, port: &HostPort) -> bool {
        port.slots().any(|slot| self.owners.get(&slot).is_some_and(|owner| owner.to == port.to))
    }

    pub(super) fn has_any(&self, id: &EndpointId) -> bool {
        self.owners.values().any(|owner| matches!(&owner.to, Destination::Endpoint(to) if to == id))
    }

    /// Releases all ports of an endpoint.
    pub(in crate::agent::firewall) fn release(&mut self, id: &EndpointId) {
        self.owners.retain(|_, owner| !matches!(&owner.to, Destination::Endpoint(to) if to == id));
    }

    /// Releases all ports except these. If two want the same slot, the later one wins.
    pub(super) fn retain<'a>(&mut self, ports: impl Iterator<Item = &'a HostPort>) {
        let desired: BTreeMap<Slot, &Destination> =
            ports.flat_map(|port| port.slots().map(|slot| (slot, &port.to))).collect();
        self.owners.retain(|slot, owner| desired.get(slot).is_some_and(|to| **to == owner.to));
        self.sockets = None;
    }

    /// Acquires all slots of a port, or none.
    pub(super) fn take(&mut self, port: &HostPort) -> Result<(), Conflict> {
        let mut taken: Vec<(Slot, Option<OwnedFd>)> = Vec::new();
        let has_socket = |slot: &Slot| self.owners.get(slot).is_some_and(|owner| owner.socket.is_some());
        port.slots().try_for_each(|slot| self.check_free(slot, port))?;
        for slot in port.slots().filter(|slot| !has_socket(slot)) {
            let wildcard =
                port.slots().find(|all| all.ip.is_unspecified() && *all != slot && all.overlaps(&slot));
            let Some(wildcard) = wildcard else {
                taken.push((slot, slot.hold(self.reserve, &mut self.sockets)?));
                continue;
            };
            // The wildcard's socket reserves this address too. It has none if a process listens on loopback.
            if !has_socket(&wildcard)
                && !taken.iter().any(|(slot, socket)| *slot == wildcard && socket.is_some())
            {
                slot.hold(self.reserve, &mut self.sockets)?;
            }
            taken.push((slot, None));
        }
        let entry = |(slot, socket)| (slot, Owner { to: port.to.clone(), socket });
        self.owners.extend(taken.into_iter().map(entry));
        Ok(())
    }

    /// Like `take`, but binds no socket.
    pub(super) fn take_unbound(&mut self, port: &HostPort) -> Result<(), Conflict> {
        port.slots().try_for_each(|slot| self.check_free(slot, port))?;
        // The port may have had a socket before another program came to reserve it.
        self.owners.extend(port.slots().map(|slot| (slot, Owner { to: port.to.clone(), socket: None })));
        Ok(())
    }

    /// Checks that a slot is not forwarded to another destination.
    fn check_free(&self, slot: Slot, port: &HostPort) -> Result<(), Conflict> {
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
    pub(super) fn keep(&mut self, port: &HostPort) {
        for slot in port.slots() {
            self.owners.entry(slot).or_insert_with(|| Owner { to: port.to.clone(), socket: None });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use overlay_host::host_ports::reserve;

    use super::*;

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
    fn port(port: u16, to: Destination, address: Option<IpAddr>) -> HostPort {
        let targets = ["10.1.0.2:80", "[fd00::2]:80"].map(|to| to.parse::<SocketAddr>().expect("an address"));
        let targets = targets.into_iter().filter(|to| address.is_none_or(|at| at.is_ipv4() == to.is_ipv4()));
        let translation = |to| Translation { protocol: Protocol::Tcp, address, port, to, from: None };
        let at = NodePort { port, protocol: Protocol::Tcp };
        HostPort { at, to, translations: targets.map(translation).collect(), is_mesh: false }
    }

    fn web() -> Destination {
        Destination::Endpoint("blue.02420a010002".parse().expect("an ID"))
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
        let refused = ports.take(&desired).expect_err("in use");
        assert!(matches!(refused, Conflict::Listener(Some(_))), "{refused:?}");
        assert!(ports.owners.is_empty(), "no family stays bound");
        drop(other);
        ports.take(&desired).expect("free");
        ports.take(&desired).expect("it is ours");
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
        ports.take(&to_service).expect("free");
        assert_eq!(ports.take(&to_web), Err(Conflict::Forwarded(service())));
        ports.retain([].into_iter());
        ports.take(&to_web).expect("free again");
        assert_eq!(ports.take(&to_service), Err(Conflict::Forwarded(web())));
        assert!(ports.is_forwarded(&to_web) && !ports.is_forwarded(&to_service));
    }

    #[test]
    fn a_loopback_listener_is_no_conflict() {
        let local = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("bound");
        let desired = port(local.local_addr().expect("an address").port(), service(), None);
        let mut ports = PortTable::new(reserve);
        ports.take(&desired).expect("free for others");
        assert!(ports.is_forwarded(&desired));
        drop(local);
        ports.retain([&desired].into_iter());
        ports.take(&desired).expect("free");
        assert!(ports.owners.values().all(|owner| owner.socket.is_some()), "held as soon as it can be");
    }
}

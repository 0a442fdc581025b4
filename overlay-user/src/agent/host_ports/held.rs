//! Which ports of this host lead somewhere, and the sockets that hold them.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    os::fd::OwnedFd,
};

use rustix::io::Errno;

use crate::{
    cluster::{EndpointId, NodePort, Protocol, ServiceId, Unpublishable},
    kernel::{
        firewall::Translation,
        host_ports::{Holder, Inode, Sockets, hold},
    },
};

/// Where a port leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::agent) enum Destination {
    Endpoint(EndpointId),
    Service(ServiceId),
}

/// A port of this host that leads somewhere, or is to.
#[derive(Clone, Debug)]
pub(in crate::agent) struct HostPort {
    pub(in crate::agent) at: NodePort,
    pub(in crate::agent) to: Destination,
    /// What the packet filter does for it, at least one translation.
    pub(in crate::agent) translations: Vec<Translation>,
}

impl HostPort {
    /// Whether a host can have only one of both.
    pub(in crate::agent) fn meets(&self, other: &Self) -> bool {
        self.places().any(|place| other.places().any(|other| place.meets(&other)))
    }

    fn places(&self) -> impl Iterator<Item = Place> {
        self.translations.iter().map(Place::of)
    }
}

/// Why a port cannot lead where it is to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::agent) enum Obstacle {
    /// It leads there.
    Leads(Destination),
    /// This node needs it for that.
    Node(&'static str),
    /// A process has it, by a socket that may not be listed.
    Server(Option<Inode>),
    /// The kernel does not give it at that address.
    Refused(Errno, IpAddr),
}

/// What a socket can have for itself. Those of one port are beside each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    protocol: Protocol,
    port: u16,
    ip: IpAddr,
}

impl Place {
    fn of(translation: &Translation) -> Self {
        let Translation { protocol, address, port, to, .. } = *translation;
        let all: IpAddr =
            if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        Self { protocol, port, ip: address.unwrap_or(all) }
    }

    /// Whether a packet could be for both.
    fn meets(&self, other: &Self) -> bool {
        (self.protocol, self.port) == (other.protocol, other.port)
            && self.ip.is_ipv4() == other.ip.is_ipv4()
            && (self.ip.is_unspecified() || other.ip.is_unspecified() || self.ip == other.ip)
    }

    /// Holds it, where anybody outside could begin something there.
    fn hold(&self, sockets: &mut Option<Sockets>) -> Result<Option<OwnedFd>, Obstacle> {
        let at = SocketAddr::new(self.ip, self.port);
        match hold(self.protocol, at) {
            Ok(socket) => Ok(socket),
            Err(Errno::ADDRINUSE) => {
                match sockets.get_or_insert_with(Sockets::read).holder(self.protocol, at) {
                    Holder::Server(inode) => Err(Obstacle::Server(inode)),
                    Holder::Inward => Ok(None),
                }
            }
            Err(errno) => Err(Obstacle::Refused(errno, self.ip)),
        }
    }
}

#[derive(Debug)]
struct Held {
    to: Destination,
    /// None while it cannot be had.
    socket: Option<OwnedFd>,
}

/// What kept a port from its destination at the last look.
#[derive(Debug)]
pub(super) struct InTheWay {
    /// Where the port is to lead, and whether it does nevertheless.
    pub(super) to: Destination,
    pub(super) leads: bool,
    pub(super) obstacle: Obstacle,
    pub(super) why: Unpublishable,
}

/// The ports of this host that lead somewhere, and what holds them.
#[derive(Debug, Default)]
pub(in crate::agent) struct HostPorts {
    held: BTreeMap<Place, Held>,
    pub(super) in_the_way: BTreeMap<NodePort, InTheWay>,
    /// The sockets of others, once they were listed.
    sockets: Option<Sockets>,
}

impl HostPorts {
    /// Whether a port leads where it is to.
    pub(in crate::agent) fn leads(&self, port: &HostPort) -> bool {
        port.places().any(|place| self.held.get(&place).is_some_and(|held| held.to == port.to))
    }

    /// Why a port did not lead to its destination at the last look.
    pub(in crate::agent) fn why_not(&self, at: NodePort) -> Option<&Unpublishable> {
        self.in_the_way.get(&at).map(|found| &found.why)
    }

    /// Lets go of all that leads to an endpoint.
    pub(in crate::agent) fn let_go(&mut self, id: &EndpointId) {
        self.held.retain(|_, held| !matches!(&held.to, Destination::Endpoint(to) if to == id));
    }

    /// Lets go of all but these; where two want one port, the later has it.
    pub(super) fn retain<'a>(&mut self, ports: impl Iterator<Item = &'a HostPort>) {
        let wanted: BTreeMap<Place, &Destination> =
            ports.flat_map(|port| port.places().map(|place| (place, &port.to))).collect();
        self.held.retain(|place, held| wanted.get(place).is_some_and(|to| **to == held.to));
        self.sockets = None;
    }

    /// Has a port lead somewhere at all its places, or at none.
    pub(super) fn take(&mut self, port: &HostPort) -> Result<(), Obstacle> {
        let mut taken = Vec::new();
        for place in port.places() {
            self.check_free(place, port)?;
            if self.held.get(&place).is_none_or(|held| held.socket.is_none()) {
                taken.push((place, place.hold(&mut self.sockets)?));
            }
        }
        let held = |(place, socket)| (place, Held { to: port.to.clone(), socket });
        self.held.extend(taken.into_iter().map(held));
        Ok(())
    }

    /// As `take`, but binds no socket.
    pub(super) fn take_unbound(&mut self, port: &HostPort) -> Result<(), Obstacle> {
        port.places().try_for_each(|place| self.check_free(place, port))?;
        self.keep(port);
        Ok(())
    }

    /// Checks that one place of a port leads nowhere else.
    fn check_free(&self, place: Place, port: &HostPort) -> Result<(), Obstacle> {
        let first = Place { ip: Ipv4Addr::UNSPECIFIED.into(), ..place };
        let there = self
            .held
            .range(first..)
            .take_while(|(other, _)| (other.protocol, other.port) == (place.protocol, place.port));
        let others = there.clone().find(|(other, held)| other.meets(&place) && held.to != port.to);
        if let Some((_, other)) = others {
            return Err(Obstacle::Leads(other.to.clone()));
        }
        Ok(())
    }

    /// Has a port lead somewhere that leads there already, whoever has it.
    pub(super) fn keep(&mut self, port: &HostPort) {
        for place in port.places() {
            self.held.entry(place).or_insert_with(|| Held { to: port.to.clone(), socket: None });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    fn place(ip: &str, port: u16) -> Place {
        Place { protocol: Protocol::Tcp, port, ip: ip.parse().expect("an address") }
    }

    #[test]
    fn ports_meet_where_a_packet_could_be_for_both() {
        for (one, other, expected) in [
            ("0.0.0.0", "0.0.0.0", true),
            ("0.0.0.0", "192.0.2.1", true),
            ("::", "192.0.2.1", false),
            ("192.0.2.1", "192.0.2.2", false),
            ("192.0.2.1", "192.0.2.1", true),
        ] {
            assert_eq!(place(one, 80).meets(&place(other, 80)), expected, "{one} and {other}");
            assert_eq!(place(other, 80).meets(&place(one, 80)), expected, "{other} and {one}");
            assert!(!place(one, 80).meets(&place(other, 81)));
        }
    }

    /// A port of both families, or of one address.
    fn port(port: u16, to: Destination, address: Option<IpAddr>) -> HostPort {
        let targets = ["10.1.0.2:80", "[fd00::2]:80"].map(|to| to.parse::<SocketAddr>().expect("an address"));
        let targets = targets.into_iter().filter(|to| address.is_none_or(|at| at.is_ipv4() == to.is_ipv4()));
        let translation = |to| Translation { protocol: Protocol::Tcp, address, port, to, from: None };
        let at = NodePort { port, protocol: Protocol::Tcp };
        HostPort { at, to, translations: targets.map(translation).collect() }
    }

    fn web() -> Destination {
        Destination::Endpoint("blue.02420a010002".parse().expect("an ID"))
    }

    fn service() -> Destination {
        Destination::Service("blue.web".parse().expect("an ID"))
    }

    #[test]
    fn ports_are_held_for_as_long_as_they_lead_somewhere() {
        let other = TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0)).expect("bound");
        let number = other.local_addr().expect("its own").port();
        let wanted = port(number, web(), None);
        let mut ports = HostPorts::default();
        let refused = ports.take(&wanted).expect_err("another has it");
        assert!(matches!(refused, Obstacle::Server(Some(_))), "{refused:?}");
        assert!(ports.held.is_empty(), "nor is it held for one family");
        drop(other);
        ports.take(&wanted).expect("free");
        ports.take(&wanted).expect("it is ours");
        TcpListener::bind((Ipv4Addr::UNSPECIFIED, number)).expect_err("held");
        ports.retain([&wanted].into_iter());
        assert!(ports.leads(&wanted));
        ports.retain([].into_iter());
        TcpListener::bind((Ipv4Addr::UNSPECIFIED, number)).expect("free again");
    }

    #[test]
    fn a_port_leads_to_one_destination() {
        let free = TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0)).expect("bound");
        let number = free.local_addr().expect("its own").port();
        drop(free);
        let (to_service, to_web) =
            (port(number, service(), None), port(number, web(), Some(Ipv4Addr::LOCALHOST.into())));
        let mut ports = HostPorts::default();
        ports.take(&to_service).expect("free");
        assert_eq!(ports.take(&to_web), Err(Obstacle::Leads(service())));
        ports.retain([].into_iter());
        ports.take(&to_web).expect("free again");
        assert_eq!(ports.take(&to_service), Err(Obstacle::Leads(web())));
        assert!(ports.leads(&to_web) && !ports.leads(&to_service));
    }

    #[test]
    fn who_is_reached_by_this_host_alone_is_in_nobodys_way() {
        let local = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("bound");
        let wanted = port(local.local_addr().expect("its own").port(), service(), None);
        let mut ports = HostPorts::default();
        ports.take(&wanted).expect("free for others");
        assert!(ports.leads(&wanted));
        drop(local);
        ports.retain([&wanted].into_iter());
        ports.take(&wanted).expect("free");
        assert!(ports.held.values().all(|held| held.socket.is_some()), "held as soon as it can be");
    }
}

//! Converts between a VIP and its entries in `VIPS`, `BACKENDS` and `SERVING`.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use overlay_common::{
    MacAddr, Vni,
    conntrack::Seconds,
    map::{self, Backend, BackendKey, Serving, ServingKey, VipKey},
};
use overlay_model::{
    cluster::{Protocol, ServicePort},
    tables::{BackendSet, BackendSetKey, Clients, Vip},
};

const ACTIVE: Serving = Serving { is_draining: 0 };
const DRAINING: Serving = Serving { is_draining: 1 };
const CLIENTS: [(Clients, u8); 3] = [
    (Clients::Internal, VipKey::INTERNAL),
    (Clients::External, VipKey::EXTERNAL),
    (Clients::Node, VipKey::NODE),
];

/// An entry of `VIPS`, and the entries of `BACKENDS` and `SERVING` under its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) key: VipKey,
    pub(super) value: map::Vip,
    pub(super) backends: Vec<Backend>,
    pub(super) serving: BTreeMap<SocketAddr, Serving>,
}

impl Entry {
    fn new(key: VipKey, value: map::Vip, backends: Vec<Backend>) -> Self {
        let serving = backends.iter().map(|backend| (address(backend), ACTIVE)).collect();
        Self { key, value, backends, serving }
    }

    /// Reads an entry's backends, up to the first missing one.
    pub(super) fn read(
        key: VipKey,
        value: map::Vip,
        backend: impl FnMut(BackendKey) -> Option<Backend>,
        serving: BTreeMap<SocketAddr, Serving>,
    ) -> Self {
        let count = if key.protocol == 0 || value.has(map::Vip::OWN_BACKENDS) { value.backends } else { 0 };
        let backends = (0..count).map(|index| BackendKey::new(key, index)).map_while(backend).collect();
        Self { key, value, backends, serving }
    }

    /// The backends with their keys.
    pub(super) fn keyed_backends(&self) -> impl Iterator<Item = (BackendKey, Backend)> {
        (0..).zip(&self.backends).map(|(index, backend)| (BackendKey::new(self.key, index), *backend))
    }

    /// The key of a backend in `SERVING`.
    pub(super) fn serving_key(&self, backend: SocketAddr) -> ServingKey {
        ServingKey::new(self.key, backend.ip().into(), backend.port().to_be_bytes())
    }
}

fn address(backend: &Backend) -> SocketAddr {
    SocketAddr::new(backend.ip.to_ip(), u16::from_be_bytes(backend.port))
}

/// Encodes a VIP, in the order in which new entries must be written.
pub(super) fn encode(vni: Vni, ip: IpAddr, vip: &Vip) -> Vec<Entry> {
    let key = |protocol: Protocol, port: u16| {
        VipKey::new(vni.get(), ip.into(), protocol.number(), port.to_be_bytes())
    };
    let flag = |is_set: bool, flag: u16| if is_set { flag } else { 0 };
    let count = vip.backends.len() as u32;
    let flags = flag(vip.is_shared, map::Vip::SHARED) | flag(vip.lists_published, map::Vip::LISTS_PUBLISHED);
    let all = Entry::new(
        VipKey::all(vni.get(), ip.into()),
        map::Vip { flags, ..map::Vip::new(count, [0; 2]) },
        vip.backends.iter().map(|(ip, mac)| Backend::new((*ip).into(), *mac)).collect(),
    );
    let ports = vip.ports.iter().map(|port| {
        Entry::new(key(port.protocol, port.port), map::Vip::new(count, port.target.to_be_bytes()), Vec::new())
    });
    let backend = |&(at, mac): &(SocketAddr, MacAddr)| Backend {
        ip: at.ip().into(),
        mac,
        port: at.port().to_be_bytes(),
    };
    // A set comes before the one that its clients would otherwise fall back to.
    let backend_sets = vip.backend_sets.iter().rev().map(|(at, set)| {
        let clients = CLIENTS[at.clients as usize].1;
        let mut value = map::Vip::with_own_backends(set.backends.len() as u32, Seconds(set.affinity));
        value.flags |= flag(set.drops_if_empty, map::Vip::DROPS_IF_EMPTY);
        let backends = set.backends.iter().map(backend).collect();
        let mut entry = Entry::new(VipKey { clients, ..key(at.protocol, at.port) }, value, backends);
        for draining in &set.draining {
            entry.serving.entry(*draining).or_insert(DRAINING);
        }
        entry
    });
    [all].into_iter().chain(ports).chain(backend_sets).collect()
}

/// Decodes a VIP; `None` unless the entries round-trip.
pub(super) fn decode(vni: Vni, ip: IpAddr, entries: &[Entry]) -> Option<Vip> {
    let mut vip = Vip::default();
    for Entry { key, value, backends, serving } in entries {
        if key.protocol == 0 {
            vip.backends = backends.iter().map(|backend| (backend.ip.to_ip(), backend.mac)).collect();
            vip.is_shared = value.has(map::Vip::SHARED);
            vip.lists_published = value.has(map::Vip::LISTS_PUBLISHED);
            continue;
        }
        let known = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];
        let protocol = known.into_iter().find(|known| known.number() == key.protocol)?;
        let port = u16::from_be_bytes(key.port);
        if value.has(map::Vip::OWN_BACKENDS) {
            let (clients, _) = CLIENTS.into_iter().find(|(_, number)| *number == key.clients)?;
            let set = BackendSet {
                backends: backends.iter().map(|backend| (address(backend), backend.mac)).collect(),
                draining: serving
                    .iter()
                    .filter(|(_, state)| **state == DRAINING)
                    .map(|(at, _)| *at)
                    .collect(),
                drops_if_empty: value.has(map::Vip::DROPS_IF_EMPTY),
                affinity: value.affinity.0,
            };
            vip.backend_sets.insert(BackendSetKey { protocol, port, clients }, set);
        } else {
            vip.ports.push(ServicePort { protocol, port, target: u16::from_be_bytes(value.target) });
        }
    }
    vip.ports.sort_unstable();
    let encoded = encode(vni, ip, &vip);
    (encoded.len() == entries.len() && encoded.iter().all(|entry| entries.contains(entry))).then_some(vip)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_entries_are_decoded() {
        let (vni, ip) = (Vni::new(1).expect("a VNI"), IpAddr::from([10, 96, 0, 1]));
        let (backend, mac) = (SocketAddr::from(([10, 244, 0, 3], 8080)), MacAddr::new([2, 0, 0, 0, 0, 1]));
        let set = |(clients, _)| {
            let draining = [SocketAddr::from(([10, 244, 0, 4], 8080))].into();
            (
                BackendSetKey { protocol: Protocol::Udp, port: 53, clients },
                BackendSet { backends: vec![(backend, mac)], draining, drops_if_empty: true, affinity: 9 },
            )
        };
        let (ports, backends) = (vec!["80:81".parse().expect("a port")], vec![(backend.ip(), mac)]);
        let vip = Vip {
            ports,
            backends,
            backend_sets: CLIENTS.map(set).into(),
            is_shared: true,
            lists_published: true,
        };
        let mut entries = encode(vni, ip, &vip);
        assert_eq!(decode(vni, ip, &entries), Some(vip));
        assert_eq!(decode(vni, ip, &entries[1..]), None, "without the address itself");
        let mut unserved = entries.clone();
        unserved[0].serving.clear();
        assert_eq!(decode(vni, ip, &unserved), None, "with a backend that is missing in SERVING");
        entries[2].backends.clear();
        assert_eq!(decode(vni, ip, &entries), None, "with a backend that is counted and missing");
    }
}

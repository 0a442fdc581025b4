//! Properties of every plan, tested on random tables over a small key space.

use ipnet::IpNet;
use proptest::{collection, prelude::*};

use super::*;
use crate::tables::{Anchors, DerivedIps, FdbTarget, Program, event::NextHop};

fn vni(number: u32) -> Vni {
    Vni::new(number).expect("a VNI")
}

fn vtep(number: u8) -> IpAddr {
    IpAddr::from([10, 88, 0, number])
}

fn mac(number: u8) -> MacAddr {
    MacAddr::new([2, 0, 0, 0, 0, number])
}

fn next_hop() -> impl Strategy<Value = Option<NextHop>> {
    prop::option::of((1..3_u8, prop::option::of(0..2_u8)).prop_map(|(via, neighbour)| NextHop {
        ifindex: Ifindex(1),
        via: vtep(via),
        mac: neighbour.map(mac),
        source_mac: mac(9),
        inner_mtu: 1450,
        multipath: Vec::new(),
    }))
}

fn fdb_entry(number: u8, encrypted: bool) -> FdbEntry {
    let at = match number {
        0 => FdbTarget::Local {
            ifindex: Ifindex(10),
            forwards: false,
            host: false,
            published: encrypted,
            policy: false,
        },
        4 => FdbTarget::Service { named: encrypted },
        remote => FdbTarget::Remote { vtep: vtep(remote), encrypted },
    };
    FdbEntry {
        target: at,
        derived: DerivedIps { ipv4: encrypted, link_local: true },
        router: !encrypted,
        services: encrypted,
    }
}

fn port(number: u32, source: u8) -> Port {
    Port {
        vni: vni(number),
        macs: vec![mac(source)],
        allowed: vec![IpNet::from(IpAddr::from([10, 1, 0, source]))],
        allow_ra: false,
        allow_dhcp_server: false,
        external_clients: false,
        egress: false,
        direct: false,
        translated: false,
        policy: crate::tables::policy::PortPolicy::default(),
        host_end: None,
    }
}

/// For each pair, a route from the first network to the second.
fn routes<'n>(pairs: impl Iterator<Item = &'n (u32, u8)>) -> BTreeMap<(Vni, IpNet), Route> {
    let route = |(from, to): &(u32, u8)| {
        let subnet = IpNet::new_assert([10, *to, 0, 0].into(), 16);
        (
            (vni(*from), subnet),
            Route { vni: vni(u32::from(*to)), gateway: mac(*to), next: None, pod_mask: 0, mtu: None },
        )
    };
    pairs.map(route).collect()
}

fn node() -> impl Strategy<Value = NodeEntry> {
    (0..2_u16).prop_map(|port| NodeEntry {
        id: overlay_common::probe::NodeId::NONE,
        alias: overlay_common::alias::NONE,
        vtep_v4: Some([10, 88, 0, 9].into()),
        vtep_v6: None,
        underlay: Ifindex(1),
        udp_port: 4789 + port,
        mac: MacAddr::ZERO,
        anchors: Anchors::default(),
        shared: false,
        shared_vni: false,
        direct: false,
        balances: false,
        balances_local: false,
        uplinks: [].into(),
    })
}

/// Tables without dangling references, like those of `State` and those that a plan leaves.
fn tables() -> impl Strategy<Value = Tables> {
    let nets = collection::btree_map(
        (1..4_u32).prop_map(vni),
        (any::<bool>(), prop::option::of(0..2_u8)).prop_map(|(encrypted, gateway)| Net {
            encrypted,
            wireguard: encrypted.then_some(Ifindex(9)),
            gateway_v4: gateway.map(|number| [10, 1, 0, number].into()),
            ..Net::default()
        }),
        0..3,
    );
    let vteps = collection::btree_map(
        (1..4_u8).prop_map(vtep),
        (next_hop(), any::<(bool, bool)>()).prop_map(|(next_hop, (external, keyed))| Vtep {
            is_alias: false,
            next_hop,
            secondary: None,
            external,
            keyed,
        }),
        0..3,
    );
    let members = collection::btree_set((1..4_u32, 1..4_u8), 0..5);
    let neigh = collection::btree_map((1..4_u32, 0..4_u8), 0..3_u8, 0..5);
    let fdb = collection::btree_map((1..4_u32, 0..4_u8), (0..5_u8, any::<bool>()), 0..6);
    let ports = collection::btree_map(10..13_u32, (1..4_u32, 0..3_u8), 0..3);
    (node(), nets, vteps, members, neigh, fdb, ports).prop_map(
        |(node, nets, vteps, members, neigh, fdb, ports)| {
            let mut tables = Tables { node: Some(node), nets, vteps, ..Tables::default() };
            let net = |number: &u32| tables.nets.contains_key(&vni(*number));
            let known = |number: &u8| matches!(number, 0 | 4) || tables.vteps.contains_key(&vtep(*number));
            let members = members
                .iter()
                .filter(|(n, v)| net(n) && known(v))
                .map(|(n, v)| (vni(*n), vtep(*v)))
                .collect();
            let routes = routes(neigh.keys().filter(|(n, i)| net(n) && *i > 0 && net(&u32::from(*i))));
            let neigh = neigh
                .iter()
                .filter(|((n, _), _)| net(n))
                .map(|((n, i), m)| ((vni(*n), vtep(*i)), mac(*m)))
                .collect();
            let is_service = |(_, (v, _)): &(&(u32, u8), &(u8, bool))| *v == 4;
            let services = fdb.iter().filter(is_service).filter(|((n, _), _)| net(n));
            let vips = services.map(|((n, m), (_, encrypted))| {
                let backends = if *encrypted { vec![(vtep(1), mac(1))] } else { Vec::new() };
                ((vni(*n), vtep(*m)), Vip { backends, ..Vip::default() })
            });
            let vips = vips.collect();
            let fdb = fdb
                .iter()
                .filter(|((n, _), (v, _))| net(n) && known(v))
                .map(|((n, m), (v, encrypted))| ((vni(*n), mac(*m)), fdb_entry(*v, *encrypted)))
                .collect();
            let ports: BTreeMap<_, _> = ports
                .iter()
                .filter(|(_, (n, _))| net(n))
                .map(|(i, (n, m))| (Ifindex(*i), port(*n, *m)))
                .collect();
            let members: BTreeSet<_> = members;
            let vteps = members.iter().map(|(vni, vtep)| (*vni, Listener::Vtep(*vtep)));
            let own = ports.iter().map(|(ifindex, port)| (port.vni, Listener::Port(*ifindex)));
            let listeners =
                vteps.chain(own).map(|(vni, listener)| ((vni, Group::All, listener), false)).collect();
            tables.hooks = ports
                .keys()
                .map(|ifindex| Hook { program: Program::FromContainer, ifindex: *ifindex })
                .collect();
            tables.hooks.insert(Hook { program: Program::FromUnderlay, ifindex: Ifindex(1) });
            Tables { members, neigh, fdb, vips, routes, listeners, ports, ..tables }
        },
    )
}

/// Whether every entry refers only to existing networks, VTEPs and ports.
fn is_consistent(tables: &Tables) -> bool {
    let net = |vni: &Vni| tables.nets.contains_key(vni);
    let vtep = |vtep: &IpAddr| tables.vteps.contains_key(vtep);
    tables.members.iter().all(|(n, v)| net(n) && vtep(v))
        && tables.neigh.keys().all(|(n, _)| net(n))
        && tables.fdb.keys().all(|(n, _)| net(n))
        && tables.fdb.iter().all(|((n, mac), entry)| match entry.target {
            FdbTarget::Service { .. } => tables.vips.contains_key(&(*n, self::vtep(mac.octets()[5]))),
            FdbTarget::Local { .. }
            | FdbTarget::Gateway
            | FdbTarget::DnsGateway { .. }
            | FdbTarget::Dns { .. } => true,
            FdbTarget::Remote { vtep: ref remote, .. } => vtep(remote),
        })
        && tables.routes.iter().all(|((n, _), route)| net(n) && net(&route.vni))
        && tables.ports.values().all(|port| net(&port.vni))
        && tables.listeners.keys().all(|(n, _, listener)| {
            net(n) && if let Listener::Vtep(listener) = listener { vtep(listener) } else { true }
        })
        && tables.hooks.iter().all(|hook| match hook.program {
            Program::FromContainer | Program::FromNetkit => tables.ports.contains_key(&hook.ifindex),
            Program::Unguarded
            | Program::FromUnderlay
            | Program::FromL3
            | Program::FromWireguard
            | Program::FromDns
            | Program::FromAnchor
            | Program::ToUnderlay
            | Program::ToL3
            | Program::XdpUnderlay => true,
        })
}

fn apply(ops: &[Op], tables: &mut Tables) {
    for op in ops {
        op.apply_to(tables);
    }
}

proptest! {
    #[test]
    fn a_plan_produces_the_desired_tables(desired in tables(), installed in tables()) {
        let mut reached = installed.clone();
        apply(&diff(&desired, &installed), &mut reached);
        prop_assert_eq!(reached, desired);
    }

    #[test]
    fn a_plan_installs_everything_from_nothing(desired in tables()) {
        let mut reached = Tables::default();
        apply(&diff(&desired, &Tables::default()), &mut reached);
        prop_assert_eq!(reached, desired);
    }

    #[test]
    fn nothing_is_planned_for_equal_tables(tables in tables()) {
        prop_assert_eq!(diff(&tables, &tables), vec![]);
    }

    #[test]
    fn a_plan_interrupted_anywhere_converges_from_there(desired in tables(), installed in tables()) {
        let ops = diff(&desired, &installed);
        for done in 0..ops.len() {
            let mut reached = installed.clone();
            apply(&ops[..done], &mut reached);
            let rest = diff(&desired, &reached);
            prop_assert_eq!(&rest, &ops[done..]);
            apply(&rest, &mut reached);
            prop_assert_eq!(&reached, &desired);
        }
    }

    #[test]
    fn no_step_leaves_a_dangling_reference(desired in tables(), installed in tables()) {
        let mut reached = installed.clone();
        for op in diff(&desired, &installed) {
            op.apply_to(&mut reached);
            prop_assert!(is_consistent(&reached), "after {op:?}");
        }
    }

    #[test]
    fn desired_entries_are_never_removed(desired in tables(), installed in tables()) {
        for op in diff(&desired, &installed) {
            match op {
                Op::DelFdb(vni, mac) => prop_assert!(!desired.fdb.contains_key(&(vni, mac))),
                Op::DelNeigh(vni, ip) => prop_assert!(!desired.neigh.contains_key(&(vni, ip))),
                Op::DelVip(vni, ip) => prop_assert!(!desired.vips.contains_key(&(vni, ip))),
                Op::DelPublished(at) => prop_assert!(!desired.published.contains_key(&at)),
                Op::DelPeer(set, prefix) => prop_assert!(!desired.peers.contains_key(&(set, prefix))),
                Op::DelRules(list) => prop_assert!(!desired.rules.contains_key(&list)),
                Op::DelRoute(vni, subnet) => prop_assert!(!desired.routes.contains_key(&(vni, subnet))),
                Op::DelPort(ifindex) => prop_assert!(!desired.ports.contains_key(&ifindex)),
                Op::Detach(hook) => prop_assert!(!desired.hooks.contains(&hook)),
                Op::DelNet(vni) => prop_assert!(!desired.nets.contains_key(&vni)),
                Op::DelVtep(vtep) => prop_assert!(!desired.vteps.contains_key(&vtep)),
                Op::DelMember(vni, vtep) => prop_assert!(!desired.members.contains(&(vni, vtep))),
                Op::DelListener(vni, group, listener) => {
                    prop_assert!(!desired.listeners.contains_key(&(vni, group, listener)));
                }
                Op::SetListener(..) | Op::SetNode(_) | Op::SetNet(..) | Op::SetVtep(..) | Op::AddMember(..) | Op::SetNeigh(..)
                | Op::SetFdb(..) | Op::SetVip(..) | Op::SetRoute(..) | Op::SetPeer(..) | Op::SetRules(..) | Op::SetPort(..) | Op::SetPublished(..)
                | Op::Attach(_) => {}
            }
        }
    }
}

#[test]
fn a_move_is_one_step() {
    let at = |number| Tables {
        nets: [(vni(1), Net::default())].into(),
        vteps: [1, 2]
            .map(|n| {
                (
                    vtep(n),
                    Vtep { next_hop: None, secondary: None, external: false, keyed: false, is_alias: false },
                )
            })
            .into(),
        fdb: [((vni(1), mac(1)), fdb_entry(number, false))].into(),
        ..Tables::default()
    };
    assert_eq!(diff(&at(2), &at(1)), [Op::SetFdb(vni(1), mac(1), fdb_entry(2, false))]);
}

//! The table of a host with many networks, ports, services and endpoints.

use std::net::{IpAddr, SocketAddr};

use overlay_common::{DropReason, Vni};
use overlay_user::{
    cluster::{NodePort, Protocol},
    kernel::firewall::{self, Interface, RestrictedPort, Rules, Traffic, Translation},
    tables::policy::DenyExemptions,
};
use serde_json::Value;

use super::{
    BLUE, HOST, NO_REPLY, OUTSIDE, PEER, PORT, RED, Router, addresses, network_rules, query, replies,
};

/// The rules of blue and red, and `count` of everything else.
fn rules(count: u8) -> Rules {
    let ports =
        || (0..count).map(|index| NodePort { port: 2000 + u16::from(index), protocol: Protocol::Tcp });
    let ips = |network| (0..count).flat_map(move |index| addresses(network, 10 + 2 * index));
    let busy = |network: u8, base: Interface| Interface {
        allowed: ports().collect(),
        blocked_port: Some(4789),
        avoided_ports: ports().map(|at| at.port).collect(),
        closed_bridges: (0..count).map(|index| format!("br{index}")).collect(),
        masqueraded_clients: ips(network).zip(base.subnets.iter().copied().cycle()).collect(),
        deny_exemptions: Some(DenyExemptions {
            sources: ips(network).map(Into::into).collect(),
            ports: ports().zip(ips(OUTSIDE).map(Some)).collect(),
            destinations: ips(network).map(Into::into).collect(),
        }),
        ..base
    };
    let mut blue = busy(BLUE, network_rules(BLUE, true, Some(addresses(BLUE, HOST).into())));
    let vni = Vni::new(4096).expect("a VNI");
    blue.restricted_ports = ports().map(|at| RestrictedPort { at, vni, vxlan_port: 4789 }).collect();
    let others = (10..10 + count).map(|network| {
        let base = Interface {
            device: format!("ov-{network}"),
            subnets: vec![format!("10.9.{network}.0/24").parse().expect("a subnet")],
            egress: true,
            published: true,
            closed_ports: (network % 2 == 0).then(|| ports().collect()),
            shares_ports: true,
            ..Interface::default()
        };
        Interface { masqueraded_clients: Vec::new(), ..busy(network, base) }
    });
    let mut translations = Vec::new();
    for (at, family) in ports().flat_map(|at| [(at, 0), (at, 1)]) {
        let [to_blue, to_red] =
            [BLUE, RED].map(|network| SocketAddr::new(addresses(network, PEER)[family], PORT));
        let all =
            Translation { protocol: at.protocol, address: None, port: at.port, to: to_blue, from: None };
        let (address, from) =
            (addresses(RED, HOST)[family], network_rules(OUTSIDE, false, None).subnets[family]);
        translations
            .extend([all, Translation { address: Some(address), from: Some(from), to: to_red, ..all }]);
    }
    Rules { interfaces: others.chain([blue, network_rules(RED, false, None)]).collect(), translations }
}

fn longest_chain(router: &Router) -> usize {
    let listed = router.host.run(&["nft", "--json", "list", "ruleset"]).expect("listed");
    let ruleset: Value = serde_json::from_str(&listed).expect("JSON");
    let rules: Vec<_> =
        ruleset["nftables"].as_array().into_iter().flatten().filter_map(|item| item.get("rule")).collect();
    rules.chunk_by(|one, next| one["chain"] == next["chain"]).map(<[_]>::len).max().expect("a chain")
}

#[test]
fn no_chain_grows() {
    let router = Router::new("fwgrowth");
    let [few, many] = [12, 40].map(|count| {
        router.install(&rules(count));
        longest_chain(&router)
    });
    assert_eq!(few, many);
}

#[test]
fn sets_decide_as_their_rules_do() {
    let router = Router::new("fwsets");
    let [outside, blue, red] = [OUTSIDE, BLUE, RED].map(|network| router.peer(network));
    let (at_host, at_outside): ([IpAddr; 2], _) = (addresses(OUTSIDE, HOST), addresses(OUTSIDE, PEER));
    for count in [1, 12] {
        let rules = rules(count);
        router.install(&rules);
        assert_eq!(query(blue, at_outside, PORT), replies("outside", at_host));
        assert_eq!(query(red, at_outside, PORT), NO_REPLY);
        assert_eq!(query(blue, addresses(BLUE, HOST), PORT), replies("host", addresses(BLUE, PEER)));
        assert_eq!(query(blue, at_host, PORT), NO_REPLY);
        assert_eq!(query(outside, addresses(BLUE, PEER), PORT), NO_REPLY);
        assert_eq!(query(outside, at_host, 2000), replies("blue", at_outside));
        assert_eq!(query(outside, at_host, 2000 + u16::from(count)), NO_REPLY);
        assert_eq!(query(outside, addresses(RED, HOST), 2000), replies("red", addresses(RED, HOST)));
        let read = || {
            let reasons = firewall::drop_counts().expect("read");
            for reason in [DropReason::NotForwarded, DropReason::HostPort, DropReason::NotPublished] {
                assert!(reasons.contains_key(&reason), "{reasons:?}");
            }
            let egress = Traffic::Egress(network_rules(BLUE, true, None).subnets[0]);
            let stats = firewall::forward_stats(&rules).expect("read");
            let counted = stats.iter().find(|stats| stats.traffic == egress).expect("counters");
            assert_eq!((counted.attempted, counted.forwarded), (1, 1));
            let asked = [
                rules.translations[0],
                rules.translations[1],
                Translation { port: 1, ..rules.translations[0] },
            ];
            assert_eq!(firewall::installed_translations(&asked).expect("read"), asked[..2]);
        };
        router.host.enter(read).expect("inside");
    }
}

#[test]
fn the_fingerprint_covers_the_sets_and_nft_can_save_them() {
    let (router, mut rules) = (Router::new("fwsaved"), rules(12));
    router.install(&rules);
    let installed = router.host.enter(firewall::installed).expect("inside").expect("read");
    assert_eq!(installed, rules.fingerprint());
    rules.translations[0].port = 1;
    assert_ne!(installed, rules.fingerprint());
    router.host.run(&["sh", "-ec", "nft list ruleset | unshare --net nft -f -"]).expect("loaded");
}

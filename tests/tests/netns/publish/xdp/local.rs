//! A backend on the node that the client connects to.

use overlay_lab::wait_for;
use overlay_tests::{connections::usage, support::Drops};

use super::{
    CLIENT, CONVERGE_TIMEOUT, Flows, Mode, WebService, ask, assert_bulk, assert_large_datagrams_pass,
    assert_unchanged, published, query_tcp, query_udp, routed_client,
};
use crate::network_policy::apply;

fn policy(allow_from: &str) -> String {
    format!(
        "[[policy]]\nname = 'a'\nnetwork = 'blue'\nfor = 'endpoint:a'\nallow_from = '{allow_from}'\nallow_to = 'none'\n"
    )
}

#[test]
fn only_all_serves_local_backends_past_the_firewall() {
    let mut web = WebService::new("publocal", "egress = true\n", &["a"]);
    let open = |web: &WebService| [0, 1].map(|family| Flows::open(web, family));
    web.restart(Mode::TcBalancing);
    let mut earlier = open(&web);
    web.block_forwarding();
    query_udp(&web.outside, CLIENT[0], published(0), 4).expect_err("the firewall applies with `true`");
    web.restart(Mode::LocalBalancing);
    web.lab.underlay.netns.run(&["ethtool", "-K", "h1", "tx", "on"]).expect("set");
    let (drops, mut flows) = (Drops::read(web.ingress()), open(&web));
    let ((far, routed), established) = (routed_client(&web), usage(web.ingress()).established);
    for (family, client) in CLIENT.into_iter().enumerate() {
        assert_eq!(
            query_tcp(&web.outside, client, published(family)).expect("a reply"),
            format!("a {client}")
        );
        assert_bulk(&web.outside, client, "bulk data");
        wait_for("the router", CONVERGE_TIMEOUT, || far.ping(published(family).0));
        assert_bulk(&far, routed[family], "the router's ICMP errors reach the backend");
    }
    drops.since(web.ingress()).assert(&[], "nothing is dropped");
    wait_for("closed connections end", CONVERGE_TIMEOUT, || usage(web.ingress()).established <= established);
    web.nft("delete table inet admin");
    assert_unchanged(&mut earlier, "opened through netfilter");
    assert_large_datagrams_pass(&flows);

    apply(&mut web.lab, policy("outside 80"));
    assert_bulk(&web.outside, CLIENT[1], "the policy allows the replies");
    query_udp(&web.outside, CLIENT[0], published(0), 4).expect_err("the policy denies UDP");
    apply(&mut web.lab, String::new());
    for mode in [Mode::Tc, Mode::LocalBalancing] {
        web.restart(mode);
        assert_unchanged(&mut flows, &format!("{mode:?}"));
    }
    web.lab.cluster.services[0].publish.clear();
    web.lab.write_cluster().expect("written");
    wait_for("the flow ends with its port", CONVERGE_TIMEOUT, || ask(&flows[0].udp.0, 4).is_err());
}

//! Translation is the default of a new cluster, and yields to other settings.

use std::time::Duration;

use overlay_lab::wait_for;
use overlay_tests::{
    LabBuilder,
    support::{container, forwarded, wait_healthy},
    transfer::{Pair, listen},
};

const TIMEOUT: Duration = Duration::from_secs(30);
const PORT: u16 = 7000;

#[test]
fn a_new_cluster_translates_unless_a_command_excludes_that() {
    let mut lab = LabBuilder::pair("defrouting").gossip().with(|lab| lab.uses_default_routing = true).start();
    let (client, server) = (container(&lab, "a"), container(&lab, "b"));
    wait_for("the server is reachable", TIMEOUT, || client.netns.ping(server.ips[0]));
    let pair = Pair::open(&client.netns, (server.ips[0], PORT).into(), &listen(&server.netns, PORT));
    wait_for("a stream is translated", TIMEOUT, || {
        pair.transfer(1, [4 << 20, 0]).expect("intact");
        forwarded(&lab.hosts[1], "from_translated") != 0
    });
    wait_healthy(&lab, TIMEOUT);

    lab.hosts[1].restart_agent().expect("restarted");
    for (line, expected) in [
        ("create plain --subnet 10.3.0.0/24", Some("translated")),
        ("create plain --subnet 10.3.0.0/24", Some("translated")),
        ("update plain --mtu 1300", Some("translated")),
        ("update plain --encrypted", Some("vxlan")),
        ("create secret --encrypted", Some("vxlan")),
        ("create tunnel --routing vxlan", Some("vxlan")),
        ("create chosen --routing translated", Some("translated")),
        ("update chosen --encrypted", None),
    ] {
        let words: Vec<&str> = ["network"].into_iter().chain(line.split(' ')).collect();
        let network = lab.hosts[1].query(&words);
        assert_eq!(
            network.as_ref().ok().and_then(|network| network["routing"].as_str()),
            expected,
            "{line}: {network:?}"
        );
    }
}

//! A firewall closes one of the two ports between the hosts.

use std::{thread, time::Duration};

use overlay_lab::{Lab, figure, hang_timeout, over_v4, wait_for};
use overlay_tests::support::{BLUE_VNI, v4};

use super::{MIB, TIMEOUT, connect, lab, node, received, router, wait_translated};

/// A host's reason against translation to the other host.
fn reason(lab: &Lab, host: usize) -> String {
    let nodes = lab.hosts[host].query(&["node", "list"]).expect("listed");
    nodes[1 - host]["routing_reason"].as_str().unwrap_or_default().to_owned()
}

#[test]
fn both_nodes_name_a_closed_tcp_port_until_it_is_opened() {
    let lab = lab("transclosed", over_v4, "");
    for (rule, is_closed) in [("tcp dport 4789 drop", true), ("", false)] {
        router::set_fault(&lab.underlay.netns, rule);
        wait_for(&format!("both nodes have noticed {rule:?}"), TIMEOUT, || {
            connect(&lab, ("a", "b"), v4(2).into()).transfer(1, [4 * MIB, 0]).expect("intact");
            [0, 1].map(|host| reason(&lab, host).contains("the path drops TCP port 4789")) == [is_closed; 2]
        });
        for host in &lab.hosts {
            assert_eq!(host.status().expect("status")["state"], "healthy");
        }
    }
}

#[test]
fn a_closed_udp_port_ends_the_host_connections() {
    let lab = lab("transcut", over_v4, "");
    let (router, pair) = (&lab.underlay.netns, connect(&lab, ("a", "b"), v4(2).into()));
    wait_translated(&lab, &pair, [4 * MIB, 0]);
    pair.set_timeout(hang_timeout(TIMEOUT));
    // A flow that needs VXLAN once stalls by itself. The first rule excludes that, and drops only the agents' probes.
    for vnis in [format!("@th,96,24 != {BLUE_VNI}"), String::new()] {
        pair.stream_while(|| {
            router
                .run(&["nft", &format!("add rule inet cloud faults udp dport 4789 {vnis} drop")])
                .expect("added");
            let time = wait_for("no segment is translated", TIMEOUT, || {
                let before = received(&lab);
                thread::sleep(Duration::from_millis(500));
                received(&lab) == before && reason(&lab, 0).contains("VXLAN does not reach the node")
            });
            figure("translation", "time until an isolation ends it", format!("{time:.1?}"));
            router::set_fault(router, "");
            let [_, before] = received(&lab);
            wait_for("it is translated again", TIMEOUT, || {
                received(&lab)[1] > before + 10 && node(&lab)["routing"] == "translated"
            });
        });
    }
}

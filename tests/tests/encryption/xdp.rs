//! Decapsulation in XDP. It needs XDP metadata, which the VM's kernel has and the host's may lack.

use overlay_lab::{Datagrams, Lab};
use overlay_tests::support::{container, forwarded};

use crate::plaintext;

const DATAGRAMS: Datagrams = Datagrams { count: 20, length: 1200, at_once: 1 };

/// Restarts the agent of the second host in XDP mode.
pub(crate) fn decapsulates_only_the_unencrypted_network(lab: &mut Lab) {
    let host = &mut lab.hosts[1];
    host.stop_agent().expect("stopped");
    host.set_node("underlay_mode", "xdp").expect("set");
    host.start_agent().expect("started");
    for (names, expected) in [(["a", "b"], 20), (["c", "d"], 0)] {
        let [from, to] = names.map(|name| container(lab, name));
        for ip in &to.ips {
            let before = forwarded(&lab.hosts[1], "from_xdp");
            assert_eq!(DATAGRAMS.send(&from.netns, &to.netns, *ip).expect("sent"), 20, "{ip}");
            let by_xdp = forwarded(&lab.hosts[1], "from_xdp") - before;
            assert_eq!(by_xdp, expected, "to {} at {ip}", to.name);
        }
    }
    plaintext::unencrypted_vxlan_is_rejected(lab);
}

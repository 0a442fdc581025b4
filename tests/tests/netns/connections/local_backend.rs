//! External clients whose backend is on the node that they connect to, in a network with egress.

use std::io::{Read as _, Write as _};

use overlay_lab::{hang_timeout, wait_for};
use overlay_tests::{
    connections::{Listeners, ServiceLab, TIMEOUT, assert_alive, node, published, usage},
    support::container,
};

use super::{PORT, close, open};

pub(super) const EGRESS: &str = "egress = true\n";

pub(super) fn outlasts_the_egress_route(site: &mut ServiceLab) {
    site.set_backends(&["b"]);
    let (mut listeners, before) = (Listeners::new(&site.lab, PORT + 1), usage(&site.lab.hosts[0]).external);
    let paths = [0, 1].map(|family| (site.external.clone(), published(1, family, PORT + 1)));
    let mut connections = open(&mut listeners, &paths, 10);
    assert_eq!(usage(&site.lab.hosts[0]).external - before, 10, "none has a return path");

    let options = &mut site.lab.cluster.networks[0].options;
    *options = options.replace(EGRESS, "");
    site.lab.write_cluster().expect("written");
    wait_for("egress has ended", TIMEOUT, || !container(&site.lab, "b").netns.ping(node(99, 0)));
    // A segment from the client would create the return path.
    for connection in &mut connections {
        connection.client.set_read_timeout(Some(hang_timeout(TIMEOUT))).expect("set");
        connection
            .server
            .write_all(&[0])
            .and_then(|()| connection.client.read_exact(&mut [0]))
            .expect("delivered");
    }
    assert_alive(&mut connections, "without egress");
    close(connections);
}

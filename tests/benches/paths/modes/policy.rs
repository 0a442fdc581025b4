//! A policy that restricts both directions of client and server, so that a connection is tracked and judged at both ends.

use std::net::Ipv4Addr;

use anyhow::{Result, ensure};
use overlay_lab::{Endpoint, Lab};

const LABEL: &str = "labels = [\"peer\"]\n";
const POLICY: &str = "[[policy]]\nname = \"bench\"\nnetwork = \"bench\"\nfor = \"any\"\n\
                      allow_from = \"label:peer\"\nallow_to = \"label:peer\"\n";
/// The subnet of the peers that have no container.
const SUBNET: &str = "10.93.0.0/18";
const FIRST: Ipv4Addr = Ipv4Addr::new(10, 93, 0, 1);

/// Declares the policy, and endpoints until it allows this many peers.
pub(super) fn declare(lab: &mut Lab, peers: u32) {
    let cluster = &mut lab.cluster;
    cluster.networks[0].subnets.push(SUBNET.to_owned());
    let more = (0..peers - cluster.endpoints.len() as u32).map(|number| Endpoint {
        network: "bench".to_owned(),
        node: cluster.nodes[1].name.clone(),
        ips: vec![Ipv4Addr::from_bits(FIRST.to_bits() + number).into()],
        ..Endpoint::default()
    });
    cluster.endpoints.extend(more);
    cluster.endpoints.iter_mut().for_each(|endpoint| endpoint.options.push_str(LABEL));
    POLICY.clone_into(&mut cluster.policies);
}

/// Checks that both hosts have judged a connection.
pub(super) fn check(lab: &Lab) -> Result<()> {
    for host in &lab.hosts {
        let connections = host.query(&["connections"])?;
        ensure!(connections.to_string().contains("\"policy\""), "{} has judged no connection", host.name);
    }
    Ok(())
}

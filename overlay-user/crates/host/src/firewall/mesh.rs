//! Drops what Docker's routing mesh sends to a service with ingress rules, because it hides the client's address.
//!
//! A node without the plugin sends it over VXLAN in the ingress network, still to the published port.

use overlay_common::{Vni, header::protocol, tcp};
use overlay_model::cluster::{NodePort, Protocol};

use super::{Interface, rule::Rule};

/// The chain with those rules.
pub(super) const FILTER: &str = "mesh-filter";
/// Offsets from the outer UDP header: the VNI, the inner EtherType and IPv4 header, and what follows that without options.
const VNI: u32 = 12;
const ETHER_TYPE: u32 = 28;
const IP: u32 = 30;
const TRANSPORT: u32 = IP + 20;

/// A published port that the routing mesh must not reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestrictedPort {
    /// The port.
    pub at: NodePort,
    /// The VNI of the ingress network.
    pub vni: Vni,
    /// The UDP port of VXLAN.
    pub vxlan_port: u16,
}

fn ports(interfaces: &[Interface]) -> impl Iterator<Item = &RestrictedPort> {
    interfaces.iter().flat_map(|iface| &iface.restricted_ports)
}

/// The rule of the input chain that leads to `filter`, if that is needed. A swarm has one ingress network.
pub(super) fn jump(interfaces: &[Interface]) -> Option<Rule> {
    let RestrictedPort { vni, vxlan_port, .. } = ports(interfaces).next()?;
    let rule = Rule::new("the routing mesh").port(Protocol::Udp, *vxlan_port);
    Some(rule.bytes_at(VNI, &vni.get().to_be_bytes()[1..]).bytes_at(ETHER_TYPE, &[8, 0]).jump(FILTER))
}

pub(super) fn filter(interfaces: &[Interface]) -> Vec<Rule> {
    let drops = ports(interfaces).map(|RestrictedPort { at, .. }| {
        let rule = Rule::new("a service with ingress rules").bytes_at(IP + 9, &[at.protocol.number()]);
        let rule = rule.port_at(TRANSPORT + 2, at.port);
        // Another service's reply may go to a client port with the same number.
        let is_tcp = at.protocol.number() == protocol::TCP;
        if is_tcp { rule.bits_at(TRANSPORT + tcp::FLAGS as u32, tcp::SYN | tcp::ACK, tcp::SYN) } else { rule }
    });
    // Options would move the port. Every header length from 6 to 15 has one of these bits.
    let options = [2, 8].map(|bit| Rule::new("IP options").bits_at(IP, bit, bit));
    options.into_iter().chain(drops).map(Rule::drop_counted).collect()
}

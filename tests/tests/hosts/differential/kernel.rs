//! The reference: a bridge and the kernel's VXLAN device, with NAT rules like Docker's.

use anyhow::Result;
use overlay_lab::Netns;
use overlay_tests::fleet::{v4, v6};

use super::{
    network::Network,
    setup::Setup,
    traffic::{self, PORT, Seen},
};

pub(super) fn observe(setup: Setup, number: usize) -> Result<Seen> {
    let name = format!("dk{number}");
    let network = Network::new(&name, setup)?;
    let containers = [Netns::new(&format!("ovt-{name}-c1"))?, Netns::new(&format!("ovt-{name}-c2"))?];
    for (host, container) in containers.iter().enumerate() {
        let (own, peer, number) = (network.vtep(host), network.vtep(1 - host), host as u8 + 1);
        let mtu = if own.is_ipv4() { 1450 } else { 1430 };
        network.sh(
            host,
            &format!(
                "for file in /proc/sys/net/bridge/bridge-nf-call-*; do test ! -e $file || echo 0 > $file; done
                 ip link add br0 up type bridge mcast_snooping 0; ip address add 10.1.0.{number}/16 dev br0
                 ip link add vx0 mtu {mtu} master br0 up type vxlan id 42 local {own} remote {peer} dstport 4789
                 ip link add port mtu {mtu} master br0 up type veth peer name eth0 mtu {mtu} netns {}",
                container.name()
            ),
        )?;
        container.sysctl("net/ipv6/conf/eth0/accept_dad", "0")?;
        for command in [
            format!("address add {}/16 dev eth0", v4(number)),
            format!("address add {}/64 dev eth0 nodad", v6(number)),
            "link set eth0 up".to_owned(),
            format!("route add default via 10.1.0.{number}"),
        ] {
            container.ip(&command)?;
        }
    }
    network.disturb()?;
    let nat = format!(
        "nft 'table ip control {{
            chain pre {{ type nat hook prerouting priority dstnat; iifname eth0 tcp dport {PORT} dnat to {}; }}
            chain post {{ type nat hook postrouting priority srcnat; ip saddr 10.1.0.0/16 oifname != br0 masquerade; ct status dnat masquerade; }}
        }}'",
        v4(2)
    );
    network.sh(0, &nat)?;
    Ok(traffic::observe(&network, [&containers[0], &containers[1]]))
}

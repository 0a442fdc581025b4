//! The reference pod network: a bridge on each node, and the kernel's VXLAN device between the nodes.

use anyhow::Result;

use super::addresses::{self, Addresses, CLUSTER_CIDRS};
use crate::{Family, Netns};

const MTU: u16 = 1450;

pub(super) fn set_up_node(netns: &Netns, node: usize, nodes: usize) -> Result<()> {
    for key in
        ["ipv4/conf/all/send_redirects", "ipv4/conf/eth0/send_redirects", "ipv6/conf/default/accept_dad"]
    {
        netns.sysctl(&format!("net/{key}"), "0")?;
    }
    for table in ["iptables", "ip6tables"] {
        netns.sysctl(&format!("net/bridge/bridge-nf-call-{table}"), "1")?;
    }
    netns
        .ip(&format!("link add cni0 up address 02:00:00:00:01:00 mtu {MTU} type bridge mcast_snooping 0"))?;
    for family in Family::ALL {
        netns.ip(&format!("address add {} dev cni0", addresses::in_pod_cidr(node, 1).subnet(family)))?;
    }
    // The host has the same address as with our agent.
    add_tunnel(netns, node, nodes, |node| addresses::in_pod_cidr(node, 2))
}

/// Adds the VXLAN device `vx` with its routes, and masquerading. `address` gives each node's addresses on that device.
pub(super) fn add_tunnel(
    netns: &Netns,
    node: usize,
    nodes: usize,
    address: fn(usize) -> Addresses,
) -> Result<()> {
    let mac = |node: usize| format!("02:00:00:00:00:{:02x}", node + 1);
    let peers = || (0..nodes).filter(|peer| *peer != node);
    let vtep = addresses::node(node).v4;
    let mut script = vec![format!(
        "ip link add vx up address {} type vxlan id 1 dev eth0 local {vtep} dstport 8472 nolearning",
        mac(node)
    )];
    script.extend(
        peers().map(|peer| format!("bridge fdb add {} dev vx dst {}", mac(peer), addresses::node(peer).v4)),
    );
    for ((family, iptables), pods) in
        Family::ALL.into_iter().zip(["iptables", "ip6tables"]).zip(CLUSTER_CIDRS)
    {
        script.extend([
            format!("ip address add {} dev vx", address(node).of(family)),
            format!("{iptables} -t nat -A POSTROUTING -s {pods} ! -d {pods} -j MASQUERADE"),
        ]);
        for peer in peers() {
            let (subnet, via) = (addresses::in_pod_cidr(peer, 0).subnet(family), address(peer).of(family));
            script.push(format!("ip route add {subnet} via {via} dev vx onlink"));
            script.push(format!("ip neighbour add {via} lladdr {} dev vx", mac(peer)));
        }
    }
    netns.run(&["sh", "-ec", &script.join("\n")]).map(drop)
}

/// Attaches a node's `index`th pod, with the addresses that our agent would give it.
pub(super) fn add_pod(host: &Netns, node: usize, pod: &Netns, index: usize) -> Result<Addresses> {
    let ips = addresses::pod(node, index);
    pod.sysctl("net/ipv6/conf/default/accept_dad", "0")?;
    host.ip(&format!(
        "link add pod{index} up mtu {MTU} master cni0 type veth peer eth0 mtu {MTU} netns {}",
        pod.name()
    ))?;
    host.ip(&format!("link set pod{index} type bridge_slave hairpin on"))?;
    pod.ip("link set eth0 up")?;
    for family in Family::ALL {
        pod.ip(&format!("address add {} dev eth0", ips.subnet(family)))?;
        pod.ip(&format!("route add default via {}", addresses::in_pod_cidr(node, 1).of(family)))?;
    }
    Ok(ips)
}

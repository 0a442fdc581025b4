//! Sites behind NAT routers. The lab's underlay is the internet between them.

use std::net::IpAddr;

use overlay_lab::{Host, Lab, Netns};

/// A router with the LAN 192.168.0.0/24, the same at every site.
pub struct NatRouter {
    pub router: Netns,
}

/// An address on the lab's underlay.
pub fn public(number: u8) -> IpAddr {
    [10, 88, 0, number].into()
}

/// An address on a site's LAN.
pub fn private(number: u8) -> IpAddr {
    [192, 168, 0, number].into()
}

impl NatRouter {
    /// Creates a router with this address. It masquerades its hosts with other source ports, and forgets a UDP mapping
    /// after 30 s.
    pub fn new(lab: &Lab, name: &str, address: IpAddr) -> Self {
        Self::behind(lab.add_machine(name, &[address]).expect("a router"))
    }

    /// Like `new`, for a namespace whose `eth0` is on an underlay.
    pub fn behind(router: Netns) -> Self {
        for line in ["link add lan type bridge", "address add 192.168.0.1/24 dev lan", "link set lan up"] {
            router.ip(line).expect("set");
        }
        router.sysctl("net/ipv4/ip_forward", "1").expect("set");
        let _absent_without_br_netfilter = router.sysctl("net/bridge/bridge-nf-call-iptables", "0");
        let rules = "table ip nat {
            chain pre { type nat hook prerouting priority -100; }
            chain post { type nat hook postrouting priority 100; oifname eth0 ip protocol udp masquerade to :40000-50000; }
        }";
        router.run(&["nft", rules]).expect("rules");
        router.sysctl("net/netfilter/nf_conntrack_udp_timeout_stream", "30").expect("set");
        Self { router }
    }

    /// Moves a host from the underlay to the LAN.
    pub fn add(&self, lab: &mut Lab, host: usize, address: IpAddr) {
        lab.cluster.nodes[host].vteps = vec![address];
        let Host { name, netns, vtep, .. } = &mut lab.hosts[host];
        *vtep = address;
        self.connect(netns, name, address);
    }

    /// Like `add`, for any namespace. `name` is its port on the LAN.
    pub fn connect(&self, netns: &Netns, name: &str, address: IpAddr) {
        for line in [
            "link delete eth0",
            &format!("link add eth0 type veth peer name {name} netns {}", self.router.name()),
            &format!("address add {address}/24 dev eth0"),
            "link set eth0 up",
            "route add default via 192.168.0.1",
        ] {
            netns.ip(line).expect("set");
        }
        self.router.ip(&format!("link set {name} master lan up")).expect("set");
    }

    /// Like `add`, with a 1:1 NAT that the LAN's own hosts can use too.
    pub fn add_translated(&self, lab: &mut Lab, host: usize, inside: IpAddr, outside: IpAddr) {
        self.add(lab, host, inside);
        self.translate(inside, outside);
    }

    /// Adds a 1:1 NAT.
    pub fn translate(&self, inside: IpAddr, outside: IpAddr) {
        self.router.ip(&format!("address add {outside}/32 dev eth0")).expect("added");
        let rules = format!(
            "insert rule ip nat pre ip daddr {outside} dnat to {inside}; \
             insert rule ip nat post ip saddr {inside} snat to {outside}"
        );
        self.router.run(&["nft", &rules]).expect("rules");
    }

    /// Cuts or restores the LAN between two hosts. Both still reach the router.
    pub fn isolate(&self, hosts: [&str; 2], is_isolated: bool) {
        for host in hosts {
            let state = if is_isolated { "on" } else { "off" };
            self.router.ip(&format!("link set {host} type bridge_slave isolated {state}")).expect("set");
        }
    }

    /// Gives the router another address, which ends its mappings.
    pub fn renumber(&self, from: IpAddr, to: IpAddr) {
        self.router.ip(&format!("address delete {from}/24 dev eth0")).expect("deleted");
        self.router.ip(&format!("address add {to}/24 dev eth0")).expect("added");
    }
}

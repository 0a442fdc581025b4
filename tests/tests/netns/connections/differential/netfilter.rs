//! A client and a server, and between them a router with DNAT and a stateful firewall.

use overlay_lab::Netns;
use overlay_tests::support::v4;

use super::history::{CLIENT, SERVER, TCP_VIP, UDP_VIP};

const FILTER: &str = "add table ip filter { chain c { type filter hook forward priority 0; policy drop; \
    ct state established,related accept; iifname client ct state new th dport 80 accept; }; }";
const TIMEOUTS: [&str; 9] = [
    "tcp_timeout_close",
    "tcp_timeout_close_wait",
    "tcp_timeout_fin_wait",
    "tcp_timeout_last_ack",
    "tcp_timeout_max_retrans",
    "tcp_timeout_time_wait",
    "tcp_timeout_unacknowledged",
    "udp_timeout",
    "udp_timeout_stream",
];

pub(super) struct Netfilter {
    client: Netns,
    server: Netns,
    router: Netns,
}

impl Netfilter {
    pub(super) fn new([tcp_seconds, udp_seconds]: [u64; 2]) -> Self {
        let [client, server, router] = ["client", "server", "router"]
            .map(|name| Netns::recreate(&format!("ovt-conndiff-{name}")).expect("a namespace"));
        for (netns, device, ip) in [(&client, "client", v4(CLIENT)), (&server, "server", v4(SERVER))] {
            router
                .ip(&format!("link add {device} up type veth peer name eth0 netns {}", netns.name()))
                .expect("a pair");
            router.ip(&format!("address add 10.1.0.254 peer {ip} dev {device}")).expect("set");
            for line in [
                "link set eth0 up",
                &format!("address add {ip} peer 10.1.0.254 dev eth0"),
                "route add default via 10.1.0.254",
            ] {
                netns.ip(line).expect(line);
            }
        }
        router.enable_forwarding().expect("set");
        router.run(&["nft", FILTER]).expect("applied");
        for vip in [TCP_VIP, UDP_VIP] {
            let rule = format!("ip daddr {} dnat to {}", v4(vip), v4(SERVER));
            let table = format!(
                "add table ip vip{vip} {{ chain c {{ type nat hook prerouting priority -100; {rule}; }}; }}"
            );
            router.run(&["nft", &table]).expect("applied");
        }
        for name in TIMEOUTS {
            let seconds = if name.starts_with("udp") { udp_seconds } else { tcp_seconds };
            router.sysctl(&format!("net/netfilter/nf_conntrack_{name}"), &seconds.to_string()).expect("set");
        }
        Self { client, server, router }
    }

    pub(super) const fn ends(&self) -> [&Netns; 2] {
        [&self.client, &self.server]
    }

    pub(super) fn remove_backend(&self) {
        self.router.run(&["nft", &format!("delete table ip vip{TCP_VIP}")]).expect("deleted");
    }
}

//! The problem codes that the released enum `ProblemCode` cannot gain.

use super::Severity;

problem_codes! {
    /// A kind of problem that was added after 0.4.0. `ProblemCode` is released and exhaustive, so it gains no variant.
    #[non_exhaustive]
    enum ExtendedCode:

    AmbiguousBackend, "ambiguous_backend", Note,
        "several containers have a name that a service was given with `--endpoint`, and only the oldest is a backend",
        "remove or rename the other containers; to use them all, give the service --select instead";
    FlowsEvicted, "flows_evicted", Note,
        "in the last 5 minutes, the connection table has evicted handshakes or UDP flows that had found no room",
        "find the source of the flood with `overlay connections`, or raise connections.max";
    StaleAddress, "stale_address", Note,
        "in the last 5 minutes, a client on this node has kept sending to an unused address, such as the former address of a container",
        "restart or reload the client, so that it resolves the name again; to prevent this, give the container a fixed address or a service";
    NotMasqueraded, "not_masqueraded", Note,
        "in the last 5 minutes, a container such as a VPN server has forwarded connections to external hosts without masquerading them, so they get no reply",
        "masquerade on `eth+` in that container; or, if it masquerades only on eth0, create its network again with `driver_opts: { publish: \"true\" }`, which puts the default route on eth0";
    DnsPortUnanswered, "dns_port_unanswered", Note,
        "in the last 5 minutes, a container such as Pi-hole has received queries through Docker's gateway bridge, and it has never answered a query there",
        "if the server serves only eth0, create its network again with `driver_opts: { publish: \"true\" }`, which puts the published ports on eth0; or let the server listen on all interfaces";
    DhcpDropped, "dhcp_dropped", Note,
        "in the last 5 minutes, the node has dropped the messages of a DHCP server or relay in a network with Docker containers",
        "publish the container's port 67/udp, or run it with `network_mode: host` or in a macvlan network; for an endpoint of a cluster file, set allow_dhcp_server";
    BridgeWithoutIpv6, "bridge_without_ipv6", Note,
        "a dual-stack Docker network uses Docker's gateway bridge, which has no IPv6; a server that trusts private addresses then trusts every IPv6 client",
        "create the network again with `driver_opts: { publish: \"true\" }`, which gives it IPv6 egress and keeps the clients' addresses";
    BroadcastNotForwarded, "broadcast_not_forwarded", Note,
        "in the last 5 minutes, the host has not relayed a broadcast for a published UDP port: a policy protects the container, a version before 0.5.0 has created its network, or the host already relays for 4096 senders; or the host cannot relay for a port, because another program has bound it",
        "if the container needs the broadcasts, create an older network again, or publish a free port; under a policy, attach the container to a macvlan network too";
    RedirectDrops, "redirect_drops", Degraded,
        "this host has a REDIRECT rule, and the agent cannot prepare the host's interface in a network for the redirected connections",
        "correct the fault that the message names; or replace REDIRECT with DNAT to an address of this host";
    ProxyFull, "proxy_full", Degraded,
        "in the last minute, the agent has refused an IPv6 client of a published port, because it relays too many connections",
        "give the container's network `enable_ipv6: true`; its ports then serve IPv6 clients without the proxy";

    // Kubernetes.
    ForeignPod, "foreign_pod", Degraded,
        "a Pod of this node runs outside the pod network, usually because another network plugin has started it; other nodes do not reach it, and no NetworkPolicy protects it",
        "replace the Pod";
    NodeAddressShared, "node_address_shared", Degraded,
        "another ready Node has the same address as this one",
        "give each kubelet its own address with --node-ip, or delete a Node that no longer exists";
    PodCidrOverlap, "pod_cidr_overlap", Degraded,
        "a pod CIDR contains the address of a Node",
        "give kube-controller-manager a --cluster-cidr outside the hosts' networks, and register the Nodes again";
    FlannelEncrypts, "flannel_encrypts", Degraded,
        "flannel's backend encrypts, and a migration would make the traffic between the moved nodes plaintext; no further node moves",
        "to accept plaintext until the migration has ended, set cluster.kubernetes.encrypted = false (Helm: kubernetes.encrypted); or else remove flannel first, and install with encrypted = true";
    NodeDown, "node_down", Note,
        "another node is dead, or under Kubernetes, its Node is not ready and does not reply to probes",
        "start that host, or check its network; if it will not return, run `overlay node forget NAME`, or under Kubernetes delete its Node";
}

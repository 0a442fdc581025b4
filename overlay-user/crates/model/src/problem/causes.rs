//! The results of `overlay explain` that are neither a problem of a node nor a drop reason.

macro_rules! causes {
    ($($variant:ident, $code:literal, $meaning:literal;)+) => {
        /// What became of a connection.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Cause {
            $(#[doc = $meaning] $variant,)+
        }

        impl Cause {
            /// The stable code in JSON.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $code,)+
                }
            }

            /// The cause with this code.
            pub fn parse(code: &str) -> Option<Self> {
                [$(Self::$variant),+].into_iter().find(|cause| cause.as_str() == code)
            }
        }

        #[test]
        fn every_cause_is_in_the_manual() {
            let table = concat!("| code | cause |\n|---|---|\n", $("| `", $code, "` | ", $meaning, " |\n"),+);
            overlay_manual::check_generated("docs/reference/explain.md", "causes", table);
        }
    };
}

causes! {
    Reached, "reached",
        "The probe got a reply, or the client succeeded.";
    Delivered, "delivered",
        "A UDP probe arrived at the server's socket. Many UDP servers never reply, so the exit code is 0.";
    ClientFailed, "client_failed",
        "The client failed, and no fault of the network was found. The message says what the client did.";
    Proxy, "proxy",
        "The client connected to the proxy in `http_proxy` or a similar variable, and failed.";
    WrongAddress, "wrong_address",
        "The name of a container or a service led the client to another host.";
    NoListener, "no_listener",
        "The probe was delivered, and the port is closed.";
    OtherListener, "other_listener",
        "The port is open only at another address, such as 127.0.0.1.";
    Rejected, "rejected",
        "A firewall rule or a router replied with an error.";
    NoReply, "no_reply",
        "The probe was delivered or left the overlay, and nothing came back. The message has the cause inside the server, or says where the probe was last seen.";
    FirewallRule, "firewall_rule",
        "A netfilter rule drops the probe. The message names the table, the chain and the rule.";
    ConntrackFull, "conntrack_full",
        "The connection table of netfilter is full.";
    Untracked, "untracked",
        "A NOTRACK rule keeps NAT from working.";
    Diverted, "diverted",
        "A TPROXY or DNAT rule hands the probe to the host.";
    Stalled, "stalled",
        "The TCP handshake completes, and the next segment is not acknowledged.";
    ForeignDnat, "foreign_dnat",
        "Another program's NAT rule takes a published port.";
    ForeignSnat, "foreign_snat",
        "Another program's NAT rule sets a source address that the host does not have.";
    DeviceDown, "device_down",
        "The route leads to a device that is down.";
    NextHopSilent, "next_hop_silent",
        "The next hop does not reply to ARP.";
    ReplyFromOtherAddress, "reply_from_other_address",
        "A UDP server with several addresses replies from the wrong address.";
    PortsExhausted, "ports_exhausted",
        "The client has no free ephemeral port.";
    LargePacketsLost, "large_packets_lost",
        "Small packets reach the server, and full-size packets do not; or an external client acknowledges no data.";
    ReplyLost, "reply_lost",
        "The reply to an external client leaves the node, and is not acknowledged.";
    AddressTentative, "address_tentative",
        "The server's IPv6 address has not passed duplicate address detection.";
    RpFilter, "rp_filter",
        "The reverse path filter drops the probe or its reply.";
    NoKernelRoute, "no_kernel_route",
        "A route or a routing rule drops the probe or its reply.";
    NotUnicast, "not_unicast",
        "The probe is a broadcast or a multicast packet, and has arrived at a host, which does not forward it.";
    ReplyMisrouted, "reply_misrouted",
        "The reply leaves through another device than the probe came from.";
    AcceptQueueFull, "accept_queue_full",
        "The server does not accept its connections.";
    ReceiveBufferFull, "receive_buffer_full",
        "The server does not read its datagrams.";
    EchoIgnored, "echo_ignored",
        "The server's kernel ignores pings.";
    KernelDrop, "kernel_drop",
        "Something outside netfilter's IP hooks drops the probe, such as a tc filter, a qdisc or an `xfrm` policy. The message has the kernel's drop reason.";
    LostInKernel, "lost_in_kernel",
        "The probe vanished for an unknown reason. The message has the last netfilter hook.";
    NotResolved, "not_resolved",
        "The container cannot resolve the name. The message has the reason that its resolver gives.";
    NotSeen, "not_seen",
        "No packet of the external client has arrived.";
    NotTraced, "not_traced",
        "Netfilter has not reported the external client's packet.";
    InterfaceDown, "interface_down",
        "The interface of the client or the server is down.";
    NotAttached, "not_attached",
        "The client or the server has no interface.";
    SourceFirewall, "source_firewall",
        "The client's own firewall stops the probe or its reply.";
    NoContainerRoute, "no_container_route",
        "The client has no route to the destination.";
    WrongNextHop, "wrong_next_hop",
        "A route or a neighbour entry of the client sends the probe to another container.";
    DuplicateAddress, "duplicate_address",
        "The client has the server's address too, or several hosts reply to ARP for an external address.";
    NoCommonNetwork, "no_common_network",
        "The client and the server are in different networks, which have no route.";
    NoEgress, "no_egress",
        "The destination is external, and the client's network has no egress.";
    NoHostAccess, "no_host_access",
        "The client is a host, the container is on another node, and the host has no [access](../guides/networks.md#host-access) to the network.";
    LostOnUnderlay, "lost_on_underlay",
        "The probe left one node and did not arrive at the other node.";
    NodeDead, "node_dead",
        "The destination is unknown, and a node is dead.";
    NodeNotAsked, "node_not_asked",
        "The probe left this node, and the other node cannot be asked.";
}

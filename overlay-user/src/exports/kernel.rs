//! The kernel's interfaces.

/// The datapath that plans are applied to: the kernel, or a fake for tests.
pub mod datapath {
    pub use overlay_model::datapath::{Datapath, DatapathError, DropCount, Flows, ProgramInfo, ToVtep};

    /// The kernel datapath: tables in BPF maps and programs attached by tcx links, all pinned.
    pub mod bpf {
        #[cfg(feature = "broken")]
        pub use overlay_bpf::BROKEN;
        #[cfg(feature = "reference")]
        pub use overlay_bpf::REFERENCE;
        #[cfg(feature = "decoders")]
        pub use overlay_bpf::decoders;
        pub use overlay_bpf::{
            ABI_VERSION, AttachMode, Bpf, ConnectionTable, EventReader, FILTER_HANDLE, KernelDropped,
            KernelDrops, OBJECT, OpenOptions, PacketEvent, SnoopReader, SnoopedFrame, TraceReader,
            check_programs, check_qdisc, constants, uninstall, xdp_has_metadata,
        };
        #[doc(hidden)]
        pub use overlay_bpf::{Ear, HeardFrame, fails};

        /// Probes the kernel's BPF features.
        pub mod features {
            pub use overlay_bpf::features::{
                decap_flags, has_bpf_loop, has_tcx, has_xdp_frags, has_xdp_metadata, lacks_required_btf,
                missing,
            };
        }
    }

    /// The connection table as the rest of the agent sees it: its settings, its fill and its connections.
    pub mod connections {
        pub use overlay_model::datapath::connections::{
            Connection, ConnectionSettings, ConnectionUsage, Kind, MAX_CONNECTIONS, MIN_CONNECTIONS,
            Presence, Seconds, State, Timeouts,
        };
    }

    /// An in-memory datapath with fault injection.
    pub mod fake {
        pub use overlay_model::datapath::fake::Fake;
    }

    /// Translation as the rest of the agent sees it: its settings, and the result for each node.
    pub mod translation {
        pub use overlay_model::datapath::translation::{Ending, Paths, Seconds, TranslationSettings};
    }
}

/// The host firewall rules for container egress and published ports.
pub mod firewall {
    pub use overlay_host::firewall::{
        DropLog, DroppedPacket, Fingerprint, FirewallError, FirewallPrograms, ForwardRules, ForwardStats,
        Interface, OWN_DEVICES, OtherFirewall, RestrictedPort, RuleChange, Rules, RulesetWatch, Standby,
        Traffic, Translation, drop_counts, drops_input, flush_udp_conntrack, forward_stats, generation,
        has_kube_proxy_rules, install, installed, installed_translations, other_firewalls, remove,
        sync_forward_rules,
    };
    #[doc(hidden)]
    pub use overlay_host::firewall::{Outcome, Way, outcomes, translated};

    /// Follows selected packets through the netfilter hooks of a network namespace, as `nft monitor trace` does.
    pub mod trace {
        pub use overlay_host::firewall::trace::{
            Checkpoint, Client, Effect, Headers, Journey, LegacyRules, RuleId, RuleInfo, Selector, Trace,
        };
    }
}

/// The rtnetlink interface to the kernel: devices, addresses, routes and neighbours.
pub mod netlink {
    #[cfg(feature = "decoders")]
    pub use overlay_host::netlink::decoders;
    pub use overlay_host::netlink::{Host, UnderlayError, UnderlaySelect, device_index, device_name};

    /// The anchors: fallback vxlan devices for the frames that `from_underlay` cannot safely deliver by itself.
    pub mod anchor {
        pub use overlay_host::netlink::anchor::{Anchor, AnchorError, check_port};
    }

    /// A container's network configuration from inside its namespace, for the runtime plugins.
    pub mod container {
        pub use overlay_host::netlink::container::{Container, Interface};
    }

    /// Lists the destinations of the host's routes.
    pub mod foreign_routes {
        pub use overlay_host::netlink::foreign_routes::{ForeignRoute, foreign_routes};
    }

    /// Reserves headroom for the outer header in a container's packets, so that the kernel need not reallocate them.
    pub mod headroom {
        #[doc(hidden)]
        pub use overlay_host::netlink::headroom::NEEDY;
        pub use overlay_host::netlink::headroom::{BRIDGE, VXLAN_DEVICE};
    }

    /// Our routes on the host: to other nodes' pod CIDRs and aliases, to VIPs and to containers.
    pub mod host_routes {
        pub use overlay_host::netlink::host_routes::HostRoute;
    }

    /// Reads devices and their addresses, and selects the underlay device.
    pub mod links {
        pub use overlay_host::netlink::links::{DeviceAddress, Link, UnderlayLink, Vxlan, peer_netns};
    }

    /// Asks the kernel how it routes a packet, as `ip route get` does, in the calling thread's network namespace.
    pub mod lookup {
        pub use overlay_host::netlink::lookup::{
            Lookup, Resolution, RoutingRule, Selected, lacks_main_rule, resolution, routing_rules,
        };
    }

    /// Bandwidth limits, by token bucket qdiscs inside a container's namespace.
    pub mod shaping {
        pub use overlay_host::netlink::shaping::Limit;
    }

    /// `Rtnl`: an rtnetlink connection, to this namespace or through a socket created in another.
    pub mod socket {
        pub use overlay_host::netlink::socket::{Rtnl, RtnlError, Verb};
    }

    /// Kernel settings (`/proc/sys/net`).
    pub mod sysctl {
        #[doc(hidden)]
        pub use overlay_host::netlink::sysctl::ask_by_own_address;
        pub use overlay_host::netlink::sysctl::{
            SysctlError, get, raise_close_wait_timeout, set_arp_announce, set_route_localnet,
        };
    }

    /// Reads clsact filters.
    pub mod tc {
        pub use overlay_host::netlink::tc::{Filter, filters, has_ingress_qdisc, remove_clsact};
    }

    /// An endpoint's device pair: one end in the container, the other on the host and isolated from its IP stack.
    pub mod veth {
        pub use overlay_host::netlink::veth::{
            Created, DefaultRoute, HOST_PREFIX, NetkitSupport, Pair, Routing, VethError, VethSpec,
            check_ifname, create, disable_autoconf, host_ifname, host_mac, may_autoconfigure,
            set_container_mtu,
        };
    }

    /// `Watch`: reports changes of the kernel's network configuration.
    pub mod watch {
        pub use overlay_host::netlink::watch::{Change, Watch};
    }

    /// The WireGuard devices that carry encrypted networks: one normally, two during a key rotation.
    pub mod wireguard {
        pub use overlay_host::netlink::wireguard::{
            DEVICES, Device, DeviceConfig, WireguardError, last_handshakes, received_bytes,
        };
        #[doc(hidden)]
        pub use overlay_host::netlink::wireguard::{Wanted, agreed};
    }
}

/// Container network namespaces: opened by path and passed as two file descriptors.
pub mod netns {
    pub use overlay_host::netns::{
        NAMED_DIR, NamespaceFds, NetnsError, OWN, all, create_via_helper, helper, helper_create,
        helper_no_autoconf, no_autoconf_via_helper, open, reopen_via_helper,
    };
}

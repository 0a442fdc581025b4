//! The public paths that 0.3.0 added, with the variants of its enums.

paths! {
    overlay_common::Counter => {FromTranslated, ToTranslated}
    overlay_common::DropReason => {DnsFlood, FragmentOutOfOrder, HostPort, NotForwarded, NotPublished, PolicyBypass,
        SegmentFromHost, StraySegment, TableIncomplete}
    overlay_common::alias => {NONE, of, set_destination}
    overlay_common::dns => {BURST, COST, DOMAIN, PORT, SERVER_MAC, port_mac, port_of}
    overlay_common::hop => {set_ttl}
    overlay_common::map => {KernelDrop, KernelOffsets, Pickup, dns_rate_slot}
    overlay_common::map::rate_limit => {allows_burst}
    overlay_common::mark => {TIMEOUT, parse_message, to_message}
    overlay_common::translation => {Backoff, Baseline, BulkFlow, Ending, FlowKey, Frame, HostKey, IDLE, Losses,
        MAX_TRANSLATIONS, Message, Millis, Path, Receiving, Sample, Segment, Sending, SourcePorts, THRESHOLD_BYTES,
        Translation}
    overlay_common::translation::Ending => {Blocked, Comparing, Finished, HalfOpen, Lossy, NotAccepted, Rejected,
        Rewritten, Slow, Stalled, TableFull}
    overlay_common::translation::Message => {Accept, Offer, Ping, Pong, Reset, Syn, SynAck}
    overlay_common::translation::Receiving => {Consume, Deliver, End, Reply, Stray}
    overlay_common::translation::Sending => {End, Post, Translate, Tunnel}
    overlay_common::translation::wire => {GROUP_BIT, HOST_HOP, IpFields, MESSAGE_LEN, TCP_LEN, halves, tcp_header}
    overlay_common::vxlan => {TTL}
    overlay_user::api::access => {resolve_in}
    overlay_user::api::client => {Relay, exchange, parse}
    overlay_user::api::monitor => {serve}
    overlay_user::api::queue => {DetachQueue}
    overlay_user::api::server => {Edit, Edited}
    overlay_user::api::server::Edit => {CreateNetwork, CreateRoute, CreateService, DeleteNetwork, DeletePolicy,
        DeleteRoute, DeleteService, ForgetNode, HoldNetwork, LabelNetwork, NameEndpoint, PublishPort, PutPolicy,
        PutService, ReleaseNetwork, RestoreKeys, RevokeKeys, UnpublishPort, UpdateNetwork, UpdateService}
    overlay_user::api::server::Edited => {Endpoint, Network, Nothing, Policy, Published, Route, Service}
    overlay_user::api::socket => {group_in}
    overlay_user::api::types => {NameMatch, NatPath, NetworkHold, PerfConnect, PerfPath, PerfResult, PerfServe,
        PerfServer, PerfTest, Retransmitted, TraceQuery, TraceReport, TraceStart, TracedDnat, TracedPacket, TracedRoute}
    overlay_user::api::types::ConnectionKind => {Translated}
    overlay_user::api::types::NatPath => {EncryptedOnly, None, Private, Public}
    overlay_user::api::types::NodeRouting => {Translated}
    overlay_user::api::types::PerfPath => {Direct, Translated, Underlay, Vxlan, Wireguard}
    overlay_user::api::types::PerfServer => {Listening, Starting, Stopped}
    overlay_user::api::types::Retransmitted => {Data, Handshake}
    overlay_user::api::types::TaskState => {Absent, Ready, Remote, Unbound}
    overlay_user::cluster => {ComposeService, DeadNode, EndpointPort, Identity, LabelHash, MAX_ALIASES,
        MAX_ANNOUNCED_PORTS, MAX_BACKENDS, MAX_IPS, MAX_LABELS, MAX_NAME_LENGTH, MAX_NODE_ADDRESSES, MAX_PORTS,
        MAX_SELECTORS, PortRanges, UNHEALTHY_LABEL, check_dns_name, check_name, check_prefix, derived_mac,
        endpoint_name, not_unicast, parse_allowed_ip}
    overlay_user::cluster::InvalidBlock => {Missing, Small, Unusable}
    overlay_user::cluster::Routing => {Fastest, Translated}
    overlay_user::cluster::error => {MAX_POLICY_BYTES, MAX_PREFIXES, MembershipError}
    overlay_user::cluster::error::MembershipError => {Address, AddressOfService, AddressTaken, ClockExhausted,
        EndpointLimit, Exhausted, Immutable, MacNotUnicast, MacOfService, MacTaken, NetworkExists, NetworkInUse,
        NetworkLimit, NoEndpoint, NoNetwork, NoNode, NoPolicy, NoRoute, NoService, NoSubnets, NoVni, NodeUp,
        NotEnforcing, NotPublished, NotReserved, NotRevoked, NotSupported, OwnKeys, Policy, PolicyExists, PolicyLimit,
        PolicyTooLong, PortPublished, PrefixInUse, PrefixOfService, PrefixOutsideNetwork, PublishedLimit,
        RemoteEndpoint, RouteExists, RouteLimit, Service, ServiceExists, ServiceLimit, Settling, TooManyAddresses,
        TooManyAllowedIps, TooManyEndpoints, TooManyReserved, Unpublishable, Unroutable, VipMacTaken, VniTaken}
    overlay_user::cluster::incremental => {IncrementalParser, read}
    overlay_user::cluster::policy => {Bypass}
    overlay_user::cluster::policy::Selector => {Compose, ContainerLabel, Id}
    overlay_user::config => {DnsSection, KEY_PORT, PublicAddress, server_url}
    overlay_user::config::Endpoints => {Auto, Netkit, Veth}
    overlay_user::config::PublicAddress => {Address, ExternalIp}
    overlay_user::datapath::DatapathError => {DeviceGone, Full, HeldElsewhere, Kernel, Locked, MapsInUse, Newer,
        NoNativeXdp, NotGrown, NotSwapped, Shrunk, XdpTaken}
    overlay_user::datapath::bpf::By => {Clsact, Netkit, Tcx, Xdp}
    overlay_user::event::Event => {Cluster, Endpoints, Pods, Policies, PortDown, PortUp, Services, SourceFailed,
        Underlay}
    overlay_user::gossip::JoinError => {PublicAddressTaken}
    overlay_user::gossip::RingError => {DuplicateId, Exists, File, Full, InUse, Invalid, NoSuchKey, Unwritable}
    overlay_user::gossip::Security => {Insecure, Ring}
    overlay_user::gossip::TokenError => {LinkLocal, NoToken, Seeds}
    overlay_user::gossip::bootstrap => {init_with_seeds}
    overlay_user::gossip::joined::JoinedError => {AlreadyJoined, CorruptSeeds, File, Key, LostRing, NoAddress, NoRoute,
        None, OtherCluster, Ring, Token}
    overlay_user::gossip::membership::error => {MAX_POLICY_BYTES, MAX_PREFIXES}
    overlay_user::gossip::membership::error::MembershipError => {NotSupported}
    overlay_user::gossip::membership::follow::News => {All, Some}
    overlay_user::gossip::membership::record => {History, HoldRecord}
    overlay_user::gossip::membership::record::Key => {Hold}
    overlay_user::gossip::membership::record::Record => {Hold}
    overlay_user::gossip::membership::record::Unbelieved => {Key, Value}
    overlay_user::gossip::membership::refusal::MembershipError => {Address, AddressOfService, AddressTaken,
        ClockExhausted, EndpointLimit, Exhausted, Immutable, MacNotUnicast, MacOfService, MacTaken, NetworkExists,
        NetworkInUse, NetworkLimit, NoEndpoint, NoNetwork, NoNode, NoPolicy, NoRoute, NoService, NoSubnets, NoVni,
        NodeUp, NotEnforcing, NotPublished, NotReserved, NotRevoked, NotSupported, OwnKeys, Policy, PolicyExists,
        PolicyLimit, PolicyTooLong, PortPublished, PrefixInUse, PrefixOfService, PrefixOutsideNetwork, PublishedLimit,
        RemoteEndpoint, RouteExists, RouteLimit, Service, ServiceExists, ServiceLimit, Settling, TooManyAddresses,
        TooManyAllowedIps, TooManyEndpoints, TooManyReserved, Unpublishable, Unroutable, VipMacTaken, VniTaken}
    overlay_user::joined::JoinedError => {AlreadyJoined, CorruptSeeds, File, Key, LostRing, NoAddress, NoRoute, None,
        OtherCluster, Ring, Token}
    overlay_user::kernel::datapath::bpf => {ABI_VERSION, FILTER_HANDLE, KernelDropped, KernelDrops, check_programs,
        check_qdisc, fails}
    overlay_user::kernel::datapath::bpf::features => {has_bpf_loop, has_xdp_frags, lacks_required_btf}
    overlay_user::kernel::datapath::connections => {Presence}
    overlay_user::kernel::datapath::connections::Kind => {Translated}
    overlay_user::kernel::datapath::connections::Presence => {Missing, Outside, Present}
    overlay_user::kernel::datapath::translation => {Ending, Paths, Seconds, TranslationSettings}
    overlay_user::kernel::datapath::translation::Ending => {Blocked, Comparing, Finished, HalfOpen, Lossy, NotAccepted,
        Rejected, Rewritten, Slow, Stalled, TableFull}
    overlay_user::kernel::firewall => {DropLog, DroppedPacket, FirewallPrograms, ForwardRules, RestrictedPort,
        drop_counts}
    overlay_user::kernel::firewall::ForwardRules => {DropPolicy, LikeDocker, Off}
    overlay_user::kernel::firewall::trace => {Checkpoint, Client, Effect, Headers, Journey, LegacyRules, RuleId,
        RuleInfo, Selector, Trace}
    overlay_user::kernel::firewall::trace::Checkpoint => {AfterOutput, BeforeRouting, Created, Delivered, Forward,
        Input, Postrouting, Received, Sent}
    overlay_user::kernel::firewall::trace::Client => {Address, Ports}
    overlay_user::kernel::firewall::trace::Effect => {Dnat, Drops, Marks, Proxies, Rejects, Rewrites, Snat, Untracks}
    overlay_user::kernel::netlink::container => {Container, Interface}
    overlay_user::kernel::netlink::links => {DeviceAddress, peer_netns}
    overlay_user::kernel::netlink::lookup => {Lookup, Resolution, RoutingRule, Selected, lacks_main_rule, resolution,
        routing_rules}
    overlay_user::kernel::netlink::lookup::Resolution => {Ordinary, Permanent, Unanswered}
    overlay_user::kernel::netlink::shaping => {Limit}
    overlay_user::kernel::netlink::socket => {Verb}
    overlay_user::kernel::netlink::socket::Verb => {Create, Dump, Plain, Replace}
    overlay_user::kernel::netlink::sysctl => {get}
    overlay_user::kernel::netlink::tc => {Filter, filters, has_ingress_qdisc, remove_clsact}
    overlay_user::kernel::netlink::veth => {check_ifname, disable_autoconf, may_autoconfigure}
    overlay_user::kernel::netlink::wireguard => {received_bytes}
    overlay_user::kernel::netns => {NAMED_DIR, all, create_via_helper, helper_create, helper_no_autoconf,
        no_autoconf_via_helper}
    overlay_user::kubernetes => {PODS_FILE, SERVER_FILE, cause}
    overlay_user::logging => {LogFormat, init_with}
    overlay_user::logging::LogFormat => {Json, Text}
    overlay_user::membership::follow::News => {All, Some}
    overlay_user::membership::ipam::BlockState => {Held, Reclaimable, Settling}
    overlay_user::membership::ipam::IpamProblem => {AddressTwice, BlockOfGone, BlockTwice, ForeignAddress, MacTwice,
        NoNetwork, Outside}
    overlay_user::membership::known::Learned => {Changed, Invalid, OverLimit, Stale, Unchanged}
    overlay_user::membership::liveness::Alive => {AgentDown, Dead, Gone, Up, Upgrading}
    overlay_user::membership::record::Key => {Block, Endpoint, Hold, Network, Node, Policy, Published, Revocation,
        Route, Service}
    overlay_user::membership::record::Mode => {Leaving, Up, Upgrading}
    overlay_user::membership::record::Record => {Block, Endpoint, Hold, Network, Node, Policy, Published, Revocation,
        Route, Service}
    overlay_user::membership::record::Unbelieved => {Key, Value}
    overlay_user::membership::refusal::Refusal => {Address, AddressOfService, AddressTaken, ClockExhausted,
        EndpointLimit, Exhausted, Immutable, MacNotUnicast, MacOfService, MacTaken, NetworkExists, NetworkInUse,
        NetworkLimit, NoEndpoint, NoNetwork, NoNode, NoPolicy, NoRoute, NoService, NoSubnets, NoVni, NodeUp,
        NotEnforcing, NotPublished, NotReserved, NotRevoked, NotSupported, OwnKeys, Policy, PolicyExists, PolicyLimit,
        PolicyTooLong, PortPublished, PrefixInUse, PrefixOfService, PrefixOutsideNetwork, PublishedLimit,
        RemoteEndpoint, RouteExists, RouteLimit, Service, ServiceExists, ServiceLimit, Settling, TooManyAddresses,
        TooManyAllowedIps, TooManyEndpoints, TooManyReserved, Unpublishable, Unroutable, VipMacTaken, VniTaken}
    overlay_user::membership::resolve::Why => {Address, Full, Mac, NoNetwork, Outside, Unparsable, Unroutable,
        VipOfEndpoint, VipOfService, Vni}
    overlay_user::multicast::Said => {BlockSources, Join, Leave, Member}
    overlay_user::netlink::UnderlayError => {AddressMissing, Down, Missing, Netlink, NoAddress, NoNativeXdp, NoUplink,
        OtherAddress, PortHeld, UnusableType}
    overlay_user::netlink::UnderlaySelect => {Addresses, Device}
    overlay_user::netlink::anchor::Anchor => {V4, V6}
    overlay_user::netlink::anchor::AnchorError => {Netlink, Offload, PortHeld, PortHeldV6, Sysctl}
    overlay_user::netlink::socket::RtnlError => {Closed, Kernel, Socket}
    overlay_user::netlink::veth::VethError => {BadName, ContainerNameTaken, Gone, HostNameTaken, Ipv6Off, MtuTooSmall,
        NamespaceGone, Netlink, NoCarrier, Permission, Sysctl}
    overlay_user::netlink::watch::Change => {Carrier, LinkGone, Lost, Underlay}
    overlay_user::netns::NetnsError => {BadFds, Failed, Helper, Missing, NotANamespace, Own, Permission}
    overlay_user::path_probe => {FLOWS, Tunnel}
    overlay_user::path_probe::perf => {Measurement, Token, measure, serve}
    overlay_user::paths => {ABSENCE_FILE, ENGINE_FILE, NAT_FILE, PLUGIN_ROOT_VARIABLE, RESPONDERS_FILE, RUN_DIR,
        STATUS_FILE, UNDERLAY_FILE}
    overlay_user::plan::Op => {AddMember, Attach, DelFdb, DelListener, DelMember, DelNeigh, DelNet, DelPeer, DelPort,
        DelPublished, DelRoute, DelRules, DelVip, DelVtep, Detach, SetFdb, SetListener, SetNeigh, SetNet, SetNode,
        SetPeer, SetPort, SetPublished, SetRoute, SetRules, SetVip, SetVtep}
    overlay_user::problem => {Setup}
    overlay_user::problem::ProblemCode => {BehindNat, DeviceConflict, Dns, DnsBypassed, EncryptionKept,
        IdentityIncomplete, NatState, PolicyIncomplete, PortUnannounced, PublicAddress, SilentNode, Translation}
    overlay_user::problem::Setup => {File, Gossip, Kubernetes, Swarm}
    overlay_user::source::gossip::JoinError => {Full, NameTaken, PublicAddressTaken, Socket, State}
    overlay_user::state::BindError => {Ambiguous, Disagree, MacDiffers, NoCluster, NotDeclared, OtherNode,
        UnknownNetwork, UnknownNode}
    overlay_user::tables::Fdb => {Dns, DnsGateway, Gateway, Local, Remote, Service}
    overlay_user::tables::FdbTarget => {Dns, DnsGateway}
    overlay_user::tables::Program => {FromDns}
    overlay_user::tables::direct::Obstacle => {StatefulFirewall}
    overlay_user::tables::event::Behind => {Host, Netkit, Veth}
    overlay_user::tables::policy => {DenyExemptions}
    overlay_user::tables::state => {Advice, PeerEndpoint}
    overlay_user::tables::state::PeerEndpoint => {Announced, Fixed, Roaming}
    overlay_user::util::document => {Document, Excerpt, Split, Table, Value}
    overlay_user::util::fds => {recv_with_fds}
    overlay_user::util::secret_file => {read}
    overlay_user::wireguard => {KEY_FILE, SESSION_LIFETIME}
    overlay_user::wireguard::rotation => {draining}
}

//! The released problem codes.

use super::Severity;

problem_codes! {
    /// A kind of problem.
    enum ProblemCode:

    // The node and its cluster.
    SourceFailed, "source_failed", Degraded,
        "the cluster file is invalid, or the Kubernetes API server cannot be read",
        "correct it; the last valid cluster stays in effect until then";
    NodeUnknown, "node_unknown", NotReady,
        "the cluster has no node with this node's name",
        "add the node to the cluster, or correct node.name in overlay.toml";
    Renamed, "renamed", Degraded,
        "the hostname changed, and the node cannot take the new name",
        "set node.name, or give the host another name";
    State, "state", NotReady,
        "the agent cannot write its endpoints to the state directory",
        "free disk space or make it writable; until then a restarted agent may not know all containers";
    Events, "events", Degraded,
        "the agent cannot write its event history",
        "free disk space or make the state directory writable";
    Datapath, "datapath", NotReady,
        "the kernel refused a map update or a program attachment",
        "see the agent's log; it retries every few seconds";
    Unsupported, "not_built", Degraded,
        "a network sets `flood`, which is not implemented",
        "remove it from the [[network]]";

    // The underlay.
    Underlay, "underlay", NotReady,
        "the underlay device or its address is missing or unusable",
        "restore the underlay; the agent detects the change";
    VtepMismatch, "vtep_mismatch", NotReady,
        "the underlay address is not the VTEP that the cluster has for this node",
        "correct the vtep of the [[node]], or choose the other address in overlay.toml";
    VtepMissing, "vtep_missing", Degraded,
        "the underlay device lacks one of this node's VTEP addresses",
        "add the address to the device, or remove it from the vtep of the [[node]]";
    VtepFamily, "vtep_family", Degraded,
        "this node and another have no address family in common",
        "give a node an address of each family: vtep = [\"10.88.0.1\", \"fd88::1\"] in its [[node]]";
    VtepUnroutable, "vtep_unroutable", Degraded,
        "the host has no route to another node's VTEP",
        "add a route on this node, or correct the vtep in the [[node]]";
    VtepMtu, "vtep_mtu", Degraded,
        "the path MTU to a node is smaller than the packets that endpoints send",
        "raise the MTU of the route, or lower the mtu of the network";
    PathBlocked, "way_blocked", Degraded,
        "a node does not reply to probes over VXLAN, because of a firewall, NAT or another vxlan.port",
        "open the VXLAN port (UDP 4789 by default) between the hosts; behind a 1:1 NAT, set node.public_address";
    SilentNode, "silent_node", Note,
        "a node of the cluster file has never replied to a probe: its agent has not run, the VXLAN port is closed, or its version is too old to reply",
        "start or upgrade the agent there, and open the VXLAN port (UDP 4789 by default) between the hosts";
    PublicAddress, "public_address", Degraded,
        "a public address belongs to another node, or the cluster file lacks that of overlay.toml",
        "correct node.public_address, or the public_address of the [[node]]";
    NatState, "nat_state", Degraded,
        "the agent cannot write `nat.json`",
        "free disk space or make the state directory writable; until then a restarted agent chooses the paths across NAT again";
    BehindNat, "behind_nat", Note,
        "the node is behind NAT and has no public address, so across that NAT only encrypted networks work, and only with nodes that it can reach",
        "behind a 1:1 NAT, set node.public_address; behind a home router, use encrypted networks";
    InputBlocked, "input_blocked", Degraded,
        "the host's firewall drops the VXLAN packets for the anchor: ping works, but UDP GSO packets and traffic to containers that forward are lost",
        "accept the VXLAN port (UDP 4789 by default) in this host's `INPUT` chain";
    PacketLoss, "packet_loss", Degraded,
        "at least 10 % of the recent probes to a node got no reply",
        "look for a faulty or congested link on the path; `overlay node list` shows the loss";
    ChecksumOffload, "checksum_offload", Degraded,
        "a NIC computes wrong checksums inside VXLAN: ping works, TCP fails",
        "run `ethtool -K DEVICE tx off` on this host, then on the other";
    Anchor, "anchor", Degraded,
        "the fallback VXLAN device `overlay-anchor` cannot be created",
        "free the port, or see the agent's log; until then some frames are dropped (no_anchor)";

    // Networks and endpoints.
    MtuTooLarge, "mtu_too_large", Degraded,
        "a network's MTU does not fit the underlay",
        "raise the MTU of the underlay, or lower the mtu of the network";
    MtuTooSmall, "mtu_too_small", Degraded,
        "a network with IPv6 has an MTU below 1280",
        "raise the MTU of the underlay, or remove the IPv6 subnet";
    Mtu, "mtu", Degraded,
        "the agent cannot set an endpoint's devices to the network's MTU",
        "give the agent CAP_SYS_ADMIN, or add the endpoint again; under Docker, restart the container";
    Veth, "veth", Degraded,
        "the agent cannot repair the host end of a container's veth, or the host's own interface in a network",
        "see the agent's log; it retries every few seconds";
    DeviceConflict, "device_conflict", Degraded,
        "another process, usually a network manager, keeps changing the agent's devices",
        "make it ignore those devices; `overlay status` prints the command";
    SubnetInUse, "subnet_in_use", Note,
        "a network's subnet overlaps the host's LAN, so its containers cannot reach those hosts; or it overlaps Docker's gateway bridge",
        "recreate the network with a subnet that no host uses";
    DirectRouting, "direct_routing", Note,
        "a network with the routing mode `auto` or `fastest` overlaps the underlay or another such network, so it is not routed directly",
        "recreate the network with another subnet, or set its routing mode to translated or vxlan";
    DirectPaths, "direct_paths", Degraded,
        "the agent cannot write the directly routed paths to their map",
        "see the message for the cause; until then traffic uses VXLAN";
    Translation, "translation", Degraded,
        "the agent cannot load the programs for translation and for load balancing in TC, or cannot sweep their maps",
        "see the message for the cause; until then traffic uses VXLAN";
    RouteConflict, "route_conflict", Degraded,
        "a network that hosts are attached to overlaps a route of the host, so only one of the two is reachable",
        "delete the route, or recreate the network with another subnet";
    VniConflict, "vni_conflict", Degraded,
        "a vxlan device of the host, or a network of Docker's overlay driver, has the VNI and UDP port of a network",
        "recreate one of them with another VNI";
    MulticastGroups, "groups", Degraded,
        "a container or node joined more multicast groups than the limit",
        "join fewer groups; the groups past the limit are not delivered";
    LimitBypassed, "limit_bypassed", Degraded,
        "a container exceeds its bandwidth limit, or a traffic shaper or the `bandwidth` CNI plugin set a limit on the host's end of its interface, which the traffic bypasses",
        "drop the container's NET_ADMIN and NET_RAW, move the qdisc into the container, or give the `bandwidth` capability to overlay-cni instead of that plugin";
    TableFull, "table_full", Degraded,
        "the connection table or the external clients' quota is full, or refused a connection in the last 10 s",
        "raise connections.max or connections.max_external in overlay.toml, and restart the agent";

    // Network policy.
    TooManyRules, "too_many_rules", Degraded,
        "the policies of a local endpoint have more rules than fit into a list, so it is isolated in that direction, or its audited policies are ignored",
        "merge peers under one label, or ports into ranges; other endpoints are not affected";
    PolicyRefused, "policy_refused", Degraded,
        "a stored policy or the policy labels of a Swarm service or a container cannot be applied as written",
        "correct the policy or the labels";
    NodeWithoutPolicy, "node_without_policy", Degraded,
        "the cluster has policies, and a node runs a version that does not enforce them",
        "upgrade that node; until then its containers are not protected";
    PolicyBypassed, "policy_bypassed", Note,
        "the labels of a Swarm service or a container do not cover some of its ports, networks or DNS queries",
        "attach it only to the plugin's networks, one of them with `-o publish`";
    PolicyIncomplete, "policy_incomplete", Degraded,
        "a container that a policy restricts has an interface of another driver or network, on which the policy is not enforced",
        "attach it only to networks of this driver; under Docker, one with `-o egress` or all with `--internal`";
    PortUnannounced, "port_unannounced", Note,
        "other nodes do not know a host port or an address of this node, so deny rules block more containers there than they name",
        "use allow rules; or publish a service in place of the host port, and list the address in `addresses` of this [[node]]";
    PolicyUnmatched, "policy_unmatched", Note,
        "a name in a policy matches no endpoint",
        "correct the name, unless its containers are yet to start";

    // Host access, egress and published ports.
    Host, "host", Degraded,
        "the host's own interface in a network cannot be set up",
        "remove the conflict; until then this host and the containers do not reach each other";
    NoGateway, "no_gateway", Degraded,
        "a network has egress but no gateway",
        "add gateways to the [[network]], and remove internal if it is set";
    NotForwarding, "not_forwarding", NotReady,
        "IP forwarding is off on the host or on its interface in a network",
        "run the sysctl command that `overlay status` prints";
    Firewall, "filter", Degraded,
        "the nftables table `inet overlay` cannot be written",
        "see the message for the cause; until then egress and published ports do not work on this host";
    EgressBlocked, "filtered", Degraded,
        "another firewall on the host drops egress connections, or connections to published ports",
        "accept forwarded traffic of the `ov-*` interfaces; `overlay status` prints the commands for this host's firewall";
    ForwardRules, "forward_rules", Degraded,
        "the agent cannot update its accept rules in iptables' `FORWARD` chain",
        "accept forwarded traffic of the `ov-*` interfaces yourself, and set firewall.forward_rules = false";
    PortTaken, "port_taken", Degraded,
        "a published port is in use on this host",
        "stop the other listener, or publish another port";
    PortLimited, "port_limited", Note,
        "a port is not forwarded at one of its addresses, such as 127.0.0.1 while the host has a server there",
        "connect to another address of the host, or publish another port or address";

    // Encryption.
    Wireguard, "wireguard", NotReady,
        "the WireGuard device cannot be set up",
        "see the agent's log; until then frames of encrypted networks are dropped (not_encrypted)";
    WireguardBlocked, "wireguard_blocked", Degraded,
        "a node does not reply over WireGuard",
        "open the UDP port of encryption.port between the hosts, also in their firewalls; of two nodes behind NAT, one needs node.public_address";
    NotEncrypted, "not_encrypted", Degraded,
        "the cluster has no public key for a node in an encrypted network",
        "run `overlay key show` there, and write key = \"...\" in the [[node]]; a node that joined by a token needs a newer version";
    KeyRevoked, "key_revoked", Degraded,
        "a node in an encrypted network has revoked keys",
        "remove its containers from these networks; if the host can be trusted, run `overlay key restore` on another node";
    KeyMismatch, "key_mismatch", Degraded,
        "the cluster file has the wrong public key for this node",
        "write the output of `overlay key show` as the key of its [[node]]";
    KeyTaken, "key_taken", Degraded,
        "two nodes have the same WireGuard key",
        "on all but one, stop the agent, remove wireguard.key in its state directory, and start it";
    KeyFile, "key_file", Degraded,
        "the agent cannot store a new WireGuard key",
        "make the state directory writable; until then the cluster's keys cannot be rotated";

    // The gossip engine.
    NoPeer, "no_peer", Degraded,
        "no seed node replies, or every other node is dead",
        "check that its agent runs, that UDP and TCP of that port are open, and that the token is that cluster's; a seed behind NAT needs node.public_address, and a new token; `overlay node forget` removes a node that will not return";
    OwnToken, "own_token", Degraded,
        "the join token names only this host's own address",
        "run `overlay uninstall` here and where the token was made; then run `overlay cluster init --seed ADDRESS` there, with an address that all hosts reach";
    WrongKey, "wrong_key", Degraded,
        "a seed, or a current or former member, sends gossip with a key that this node does not have",
        "on the host with the outdated key, run `overlay cluster join` with the output of `overlay cluster token` on another node; if the cluster was created again, run `overlay uninstall` there first";
    NameTaken, "name_taken", Degraded,
        "two nodes have the same name",
        "give one of them another node.name, and restart its agent";
    GossipState, "gossip_state", Degraded,
        "the agent cannot write `gossip.json`",
        "free disk space or make the state directory writable; until then a restarted agent may lose changes";
    RecordLimit, "too_much", Degraded,
        "a node publishes more records than the limit, and the rest are ignored",
        "delete endpoints on that node";
    VtepTaken, "vtep_taken", Degraded,
        "two running nodes have the same VTEP address, so only one of them gets its traffic",
        "give one of the hosts another address";
    EditLost, "edit_lost", Note,
        "an accepted edit has lost to one that did not know it, usually across a partition",
        "`overlay events` has the command that restores it; the note ends with the object's next edit, or after 7 days";
    MassDeletion, "mass_deletion", Degraded,
        "most remote endpoints disappeared at once, and are kept for a minute",
        "check their nodes; to confirm the deletion: overlay cluster accept";
    Quarantined, "quarantined", Degraded,
        "an endpoint conflicts with another object, usually an endpoint with the same address, and gets no traffic",
        "delete one of the two; the other then takes effect";
    EndpointLost, "endpoint_lost", Degraded,
        "a container is attached, but neither the state directory nor a peer has its endpoint",
        "create its network again under the same name, or detach the container: ip link delete DEVICE";
    EndpointIsolated, "endpoint_isolated", Degraded,
        "an endpoint with a policy was rebuilt from the kernel's tables without its name and labels, so it is isolated",
        "restart the container, or delete the endpoint and add it again with its name and labels";
    ServiceRefused, "service_refused", Degraded,
        "a service conflicts with another object",
        "delete the conflicting object, or the service";
    RouteRefused, "route_refused", Degraded,
        "a route between two networks cannot take effect",
        "correct the networks, or delete the route";
    PortRefused, "port_refused", Degraded,
        "a published port cannot take effect, for example because its service is gone",
        "unpublish it with `overlay publish delete`";

    Dns, "dns", Degraded,
        "a network has DNS, and this node's DNS server or its device is missing",
        "load the module tun, and see the server's log";
    DnsBypassed, "dns_bypassed", Note,
        "Docker or Podman may answer a container's query before the network's DNS does",
        "use full names, or one DNS server";
    IdentityIncomplete, "identity_incomplete", Note,
        "a container has a name that DNS cannot carry, or more aliases and labels than fit",
        "change the hostname, or change or remove those aliases or labels";

    // Docker.
    NetworkRefused, "network_refused", Note,
        "Docker has a network whose options or subnets the agent refused",
        "remove it with `docker network rm`, and create it with valid options";
    PublishRefused, "publish_refused", Note,
        "an `overlay.publish` label cannot be applied, or a Swarm service's port stays with Docker's routing mesh",
        "change the label, the port or the service's networks";
    AllowIpsRefused, "allow_ips_refused", Note,
        "a container's `overlay.allow-ips` label is invalid, or comes from its image",
        "create the container again with a valid label that its image does not have, as in --label overlay.allow-ips=10.1.0.100/32";
    ManagerWithoutPlugin, "manager_without_plugin", Note,
        "a Swarm manager does not have the plugin, or has it under another name",
        "enable the plugin there, or demote the node; if it is already the leader, then also restart its Docker engine";

    // Kubernetes.
    NodeLeftOut, "node_left_out", Degraded,
        "a Node has an invalid or overlapping pod CIDR, an invalid annotation or another VXLAN port, or is still on flannel, \
         so its pods are unreachable",
        "correct those Nodes or their agents' configuration, or delete them";
    NotAnnounced, "not_announced", Degraded,
        "the agent cannot annotate its own Node",
        "allow the agent's service account to patch nodes/status";
    HostRoute, "host_route", Degraded,
        "the host's routes to pods or Services cannot be added or deleted",
        "delete the routes that another network plugin left; see `ip route`";
    ForeignDevice, "foreign_device", Degraded,
        "the host has a route in this node's pod CIDR, such as that of another network plugin's cni0, so no pod starts",
        "delete that plugin's pods, then its device; if the route leads to a LAN or a VPN, choose another cluster CIDR";
    PodCidrChanged, "pod_cidr_changed", Degraded,
        "the Node has another pod CIDR than when some of its pods started, so they have no network",
        "delete those pods, so that they are created again";
    EncryptionKept, "encryption_kept", Note,
        "the pod network is still encrypted, so `routing` or `migrate_from_flannel` has no effect",
        "remove that setting, or set cluster.kubernetes.encrypted = false (Helm: kubernetes.encrypted) on all nodes";
    NetworkPolicy, "network_policy", Note,
        "the cluster has a NetworkPolicy, and this node or another does not enforce it",
        "set cluster.kubernetes.enforce_policies = true (Helm: kubernetes.enforce_policies) and restart the agents";
    NetworkPolicyInvalid, "network_policy_invalid", Degraded,
        "a NetworkPolicy has a field or value that this version does not know",
        "correct the policy; until then its last valid rules stay, and without any it isolates its pods";
    UnknownPod, "unknown_pod", Note,
        "NetworkPolicies are enforced, and a local endpoint belongs to no running Pod, so it is isolated",
        "wait for the kubelet to remove a deleted pod; start other containers as Pods";
    FallingBehind, "falling_behind", Degraded,
        "a change has waited for more than 10 s, and is not in effect on this node yet",
        "fix the node's other problems, and check that the host has CPU time to spare";
    StateLost, "state_lost", Degraded,
        "a state file and its backup were both missing, corrupt or outdated",
        "restore the file from a backup of the state directory, and restart the agent";
    TaskFailed, "task_failed", Degraded,
        "a background task of the agent has failed within the last minute, or one of the Docker driver keeps failing",
        "see the agent's log for the cause; restart the agent if it lasts";
    ForeignGossip, "foreign_gossip", Note,
        "an unknown host sends gossip with a key that this node does not have",
        "if that host should be a member, run `overlay cluster join` there with the output of `overlay cluster token` here; otherwise this host may have the address of another cluster's former node, which is harmless";
    NodeLeft, "node_left", Degraded,
        "the agent still runs after `overlay cluster leave`",
        "stop the agent, or restart it to join again";
    RestrictionIgnored, "restriction_ignored", Degraded,
        "an option or an iptables rule would restrict traffic on Docker's own networks, and does not on ours",
        "add the equivalent that `status` names, or remove the restriction";
    OptionIgnored, "option_ignored", Note,
        "Docker or iptables was asked for something that has no effect on our networks, and costs no protection",
        "remove it, or use the equivalent that `status` names";
    NetworkShared, "network_shared", Note,
        "several Compose projects are in one network, and have the same subnet or the same names",
        "give each project its own subnet and its own `network` in `driver_opts`";
    ContainerStopped, "container_stopped", Note,
        "Docker has given up restarting a container of our networks",
        "remove the cause, and run `docker start`";
    KubeProxyStopped, "kube_proxy_stopped", Note,
        "the node has kube-proxy's rules, and nothing listens at its ports, so hosts and external clients may get outdated endpoints",
        "start kube-proxy; if it was removed, run `kube-proxy --cleanup` or reboot the node";
    DirectUnverified, "direct_unverified", Note,
        "a directly routed node is older than 0.4.0, so a filter on one port, protocol or address causes no fallback to VXLAN",
        "upgrade that node, or set the network's routing mode to translated or vxlan";
    GatewayAddressed, "gateway_addressed", Note,
        "a Docker container has lately used its network's gateway as the host or as a default route, which the gateway is not in that network",
        "connect to an address of the host, such as `host-gateway`, or create the network anew with the option `publish`; `overlay flows --denied` names the container";
    UdpEvictable, "udp_evictable", Note,
        "the connection table or the external clients' quota is a fifth full; from about a quarter, a flood can evict new UDP flows",
        "if UDP matters, raise connections.max and connections.max_external; `overlay connections` lists the clients";
    PolicyLate, "policy_late", Note,
        "a Swarm network without `-o policy` has lately got its first policy labels, which a new task can outrun",
        "create the network with `-o policy`, which isolates each task until its rules apply";
    LoopbackAddressed, "loopback_addressed", Note,
        "a client has lately tried `::1` for a port, or 127.0.0.1 for a NodePort, a pod's host port, or a port of a network without `publish`",
        "if that client fails, connect to another address of the host, or give the container a host port at 127.0.0.1";
    HostBackendBlocked, "host_backend_blocked", Degraded,
        "in the last minute, the host's firewall has dropped a connection to a Service's `hostNetwork` endpoint on this node",
        "accept the Service CIDR as a source in this host's `INPUT` chain, as you do the pod CIDR";
    MacChanged, "mac_changed", Degraded,
        "a container or the `tuning` CNI plugin has changed an interface's MAC address, so its frames are dropped",
        "undo that, and request the address when the container is attached: with --mac, --mac-address, or the capability `mac` of overlay-cni";
}

//! The keys that affect reachability or protection: those of the Compose specification, of libnetwork's `netlabel` and its
//! bridge driver, and of `daemon.json`. The manual's tables are generated from them.

use overlay_model::problem::ProblemCode;

use self::Treatment::{Honoured, HonouredIfNew, Refused, Reported};
use crate::options::{DOCKER_MTU, DOCKER_VNIS};

/// The prefix of Docker's own options.
pub(super) const DOCKERS: &str = "com.docker.network.";
pub(crate) const HOST_BINDING: &str = "com.docker.network.bridge.host_binding_ipv4";
pub(crate) const ICC: &str = "com.docker.network.bridge.enable_icc";
pub(super) const GATEWAY_MODE: &str = "com.docker.network.bridge.gateway_mode_ipv4";
pub(crate) const INTERFACE_PREFIX: &str = "com.docker.network.container_iface_prefix";

pub(super) const ROUTER: &str = "list the subnets behind it or its floating addresses in the label `overlay.allow-ips`, or 0.0.0.0/0 for a default gateway";
pub(super) const ANY_PORT: &str = "`overlay endpoint show CONTAINER` lists the host ports; outside a swarm, `docker port` works in a network that has only a subnet";
pub(super) const UNLISTED: &str =
    "tell a proxy the port, as with the label `traefik.http.services.NAME.loadbalancer.server.port`";
pub(super) const REMOTE_PROXY: &str = "run the proxy and its backends on one host; or give the proxy a backend's DNS name, and remove that backend's proxy settings";
pub(super) const REMOTE_HOST_PORT: &str = "run both services on one host; or let the client use the service's name; or replace `ports:` with the label `overlay.publish`, which opens the port on every host";
pub(super) const OUTSIDER: &str = "give both services a network that has the keys `driver` and `ipam` and is not Docker's `bridge`, and remove `network_mode: bridge`; or run both services on one host";
pub(super) const DOCKERS_RANGE: &str = "if that range lists trusted proxies or allowed clients, add the network's subnet to the list; or give the network a subnet in 172.16.0.0/16";
pub(super) const SPLIT_MOUNT: &str = "if the services exchange files there, run them on one host, or use storage that the hosts share, such as NFS";
pub(super) const HOST_MODE: &str =
    "the ports work; in `dockerswarm_sd_configs`, use the role `nodes` with that `port`";
pub(super) const OWN_GATEWAY: &str =
    "set `dns:` to the gateway of one of its networks that has the option `dns`";
const NO_EGRESS: &str = "the containers have no egress, unless the routing mesh publishes a port of theirs";
const NO_ROUTING: &str = "remove it; egress is masqueraded, and clients reach only published ports";
const SOURCE: &str = "remove it; egress has the address that the host's routes select";
const BRIDGE_ONLY: &str = "it applies only to the default bridge";
const BY_DOCKER: &str = "Docker applies it";

const RESTRICTION: ProblemCode = ProblemCode::RestrictionIgnored;
const NOTE: ProblemCode = ProblemCode::OptionIgnored;

#[derive(Clone, Copy)]
pub(super) enum Treatment {
    Honoured,
    /// A network from before 0.4.0 reports it instead.
    HonouredIfNew(ProblemCode, &'static [&'static str]),
    Refused,
    /// It is reported with this code, unless it has one of these values.
    Reported(ProblemCode, &'static [&'static str]),
}

pub(super) struct Row {
    pub(super) key: &'static str,
    pub(super) treatment: Treatment,
    /// Its effect, or the remedy if it is reported.
    pub(super) text: &'static str,
}

macro_rules! rows {
    ($($key:expr, $treatment:expr, $text:expr;)+) => {
        &[$(Row { key: $key, treatment: $treatment, text: $text }),+]
    };
}

/// A network's options.
pub(super) const NETWORK: &[Row] = rows! {
    HOST_BINDING, HonouredIfNew(RESTRICTION, &["0.0.0.0"]),
        "create the network anew, with this option and `-o publish`";
    ICC, HonouredIfNew(RESTRICTION, &["true"]), "create the network anew on all hosts, with this option";
    INTERFACE_PREFIX, HonouredIfNew(NOTE, &["eth"]), "create the network anew, with this option";
    DOCKER_MTU, Honoured, "it is the containers' MTU, and in a swarm the underlay's";
    DOCKER_VNIS, Honoured, "the first is the VNI";
    "encrypted", Honoured, "WireGuard encrypts the traffic";
    "dsr", Honoured, "backends always see the client's address";
    "com.docker.network.internal", Honoured, NO_EGRESS;
    "com.docker.network.enable_ipv4", Honoured, BY_DOCKER;
    "com.docker.network.enable_ipv6", Honoured, BY_DOCKER;
    "com.docker.network.advertise_addr_nmsgs", Honoured, BY_DOCKER;
    "com.docker.network.advertise_addr_ms", Honoured, BY_DOCKER;
    "com.docker.network.bridge.enable_ip_masquerade", Reported(RESTRICTION, &["true"]),
        "remove it; to block egress, use `internal: true` or the label `overlay.deny-to`";
    "com.docker.network.bridge.inhibit_ipv4", Reported(RESTRICTION, &["false"]),
        "remove it, and use `internal: true`";
    GATEWAY_MODE, Reported(NOTE, &["nat", "isolated"]), NO_ROUTING;
    "com.docker.network.bridge.gateway_mode_ipv6", Reported(NOTE, &["nat", "isolated"]), NO_ROUTING;
    "com.docker.network.bridge.trusted_host_interfaces", Reported(NOTE, &[]), NO_ROUTING;
    "com.docker.network.bridge.name", Reported(NOTE, &[]),
        "remove it, and name the device `ov-VNI` in firewall rules";
    "com.docker.network.bridge.default_bridge", Reported(NOTE, &["false"]), "remove it";
    "com.docker.network.host_ipv4", Reported(NOTE, &[]), SOURCE;
    "com.docker.network.host_ipv6", Reported(NOTE, &[]), SOURCE;
    "parent", Refused, "a macvlan or ipvlan network keeps its own driver; any unknown option without a dot is refused too";
};

/// The options of a container in a network.
pub(super) const ENDPOINT: &[Row] = rows! {
    "com.docker.network.endpoint.sysctls", Honoured, BY_DOCKER;
    "com.docker.network.endpoint.ifname", Reported(NOTE, &[]),
        "remove `interface_name`; Docker names a plugin's interfaces itself";
};

/// The keys of `daemon.json`, which are also flags.
pub(super) const DAEMON: &[Row] = rows! {
    "dns", Honoured, "our DNS server forwards to these";
    "dns-opts", Honoured, BY_DOCKER;
    "dns-search", Honoured, BY_DOCKER;
    "host-gateway-ips", Honoured, BY_DOCKER;
    "live-restore", Honoured, "containers keep their traffic";
    "default-address-pools", Honoured, "outside a swarm, a network without a subnet gets one from these IPv4 pools";
    "default-network-opts", Reported(RESTRICTION, &[]), "repeat the options of `bridge` for this driver";
    "iptables", Reported(NOTE, &["true"]),
        "published ports are forwarded anyway, so filter them in FORWARD and not in INPUT";
    "ip6tables", Reported(NOTE, &["true"]),
        "published ports are forwarded anyway, so filter them in FORWARD and not in INPUT";
    "allow-direct-routing", Reported(NOTE, &["false"]), "publish the ports that clients need";
    "bridge-accept-fwmark", Reported(NOTE, &[]), "publish the ports that clients need";
    "ip-forward", Honoured, "`status` reports a host that does not forward";
    "ip-forward-no-drop", Honoured, BY_DOCKER;
    "firewall-backend", Honoured, "our rules are in their own nftables table";
    "userland-proxy", Honoured, "our ports use no proxy";
    "ip", Honoured, BRIDGE_ONLY;
    "icc", Honoured, BRIDGE_ONLY;
    "ip-masq", Honoured, BRIDGE_ONLY;
    "mtu", Honoured, BRIDGE_ONLY;
    "ipv6", Honoured, BRIDGE_ONLY;
};

/// The keys of a Compose file. They reach the driver in other forms.
#[cfg(test)]
pub(super) const COMPOSE: &[Row] = rows! {
    "ports", Honoured, "the container sees the client's address; a Swarm task does so only with `publish` or `mode: host`";
    "ports: [TARGET]", Reported(NOTE, &[]), ANY_PORT;
    "ports: IPv6 clients", Reported(NOTE, &[]), "give the network an IPv6 subnet; a network without a subnet serves them through a proxy";
    "ports: mode=host", Reported(NOTE, &[]), HOST_MODE;
    "expose", Reported(NOTE, &[]), UNLISTED;
    "labels: traefik.*, caddy", Reported(NOTE, &[]), REMOTE_PROXY;
    "environment: VIRTUAL_HOST", Reported(NOTE, &[]), REMOTE_PROXY;
    "environment, env_file, command: 172.16.0.0/12", Honoured, "a new network without a subnet gets its subnet from that range";
    "environment, command: a bridge's address or subnet", Reported(NOTE, &[]), DOCKERS_RANGE;
    "container_name", Honoured, "it resolves on all hosts";
    "hostname", Honoured, "it resolves on all hosts";
    "domainname", Honoured, BY_DOCKER;
    "extra_hosts", Honoured, BY_DOCKER;
    "extra_hosts: the gateway", Honoured, "in a new network with `publish` or with only a subnet, it stands for the host; in another network, `status` notes the refused packets";
    "extra_hosts: the port of a remote service", Honoured, "a container reaches that port at its own host, if the service is in the network of the container's default route";
    "extra_hosts: that port from another network, or with only a subnet", Reported(NOTE, &[]), REMOTE_HOST_PORT;
    "links", Honoured, "the alias resolves to the service on all hosts; the driver reads it from the Compose file";
    "links: a variable, or no readable file", Reported(NOTE, &[]), overlay_model::links::LINK_REMEDY;
    "external_links", Honoured, "the alias resolves to the container on any host, as with `--link`";
    "volumes: shared with a remote service", Reported(NOTE, &[]), SPLIT_MOUNT;
    "depends_on", Reported(NOTE, &[]), "a second copy of a dependency is named; give it `scale: 0` in the host's override";
    "scale", Reported(NOTE, &[]), "in a network with a subnet, a local replica hides the others; with the option `dns`, `NAME.NETWORK.internal` reaches all";
    "dns", Honoured, "in a network with a subnet and the option `dns`, list the gateway first";
    "dns: another gateway", Reported(NOTE, &[]), OWN_GATEWAY;
    "dns_search", Honoured, BY_DOCKER;
    "dns_opt: ndots", Reported(NOTE, &[]), "in a network with a subnet and the option `dns`, add `dns_search: internal`";
    "mac_address", Honoured, "the endpoint has it";
    "network_mode: service", Honoured, "both containers have the names and rules of the first; an `overlay.` label on the second is reported";
    "network_mode: bridge, or only bridge networks", Reported(NOTE, &[]), OUTSIDER;
    "network_mode: host", Reported(NOTE, &[]), "the container reaches all containers of a network without a subnet, if one of them runs on its host; otherwise, outside a swarm, run `overlay network update NAME --host`";
    "healthcheck", Honoured, "our services leave out an unhealthy container";
    "restart", Honoured, "the driver repeats a restart that has failed during its outage";
    "sysctls: ip_forward", Reported(NOTE, &[]), ROUTER;
    "deploy.endpoint_mode", Honoured, "a swarm's service has a VIP, or only its tasks' addresses";
    "networks.*.aliases", Honoured, "they resolve on all hosts";
    "networks.*.ipv4_address", Honoured, "an address that is in use on any host is refused; `docker stack deploy` drops the key";
    "networks.*.ipv6_address", Honoured, "an address that is in use on any host is refused; `docker stack deploy` drops the key";
    "networks.*.link_local_ips", Honoured, "they are allowed addresses";
    "networks.*.gw_priority", Honoured, "it selects the network of the ports";
    "networks.*.priority", Honoured, BY_DOCKER;
    "attachable", Honoured, BY_DOCKER;
    "external", Honoured, BY_DOCKER;
    "internal", Honoured, NO_EGRESS;
    "internal: the host as a client", Reported(NOTE, &[]), "give the network `--host`; `status` says so for a container with `network_mode: host`, and `explain` for any program";
    "enable_ipv6", Honoured, "outside a swarm, a network with an IPv4 subnet needs an IPv6 subnet too";
    "ipam.config.subnet", Honoured, "projects that share it by chance are named";
    "ipam.config.gateway", Honoured, "every host is that gateway";
    "ipam.config.ip_range", Honoured, "it applies to this engine's containers";
    "ipam.config.aux_addresses", Honoured, "it applies to this engine's containers";
    "ipam.driver: default", Refused, "outside a swarm, the hosts would choose the same addresses";
};

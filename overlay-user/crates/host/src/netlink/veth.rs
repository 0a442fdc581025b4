//! An endpoint's device pair: one end in the container, the other on the host and isolated from its IP stack. It is a
//! veth pair or, on newer kernels, a netkit pair; "veth" here means both.

mod addresses;
mod autoconf;
pub(super) mod dns_redirect;
mod error;
pub(crate) mod gateway_routes;
pub(super) mod host_end;
pub(super) mod host_replies;
mod interface;
pub(super) mod pair;
mod routes;
mod rules;
mod source_rules;

pub(crate) use autoconf::disable_on_peer;
pub use autoconf::{disable_autoconf, may_autoconfigure};
pub use error::VethError;
pub use gateway_routes::{DefaultRoute, Routing};
pub use host_end::host_mac;
pub use host_replies::ReplyRoute;
pub use pair::{NetkitSupport, Pair};

use super::{
    Host, ethtool,
    links::{Link, link_by_index, link_by_name},
    socket::{Rtnl, RtnlError, Verb},
    sysctl,
};
use crate::netns::NamespaceFds;
use addresses::add_addresses;
use error::{CARRIER_TIMEOUT, MIN_IPV6_MTU, failed};
use ipnet::IpNet;
use netlink_packet_route::{
    RouteNetlinkMessage,
    link::{AfSpecInet6, AfSpecUnspec, In6AddrGenMode, LinkAttribute, LinkFlags, LinkMessage},
};
use overlay_common::{MacAddr, hash::fnv1a};
use overlay_model::{cluster::EndpointId, tables::Ifindex};
use routes::add_subnet_routes;
use rustix::io::Errno;
use std::time::{Duration, Instant};

/// The name prefix of the host ends of our veth pairs.
pub const HOST_PREFIX: &str = "ov";

/// The alphabet of the hash after `HOST_PREFIX`: lowercase base 32 (RFC 4648 section 6).
const DIGITS: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";

/// The number of hash digits in a name.
const DIGITS_IN_NAME: usize = 11;

/// The maximum length of a device name (`IFNAMSIZ` without the NUL).
const MAX_NAME: usize = 15;

/// Offloads to disable on the container's end: GSO for tunnels and SCTP, and fraglist GSO. `bpf_skb_adjust_room` cannot
/// encapsulate such packets (`bpf_skb_net_grow`), so they must be segmented first.
const DISABLED_OFFLOADS: [&str; 8] = [
    "tx-udp_tnl-segmentation",
    "tx-udp_tnl-csum-segmentation",
    "tx-gre-segmentation",
    "tx-gre-csum-segmentation",
    "tx-ipxip4-segmentation",
    "tx-ipxip6-segmentation",
    "tx-sctp-segmentation",
    "tx-gso-list",
];

/// The veth pair to create.
#[derive(Clone, Debug)]
pub struct VethSpec {
    /// The device type.
    pub pair: Pair,
    /// The name on the host; see `host_ifname`.
    pub host_name: String,
    /// The MAC address on the host; see `host_mac`.
    pub host_mac: MacAddr,
    /// The name in the container.
    pub container_name: String,
    /// The MAC address in the container.
    pub mac: MacAddr,
    /// The addresses in the container. The link-local address of the MAC address is added to them.
    pub ips: Vec<IpNet>,
    /// The routes of a container; `None` for the host's interface.
    pub routing: Option<Routing>,
    /// The on-link subnets in which the interface has no address.
    pub subnets: Vec<IpNet>,
    /// The MTU of both ends.
    pub mtu: u16,
    /// Whether to leave the container's end unconfigured, for the runtime to move into the container and set up.
    pub hand_over: bool,
}

/// A newly created veth pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Created {
    /// The index of the end on the host.
    pub host_ifindex: Ifindex,
    /// The index of the end in the container, in the container's namespace.
    pub container_ifindex: Ifindex,
}

/// The name of an endpoint's veth on the host: `ov` and eleven letters and digits derived from the endpoint ID.
pub fn host_ifname(id: &EndpointId) -> String {
    let mut hash = fnv1a(id.to_string().bytes());
    let mut name = HOST_PREFIX.to_owned();
    for _ in 0..DIGITS_IN_NAME {
        // The upper bits are the better mixed ones.
        name.push(char::from(DIGITS[(hash >> 59) as usize]));
        hash <<= 5;
    }
    name
}

/// Whether a name has the form that `host_ifname` gives.
pub(crate) fn is_host_ifname(name: &str) -> bool {
    let digits = name.strip_prefix(HOST_PREFIX).unwrap_or_default();
    digits.len() == DIGITS_IN_NAME && digits.bytes().all(|digit| DIGITS.contains(&digit))
}

/// Creates a veth pair with one end in the container, and sets both ends up.
///
/// Returns once both ends can transmit. An error leaves nothing behind, but cancelling the future may leave the pair.
pub async fn create(host: &Host, fds: &NamespaceFds, spec: &VethSpec) -> Result<Created, VethError> {
    check(spec)?;
    let container = fds.connect().map_err(failed("open the container's namespace"))?;
    if link_by_name(&container, &spec.container_name)
        .await
        .map_err(failed("list the container's interfaces"))?
        .is_some()
    {
        return Err(VethError::ContainerNameTaken(spec.container_name.clone()));
    }
    let action = "create the veth pair";
    match host.rtnl.request(RouteNetlinkMessage::NewLink(pair::message(fds, spec)), Verb::Create).await {
        Ok(_) => {}
        Err(error) => return Err(creation_error(host, spec, error).await),
    }
    let host_link = link_by_name(&host.rtnl, &spec.host_name).await.map_err(failed(action))?;
    let host_link = host_link.ok_or_else(|| VethError::Gone(spec.host_name.clone()))?;
    // Without headroom traffic still flows, only slower. A netkit pair is created with headroom.
    let headroom = async {
        let bridge = host.headroom_bridge().await?;
        if let Some(bridge) = bridge { host.give_headroom(host_link.ifindex, bridge).await } else { Ok(()) }
    };
    if spec.pair == Pair::Veth
        && let Err(error) = headroom.await
    {
        tracing::warn!(device = spec.host_name, %error, "cannot reserve headroom, so this container's datagrams cost more CPU");
    }
    if let Err(error) = ethtool::turn_off(fds.rtnl(), &spec.container_name, &DISABLED_OFFLOADS) {
        tracing::warn!(device = spec.host_name, %error, "cannot disable offloads, so GSO packets of tunnels in this container are dropped");
    }
    let result = set_up(host, &container, spec, &host_link).await;
    if result.is_err()
        && let Err(error) = host.delete_veth(host_link.ifindex).await
    {
        tracing::warn!(device = spec.host_name, %error, "cannot delete a partly configured veth pair");
    }
    result
}

/// Whether a device is the host's end of one of our pairs.
pub(super) fn is_ours(link: &Link) -> bool {
    is_host_ifname(&link.name) && link.peer.is_some()
}

impl Host {
    /// Deletes a veth pair by its host end, if it exists.
    pub async fn delete_veth(&self, host_ifindex: Ifindex) -> Result<(), VethError> {
        self.delete_link(host_ifindex).await.map_err(failed("delete the veth pair"))
    }

    /// Deletes an unbound veth pair by the name of its host end, if it exists.
    pub async fn remove_leftover(&self, host_name: &str) -> Result<(), VethError> {
        let leftover = link_by_name(&self.rtnl, host_name).await.map_err(failed("list the interfaces"))?;
        match leftover.filter(|link| link.peer.is_some()) {
            Some(link) => self.delete_veth(link.ifindex).await,
            None => Ok(()),
        }
    }

    /// The veth devices on this host whose names match `host_ifname`.
    pub async fn our_veths(&self) -> Result<Vec<Link>, RtnlError> {
        let links = self.links().await?;
        Ok(links.into_values().filter(is_ours).collect())
    }

    /// Sets the MTU of the host's end of a veth pair.
    pub async fn set_host_mtu(&self, host_ifindex: Ifindex, mtu: u16) -> Result<(), VethError> {
        set_mtu(&self.rtnl, host_ifindex, mtu).await
    }
}

/// Sets the MTU of the container's end of a veth pair, if it is still the peer of the host end. The namespace path may
/// by now refer to a different namespace.
pub async fn set_container_mtu(
    fds: &NamespaceFds,
    ifname: &str,
    host_ifindex: Ifindex,
    mtu: u16,
) -> Result<(), VethError> {
    let container = fds.connect().map_err(failed("open the container's namespace"))?;
    let link = link_by_name(&container, ifname).await.map_err(failed("find the container's interface"))?;
    let link = link.filter(|link| link.peer == Some(host_ifindex));
    set_mtu(&container, link.ok_or_else(|| VethError::Gone(ifname.to_owned()))?.ifindex, mtu).await
}

async fn set_mtu(rtnl: &Rtnl, ifindex: Ifindex, mtu: u16) -> Result<(), VethError> {
    let mut message = LinkMessage::default();
    message.header.index = ifindex.0;
    message.attributes.push(LinkAttribute::Mtu(mtu.into()));
    match rtnl.request(RouteNetlinkMessage::SetLink(message), Verb::Plain).await {
        Err(error) if error.errno() == Some(Errno::NODEV) => Err(VethError::Gone(ifindex.to_string())),
        result => result.map(|_| ()).map_err(failed("set the MTU")),
    }
}

/// Checks the name of a container's interface.
pub fn check_ifname(name: &str) -> Result<(), VethError> {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    if name.is_empty() || name.len() > MAX_NAME || !name.chars().all(plain) || name == "." || name == ".." {
        return Err(VethError::BadName(name.to_owned()));
    }
    Ok(())
}

fn check(spec: &VethSpec) -> Result<(), VethError> {
    check_ifname(&spec.container_name)?;
    match spec.ips.iter().find(|ip| ip.addr().is_ipv6()) {
        Some(ip) if spec.mtu < MIN_IPV6_MTU => Err(VethError::MtuTooSmall { mtu: spec.mtu, ip: *ip }),
        _ => Ok(()),
    }
}

async fn creation_error(host: &Host, spec: &VethSpec, error: RtnlError) -> VethError {
    let action = "create the veth pair";
    match error.errno() {
        Some(Errno::EXIST) => match link_by_name(&host.rtnl, &spec.host_name).await {
            Ok(Some(_)) => VethError::HostNameTaken(spec.host_name.clone()),
            _ => VethError::ContainerNameTaken(spec.container_name.clone()),
        },
        Some(Errno::INVAL | Errno::BADF) => VethError::NamespaceGone,
        _ => failed(action)(error),
    }
}

async fn set_up(
    host: &Host,
    container: &Rtnl,
    spec: &VethSpec,
    host_link: &Link,
) -> Result<Created, VethError> {
    let container_ifindex = host_link.peer.ok_or_else(|| VethError::Gone(spec.container_name.clone()))?;
    // Configure the container's end first, so that it does not autoconfigure a link-local address with DAD.
    no_link_local(container, container_ifindex)
        .await
        .map_err(failed("configure the container's interface"))?;
    no_link_local(&host.rtnl, host_link.ifindex).await.map_err(failed("configure the host's interface"))?;
    sysctl::isolate(&spec.host_name)?;
    if spec.hand_over {
        link_up(&host.rtnl, host_link.ifindex, true).await.map_err(failed("set the host's interface up"))?;
        return Ok(Created { host_ifindex: host_link.ifindex, container_ifindex });
    }
    if spec.routing.is_none() {
        autoconf::ignore_advertisements(&spec.container_name);
    }
    link_up(container, container_ifindex, false).await.map_err(failed("set the container's interface up"))?;
    add_addresses(container, container_ifindex, spec).await?;
    add_subnet_routes(container, container_ifindex, spec).await?;
    if let Some(routing) = &spec.routing {
        // Now that the link-local address exists without DAD, let the kernel restore it after each down and up.
        set_addr_gen_mode(container, container_ifindex, In6AddrGenMode::Eui64)
            .await
            .map_err(failed("enable the container's link-local address"))?;
        gateway_routes::add(container, container_ifindex, &spec.ips, routing)
            .await
            .map_err(failed("set the container's routes"))?;
    }
    link_up(&host.rtnl, host_link.ifindex, true).await.map_err(failed("set the host's interface up"))?;
    let started = Instant::now();
    loop {
        let host_end = link_by_index(&host.rtnl, host_link.ifindex)
            .await
            .map_err(failed("watch the host's interface"))?;
        let container_end = link_by_index(container, container_ifindex)
            .await
            .map_err(failed("watch the container's interface"))?;
        let (Some(host_end), Some(container_end)) = (host_end, container_end) else {
            return Err(VethError::Gone(spec.host_name.clone()));
        };
        if host_end.operational && container_end.operational {
            return Ok(Created { host_ifindex: host_link.ifindex, container_ifindex });
        }
        if started.elapsed() > CARRIER_TIMEOUT {
            return Err(VethError::NoCarrier(spec.host_name.clone()));
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

pub(super) async fn no_link_local(rtnl: &Rtnl, ifindex: Ifindex) -> Result<(), RtnlError> {
    set_addr_gen_mode(rtnl, ifindex, In6AddrGenMode::None).await
}

async fn set_addr_gen_mode(rtnl: &Rtnl, ifindex: Ifindex, mode: In6AddrGenMode) -> Result<(), RtnlError> {
    let mut message = LinkMessage::default();
    message.header.index = ifindex.0;
    message
        .attributes
        .push(LinkAttribute::AfSpecUnspec(vec![AfSpecUnspec::Inet6(vec![AfSpecInet6::AddrGenMode(mode)])]));
    match rtnl.request(RouteNetlinkMessage::SetLink(message), Verb::Plain).await {
        // A kernel without IPv6.
        Err(error) if error.errno() == Some(Errno::AFNOSUPPORT) => Ok(()),
        result => result.map(|_| ()),
    }
}

pub(super) async fn link_up(rtnl: &Rtnl, ifindex: Ifindex, without_arp: bool) -> Result<(), RtnlError> {
    let mut message = LinkMessage::default();
    message.header.index = ifindex.0;
    message.header.flags = if without_arp { LinkFlags::Up | LinkFlags::Noarp } else { LinkFlags::Up };
    message.header.change_mask = message.header.flags;
    rtnl.request(RouteNetlinkMessage::SetLink(message), Verb::Plain).await.map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_names_are_short_stable_and_differ() {
        let name = |id: &str| host_ifname(&id.parse().expect("an endpoint id"));
        assert_eq!(name("blue.02420a010001"), name("blue.02420a010001"));
        assert_eq!(name("blue.02420a010001").len(), 13);
        let names: std::collections::BTreeSet<String> =
            (0..10_000).map(|n| name(&format!("blue.02420a01{n:04x}"))).collect();
        assert_eq!(names.len(), 10_000);
    }

    #[test]
    fn invalid_interface_names_are_rejected_up_front() {
        for bad in ["", "0123456789abcdef", "a/b", "a b", "..", "eth0\n"] {
            let spec = VethSpec {
                pair: Pair::Veth,
                host_name: "ovx".into(),
                host_mac: MacAddr::new([2, 0, 0, 0, 0, 9]),
                container_name: bad.into(),
                mac: MacAddr::new([2, 0, 0, 0, 0, 1]),
                ips: Vec::new(),
                routing: None,
                subnets: Vec::new(),
                mtu: 1450,
                hand_over: false,
            };
            assert!(matches!(check(&spec), Err(VethError::BadName(_))), "{bad:?}");
        }
    }

    #[test]
    fn ipv6_needs_its_minimum_mtu() {
        let mut spec = VethSpec {
            pair: Pair::Veth,
            host_name: "ovx".into(),
            host_mac: MacAddr::new([2, 0, 0, 0, 0, 9]),
            container_name: "eth0".into(),
            mac: MacAddr::new([2, 0, 0, 0, 0, 1]),
            ips: vec!["10.1.0.1/24".parse().expect("a network")],
            routing: None,
            subnets: Vec::new(),
            mtu: 1000,
            hand_over: false,
        };
        assert!(check(&spec).is_ok());
        spec.ips.push("fd00::1/64".parse().expect("a network"));
        assert!(matches!(check(&spec), Err(VethError::MtuTooSmall { .. })));
    }
}

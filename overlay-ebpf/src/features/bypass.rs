//! The TC side of connections to published ports that XDP or TC has opened, and that netfilter therefore does not know.
//!
//! Replies go from the host's port straight to the client. A client's packet gets here if XDP passed it on or has been
//! turned off. Netfilter would take TCP segments and ICMP errors without a handshake for invalid, so they are forwarded
//! here. It accepts any datagram, and can reassemble and fragment, so it gets the rest (`conntrack::bypass::add_alias`).
//! With load balancing in TC, this module opens connections too, and forwards their datagrams.
//!
//! With `node.xdp_load_balancing`, a connection to a remote backend bypasses netfilter (`Connection::BYPASS`):
//!
//! 1. `xdp_underlay/balance.rs` finds the port in `PUBLISHED`, which mirrors our DNAT rules. It opens a connection that
//!    translates the published port straight to the backend, and `transmit.rs` sends the packet with `XDP_TX`.
//! 2. The backend's node sees no difference. On the ingress host, `bypass::reply` sends the reply from the host's port
//!    to the client.
//! 3. `bypass::from_client` in `from_underlay` handles the connection's packets that XDP passed on, and all once XDP is
//!    off.
//!
//! With `node.tc_load_balancing`, `bypass::balance` in `full_ingress` opens and forwards such connections itself.

pub(crate) mod admit;

use network_types::ip::{Ipv4Hdr, Ipv6Hdr};
use overlay_common::{
    DropReason, fragment,
    header::{Eth, ethertype, protocol},
    map::{Connection, ConnectionKey, Fdb, NodeConfig, pod_mac},
    mark,
};

use crate::{
    context::{Context, ContextCell, Hop},
    features::{conntrack, gateway, too_big, transport},
    maps::{self, Network},
    packet::{
        ETH, Family, Skb,
        fib::{self, Device},
        inner::Flow,
    },
    stage::{stage, stage_enum},
    verdict::{Dropped, Verdict},
};

stage_enum!(
    /// Where a connection's backend is.
    pub(crate) enum Location {
        /// On the node in `Context::hop`.
        Remote,
        /// On this node, or outside the network.
        Other,
    }
);

stage_enum!(
    /// What carries a client's packet.
    enum Carrier {
        /// This program.
        Tc,
        /// Netfilter, which needs an alias of the connection.
        Netfilter,
        /// The host's stack, like any other packet.
        Host,
        /// Nothing: it exceeds `Hop::mtu`.
        TooBig,
    }
);

/// Handles a packet from the underlay that is not VXLAN.
#[inline(always)]
pub(crate) fn from_client<const FULL: bool>(pkt: &mut Skb, cx: &mut ContextCell) -> Result<Verdict, Dropped> {
    let balances = FULL && maps::config().is_ok_and(|config| config.flags & NodeConfig::BALANCES != 0);
    if !balances && maps::port_tracking(ConnectionKey::NO_PORT).has_bypass == 0
        || !pkt.is_for_host()
        || pkt.has_vlan_tag()
        || pkt.mark() == mark::ANCHOR
    {
        return Ok(Verdict::Pass);
    }
    let result = if balances { balance(pkt, cx) } else { receive(pkt, cx) };
    result.map_err(|reason| dropped(cx, reason))
}

/// A drop in the network of the current packet's connection.
#[inline(always)]
pub(crate) fn dropped(cx: &mut ContextCell, reason: DropReason) -> Dropped {
    let Ok(context) = cx.get() else { return Dropped::without_vni(reason) };
    let Ok(port) = maps::port(context.tracking.connection().host_port) else {
        return Dropped::without_vni(reason);
    };
    Dropped { vni: port.vni(), reason }
}

stage!(
    #[symbol(bypass_receive)]
    fn receive(pkt: &mut Skb, cx: &mut ContextCell) -> Result<Verdict, DropReason> {
        if !conntrack::bypass::parse(pkt, cx) || !conntrack::bypass::follow(cx)? {
            return Ok(Verdict::Pass);
        }
        forward(pkt, cx, false)
    }
);

stage!(
    /// Like `receive`, with load balancing in TC.
    #[symbol(bypass_balance)]
    fn balance(pkt: &mut Skb, cx: &mut ContextCell) -> Result<Verdict, DropReason> {
        if !conntrack::bypass::parse(pkt, cx) {
            return Ok(Verdict::Pass);
        }
        cx.get()?.tracking.has_external = true;
        if conntrack::bypass::follow(cx)? {
            if is_unpublished(cx)? {
                return conntrack::bypass::forget(cx).map(|()| Verdict::Pass);
            }
        } else if open(pkt, cx)? != Carrier::Tc {
            return Ok(Verdict::Pass);
        }
        // The sweep may have just cleared the flag, which the programs need once the setting is off.
        maps::track_port(ConnectionKey::NO_PORT, cx.get()?.tracking.connection());
        forward(pkt, cx, true)
    }
);

/// Whether the packet's UDP flow has lost its port or its service.
#[inline(always)]
fn is_unpublished(cx: &mut ContextCell) -> Result<bool, DropReason> {
    let tracking = &cx.get()?.tracking;
    if tracking.key().protocol != protocol::UDP {
        return Ok(false);
    }
    let Some(published) = admit::published_port(tracking.key(), tracking.headers.is_v6()) else {
        return Ok(true);
    };
    Ok(admit::is_republished(tracking, published))
}

stage!(
    /// Opens a connection if TC can carry both its first packet and the replies.
    #[symbol(bypass_open)]
    fn open(pkt: &Skb, cx: &mut ContextCell) -> Result<Carrier, DropReason> {
        let tracking = &cx.get()?.tracking;
        let Some(published) = admit::published_port(tracking.key(), tracking.headers.is_v6()) else {
            return Ok(Carrier::Host);
        };
        let is_admitted = admit::is_plain(tracking) && admit::may_open(tracking, published);
        if !is_admitted
            || !conntrack::bypass::prepare(cx, published)?
            || locate(cx) != Ok(Location::Remote)
            || decide(pkt, cx, Location::Remote, true) != Ok(Carrier::Tc)
        {
            return Ok(Carrier::Host);
        }
        let Context { tracking, hop, .. } = cx.get()?;
        let is_usable = hop.fdb.flags() & Fdb::ENCRYPTED == 0
            && admit::has_return_route(pkt, tracking.key(), published.mtu)?;
        Ok(if is_usable && conntrack::bypass::open(cx)? { Carrier::Tc } else { Carrier::Host })
    }
);

/// Forwards a packet of a connection, or leaves it to the host. `takes_udp`: netfilter gets no ordinary datagram.
#[inline(always)]
fn forward(pkt: &mut Skb, cx: &mut ContextCell, takes_udp: bool) -> Result<Verdict, DropReason> {
    let backend = locate(cx).unwrap_or(Location::Other);
    match decide(pkt, cx, backend, takes_udp)? {
        Carrier::Tc => {
            conntrack::translate(pkt, cx)?;
            send(pkt, cx)
        }
        Carrier::Netfilter => conntrack::bypass::add_alias(cx).map(|()| Verdict::Pass),
        Carrier::Host => Ok(Verdict::Pass),
        Carrier::TooBig => {
            too_big::reply(pkt, cx)?;
            pkt.redirect(pkt.ifindex())
        }
    }
}

stage!(
    /// Writes the hop to the backend of the packet's connection to `Context::hop`.
    #[symbol(bypass_hop)]
    pub(crate) fn locate(cx: &mut ContextCell) -> Result<Location, DropReason> {
        let Context { tracking, hop, .. } = cx.get()?;
        let connection = tracking.connection();
        let port = maps::port(connection.host_port)?;
        let network = Network::of(port);
        // The backend's node sends its replies to the source MAC address.
        (hop.vni, hop.src, hop.dst) = (network.vni, port.macs[0].word(), connection.mac.word());
        hop.fdb = maps::fdb_of_word(network, hop.dst)?;
        if hop.fdb.delivery() == Fdb::GATEWAY {
            let Some(route) = maps::route(hop.vni, connection.dst) else { return Ok(Location::Other) };
            if route.vni != hop.vni {
                return Ok(Location::Other);
            }
            hop.dst = pod_mac(route.next.word(), route.pod_mask, connection.dst);
            hop.fdb = maps::fdb_of_word(network, route.next.word())?;
        }
        Ok(if hop.fdb.delivery() == Fdb::UNDERLAY { Location::Remote } else { Location::Other })
    }
);

/// The fields of an IP header that forwarding needs.
struct IpFields {
    family: Family,
    tos: u8,
    ttl: u8,
    may_fragment: bool,
}

impl IpFields {
    #[inline(always)]
    fn read(pkt: &Skb, is_v6: bool) -> Result<Self, DropReason> {
        if is_v6 {
            let ip = pkt.at::<Ipv6Hdr>(ETH)?;
            let tos = ip.vcf[0] << 4 | ip.vcf[1] >> 4;
            return Ok(Self { family: Family::V6, tos, ttl: ip.hop_limit, may_fragment: false });
        }
        let ip = pkt.at::<Ipv4Hdr>(ETH)?;
        Ok(Self {
            family: Family::V4,
            tos: ip.tos,
            ttl: ip.ttl,
            may_fragment: fragment::is_allowed_v4(ip.frags),
        })
    }
}

stage!(
    /// Decides about a packet, and fills in `Context::flow`.
    #[symbol(bypass_decide)]
    fn decide(
        pkt: &Skb,
        cx: &mut ContextCell,
        backend: Location,
        takes_udp: bool,
    ) -> Result<Carrier, DropReason> {
        let Context { flow, hop, tracking, .. } = cx.get()?;
        let (key, headers) = (tracking.key(), &tracking.headers);
        let (ip, is_error) = (IpFields::read(pkt, headers.is_v6())?, headers.is_error());
        let otherwise = if is_error { Carrier::Host } else { Carrier::Netfilter };
        let is_carried = (key.protocol == protocol::TCP || takes_udp) && !headers.is_first_fragment();
        if !(is_error || is_carried) || backend != Location::Remote || ip.ttl <= 1 {
            return Ok(otherwise);
        }
        let protocol = if is_error { protocol::ICMP } else { key.protocol };
        *flow = Flow {
            family: ip.family,
            tos: ip.tos,
            hash: key.hash(),
            protocol,
            transport: headers.transport() as u16,
        };
        hop.mtu = transport::path_mtu(hop.vni, hop.fdb)?;
        Ok(if transport::fits(pkt, flow, hop.mtu) {
            Carrier::Tc
        } else if is_error || ip.may_fragment {
            otherwise
        } else {
            Carrier::TooBig
        })
    }
);

stage!(
    /// Sends a translated packet to `Context::hop`.
    #[symbol(bypass_send)]
    fn send(pkt: &mut Skb, cx: &mut ContextCell) -> Result<Verdict, DropReason> {
        let Context { flow, hop, .. } = cx.get()?;
        gateway::forward(pkt, hop, flow.family)?;
        transport::send(pkt, None, None, hop.vni, hop.fdb, flow)
    }
);

stage!(
    /// Sends a translated reply to its external client.
    #[symbol(bypass_reply)]
    pub(crate) fn reply(pkt: &mut Skb, cx: &mut ContextCell) -> Result<Verdict, DropReason> {
        let Context { tracking, .. } = cx.get()?;
        let ip = IpFields::read(pkt, tracking.headers.is_v6())?;
        if ip.ttl <= 1 {
            return Err(DropReason::TtlExceeded);
        }
        gateway::forward(pkt, &Hop::to(0, Fdb::NONE), ip.family)?;
        let to = tracking.connection();
        let route = fib::lookup(pkt, [to.src, to.dst], Device::Input(maps::config()?.underlay), 0);
        // The anchor's mark and priority.
        pkt.set_mark(0);
        pkt.set_priority(0);
        if pkt.at::<Eth>(0)?.ethertype == pkt.protocol() {
            return pkt.redirect_routed(route.ifindex);
        }
        // Before Linux 6.3 the skb may still have the outer header's protocol, by which the helper would route it.
        if !route.is_resolved() {
            return Err(DropReason::NoRoute);
        }
        route.write_macs(pkt.at_mut(0)?);
        pkt.redirect(route.ifindex)
    }
);

stage!(
    /// Prepares a GSO packet from the anchor for a NIC, if `reply` has redirected it. The host's stack would do that.
    #[symbol(bypass_finish_reply)]
    pub(crate) fn finish_reply(pkt: &mut Skb, cx: &mut ContextCell) -> Result<(), DropReason> {
        let Context { tracking, .. } = cx.get()?;
        // The entry may be that of an earlier packet, which only costs time.
        if !tracking.connection().has(Connection::BYPASS) {
            return Ok(());
        }
        pkt.reset_transport_header(if pkt.protocol() == ethertype::IPV6 {
            Ipv6Hdr::LEN
        } else {
            Ipv4Hdr::LEN
        })
    }
);

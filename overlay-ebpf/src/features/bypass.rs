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
//! With `node.tc_load_balancing`, `bypass::balance` in `full_ingress` opens and forwards such connections itself. With
//! `"all"` it also opens those to local backends (`Connection::LOCAL`), whose replies leave from the backend's port.

pub(crate) mod admit;
mod ip_fields;
mod reply;

use overlay_common::{
    DropReason, MacAddr,
    header::protocol,
    map::{Connection, ConnectionKey, Fdb, NodeConfig, pod_mac},
    mark, tcp,
};

use self::ip_fields::IpFields;
pub(crate) use self::reply::{finish_reply, local_reply, reply};
use crate::{
    context::{Context, ContextCell},
    features::{conntrack, gateway, too_big, transport},
    maps::{self, Network},
    packet::{Skb, inner::Flow},
    stage::{stage, stage_enum},
    verdict::{Attempt, Dropped, Verdict},
};

stage_enum!(
    /// What has become of a packet from the underlay.
    pub(crate) enum Balanced {
        /// It is unchanged, and for the host's stack.
        Passed,
        /// A redirect helper has accepted an ICMP error for it.
        Answered,
        /// It is ready for `to_remote`.
        ForRemote,
        /// It is ready for the endpoint in `Context::hop`.
        ForLocal,
    }
);

stage_enum!(
    /// Where a connection's backend is.
    pub(crate) enum Location {
        /// On the node in `Context::hop`.
        Remote,
        /// At the port in `Context::hop`, with `Connection::LOCAL`.
        Local,
        /// Anywhere else.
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
pub(crate) fn from_client<const FULL: bool>(
    pkt: &mut Skb,
    cx: &mut ContextCell,
) -> Result<Balanced, Dropped> {
    let balances = FULL && maps::config().is_ok_and(|config| config.flags & NodeConfig::BALANCES != 0);
    if !balances && maps::port_tracking(ConnectionKey::NO_PORT).has_bypass == 0
        || !pkt.is_for_host()
        || pkt.has_vlan_tag()
        || pkt.mark() == mark::ANCHOR
    {
        return Ok(Balanced::Passed);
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
    fn receive(pkt: &mut Skb, cx: &mut ContextCell) -> Result<Balanced, DropReason> {
        if !conntrack::bypass::parse(pkt, cx) || !conntrack::bypass::follow(cx)? {
            return Ok(Balanced::Passed);
        }
        forward(pkt, cx, false)
    }
);

stage!(
    /// Like `receive`, with load balancing in TC.
    #[symbol(bypass_balance)]
    fn balance(pkt: &mut Skb, cx: &mut ContextCell) -> Result<Balanced, DropReason> {
        if !conntrack::bypass::parse(pkt, cx) {
            return Ok(Balanced::Passed);
        }
        cx.get()?.tracking.has_external = true;
        if conntrack::bypass::follow(cx)? {
            if is_unpublished(cx)? {
                return conntrack::bypass::forget(cx).map(|()| Balanced::Passed);
            }
        } else if open(pkt, cx)? != Carrier::Tc {
            return Ok(Balanced::Passed);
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
        // The host's other segments need no lookup.
        if tracking.key().protocol == protocol::TCP && !tcp::is_syn(tracking.headers.flags) {
            return Ok(Carrier::Host);
        }
        let Some(published) = admit::published_port(tracking.key(), tracking.headers.is_v6()) else {
            return Ok(Carrier::Host);
        };
        let is_admitted = admit::is_plain(tracking) && admit::may_open(tracking, published);
        if !is_admitted || !conntrack::bypass::prepare(cx, published)? {
            return Ok(Carrier::Host);
        }
        let backend = match claim_local(cx) {
            Ok(Location::Local) => Location::Local,
            _ => locate(cx).unwrap_or(Location::Other),
        };
        if decide(pkt, cx, backend, true) != Ok(Carrier::Tc) {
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
fn forward(pkt: &mut Skb, cx: &mut ContextCell, takes_udp: bool) -> Result<Balanced, DropReason> {
    let backend = locate(cx).unwrap_or(Location::Other);
    match decide(pkt, cx, backend, takes_udp)? {
        Carrier::Tc => {
            conntrack::translate(pkt, cx)?;
            let Context { flow, hop, .. } = cx.get()?;
            gateway::forward(pkt, hop, flow.family)?;
            Ok(if backend == Location::Local { Balanced::ForLocal } else { Balanced::ForRemote })
        }
        Carrier::Netfilter => add_alias(cx).map(|()| Balanced::Passed),
        Carrier::Host => Ok(Balanced::Passed),
        Carrier::TooBig => {
            too_big::reply(pkt, cx)?;
            pkt.redirect(pkt.ifindex()).map(|_| Balanced::Answered)
        }
    }
}

stage!(
    /// See `conntrack::bypass::add_alias`.
    #[symbol(bypass_add_alias)]
    fn add_alias(cx: &mut ContextCell) -> Result<(), DropReason> {
        let tracking = &cx.get()?.tracking;
        let mut host_port = tracking.connection().host_port;
        if tracking.connection().has(Connection::LOCAL) {
            // Without its port, the flow starts again in netfilter.
            let Some(published) = admit::published_port(tracking.key(), tracking.headers.is_v6()) else {
                return conntrack::bypass::forget(cx);
            };
            host_port = published.host_port;
        }
        conntrack::bypass::add_alias(cx, host_port)
    }
);

stage!(
    /// Makes a new connection `Connection::LOCAL`, if the setting and its backend allow that.
    #[symbol(bypass_claim_local)]
    fn claim_local(cx: &mut ContextCell) -> Result<Location, DropReason> {
        if maps::config()?.flags & NodeConfig::BALANCES_LOCAL == 0 {
            return Ok(Location::Other);
        }
        let Context { tracking, hop, .. } = cx.get()?;
        let entry = &mut tracking.packet.both().0.entry;
        let Some((mac, fdb)) = maps::endpoint(Network::of(maps::port(entry.host_port)?), entry.dst) else {
            return Ok(Location::Other);
        };
        if fdb.delivery() != Fdb::PEER || fdb.flags() & (Fdb::PUBLISHED | Fdb::HOST) != Fdb::PUBLISHED {
            return Ok(Location::Other);
        }
        (entry.mac, entry.host_port, hop.fdb) = (MacAddr::from_word(mac), fdb.to(), fdb);
        entry.flags |= Connection::LOCAL;
        Ok(Location::Local)
    }
);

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
        if connection.has(Connection::LOCAL) {
            let is_there = hop.fdb.delivery() == Fdb::PEER && hop.fdb.to() == connection.host_port;
            hop.src = 0;
            hop.skip_tracking();
            return Ok(if is_there { Location::Local } else { Location::Other });
        }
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
        if !(is_error || is_carried) || backend == Location::Other || ip.ttl <= 1 {
            return Ok(otherwise);
        }
        if backend == Location::Local {
            // `bpf_redirect_peer` has no MTU.
            flow.family = ip.family;
            return Ok(Carrier::Tc);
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

/// Sends a packet to `Context::hop`, as if it came from the host's port.
#[inline(always)]
pub(crate) fn to_remote<const FULL: bool>(
    pkt: &mut Skb,
    cx: &mut ContextCell,
) -> Result<Verdict, DropReason> {
    if FULL {
        let port = cx.get()?.tracking.connection().host_port;
        if transport::try_translate(pkt, cx, port)? == Attempt::Sent {
            return Ok(Verdict::Redirected);
        }
    }
    send(pkt, cx)
}

stage!(
    #[symbol(bypass_send)]
    fn send(pkt: &mut Skb, cx: &mut ContextCell) -> Result<Verdict, DropReason> {
        let Context { flow, hop, .. } = cx.get()?;
        transport::send(pkt, None, None, hop.vni, hop.fdb, flow)
    }
);

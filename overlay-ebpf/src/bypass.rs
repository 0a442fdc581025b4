//! The TC side of connections that XDP has opened, and that netfilter therefore does not know.
//!
//! Replies go from the host's port straight to the client. A client's packet gets here if XDP passed it on or has been
//! turned off. Netfilter would take TCP segments and ICMP errors without a handshake for invalid, so they are forwarded
//! here. It accepts any datagram, and can reassemble and fragment, so it gets the rest (`conntrack::bypass::add_alias`).

use aya_ebpf::programs::TcContext;
use network_types::ip::{Ipv4Hdr, Ipv6Hdr};
use overlay_common::{
    DropReason, fragment,
    header::{Eth, protocol},
    map::{ConnectionKey, Fdb, pod_mac},
    mark,
};

use crate::{
    Dropped, Verdict, conntrack,
    context::{Context, Hop},
    deliver, encap,
    fib::{self, Device},
    helpers,
    inner::Flow,
    maps::{self, Network},
    packet::{ETH, Family, Packet},
    stage::{self, DONE, Outcome, Skb},
    too_big,
};

/// The packet goes on to the host's stack.
const PASS: Outcome = -2;
/// A redirect helper has accepted the packet.
const REDIRECTED: Outcome = -3;
/// Netfilter must carry the packet.
const BY_NETFILTER: Outcome = -4;
/// The packet exceeds `Hop::mtu`.
const TOO_BIG: Outcome = -5;
/// The backend is not on another node.
const NOT_REMOTE: Outcome = -6;

/// Handles a packet from the underlay that is not VXLAN.
#[inline(always)]
pub(crate) fn from_client(pkt: &Packet<'_>) -> Result<Verdict, Dropped> {
    if maps::port_tracking(ConnectionKey::NO_PORT).has_bypass == 0
        || !pkt.is_for_host()
        || pkt.has_vlan_tag()
        || pkt.mark() == mark::ANCHOR
    {
        return Ok(Verdict::Pass);
    }
    match stage::result(receive(pkt.skb())) {
        Ok(REDIRECTED) => Ok(Verdict::Redirected),
        Ok(_) => Ok(Verdict::Pass),
        Err(reason) => Err(dropped(reason)),
    }
}

/// A drop in the network of the current packet's connection.
#[inline(always)]
pub(crate) fn dropped(reason: DropReason) -> Dropped {
    let Ok(context) = maps::context() else { return Dropped::without_vni(reason) };
    let Ok(port) = maps::port(context.tracking.connection().host_port) else {
        return Dropped::without_vni(reason);
    };
    Dropped { vni: port.vni(), reason }
}

#[unsafe(export_name = "bypass_receive")]
#[inline(never)]
extern "C" fn receive(skb: Skb) -> Outcome {
    stages(skb).unwrap_or_else(|reason| reason as Outcome)
}

#[inline(always)]
fn stages(skb: Skb) -> Result<Outcome, DropReason> {
    if !conntrack::bypass::parse(skb) || !conntrack::bypass::follow()? {
        return Ok(PASS);
    }
    match stage::result(decide(skb, u64::from(route())))? {
        DONE => {
            conntrack::translate(skb)?;
            Ok(send(skb))
        }
        TOO_BIG => {
            stage::result(too_big::reply(skb))?;
            deliver::reply(Packet::new(&TcContext::new(skb))).map(|_| REDIRECTED)
        }
        BY_NETFILTER => {
            conntrack::bypass::add_alias();
            Ok(PASS)
        }
        _ => Ok(PASS),
    }
}

/// Writes the hop to the backend of the packet's connection to `Context::hop`. Returns whether it is on another node.
#[inline(always)]
pub(crate) fn route() -> bool {
    find_hop() == DONE
}

#[unsafe(export_name = "bypass_hop")]
#[inline(never)]
extern "C" fn find_hop() -> Outcome {
    stage::run_without_packet(|Context { tracking, hop, .. }| {
        let connection = tracking.connection();
        let port = maps::port(connection.host_port)?;
        let network = Network::of(port);
        // The backend's node sends its replies to the source MAC address.
        (hop.vni, hop.src, hop.dst) = (network.vni, port.macs[0].word(), connection.mac.word());
        hop.fdb = maps::fdb_of_word(network, hop.dst)?;
        if hop.fdb.delivery() == Fdb::GATEWAY {
            let Some(route) = maps::route(hop.vni, connection.dst) else { return Ok(NOT_REMOTE) };
            if route.vni != hop.vni {
                return Ok(NOT_REMOTE);
            }
            hop.dst = pod_mac(route.next.word(), route.pod_mask, connection.dst);
            hop.fdb = maps::fdb_of_word(network, route.next.word())?;
        }
        Ok(if hop.fdb.delivery() == Fdb::UNDERLAY { DONE } else { NOT_REMOTE })
    })
}

/// The fields of an IP header that forwarding needs.
struct IpFields {
    family: Family,
    tos: u8,
    ttl: u8,
    may_fragment: bool,
}

impl IpFields {
    #[inline(always)]
    fn read(pkt: &Packet<'_>, is_v6: bool) -> Result<Self, DropReason> {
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

/// Fills in `Context::flow`. Returns `DONE` if the packet is forwarded here, or `TOO_BIG`, `BY_NETFILTER` or `PASS`.
#[unsafe(export_name = "bypass_decide")]
#[inline(never)]
extern "C" fn decide(skb: Skb, is_remote: u64) -> Outcome {
    stage::run(skb, |pkt, Context { flow, hop, tracking, .. }| {
        let (key, headers) = (tracking.key(), &tracking.headers);
        let (ip, is_error) = (IpFields::read(&pkt, headers.is_v6())?, headers.is_error());
        let otherwise = if is_error { PASS } else { BY_NETFILTER };
        let is_segment = key.protocol == protocol::TCP && !headers.is_first_fragment();
        if !(is_error || is_segment) || is_remote == 0 || ip.ttl <= 1 {
            return Ok(otherwise);
        }
        let protocol = if is_error { protocol::ICMP } else { protocol::TCP };
        *flow = Flow {
            family: ip.family,
            tos: ip.tos,
            hash: key.hash(),
            protocol,
            transport: headers.transport() as u16,
        };
        hop.mtu = encap::path_mtu(hop.vni, hop.fdb)?;
        Ok(if encap::fits(&pkt, flow, hop.mtu) {
            DONE
        } else if is_error || ip.may_fragment {
            otherwise
        } else {
            TOO_BIG
        })
    })
}

/// Sends a translated packet to `Context::hop`.
#[unsafe(export_name = "bypass_send")]
#[inline(never)]
extern "C" fn send(skb: Skb) -> Outcome {
    encapsulate(&TcContext::new(skb)).map_or_else(|reason| reason as Outcome, |_| REDIRECTED)
}

#[inline(always)]
fn encapsulate(ctx: &TcContext) -> Result<Verdict, DropReason> {
    let Context { flow, hop, .. } = maps::context()?;
    hop.forward(Packet::new(ctx), flow.family)?;
    let (vni, fdb, flow) = (hop.vni, hop.fdb, *flow);
    encap::send(Packet::new(ctx), vni, fdb, &flow)
}

/// Sends a translated reply to its external client.
#[unsafe(export_name = "bypass_reply")]
#[inline(never)]
pub(crate) extern "C" fn reply(skb: Skb) -> Outcome {
    stage::run(skb, |pkt, Context { tracking, .. }| {
        let ip = IpFields::read(&pkt, tracking.headers.is_v6())?;
        if ip.ttl <= 1 {
            return Err(DropReason::TtlExceeded);
        }
        Hop::to(0, Fdb::NONE).forward(pkt, ip.family)?;
        let (ctx, to) = (TcContext::new(skb), tracking.connection());
        let route = fib::lookup(skb.cast(), [to.src, to.dst], Device::Input(maps::config()?.underlay), 0);
        let mut pkt = Packet::new(&ctx);
        // The anchor's mark and priority.
        pkt.set_mark(0);
        pkt.set_priority(0);
        let eth = pkt.at_mut::<Eth>(0)?;
        if u32::from(u16::from_ne_bytes(eth.ethertype)) == ctx.skb.protocol() {
            return helpers::redirect_routed(pkt, route.ifindex).map(|_| REDIRECTED);
        }
        // Before Linux 6.3 the skb may still have the outer header's protocol, by which the helper would route it.
        if !route.is_resolved() {
            return Err(DropReason::NoRoute);
        }
        route.write_macs(eth);
        helpers::redirect(pkt, route.ifindex).map(|_| REDIRECTED)
    })
}

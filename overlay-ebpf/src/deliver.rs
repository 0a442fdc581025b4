//! The one place where packets enter an endpoint. No other module redirects to a port.

use overlay_common::{DropReason, map::Fdb};

use crate::{Verdict, conntrack, helpers, maps, packet::Packet};

/// Delivers a frame to a local endpoint. `has_protocol`: `skb->protocol` is correct, and is IPv4 or IPv6.
#[inline(always)]
pub(crate) fn to_endpoint(pkt: Packet<'_>, fdb: Fdb, has_protocol: bool) -> Result<Verdict, DropReason> {
    if fdb.has_policy() {
        conntrack::policy::check(&pkt, fdb.to(), true)?;
    }
    let Some(mut pkt) = conntrack::inbound(pkt, fdb)? else { return Ok(Verdict::Redirected) };
    if fdb.flags() & Fdb::HOST != 0 {
        return to_host(pkt, fdb.to());
    }
    // As a veth does between namespaces (`skb_scrub_packet`).
    pkt.set_mark(0);
    if has_protocol {
        helpers::redirect_peer(pkt, fdb.to())
    } else {
        // Transmit on the device, so that the kernel parses the EtherType again (`eth_type_trans`).
        helpers::redirect(pkt, fdb.to())
    }
}

/// Delivers a copy of a multicast frame, and returns whether that succeeded. It is transmitted on the device, so that
/// the endpoint's stack classifies it as multicast (`eth_type_trans`).
#[inline(always)]
pub(crate) fn copy(pkt: &Packet<'_>, fdb: Fdb) -> bool {
    helpers::send_copy(pkt, fdb.to())
}

/// Delivers a frame that has been rewritten into a reply to the endpoint that sent it.
#[inline(always)]
pub(crate) fn reply(pkt: Packet<'_>) -> Result<Verdict, DropReason> {
    let port = pkt.ifindex();
    helpers::redirect(pkt, port)
}

/// Delivers a frame to the host's own interface behind a port.
///
/// `bpf_redirect_peer` rejects a peer in the same namespace. Transmitting on the port costs more, and there Linux 7.3
/// drops a TCP GSO packet whose transport header offset the vxlan device left stale (`qdisc_pkt_len_segs_init`).
#[inline(always)]
fn to_host(pkt: Packet<'_>, port: u32) -> Result<Verdict, DropReason> {
    match maps::port(port).map_or(0, |port| port.host_end) {
        // The port entry was written by an earlier version.
        0 => helpers::redirect(pkt, port),
        end => helpers::redirect_ingress(pkt, end),
    }
}

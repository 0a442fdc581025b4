//! Finds the backend behind a published port or a host port that a container connects to. Through netfilter the
//! connection would be masqueraded, and policies would see a node in place of the client and of the backend.
//!
//! A host gateway stands for an address of this host. Its connections are translated to that address, so the policies and the
//! host's firewall treat both alike.

use overlay_common::{
    DropReason, Ip16, copy, dns,
    header::protocol,
    map::{Fdb, Port, Published, PublishedKey, VipKey},
    tcp,
};

use super::selected::Selected;
use crate::{
    context::{Context, ContextCell, Source, Tracking},
    helpers, maps,
    stage::stage,
};

stage!(
    /// Like `select`, for a flow to a port of a node. `None` if a service has the port, whose VIP the entry in
    /// `Context::tracking` then names.
    #[symbol(service_find_published)]
    pub(crate) fn find_published(
        cx: &mut ContextCell,
        has_backend: bool,
    ) -> Result<Option<Selected>, DropReason> {
        let Context { tracking, source, hop, selection, .. } = cx.get()?;
        let Some(published) = lookup(tracking, source, hop.fdb) else { return Ok(Some(Selected::NoVip)) };
        let this = tracking.packet.both().0;
        let (key, entry) = (&this.key, &mut this.entry);
        if published.vni == 0 {
            copy(&mut entry.vip, &published.vip);
            (entry.host_port, entry.vip_port) = (published.host_port, published.vip_port);
            return Ok(None);
        }
        // The host is behind the gateway's MAC address.
        let (neighbour, port) = if published.vip_port == [0; 2] {
            (&key.dst, key.dst_port)
        } else {
            (&published.vip, published.vip_port)
        };
        if has_backend && entry.dst == published.vip && entry.dst_port == port {
            return Ok(Some(Selected::Unchanged));
        }
        let backend = &mut selection.backend;
        copy(&mut backend.ip, &published.vip);
        backend.port = port;
        backend.mac = maps::neigh(maps::network(published.vni)?, *neighbour)?.0;
        selection.key.vip = VipKey::all(published.vni, Ip16::from_halves(helpers::zero(), 0));
        Ok(Some(Selected::Backend))
    }
);

/// The entry of the port that a new flow is for, or else that of its host gateway.
#[inline(always)]
fn lookup(tracking: &Tracking, source: &Source, gateway: Fdb) -> Option<&'static Published> {
    let (key, is_v6) = (tracking.key(), tracking.headers.is_v6());
    let may_open = match key.protocol {
        // An open connection stays with netfilter.
        protocol::TCP => tcp::is_syn(tracking.headers.flags),
        other => matches!(other, protocol::UDP | protocol::SCTP),
    };
    if !may_open {
        return None;
    }
    let node =
        maps::published(PublishedKey::new(is_v6, PublishedKey::FROM_CONTAINER, [0; 2], key.dst, key.src))?;
    let is_host_gateway = node.vni != 0;
    if is_host_gateway {
        let is_query = gateway.to() != 0 && key.dst_port == dns::PORT.to_be_bytes();
        let is_from_host = source.flags & Port::EGRESS != 0;
        if node.vni != source.vni || is_query || is_from_host {
            return None;
        }
    }
    let address = if is_host_gateway { &node.vip } else { &key.dst };
    lookup_port(tracking, address, source.vni).or(is_host_gateway.then_some(node))
}

/// The entry of the flow's port at an address of a node, if the network with this VNI reaches its backends.
#[inline(always)]
fn lookup_port(tracking: &Tracking, address: &Ip16, vni: u32) -> Option<&'static Published> {
    let (key, is_v6) = (tracking.key(), tracking.headers.is_v6());
    let protocol = key.protocol | PublishedKey::FROM_CONTAINER;
    let published = maps::published(PublishedKey::new(is_v6, protocol, key.dst_port, *address, key.src))?;
    // Without egress the container reaches no node.
    maps::route(vni, *address)?;
    let network =
        if published.vni == 0 { maps::port(published.host_port).ok()?.vni() } else { published.vni };
    (network == vni || maps::route(vni, published.vip)?.vni == network).then_some(published)
}

//! Services: selects the backend of a new flow to a VIP, and checks that an existing flow may keep its backend.
//!
//! This happens at the client's port, so the backend sees the client's address and replies may take any path. The
//! connection table then remembers the choice.
//!
//! A VIP has an FDB entry of its own kind (`Fdb::SERVICE`), so a network without services pays no service lookup. A VIP
//! in a routed network is reached through the gateway.
//!
//! `service::select` picks the backend of a new flow by a hash of its addresses and ports, or by the client's entry in
//! `AFFINITY`. Without a backend, the client gets a RST or an ICMP error (`no_backend`). After a change of backends,
//! each flow other than TCP checks in `SERVING`, at its next packet, that it may keep its own.

mod published;
mod reject;
mod selected;

use overlay_common::{
    DropReason, copy, entropy,
    header::protocol,
    map::{ConnectionKey, Fdb, ServingKey, Vip, VipKey},
    mark, tcp,
};

pub(crate) use self::{published::find_published, reject::reject, selected::Selected};
use crate::{
    context::{Context, ContextCell, Selection, Tracking},
    maps::{self, Network},
    packet::Skb,
    stage::stage,
};

stage!(
    /// Selects the backend of the flow in `Context::tracking`. `has_backend`: the flow has one, which may be stale.
    #[symbol(service_select)]
    pub(crate) fn select(pkt: &Skb, cx: &mut ContextCell, has_backend: bool) -> Result<Selected, DropReason> {
        let Context { source, hop, tracking, selection, .. } = cx.get()?;
        selection.select(tracking, tracking.key(), (source.vni, hop.fdb), clients(pkt.mark()), has_backend)
    }
);

stage!(
    /// Like `select`, for a flow to a published port that bypasses netfilter. Its entry names the VIP.
    #[symbol(service_select_published)]
    pub(crate) fn select_published(cx: &mut ContextCell, has_backend: bool) -> Result<Selected, DropReason> {
        let Context { tracking, selection, .. } = cx.get()?;
        tracking.set_vip_key();
        let key = tracking.vip_key();
        let network = Network::of(maps::port(key.ifindex)?);
        // The host would send to the gateway if the VIP is outside the subnets.
        let fdb = match maps::endpoint(network, key.dst) {
            Some((_, fdb)) => fdb,
            None => Fdb::gateway().with_flags(Fdb::SERVICES),
        };
        selection.select(tracking, key, (network.vni, fdb), VipKey::EXTERNAL, has_backend)
    }
);

/// Finds the network of the VIP in `key`, given the frame's FDB entry, and writes its VNI to `key`. Returns whether the
/// service lists its ports, and the outcome for other ports.
#[inline(always)]
fn locate(fdb: Fdb, key: &mut VipKey) -> Option<(bool, Selected)> {
    let fdb = match fdb.delivery() {
        Fdb::GATEWAY if fdb.flags() & Fdb::SERVICES != 0 => {
            let Some(route) = maps::route(key.vni, key.vip).filter(|route| !route.next.is_unicast()) else {
                // An address outside all subnets has no FDB entry. Kubernetes has its VIPs there.
                return maps::vip(key).map(|all| {
                    (true, if all.has(Vip::SHARED) { Selected::NoVip } else { Selected::Rejected })
                });
            };
            let (_, fdb) =
                maps::endpoint(Network::of_route(route), key.vip).filter(|_| route.vni != key.vni)?;
            key.vni = route.vni;
            fdb
        }
        _ => fdb,
    };
    (fdb.delivery() == Fdb::SERVICE).then_some((fdb.to() == Fdb::NAMED, Selected::Rejected))
}

/// The kind of client, by the mark that our firewall rules gave its packet.
#[inline(always)]
const fn clients(mark: u32) -> u8 {
    match mark::firewall(mark) {
        mark::PUBLISHED => VipKey::EXTERNAL,
        mark::PUBLISHED_FROM_NODE => VipKey::NODE,
        _ => VipKey::INTERNAL,
    }
}

/// Looks up a port of a VIP, falling back to the entries of other kinds of clients.
#[inline(always)]
fn find(key: &mut VipKey) -> Option<Vip> {
    for _ in VipKey::INTERNAL..VipKey::NODE {
        let vip = maps::vip(key);
        if vip.is_some() || key.clients == VipKey::INTERNAL {
            return vip;
        }
        key.clients -= 1;
    }
    maps::vip(key)
}

impl Selection {
    /// Selects for the flow with this key, whose frames go to an FDB entry in the network with this VNI.
    #[inline(always)]
    fn select(
        &mut self,
        tracking: &Tracking,
        key: &ConnectionKey,
        (vni, fdb): (u32, Fdb),
        clients: u8,
        has_backend: bool,
    ) -> Result<Selected, DropReason> {
        let has_ports = matches!(key.protocol, protocol::TCP | protocol::UDP | protocol::SCTP);
        let set = &mut self.key.vip;
        *set = VipKey::all(vni, key.dst);
        let Some((lists_ports, missing)) = locate(fdb, set) else { return Ok(Selected::NoVip) };
        // An address with other uses may have become a VIP while netfilter was translating this connection.
        if missing == Selected::NoVip && key.protocol == protocol::TCP && !tcp::is_syn(tracking.headers.flags)
        {
            return Ok(Selected::NoVip);
        }
        if lists_ports && has_ports {
            (set.protocol, set.port, set.clients) = (key.protocol, key.dst_port, clients);
        } else if missing == Selected::NoVip {
            return Ok(Selected::NoVip);
        }
        let Some(mut vip) = find(set) else { return Ok(missing) };
        if vip.has(Vip::LISTS_PUBLISHED) && clients != VipKey::INTERNAL {
            (set.protocol, set.port, set.clients) = (key.protocol, key.dst_port, VipKey::EXTERNAL);
            let Some(port) = maps::vip(set) else { return Ok(Selected::Rejected) };
            vip = port;
        }
        // 0: each backend has its own port.
        let mut port = [0; 2];
        if !vip.has(Vip::OWN_BACKENDS) {
            (set.protocol, set.port) = (0, [0; 2]);
            port = if vip.target == [0; 2] || !has_ports { key.dst_port } else { vip.target };
        }
        if has_backend && self.may_keep(tracking, &vip, port) {
            return Ok(Selected::Unchanged);
        }
        if vip.backends == 0 {
            return if vip.has(Vip::DROPS_IF_EMPTY) {
                Err(DropReason::NoBackend)
            } else {
                Ok(Selected::Rejected)
            };
        }
        self.pick(tracking, key, &vip)?;
        if !vip.has(Vip::OWN_BACKENDS) {
            self.backend.port = port;
        }
        Ok(Selected::Backend)
    }

    /// Whether a flow's backend still serves; `port` is the target port of a default backend set.
    #[inline(always)]
    fn may_keep(&mut self, tracking: &Tracking, vip: &Vip, port: [u8; 2]) -> bool {
        let connection = tracking.connection();
        let has_own_port = vip.has(Vip::OWN_BACKENDS);
        let own_port = if has_own_port { connection.dst_port } else { [0; 2] };
        self.serving = ServingKey::new(self.key.vip, connection.dst, own_port);
        let is_new = tcp::is_syn(tracking.headers.flags);
        (has_own_port || connection.dst_port == port)
            && maps::serving(&self.serving).is_some_and(|serving| serving.is_draining == 0 || !is_new)
    }

    /// Copies the backend at `key`, and returns whether it serves.
    #[inline(always)]
    fn load_backend(&mut self) -> bool {
        let Some(backend) = maps::backend(&self.key) else { return false };
        copy(&mut self.backend, backend);
        self.serving = ServingKey::new(self.key.vip, self.backend.ip, self.backend.port);
        maps::serving(&self.serving).is_some()
    }

    /// Picks a backend by a hash of the flow, so that a flow whose entry was lost finds the same one while the backends
    /// are unchanged.
    #[inline(always)]
    fn pick(&mut self, tracking: &Tracking, key: &ConnectionKey, vip: &Vip) -> Result<(), DropReason> {
        self.key.index = entropy::pick_index(vip.backends, key.hash());
        // The agent may just have shortened the list, and the memory of its last entry may have been reused.
        if !self.load_backend() {
            self.key.index = 0;
            if !self.load_backend() {
                return Err(DropReason::NoBackend);
            }
        }
        if vip.affinity.0 == 0 {
            return Ok(());
        }
        copy(&mut self.client, key);
        self.client.src_port = [0; 2];
        if maps::affinity(&self.client, &mut self.affinity)
            && tracking.now.since(self.affinity.used) <= vip.affinity
        {
            let last = &self.affinity.backend;
            self.serving = ServingKey::new(self.key.vip, last.ip, last.port);
            if maps::serving(&self.serving).is_some_and(|serving| serving.is_draining == 0) {
                copy(&mut self.backend, last);
            }
        }
        copy(&mut self.affinity.backend, &self.backend);
        (self.affinity.used, self.affinity.timeout) = (tracking.now, vip.affinity);
        maps::set_affinity(&self.client, &self.affinity);
        Ok(())
    }
}

//! `FLOWS` and `RECENT`: which task a container's flow to a virtual address goes to.
//!
//! A flow has two ends that a key names: the container's *own* and its *peer*. The container sees a virtual address as its
//! peer (`INSIDE`), the network sees a task (`OUTSIDE`). Each flow has an entry for both views, whose value is the other one.
//!
//! `GUESTS` has the flows of guests, who come from outside by a published port: at the node that they come to in both views, as
//! if the host's port were their container, and at that of the task in one, whose value is by whom they came.

use super::map_type;
use crate::{Ip16, MacAddr, copy};

/// Entries of connections, two for each.
pub const MAX_FLOWS: u32 = 1 << 20;
/// Entries of all other flows, two for each; the one that was used longest ago gives way.
pub const MAX_RECENT: u32 = 1 << 16;
/// Entries of guests' flows; the one that was used longest ago gives way.
pub const MAX_GUESTS: u32 = 1 << 17;
/// Places of `CLIENTS`.
pub const MAX_CLIENTS: u32 = 1 << 14;

map_type! {
    /// The key of `FLOWS`, `RECENT` and `GUESTS`.
    pub struct FlowKey {
        /// The container's address.
        pub own: Ip16,
        /// The address of who it talks to.
        pub peer: Ip16,
        /// Interface index of the container's port, host order.
        pub ifindex: u32,
        /// The container's transport port, big-endian; of an ICMP echo its identifier.
        pub own_port: [u8; 2],
        /// That of its peer, big-endian.
        pub peer_port: [u8; 2],
        /// The transport protocol.
        pub protocol: u8,
        /// `FlowKey::INSIDE` or `OUTSIDE`, with `FRAGMENT`, `GUEST` and `AFFINITY` or without.
        pub view: u8,
        pad: [u8; 6],
    } size 48, align 8
}

impl FlowKey {
    /// View: as the container sees the flow.
    pub const INSIDE: u8 = 0;
    /// View: as the network sees it.
    pub const OUTSIDE: u8 = 1;
    /// Of a datagram in fragments: the ports are its identifier.
    pub const FRAGMENT: u8 = 2;
    /// Of a guest: in `GUESTS`.
    pub const GUEST: u8 = 4;
    /// No flow, but the task that a client stays with. The client's port is 0.
    pub const AFFINITY: u8 = 8;

    /// The key of a flow; `ends` are the addresses and `ports` the ports, the container's own first.
    #[inline(always)]
    pub const fn new(ifindex: u32, protocol: u8, view: u8, ends: [Ip16; 2], ports: [[u8; 2]; 2]) -> Self {
        let ([own, peer], [own_port, peer_port]) = (ends, ports);
        Self { own, peer, ifindex, own_port, peer_port, protocol, view, pad: [0; 6] }
    }

    /// Whether it is of `GUESTS`.
    #[inline(always)]
    pub const fn is_guest(&self) -> bool {
        self.view & Self::GUEST != 0
    }

    /// Becomes the key under which the same flow is kept for what comes back, where the value of `key` is `flow`. In its
    /// place: kernel programs have little stack for another.
    #[inline(always)]
    pub fn turn(&mut self, key: &Self, flow: &Flow) {
        (self.ifindex, self.protocol, self.pad) = (key.ifindex, key.protocol, [0; 6]);
        if flow.state & Flow::RETURNS != 0 {
            copy(&mut self.own, &flow.peer);
            copy(&mut self.peer, &key.peer);
            self.view = key.view;
            (self.own_port, self.peer_port) = (flow.peer_port, flow.own_port);
        } else {
            copy(&mut self.own, &key.own);
            copy(&mut self.peer, &flow.peer);
            self.view = key.view ^ Self::OUTSIDE;
            (self.own_port, self.peer_port) = (flow.own_port, flow.peer_port);
        }
    }

    /// Whether the other view of this one, where its value is `flow`, is `key`, of the same port and protocol.
    #[inline(always)]
    pub fn leads_to(&self, flow: &Flow, key: &Self) -> bool {
        let returns = flow.state & Flow::RETURNS != 0;
        let (own, peer) = if returns { (flow.peer, self.peer) } else { (self.own, flow.peer) };
        let (own_port, peer_port) =
            if returns { (flow.peer_port, flow.own_port) } else { (flow.own_port, flow.peer_port) };
        own == key.own && peer == key.peer && own_port == key.own_port && peer_port == key.peer_port
    }
}

map_type! {
    /// The value of `FLOWS`, `RECENT` and `GUESTS`: the flow in the other view.
    pub struct Flow {
        /// The address of who the container talks to.
        pub peer: Ip16,
        /// The MAC address of that.
        pub mac: MacAddr,
        /// The container's transport port, big-endian.
        pub own_port: [u8; 2],
        /// That of its peer, big-endian.
        pub peer_port: [u8; 2],
        /// Bits of `Flow::ENDED`, `CLOSED`, `RETURNS`, `KEPT`.
        pub state: u8,
        pad: u8,
        /// Under `FlowKey::AFFINITY`: when the client last began a flow, in seconds since boot.
        pub used: u32,
    } size 32, align 8
}

impl Flow {
    /// State: who sends by this entry has sent its last byte (TCP's FIN).
    pub const ENDED: u8 = 1;
    /// State: the connection is over. What is still on its way is translated, and nothing is kept for it.
    pub const CLOSED: u8 = 2;
    /// State: a connection that is in `FLOWS`.
    pub const KEPT: u8 = 8;
    /// State: the task is the container itself. What it sends goes back to it, from the virtual address; both ways are
    /// `INSIDE`.
    pub const RETURNS: u8 = 4;

    /// The flow with this peer, its ports big-endian and the container's own first.
    #[inline(always)]
    pub const fn new(peer: Ip16, mac: MacAddr, ports: [[u8; 2]; 2], state: u8) -> Self {
        let [own_port, peer_port] = ports;
        Self { peer, mac, own_port, peer_port, state, pad: 0, used: 0 }
    }

    /// Becomes the flow with this peer, as by `new`, in its place: kernel programs have little stack for another.
    #[inline(always)]
    pub const fn assign(&mut self, peer: &Ip16, mac: &MacAddr, ports: [[u8; 2]; 2], state: u8) {
        copy(&mut self.peer, peer);
        copy(&mut self.mac, mac);
        self.state = state;
        [self.own_port, self.peer_port] = ports;
    }

    /// Takes on another state; a flow that returns goes on doing so.
    #[inline(always)]
    pub const fn set(&mut self, state: u8) {
        self.state = self.state & Self::RETURNS | state;
    }
}

/// The place of a port in `CLIENTS`. Ports may share one: then frames for both are looked at.
#[inline(always)]
pub const fn client(ifindex: u32) -> u32 {
    ifindex % MAX_CLIENTS
}

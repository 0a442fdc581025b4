//! Reserves headroom for the outer header in a container's packets, so that the kernel need not reallocate them.
//!
//! A UDP socket reserves only the headroom that the container's device requests, and veth requests none, so
//! `bpf_skb_adjust_room` would reallocate every datagram. The only way to raise a veth's headroom is to make it a
//! bridge port: it then gets the largest headroom of any port (`br_add_if`, `veth_set_rx_headroom`). So the veths join
//! a bridge together with a vxlan device, which needs headroom for a VXLAN header. Neither the bridge nor that device
//! is ever up.
//!
//! The bridge forwards nothing: it is down, its ports are isolated, and the programs see every frame first. While they
//! are detached, it drops the frames (a disabled port in `br_handle_frame`).

use netlink_packet_route::{
    RouteNetlinkMessage,
    link::{
        BridgeStpState, InfoBridge, InfoBridgePort, InfoData, InfoKind, InfoPortData, InfoPortKind,
        InfoVxlan, LinkAttribute, LinkFlags, LinkInfo, LinkMessage,
    },
};
use overlay_model::tables::Ifindex;
use rustix::io::Errno;

use super::{
    Host,
    links::{Link, link_by_name},
    socket::{RtnlError, Verb},
};
#[doc(hidden)]
pub use crate::deprecated::headroom::*;

/// The bridge.
pub const BRIDGE: &str = "overlay-room";
/// The vxlan device that raises the bridge's headroom.
pub const VXLAN_DEVICE: &str = "overlay-room-vx";
/// Its VNI, the highest valid one.
const VNI: u32 = 0xff_ffff;
/// Its UDP port, the discard port. It would be bound only if the device were up.
const PORT: u16 = 9;

impl Host {
    /// Creates the bridge and its vxlan device if they are missing. Returns `None` if the bridge was deleted
    /// concurrently.
    pub async fn headroom_bridge(&self) -> Result<Option<Ifindex>, RtnlError> {
        let bridge = match link_by_name(&self.rtnl, BRIDGE).await? {
            Some(bridge) => Some(bridge),
            None => {
                // Docker waits 200 ms for a container's port to start forwarding, unless the bridge runs STP.
                let stp = InfoData::Bridge(vec![InfoBridge::StpState(BridgeStpState::KernelStp)]);
                let infos = vec![LinkInfo::Kind(InfoKind::Bridge), LinkInfo::Data(stp)];
                self.create_link(BRIDGE, infos, None).await?
            }
        };
        let Some(bridge) = bridge.map(|bridge| bridge.ifindex) else { return Ok(None) };
        let existing = link_by_name(&self.rtnl, VXLAN_DEVICE).await?;
        if existing.as_ref().and_then(|existing| existing.controller) != Some(bridge) {
            // Recreate a device that is not on our bridge: it may not be ours.
            if let Some(existing) = existing {
                self.delete_link(existing.ifindex).await?;
            }
            let vxlan = InfoData::Vxlan(vec![InfoVxlan::Id(VNI), InfoVxlan::Port(PORT)]);
            let infos = vec![LinkInfo::Kind(InfoKind::Vxlan), LinkInfo::Data(vxlan)];
            self.create_link(VXLAN_DEVICE, infos, Some(bridge)).await?;
        }
        Ok(Some(bridge))
    }

    /// Gives both ends of a veth headroom, by making it an isolated port of the bridge.
    pub async fn give_headroom(&self, veth: Ifindex, bridge: Ifindex) -> Result<(), RtnlError> {
        let mut message = LinkMessage::default();
        message.header.index = veth.0;
        message.attributes.push(LinkAttribute::Controller(bridge.0));
        self.rtnl.request(RouteNetlinkMessage::SetLink(message.clone()), Verb::Plain).await?;
        let isolated = InfoPortData::BridgePort(vec![
            InfoBridgePort::Isolated(true),
            InfoBridgePort::Learning(false),
            InfoBridgePort::UnicastFlood(false),
            InfoBridgePort::MulticastFlood(false),
            InfoBridgePort::BroadcastFlood(false),
        ]);
        let infos = vec![LinkInfo::PortKind(InfoPortKind::Bridge), LinkInfo::PortData(isolated)];
        message.attributes = vec![LinkAttribute::LinkInfo(infos)];
        // Port options need RTM_NEWLINK, which modifies the existing link (`rtnl_changelink`).
        self.rtnl.request(RouteNetlinkMessage::NewLink(message), Verb::Plain).await.map(|_| ())
    }

    /// Sets the bridge or its vxlan device down.
    pub async fn set_bridge_down(&self, bridge: Ifindex) -> Result<(), RtnlError> {
        let mut message = LinkMessage::default();
        message.header.index = bridge.0;
        message.header.change_mask = LinkFlags::Up;
        self.rtnl.request(RouteNetlinkMessage::SetLink(message), Verb::Plain).await.map(|_| ())
    }

    /// Removes the bridge and the vxlan device.
    pub async fn remove_headroom(&self) -> Result<(), RtnlError> {
        for name in [VXLAN_DEVICE, BRIDGE] {
            if let Some(link) = link_by_name(&self.rtnl, name).await? {
                self.delete_link(link.ifindex).await?;
            }
        }
        Ok(())
    }

    /// Creates a device, tolerating a concurrent creation.
    async fn create_link(
        &self,
        name: &str,
        infos: Vec<LinkInfo>,
        bridge: Option<Ifindex>,
    ) -> Result<Option<Link>, RtnlError> {
        let mut message = LinkMessage::default();
        message.attributes = vec![LinkAttribute::IfName(name.to_owned()), LinkAttribute::LinkInfo(infos)];
        message.attributes.extend(bridge.map(|bridge| LinkAttribute::Controller(bridge.0)));
        match self.rtnl.request(RouteNetlinkMessage::NewLink(message), Verb::Create).await {
            Err(error) if error.errno() != Some(Errno::EXIST) => Err(error),
            _ => link_by_name(&self.rtnl, name).await,
        }
    }
}

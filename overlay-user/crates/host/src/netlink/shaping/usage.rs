//! Reads the traffic of limited containers from the host.
//!
//! The limits are recorded in the alias of the host's end of the pair, which the container cannot change.

use std::collections::BTreeMap;

use netlink_packet_route::{
    RouteNetlinkMessage,
    link::{LinkAttribute, LinkMessage},
};
use overlay_model::tables::Ifindex;
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::Limit;
use crate::netlink::{
    Host,
    socket::{RtnlError, Verb},
};

/// The limits of a container's interface.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Limits {
    /// The limit of what it sends.
    pub egress: Option<Limit>,
    /// The limit of what it receives.
    pub ingress: Option<Limit>,
    /// The name of the device that shapes what it receives.
    pub ifb: String,
}

/// The counters of a limited interface.
#[derive(Clone, Debug, Default)]
pub struct Usage {
    /// Its limits.
    pub limits: Limits,
    /// What it has sent.
    pub sent_bytes: u64,
    /// What it has received, before the limit.
    pub received_bytes: u64,
    /// What has passed its ifb device.
    pub shaped_bytes: u64,
}

#[derive(Default)]
struct Device {
    ifindex: u32,
    name: String,
    peer: Option<u32>,
    peer_netns: Option<i32>,
    limits: Option<Limits>,
    sent_bytes: u64,
    received_bytes: u64,
}

impl Host {
    /// Records the limits of the container behind a port.
    pub async fn record_limits(&self, port: Ifindex, limits: &Limits) -> Result<(), RtnlError> {
        let alias = serde_json::to_string(limits).map_err(|_| RtnlError::Kernel(Errno::INVAL))?;
        let mut link = LinkMessage::default();
        (link.header.index, link.attributes) = (port.0, vec![LinkAttribute::IfAlias(alias)]);
        self.rtnl.request(RouteNetlinkMessage::SetLink(link), Verb::Plain).await.map(drop)
    }

    /// The counters behind each port with recorded limits.
    pub async fn limited_usage(&self) -> Result<BTreeMap<Ifindex, Usage>, RtnlError> {
        let mut all = BTreeMap::new();
        for port in self.devices_in(None).await? {
            let (Some(limits), Some(netns)) = (port.limits, port.peer_netns) else { continue };
            // The container may have stopped since the first dump.
            let inside = self.devices_in(Some(netns)).await.unwrap_or_default();
            let peer = inside.iter().find(|device| Some(device.ifindex) == port.peer);
            let Some(&Device { sent_bytes, received_bytes, .. }) = peer else { continue };
            let shaped_bytes =
                inside.iter().find(|device| device.name == limits.ifb).map_or(0, |ifb| ifb.sent_bytes);
            all.insert(Ifindex(port.ifindex), Usage { limits, sent_bytes, received_bytes, shaped_bytes });
        }
        Ok(all)
    }

    async fn devices_in(&self, netns: Option<i32>) -> Result<Vec<Device>, RtnlError> {
        let mut request = LinkMessage::default();
        request.attributes.extend(netns.map(LinkAttribute::IfNetnsId));
        let replies = self.rtnl.request(RouteNetlinkMessage::GetLink(request), Verb::Dump).await?;
        Ok(replies.into_iter().filter_map(Device::of).collect())
    }
}

impl Device {
    fn of(reply: RouteNetlinkMessage) -> Option<Self> {
        let RouteNetlinkMessage::NewLink(link) = reply else { return None };
        let mut device = Self { ifindex: link.header.index, ..Self::default() };
        for attribute in link.attributes {
            if let LinkAttribute::IfName(name) = attribute {
                device.name = name;
            } else if let LinkAttribute::Link(peer) = attribute {
                device.peer = Some(peer);
            } else if let LinkAttribute::LinkNetNsId(netns) = attribute {
                device.peer_netns = Some(netns);
            } else if let LinkAttribute::IfAlias(alias) = attribute {
                device.limits = serde_json::from_str(&alias).ok();
            } else if let LinkAttribute::Stats64(stats) = attribute {
                (device.sent_bytes, device.received_bytes) = (stats.tx_bytes, stats.rx_bytes);
            }
        }
        Some(device)
    }
}

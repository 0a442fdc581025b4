//! Reads the containers' ends of their device pairs from the host.
//!
//! Bandwidth limits are recorded in the alias of the host's end of the pair, which the container cannot change.

use std::collections::BTreeMap;

use netlink_packet_route::{
    RouteNetlinkMessage,
    link::{LinkAttribute, LinkMessage},
};
use overlay_model::tables::Ifindex;
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::{
    Host,
    links::{Link, link_of},
    shaping::Limit,
    socket::{RtnlError, Verb},
};

/// The limits of a container's interface.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Limits {
    /// The limit of what it sends.
    pub egress: Option<Limit>,
    /// The limit of what it receives.
    pub ingress: Option<Limit>,
    /// The name of the device that shapes what it receives.
    pub ifb: String,
}

impl Limits {
    /// The limits of an interface whose ifb device, if it needs one, has this name.
    pub const fn new(egress: Option<Limit>, ingress: Option<Limit>, ifb: String) -> Self {
        Self { egress, ingress, ifb }
    }
}

/// The counters of a limited interface.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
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

/// A container's interface.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ContainerEnd {
    /// Its attributes.
    pub link: Link,
    /// Its counters, if it has limits.
    pub usage: Option<Usage>,
}

struct Device {
    link: Link,
    peer_netns: Option<i32>,
    limits: Option<Limits>,
    has_tbf: bool,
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

    /// Whether the container behind a port has limits without a record, as earlier releases set them.
    pub async fn has_unrecorded_limits(&self, port: Ifindex, ifb: &str) -> bool {
        let Some(Device {
            link: Link { peer: Some(peer), .. }, peer_netns: Some(netns), limits: None, ..
        }) = self.device(port, Vec::new()).await
        else {
            return false;
        };
        let inside = LinkAttribute::IfNetnsId(netns);
        let is_limited = self.device(peer, vec![inside.clone()]).await.is_some_and(|end| end.has_tbf)
            || self.device(Ifindex(0), vec![inside, LinkAttribute::IfName(ifb.to_owned())]).await.is_some();
        // The plugin may have written the record and the limits meanwhile.
        is_limited && self.device(port, Vec::new()).await.is_some_and(|port| port.limits.is_none())
    }

    /// The interface behind each of these ports, unless it is in this namespace or has just been deleted.
    pub async fn container_ends(&self, ports: &[Ifindex]) -> BTreeMap<Ifindex, ContainerEnd> {
        let mut all = BTreeMap::new();
        for port in ports {
            all.extend(self.container_end(*port).await.map(|end| (*port, end)));
        }
        all
    }

    async fn container_end(&self, port: Ifindex) -> Option<ContainerEnd> {
        let port = self.device(port, Vec::new()).await?;
        let inside = LinkAttribute::IfNetnsId(port.peer_netns?);
        let Device { link, sent_bytes, received_bytes, .. } =
            self.device(port.link.peer?, vec![inside.clone()]).await?;
        let Some(limits) = port.limits else { return Some(ContainerEnd { link, usage: None }) };
        let ifb = self.device(Ifindex(0), vec![inside, LinkAttribute::IfName(limits.ifb.clone())]).await;
        let usage =
            Usage { limits, sent_bytes, received_bytes, shaped_bytes: ifb.map_or(0, |ifb| ifb.sent_bytes) };
        Some(ContainerEnd { link, usage: Some(usage) })
    }

    async fn device(&self, ifindex: Ifindex, attributes: Vec<LinkAttribute>) -> Option<Device> {
        let mut request = LinkMessage::default();
        (request.header.index, request.attributes) = (ifindex.0, attributes);
        let replies = self.rtnl.request(RouteNetlinkMessage::GetLink(request), Verb::Plain).await.ok()?;
        let RouteNetlinkMessage::NewLink(link) = replies.into_iter().next()? else { return None };
        let (mut peer_netns, mut limits, mut sent_bytes, mut received_bytes) = (None, None, 0, 0);
        for attribute in &link.attributes {
            if let LinkAttribute::LinkNetNsId(netns) = attribute {
                peer_netns = Some(*netns);
            } else if let LinkAttribute::IfAlias(alias) = attribute {
                limits = serde_json::from_str(alias).ok();
            } else if let LinkAttribute::Stats64(stats) = attribute {
                (sent_bytes, received_bytes) = (stats.tx_bytes, stats.rx_bytes);
            }
        }
        let has_tbf = link.attributes.contains(&LinkAttribute::Qdisc("tbf".to_owned()));
        Some(Device { link: link_of(link), peer_netns, limits, has_tbf, sent_bytes, received_bytes })
    }
}

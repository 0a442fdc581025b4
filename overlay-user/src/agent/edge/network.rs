//! The devices, addresses, routes and neighbours of the host.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::IpAddr,
};

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use ipnet::{IpNet, Ipv4Net};
use overlay_api::server::{ApiError, ApiResult};
use overlay_host::{
    firewall::{Rerouting, install_reply_sources},
    netlink::{
        Host, UnderlayError, UnderlaySelect,
        anchor::{Anchor, AnchorError},
        container::Container,
        container_end::{ContainerEnd, Limits},
        device_index,
        foreign_routes::{ForeignRoute, foreign_routes, routed_prefixes},
        host_routes::{HostRoute, RouteOptions, Routes, own_routes},
        links::{DeviceAddress, Link, UnderlayLink, peer_netns},
        lookup::source_for,
        shaping::ifb_name,
        socket::{RtnlError, Verb},
        veth::{self, Created, ReplyRoute, VethError, VethSpec},
        wireguard::{DeviceConfig, WireguardError},
    },
    netns::{NamespaceFds, peer_via_helper, reopen_via_helper},
    tap,
};
use overlay_model::{
    cluster::{EndpointId, Vteps},
    config::UnderlayMode,
    tables::{Ifindex, event::Underlay, state::State},
    wireguard::PublicKey,
};

use crate::agent::endpoints::{Binding, Mtus};

type Links = BTreeMap<Ifindex, Link>;

pub(in crate::agent) struct WireguardDevice {
    pub(in crate::agent) ifindex: Ifindex,
    /// The last handshake of each peer, in Unix time.
    pub(in crate::agent) handshakes: BTreeMap<PublicKey, u64>,
}

/// [`overlay_host::netlink`] describes the calls.
#[async_trait]
pub(in crate::agent) trait HostNetwork: Send + Sync {
    // Devices.
    async fn links(&self) -> Result<Links, RtnlError>;
    async fn link(&self, ifindex: Ifindex) -> Result<Option<Link>, RtnlError>;
    fn device_index(&self, name: &str) -> Option<Ifindex>;
    async fn device_addresses(&self) -> Result<Vec<DeviceAddress>, RtnlError>;
    async fn ipv4_address(&self, device: Ifindex) -> Result<Option<Ipv4Net>, RtnlError>;

    // The underlay.
    async fn underlay_link(
        &self,
        select: &UnderlaySelect,
        own: Option<Vteps>,
    ) -> Result<UnderlayLink, UnderlayError>;
    async fn underlay(
        &mut self,
        select: &UnderlaySelect,
        own: Option<Vteps>,
        port: u16,
        state: &State,
    ) -> Result<Underlay, UnderlayError>;
    async fn uses_xdp(&self, mode: UnderlayMode, ifindex: Ifindex) -> Result<bool, UnderlayError>;
    fn clear_route_cache(&mut self);
    fn clear_managed_neighbours(&mut self);
    async fn restore_neighbours(&mut self) -> Result<(), RtnlError>;
    fn take_lost_neighbours(&mut self) -> BTreeSet<(Ifindex, IpAddr)>;

    // Our own devices.
    async fn anchor(&self, anchor: Anchor, port: u16) -> Result<(Ifindex, Vec<String>), AnchorError>;
    async fn remove_anchor(&self, anchor: Anchor) -> Result<(), RtnlError>;
    /// Creates or repairs a device. It gets its peers only if it is among the `guarded` ones.
    async fn wireguard(
        &self,
        side: usize,
        config: DeviceConfig<'_>,
        guarded: &[Ifindex],
    ) -> Result<WireguardDevice, WireguardError>;
    async fn remove_wireguard(&self, side: usize) -> Result<(), RtnlError>;
    /// Returns whether the DNS server is attached.
    fn ensure_tap(&self) -> io::Result<bool>;
    async fn set_up_tap(&self) -> Result<Option<Ifindex>, RtnlError>;
    async fn remove_tap(&self) -> Result<(), RtnlError>;
    async fn headroom_bridge(&self) -> Result<Option<Ifindex>, RtnlError>;
    async fn give_headroom(&self, veth: Ifindex, bridge: Ifindex) -> Result<(), RtnlError>;
    async fn set_bridge_down(&self, bridge: Ifindex) -> Result<(), RtnlError>;

    // The devices of endpoints.
    /// Creates a pair, replacing any that a crashed agent left behind. The result is awaited without the agent's lock.
    fn create_pair<'a>(&self, spec: &'a VethSpec, fds: &'a NamespaceFds)
    -> BoxFuture<'a, ApiResult<Created>>;
    async fn delete_veth(&self, port: Ifindex) -> Result<(), VethError>;
    async fn set_mtus(&self, binding: &Binding, port: Ifindex, mtus: Mtus) -> anyhow::Result<()>;
    async fn restore_host_end(&self, id: &EndpointId, link: &Link) -> Result<Vec<String>, VethError>;
    async fn restore_interface(&self, link: &Link, spec: &VethSpec) -> Result<Vec<String>, VethError>;
    async fn add_host_address(&self, device: Ifindex, ip: IpAddr) -> Result<(), RtnlError>;
    async fn remove_selected_addresses(
        &self,
        selected: &(dyn Fn(Ifindex, IpNet) -> bool + Sync),
    ) -> Result<Vec<(Ifindex, String)>, VethError>;
    async fn with_qdisc(&self, kinds: &[&str]) -> Result<Vec<Ifindex>, RtnlError>;
    async fn container_ends(&self, ports: &[Ifindex]) -> BTreeMap<Ifindex, ContainerEnd>;
    /// Records the bandwidth limits that an earlier release has set.
    async fn adopt_limits(&self, binding: &Binding, port: Ifindex) -> anyhow::Result<()>;
    async fn foreign_links(&self, port: Ifindex, links: &Links) -> Option<BTreeSet<String>>;
    fn peer_netns(&self, port: Ifindex) -> Option<i32>;
    /// Replaces the routes to the host, and the sources of the UDP replies to the host, in the container behind a port.
    async fn route_replies(&self, port: Ifindex, routes: &[ReplyRoute]) -> anyhow::Result<()>;

    // Routes.
    async fn host_routes(&self) -> Result<Routes, RtnlError>;
    async fn put_route(&self, route: HostRoute, options: RouteOptions, verb: Verb) -> Result<(), RtnlError>;
    async fn delete_route(&self, route: HostRoute) -> Result<(), RtnlError>;
    async fn delete_neighbour(&self, device: Ifindex, ip: IpAddr) -> Result<(), RtnlError>;
    fn foreign_routes(&self) -> io::Result<Vec<ForeignRoute>>;
    fn routed_prefixes(&self) -> io::Result<Vec<IpNet>>;
    fn source_for(&self, destination: IpAddr) -> Option<IpAddr>;
    fn start_rerouting(&self, subnets: &[IpNet]) -> io::Result<Rerouting>;
}

#[async_trait]
impl HostNetwork for Host {
    async fn links(&self) -> Result<Links, RtnlError> {
        self.links().await
    }

    async fn link(&self, ifindex: Ifindex) -> Result<Option<Link>, RtnlError> {
        self.link(ifindex).await
    }

    fn device_index(&self, name: &str) -> Option<Ifindex> {
        device_index(name)
    }

    async fn device_addresses(&self) -> Result<Vec<DeviceAddress>, RtnlError> {
        self.device_addresses().await
    }

    async fn ipv4_address(&self, device: Ifindex) -> Result<Option<Ipv4Net>, RtnlError> {
        self.ipv4_address(device).await
    }

    async fn underlay_link(
        &self,
        select: &UnderlaySelect,
        own: Option<Vteps>,
    ) -> Result<UnderlayLink, UnderlayError> {
        self.underlay_link(select, own).await
    }

    async fn underlay(
        &mut self,
        select: &UnderlaySelect,
        own: Option<Vteps>,
        port: u16,
        state: &State,
    ) -> Result<Underlay, UnderlayError> {
        self.underlay(select, own, port, |own| state.destination_vteps(own)).await
    }

    async fn uses_xdp(&self, mode: UnderlayMode, ifindex: Ifindex) -> Result<bool, UnderlayError> {
        self.uses_xdp(mode, ifindex).await
    }

    fn clear_route_cache(&mut self) {
        self.clear_route_cache();
    }

    fn clear_managed_neighbours(&mut self) {
        self.clear_managed_neighbours();
    }

    async fn restore_neighbours(&mut self) -> Result<(), RtnlError> {
        self.restore_neighbours().await
    }

    fn take_lost_neighbours(&mut self) -> BTreeSet<(Ifindex, IpAddr)> {
        self.take_lost_neighbours()
    }

    async fn anchor(&self, anchor: Anchor, port: u16) -> Result<(Ifindex, Vec<String>), AnchorError> {
        self.anchor(anchor, port).await
    }

    async fn remove_anchor(&self, anchor: Anchor) -> Result<(), RtnlError> {
        self.remove_anchor(anchor).await
    }

    async fn wireguard(
        &self,
        side: usize,
        config: DeviceConfig<'_>,
        guarded: &[Ifindex],
    ) -> Result<WireguardDevice, WireguardError> {
        let device = self.ensure_wireguard(side).await?;
        let peers = if guarded.contains(&device.ifindex) { config.peers } else { None };
        let handshakes = self.set_wireguard(device, &DeviceConfig { peers, ..config }).await?;
        Ok(WireguardDevice { ifindex: device.ifindex, handshakes })
    }

    async fn remove_wireguard(&self, side: usize) -> Result<(), RtnlError> {
        self.remove_wireguard(side).await
    }

    fn ensure_tap(&self) -> io::Result<bool> {
        tap::ensure()
    }

    async fn set_up_tap(&self) -> Result<Option<Ifindex>, RtnlError> {
        self.set_up_tap().await
    }

    async fn remove_tap(&self) -> Result<(), RtnlError> {
        self.remove_tap().await
    }

    async fn headroom_bridge(&self) -> Result<Option<Ifindex>, RtnlError> {
        self.headroom_bridge().await
    }

    async fn give_headroom(&self, veth: Ifindex, bridge: Ifindex) -> Result<(), RtnlError> {
        self.give_headroom(veth, bridge).await
    }

    async fn set_bridge_down(&self, bridge: Ifindex) -> Result<(), RtnlError> {
        self.set_bridge_down(bridge).await
    }

    fn create_pair<'a>(
        &self,
        spec: &'a VethSpec,
        fds: &'a NamespaceFds,
    ) -> BoxFuture<'a, ApiResult<Created>> {
        Box::pin(async move {
            // This needs a socket of its own, because the kernel serves the requests of one socket in sequence.
            let host = Self::open().map_err(|error| ApiError::failed(error.to_string()))?;
            host.remove_leftover(&spec.host_name)
                .await
                .map_err(|error| ApiError::failed(error.to_string()))?;
            veth::create(&host, fds, spec).await.map_err(|error| ApiError::conflict(error.to_string()))
        })
    }

    async fn delete_veth(&self, port: Ifindex) -> Result<(), VethError> {
        self.delete_veth(port).await
    }

    async fn set_mtus(&self, binding: &Binding, port: Ifindex, mtus: Mtus) -> anyhow::Result<()> {
        let fds =
            if binding.is_host() { NamespaceFds::own()? } else { reopen_via_helper(&binding.netns).await? };
        // The audit checks only the host's end, so that changes last.
        veth::set_container_mtu(&fds, &binding.ifname, port, mtus.interface).await?;
        Ok(self.set_host_mtu(port, mtus.port).await?)
    }

    async fn restore_host_end(&self, id: &EndpointId, link: &Link) -> Result<Vec<String>, VethError> {
        self.restore_host_end(id, link).await
    }

    async fn restore_interface(&self, link: &Link, spec: &VethSpec) -> Result<Vec<String>, VethError> {
        self.restore_interface(link, spec).await
    }

    async fn remove_selected_addresses(
        &self,
        selected: &(dyn Fn(Ifindex, IpNet) -> bool + Sync),
    ) -> Result<Vec<(Ifindex, String)>, VethError> {
        self.remove_selected_addresses(selected).await
    }

    async fn add_host_address(&self, device: Ifindex, ip: IpAddr) -> Result<(), RtnlError> {
        self.add_host_address(device, ip).await
    }

    async fn with_qdisc(&self, kinds: &[&str]) -> Result<Vec<Ifindex>, RtnlError> {
        self.with_qdisc(kinds).await
    }

    async fn container_ends(&self, ports: &[Ifindex]) -> BTreeMap<Ifindex, ContainerEnd> {
        self.container_ends(ports).await
    }

    async fn adopt_limits(&self, binding: &Binding, port: Ifindex) -> anyhow::Result<()> {
        if let Some(ifb) = binding.attachment.as_ref().map(ifb_name)
            && self.has_unrecorded_limits(port, &ifb).await
        {
            let container = Container::connect(&reopen_via_helper(&binding.netns).await?)?;
            let (egress, ingress) = (container.limit(&binding.ifname).await?, container.limit(&ifb).await?);
            self.record_limits(port, &Limits::new(egress, ingress, ifb)).await?;
        }
        Ok(())
    }

    async fn foreign_links(&self, port: Ifindex, links: &Links) -> Option<BTreeSet<String>> {
        self.foreign_links(port, links).await
    }

    fn peer_netns(&self, port: Ifindex) -> Option<i32> {
        peer_netns(port)
    }

    async fn route_replies(&self, port: Ifindex, routes: &[ReplyRoute]) -> anyhow::Result<()> {
        let (namespace, netfilter) = peer_via_helper(port).await?;
        Container::connect(&namespace)?.route_replies(routes).await?;
        Ok(install_reply_sources(netfilter, routes)?)
    }

    async fn host_routes(&self) -> Result<Routes, RtnlError> {
        own_routes().await
    }

    async fn put_route(&self, route: HostRoute, options: RouteOptions, verb: Verb) -> Result<(), RtnlError> {
        self.put_route(route, options, verb).await
    }

    async fn delete_route(&self, route: HostRoute) -> Result<(), RtnlError> {
        self.delete_route(route).await
    }

    async fn delete_neighbour(&self, device: Ifindex, ip: IpAddr) -> Result<(), RtnlError> {
        self.delete_neighbour((device, ip)).await
    }

    fn foreign_routes(&self) -> io::Result<Vec<ForeignRoute>> {
        foreign_routes()
    }

    fn routed_prefixes(&self) -> io::Result<Vec<IpNet>> {
        routed_prefixes()
    }

    fn source_for(&self, destination: IpAddr) -> Option<IpAddr> {
        source_for(destination)
    }

    fn start_rerouting(&self, subnets: &[IpNet]) -> io::Result<Rerouting> {
        Rerouting::start(subnets)
    }
}

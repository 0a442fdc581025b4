//! The fake host's devices and routes.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::ready,
    io,
    net::IpAddr,
    sync::MutexGuard,
};

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use ipnet::IpNet;
use overlay_api::server::{ApiError, ApiResult};
use overlay_host::{
    firewall::Rerouting,
    netlink::{
        UnderlayError, UnderlaySelect,
        anchor::{Anchor, AnchorError},
        container_end::ContainerEnd,
        foreign_routes::ForeignRoute,
        host_routes::{HostRoute, RouteOptions, Routes},
        links::{DeviceAddress, Link, UnderlayLink},
        socket::{RtnlError, Verb},
        veth::{Created, ReplyRoute, VethError, VethSpec},
        wireguard::{DEVICES, DeviceConfig, WireguardError},
    },
    netns::NamespaceFds,
    tap,
};
use overlay_model::{
    cluster::{EndpointId, Vteps},
    config::UnderlayMode,
    tables::{
        Ifindex,
        event::{Framing, NextHop, Underlay},
        state::State,
    },
};

use super::{FakeHost, Kernel, NIC};
use crate::agent::{
    edge::{HostNetwork, WireguardDevice},
    endpoints::{Binding, Mtus},
    fixture,
};

type Links = BTreeMap<Ifindex, Link>;

impl FakeHost {
    fn veth_call(&self) -> Result<MutexGuard<'_, Kernel>, VethError> {
        self.call().map_err(|error| VethError::Netlink { action: "change a veth", error: error.into() })
    }

    fn remove(&self, name: &str) -> Result<(), RtnlError> {
        let mut kernel = self.call()?;
        if let Some(ifindex) = kernel.index(name) {
            kernel.delete(ifindex);
        }
        Ok(())
    }

    fn add_pair(&self, spec: &VethSpec) -> anyhow::Result<Created> {
        self.remove(&spec.host_name)?;
        let mut kernel = self.call()?;
        let is_host = spec.routing.is_none();
        anyhow::ensure!(!is_host || kernel.index(&spec.container_name).is_none(), "the name is taken");
        let host_ifindex = kernel.device(&spec.host_name).ifindex;
        let peer = is_host.then(|| {
            let end = kernel.device(&spec.container_name);
            (end.mac, end.mtu, end.peer) = (Some(spec.mac), spec.mtu.into(), Some(host_ifindex));
            end.ifindex
        });
        let port = kernel.device(&spec.host_name);
        (port.kind, port.mtu, port.peer) = (Some(spec.pair.kind().into()), spec.mtu.into(), peer);
        Ok(Created { host_ifindex, container_ifindex: peer.unwrap_or(NIC) })
    }
}

#[async_trait]
impl HostNetwork for FakeHost {
    async fn links(&self) -> Result<Links, RtnlError> {
        Ok(self.call()?.links.clone())
    }

    async fn link(&self, ifindex: Ifindex) -> Result<Option<Link>, RtnlError> {
        Ok(self.call()?.links.get(&ifindex).cloned())
    }

    fn device_index(&self, name: &str) -> Option<Ifindex> {
        self.kernel().index(name)
    }

    async fn device_addresses(&self) -> Result<Vec<DeviceAddress>, RtnlError> {
        drop(self.call()?);
        Ok(Vec::new())
    }

    async fn ipv4_address(&self, _: Ifindex) -> Result<Option<ipnet::Ipv4Net>, RtnlError> {
        drop(self.call()?);
        Ok(None)
    }

    async fn underlay_link(
        &self,
        _: &UnderlaySelect,
        _: Option<Vteps>,
    ) -> Result<UnderlayLink, UnderlayError> {
        Ok(UnderlayLink {
            ifindex: NIC,
            name: "eth0".into(),
            only_holds_addresses: false,
            vteps: fixture::underlay().vteps,
        })
    }

    async fn underlay(
        &mut self,
        _: &UnderlaySelect,
        _: Option<Vteps>,
        _: u16,
        state: &State,
    ) -> Result<Underlay, UnderlayError> {
        let (base, mtu) = (fixture::underlay(), self.call().map_err(RtnlError::from)?.links[&NIC].mtu_u16());
        let hop = |via| {
            (
                via,
                NextHop {
                    ifindex: NIC,
                    via,
                    mac: None,
                    source_mac: base.mac,
                    inner_mtu: mtu - 50,
                    multipath: Vec::new(),
                },
            )
        };
        let next_hops = state.destination_vteps(base.vteps).into_iter().map(hop).collect();
        Ok(Underlay {
            mtu,
            next_hops,
            nics: [(NIC, Framing::Ethernet)].into(),
            local_ips: base.vteps.iter().collect(),
            ..base
        })
    }

    async fn uses_xdp(&self, _: UnderlayMode, _: Ifindex) -> Result<bool, UnderlayError> {
        Ok(false)
    }

    fn clear_route_cache(&mut self) {}

    fn clear_managed_neighbours(&mut self) {}

    async fn restore_neighbours(&mut self) -> Result<(), RtnlError> {
        drop(self.call()?);
        Ok(())
    }

    fn take_lost_neighbours(&mut self) -> BTreeSet<(Ifindex, IpAddr)> {
        BTreeSet::new()
    }

    async fn anchor(&self, anchor: Anchor, _: u16) -> Result<(Ifindex, Vec<String>), AnchorError> {
        Ok((self.call().map_err(RtnlError::from)?.device(anchor.name()).ifindex, Vec::new()))
    }

    async fn remove_anchor(&self, anchor: Anchor) -> Result<(), RtnlError> {
        self.remove(anchor.name())
    }

    async fn wireguard(
        &self,
        side: usize,
        _: DeviceConfig<'_>,
        _: &[Ifindex],
    ) -> Result<WireguardDevice, WireguardError> {
        Ok(WireguardDevice {
            ifindex: self.call()?.device(DEVICES[side]).ifindex,
            handshakes: BTreeMap::new(),
        })
    }

    async fn remove_wireguard(&self, side: usize) -> Result<(), RtnlError> {
        self.remove(DEVICES[side])
    }

    fn ensure_tap(&self) -> io::Result<bool> {
        self.call()?.device(tap::NAME);
        Ok(true)
    }

    async fn set_up_tap(&self) -> Result<Option<Ifindex>, RtnlError> {
        Ok(self.call()?.index(tap::NAME))
    }

    async fn remove_tap(&self) -> Result<(), RtnlError> {
        self.remove(tap::NAME)
    }

    async fn headroom_bridge(&self) -> Result<Option<Ifindex>, RtnlError> {
        drop(self.call()?);
        Ok(None)
    }

    async fn give_headroom(&self, _: Ifindex, _: Ifindex) -> Result<(), RtnlError> {
        drop(self.call()?);
        Ok(())
    }

    async fn set_bridge_down(&self, _: Ifindex) -> Result<(), RtnlError> {
        drop(self.call()?);
        Ok(())
    }

    fn create_pair<'a>(&self, spec: &'a VethSpec, _: &'a NamespaceFds) -> BoxFuture<'a, ApiResult<Created>> {
        Box::pin(ready(self.add_pair(spec).map_err(|error| ApiError::failed(error.to_string()))))
    }

    async fn delete_veth(&self, port: Ifindex) -> Result<(), VethError> {
        self.veth_call()?.delete(port);
        Ok(())
    }

    async fn set_mtus(&self, _: &Binding, port: Ifindex, mtus: Mtus) -> anyhow::Result<()> {
        for link in self.call()?.links.values_mut() {
            if link.ifindex == port {
                link.mtu = mtus.port.into();
            } else if link.peer == Some(port) {
                link.mtu = mtus.interface.into();
            }
        }
        Ok(())
    }

    async fn restore_host_end(&self, _: &EndpointId, link: &Link) -> Result<Vec<String>, VethError> {
        self.veth_call()?.device(&link.name).up = true;
        Ok(if link.up { Vec::new() } else { vec!["down".into()] })
    }

    async fn restore_interface(&self, _: &Link, _: &VethSpec) -> Result<Vec<String>, VethError> {
        drop(self.veth_call()?);
        Ok(Vec::new())
    }

    async fn add_host_address(&self, _: Ifindex, _: IpAddr) -> Result<(), RtnlError> {
        Ok(self.call().map(drop)?)
    }

    async fn remove_selected_addresses(
        &self,
        _: &(dyn Fn(Ifindex, IpNet) -> bool + Sync),
    ) -> Result<Vec<(Ifindex, String)>, VethError> {
        drop(self.veth_call()?);
        Ok(Vec::new())
    }

    async fn with_qdisc(&self, _: &[&str]) -> Result<Vec<Ifindex>, RtnlError> {
        drop(self.call()?);
        Ok(Vec::new())
    }

    async fn adopt_limits(&self, _: &Binding, _: Ifindex) -> anyhow::Result<()> {
        Ok(())
    }

    async fn container_ends(&self, _: &[Ifindex]) -> BTreeMap<Ifindex, ContainerEnd> {
        BTreeMap::new()
    }

    async fn foreign_links(&self, _: Ifindex, _: &Links) -> Option<BTreeSet<String>> {
        Some(BTreeSet::new())
    }

    fn peer_netns(&self, _: Ifindex) -> Option<i32> {
        None
    }

    async fn route_replies(&self, _: Ifindex, _: &[ReplyRoute]) -> anyhow::Result<()> {
        anyhow::bail!("the fake host has no container namespaces")
    }

    async fn host_routes(&self) -> Result<Routes, RtnlError> {
        Ok(self.call()?.routes.clone())
    }

    async fn put_route(&self, route: HostRoute, options: RouteOptions, _: Verb) -> Result<(), RtnlError> {
        self.call()?.routes.insert(route, options);
        Ok(())
    }

    async fn delete_neighbour(&self, _: Ifindex, _: IpAddr) -> Result<(), RtnlError> {
        drop(self.call()?);
        Ok(())
    }

    async fn delete_route(&self, route: HostRoute) -> Result<(), RtnlError> {
        self.call()?.routes.remove(&route);
        Ok(())
    }

    fn start_rerouting(&self, _: &[IpNet]) -> io::Result<Rerouting> {
        drop(self.call()?);
        Ok(Rerouting::default())
    }

    fn routed_prefixes(&self) -> io::Result<Vec<IpNet>> {
        drop(self.call()?);
        Ok(Vec::new())
    }

    fn source_for(&self, destination: IpAddr) -> Option<IpAddr> {
        destination.is_ipv4().then_some([10, 88, 0, 1].into())
    }

    fn foreign_routes(&self) -> io::Result<Vec<ForeignRoute>> {
        drop(self.call()?);
        Ok(Vec::new())
    }
}

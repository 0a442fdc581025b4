//! `Agent` holds the state and the managers of the host's resources. Each `Part` connects some of them, and `schedule` runs
//! the parts that an `Update` has made stale.

mod announcements;
mod bypasses;
mod checks;
mod connections;
mod devices;
mod dns;
mod endpoints;
mod events;
mod findings;
mod firewall;
mod flows;
mod host_ports;
mod nodes;
pub(super) mod part;
mod proxies;
mod recovery;
mod redirects;
mod remote_ports;
mod routes;
pub(super) mod schedule;
mod status;
mod tables;
mod underlay;

use std::{collections::BTreeSet, env, path::PathBuf, sync::Arc};

use anyhow::Context as _;
use overlay_bpf::{Bpf, OpenOptions};
use overlay_host::netlink::{Host, veth::Pair};
use overlay_model::{
    config::{Config, PublicAddress},
    paths::{PLUGIN_ROOT_VARIABLE, Paths},
    problem::{Problem, Setup},
    tables::{event::Event, state::State},
    wireguard::PrivateKeys,
};

pub(super) use self::part::Update;
use self::{
    part::{DATAPATH_PARTS, PARTS},
    schedule::Schedule,
};
use super::{
    broadcasts::Broadcasts,
    direct::DirectRouting,
    dns::Dns,
    docker_drops::DockerDrops,
    edge::{HostNetwork, Netfilter, Nftables, Programs},
    encryption::Encryption,
    endpoints::Endpoints,
    firewall::{Firewall, ports::ReservedPorts},
    flows::Flows,
    gateway_bridge::GatewayBridge,
    health::Health,
    host_attempts::HostAttempts,
    host_routes::HostRoutes,
    hostname::Hostname,
    ipv6_ports::Ipv6Ports,
    multicast::Multicast,
    preflight,
    reconciler::Reconciler,
    recovery::Recovery,
    redirects::Redirects,
    remote_ports::RemotePorts,
    reply_routes::ReplyRoutes,
    underlay::UnderlayManager,
    unreachable::UnreachableRoutes,
};
use crate::engine::{Capabilities, Engine, Events, Launcher, LocalNode, Membership, Offline};

/// What the agent configures.
pub(super) struct Kernel {
    pub(super) host: Box<dyn HostNetwork>,
    pub(super) netfilter: Box<dyn Netfilter>,
    pub(super) datapath: Box<dyn Programs>,
    /// The device type for new containers.
    pub(super) pair: Pair,
}

/// One node's agent.
pub(super) struct Agent {
    /// The cluster, the underlay and the local ports, from which the desired tables are computed.
    pub(super) state: State,
    pub(super) engine: Arc<dyn Engine>,
    pub(super) reconciler: Reconciler<dyn Programs>,
    pub(super) host: Box<dyn HostNetwork>,
    pub(super) schedule: Schedule,
    pub(super) health: Health,
    pub(super) underlay: UnderlayManager,
    pub(super) endpoints: Endpoints,
    pub(super) encryption: Encryption,
    pub(super) firewall: Firewall,
    pub(super) flows: Flows,
    pub(super) dns: Dns,
    pub(super) gateway_bridge: GatewayBridge,
    multicast: Multicast,
    direct: DirectRouting,
    docker_drops: DockerDrops,
    host_attempts: HostAttempts,
    host_routes: HostRoutes,
    ipv6_ports: Ipv6Ports,
    broadcasts: Broadcasts,
    redirects: Redirects,
    /// Whether a signal has ended the event loop. Requests that are under way still sync the parts.
    is_stopping: bool,
    remote_ports: RemotePorts,
    reply_routes: ReplyRoutes,
    /// The networks whose gateway may stand for the host. No earlier version has created them.
    new_networks: BTreeSet<String>,
    unreachable: UnreachableRoutes,
    hostname: Hostname,
    recovery: Recovery,
    state_dir: PathBuf,
    /// Why the ports in the labels of local containers are not published.
    pub(super) label_ports: Vec<Problem>,
}

impl Agent {
    /// Checks the node, and opens or loads the datapath. The agent has no engine until `join`.
    pub(super) async fn open(
        paths: &Paths,
        config: &Config,
        capabilities: Capabilities,
        options: OpenOptions,
    ) -> anyhow::Result<Self> {
        let host = Host::open().context("cannot read the network configuration")?;
        let underlay = UnderlayManager::open(&paths.state_dir, config, &host).await?;
        let pair =
            preflight::device_type(config.node.endpoints, capabilities.pod_network.is_some(), &host).await?;
        let datapath = Box::new(Bpf::open(&paths.pin_dir, options)?);
        let kernel = Kernel { host: Box::new(host), netfilter: Box::<Nftables>::default(), datapath, pair };
        Self::new(paths, config, capabilities, underlay, kernel)
    }

    pub(super) fn new(
        paths: &Paths,
        config: &Config,
        capabilities: Capabilities,
        underlay: UnderlayManager,
        Kernel { host, netfilter, datapath, pair }: Kernel,
    ) -> anyhow::Result<Self> {
        let endpoints = Endpoints::open(&paths.state_dir, pair);
        let reconciler = Reconciler::new(datapath)?;
        let keys = PrivateKeys::open(&paths.state_dir)?;
        let keys = if capabilities.rotates_keys { keys } else { keys.declared() };
        let mut state = State::new(config.node.name.clone(), config.vxlan.port)
            .with_setup(Setup::of(config.cluster.engine.name(), env::var_os(PLUGIN_ROOT_VARIABLE).is_some()))
            .with_tc_balancing(config.node.tc_load_balancing)
            .with_local_balancing(config.node.balances_local)
            .with_public_address(config.node.public_address.and_then(PublicAddress::address))
            .with_routed_clients(config.firewall.routed_clients);
        state.id = overlay_probe::node_id(&paths.pin_dir);
        let mut state = if capabilities.announces_nodes { state.published() } else { state };
        state.set_keys(keys.public());
        let encryption = Encryption::new(keys, config.encryption);
        let reserved =
            ReservedPorts { vxlan: config.vxlan.port, wireguard: encryption.ports(), engine: None };
        Ok(Self {
            engine: Arc::new(Offline),
            health: Health::open(&paths.state_dir),
            firewall: Firewall::new(config, reserved, netfilter),
            schedule: Schedule::new(&PARTS),
            flows: Flows::new(config.vxlan.port),
            dns: Dns::new(paths, config.dns.clone()),
            multicast: Multicast::new(underlay.vteps(&state)),
            direct: DirectRouting::default(),
            docker_drops: DockerDrops::default(),
            gateway_bridge: GatewayBridge::default(),
            ipv6_ports: Ipv6Ports::default(),
            broadcasts: Broadcasts::default(),
            redirects: Redirects::default(),
            is_stopping: false,
            new_networks: BTreeSet::new(),
            remote_ports: RemotePorts::default(),
            reply_routes: ReplyRoutes::default(),
            host_attempts: HostAttempts::default(),
            host_routes: HostRoutes::default(),
            unreachable: UnreachableRoutes::open(&paths.state_dir, &mut state),
            hostname: Hostname::new(config),
            state_dir: paths.state_dir.clone(),
            recovery: Recovery::new(capabilities.stores_endpoints),
            label_ports: Vec::new(),
            state,
            reconciler,
            host,
            underlay,
            endpoints,
            encryption,
        })
    }

    /// Starts the engine, and returns its event stream.
    pub(super) async fn join(
        &mut self,
        launcher: &mut dyn Launcher,
        paths: &Paths,
        config: &Config,
    ) -> anyhow::Result<Box<dyn Events>> {
        let probes = self.underlay.probes().clone();
        let links = self.host.links().await.context("cannot list the network devices")?;
        let devices = links.into_values().map(|link| link.name).collect();
        let node = LocalNode { id: self.state.id, status: self.node_status(), devices, probes };
        let (engine, events) = launcher.start(paths, config, node).await?;
        self.firewall.ports_mut().reserve_for_engine(engine.membership().map(Membership::listen_port));
        self.health.tasks = engine.tasks();
        self.engine = engine;
        Ok(events)
    }

    /// Undoes `open` after `join` failed.
    pub(super) fn abandon(self) {
        if let Some(Err(error)) = self.reconciler.datapath.into_bpf().map(Bpf::abandon) {
            tracing::warn!(%error, "the staged maps and programs stay pinned");
        }
    }

    /// Applies the engine's first event, adopts what the previous agent left, and installs the datapath.
    pub(super) async fn start(&mut self, first: Option<Event>) -> anyhow::Result<()> {
        let events = match first {
            Some(event) => vec![event],
            None => self.engine.changes().await,
        };
        self.health.record_start(self.state.node_name());
        let links = self.host.links().await.context("cannot list the network devices")?;
        self.recovery.record(&self.reconciler.installed().ports, &links, &self.engine.own_endpoints().await);
        self.state.restore_direct(self.reconciler.installed());
        for event in events {
            let event = self.recovery.check(event, &self.state);
            events::log(&event, &self.state);
            self.state.apply(event);
        }
        // The underlay address may decide which node of the cluster this is.
        self.read_underlay().await;
        self.discard_predecessors(&links).await;
        self.adopt_devices().await.context("cannot list the network devices")?;
        let listeners = self.reconciler.installed().listeners.keys().copied();
        let active = self.reconciler.datapath.bpf().map_or_default(Bpf::active_listeners);
        self.multicast.restore(&mut self.state, listeners.chain(active));
        self.release_unbound().await;

        self.firewall.restore(&mut self.state, &self.reconciler.installed().published);
        self.settle_first(DATAPATH_PARTS).await;
        self.announce_host_ports().await;
        self.endpoints.check_saved(&mut self.health);
        Ok(())
    }
}

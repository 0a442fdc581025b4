//! A whole agent on a fake host.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    sync::Arc,
};

use overlay_api::{
    server::Control as _,
    types::{EndpointAdd, PortPublish, PortsPublish, Status},
};
use overlay_host::{
    firewall::Fingerprint,
    netlink::{
        host_routes::Routes,
        veth::{Pair, host_ifname},
        watch::Change,
    },
    netns::NamespaceFds,
};
use overlay_model::{
    cluster::Cluster,
    config::Config,
    paths::Paths,
    tables::{Ifindex, Tables, event::Event},
    wireguard::{PrivateKeys, PublicKey},
};
use tempfile::TempDir;
use tokio::{sync::Mutex, time::sleep_until};

use super::{
    cluster::{self, Aspect, Choices, NETWORKS},
    host::{FakeHost, Kernel},
};
use crate::{
    agent::{
        Shared,
        control::Handle,
        health::Heartbeat,
        underlay::UnderlayManager,
        wiring::{self, Agent, Update, part::Part, schedule::Schedule},
    },
    engine::{Capabilities, Engine},
};

const CONFIG: &str = "[node]\nname = 'h1'\nvtep = '10.88.0.1'\ntc_load_balancing = true\n";

pub(super) type Parts = [&'static dyn Part];

/// Something that happens to a node. A number is that of a container.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Change(Aspect, u8),
    Attach(u8),
    Detach(u8),
    /// The container's namespace disappears.
    Exit(u8),
    HostPort(u8, Option<u16>),
    UnderlayMtu(u32),
    /// An administrator deletes the host's interface in a network.
    DeleteInterface(u8),
    /// An administrator deletes the endpoint of that interface.
    DetachHost,
    FlushRuleset,
    /// One host call fails, after this many have succeeded.
    Fail(u8),
    Loading(bool),
    Audit,
    /// The agent is killed. Until `Start`, it misses what happens.
    Kill,
    Start,
}

/// What an agent has installed.
#[derive(Debug, PartialEq)]
pub(super) struct Installed {
    pub(super) tables: Tables,
    pub(super) host: HostSettings,
    pub(super) zone: Option<String>,
}

#[derive(Debug, PartialEq)]
pub(super) struct HostSettings {
    mtus: BTreeMap<String, u32>,
    routes: Routes,
    firewall: Option<Fingerprint>,
    accepted: Vec<String>,
    exempt: Vec<String>,
    route_localnet: BTreeSet<String>,
    forwards: bool,
}

struct Running {
    agent: Shared,
    api: Handle,
}

pub(super) struct Node {
    pub(super) host: FakeHost,
    pub(super) dir: TempDir,
    key: PublicKey,
    choices: Choices,
    cluster: Cluster,
    parts: Vec<&'static dyn Part>,
    running: Option<Running>,
}

/// A directory in memory if possible, because the agent syncs its state files.
fn directory() -> TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).expect("a directory")
}

fn paths(dir: &Path) -> Paths {
    Paths {
        config: dir.join("none"),
        run_dir: dir.join("run"),
        state_dir: dir.into(),
        pin_dir: dir.join("none"),
    }
}

impl Node {
    pub(super) async fn new(choices: Choices, is_router: bool, parts: &Parts) -> Self {
        let (host, dir) = (FakeHost::default(), directory());
        *host.kernel() = Kernel { is_router, last_ifindex: 1, ..Kernel::default() };
        host.kernel().device("eth0");
        let key = PrivateKeys::open(dir.path()).expect("a key").public()[0].key;
        let mut node = Self {
            host,
            dir,
            key,
            cluster: choices.cluster(key),
            choices,
            parts: parts.into(),
            running: None,
        };
        node.run(&[Step::Start]).await;
        node
    }

    /// A new agent with this one's cluster, state files and devices, but without its maps, firewall, routes and zone.
    pub(super) async fn fresh(&self) -> Self {
        let (host, dir) = (FakeHost::default(), directory());
        *host.kernel() = {
            let Kernel { ref links, last_ifindex, forwards, is_router, .. } = *self.host.kernel();
            Kernel { links: links.clone(), last_ifindex, forwards, is_router, ..Kernel::default() }
        };
        for file in fs::read_dir(&self.dir).expect("listed").flatten().filter(|file| file.path().is_file()) {
            fs::copy(file.path(), dir.path().join(file.file_name())).expect("copied");
        }
        let (choices, cluster, parts) =
            (self.choices.clone(), self.cluster.clone(), wiring::part::PARTS.into());
        let mut node = Self { host, dir, key: self.key, choices, cluster, parts, running: None };
        node.run(&[Step::Start, Step::Audit]).await;
        node
    }

    /// After each step, the agent does the work that it knows of. It gets no tick or audit, which would hide a missed update.
    pub(super) async fn run(&mut self, steps: &[Step]) {
        for step in steps {
            self.step(*step).await;
            let Some(Running { agent, api }) = &self.running else { continue };
            if !agent.lock().await.reconciler.is_waiting() {
                api.sync_host_endpoints().await;
            }
            let mut agent = agent.lock().await;
            if let Some(due) = agent.schedule.next_due() {
                sleep_until(due).await;
                agent.settle().await;
            }
        }
    }

    async fn step(&mut self, step: Step) {
        match step {
            Step::Change(aspect, value) => {
                self.choices.0.insert(aspect, value);
                let before = std::mem::replace(&mut self.cluster, self.choices.cluster(self.key));
                self.send(cluster::event(&before, &self.cluster)).await;
            }
            Step::Attach(n) => {
                // The request would wait for them.
                self.finish_loading().await;
                self.attach(n).await;
            }
            Step::Detach(n) => self.request(async |api| api.endpoint_delete(format!("c{n}")).await).await,
            Step::DetachHost => self.request(async |api| api.endpoint_delete("host-h1".into()).await).await,
            Step::HostPort(n, port) => {
                let ports = port.map(|port| PortPublish {
                    protocol: "tcp".into(),
                    address: None,
                    port,
                    last: None,
                    target: 80,
                });
                let request = PortsPublish { ports: Vec::from_iter(ports), wait_for_egress: false };
                self.request(async |api| api.ports_publish(format!("c{n}"), request).await).await;
            }
            Step::Exit(n) => self.delete(self.port(n)).await,
            Step::DeleteInterface(n) => {
                let links = self.host.kernel().links.clone();
                self.delete(
                    links.values().find(|link| link.name == format!("ov-1{n}")).and_then(|end| end.peer),
                )
                .await;
            }
            Step::UnderlayMtu(mtu) => {
                self.host.kernel().device("eth0").mtu = mtu;
                self.update(Update::Netlink).await;
            }
            Step::FlushRuleset => {
                self.host.kernel().flush_ruleset();
                self.update(Update::Ruleset).await;
            }
            Step::Fail(calls) => self.host.kernel().fails_after = Some(calls),
            Step::Loading(true) => self.host.kernel().is_loading = true,
            Step::Loading(false) => self.finish_loading().await,
            Step::Audit => {
                if let Some(Running { agent, .. }) = &self.running {
                    agent.lock().await.audit().await;
                }
            }
            Step::Kill => self.running = None,
            Step::Start if self.running.is_some() => {}
            // The service manager starts an agent again that a failed call has ended.
            Step::Start => {
                self.running = Some(match self.start().await {
                    Ok(running) => running,
                    Err(_) => self.start().await.expect("started"),
                });
            }
        }
    }

    async fn start(&self) -> anyhow::Result<Running> {
        let (paths, config) = (paths(self.dir.path()), Config::parse(CONFIG, "h1").expect("valid"));
        let host = || Box::new(self.host.clone());
        let kernel = wiring::Kernel { host: host(), netfilter: host(), datapath: host(), pair: Pair::Veth };
        let underlay = UnderlayManager::open(&paths.state_dir, &config, &self.host).await?;
        let mut agent = Agent::new(&paths, &config, Capabilities::default(), underlay, kernel)?;
        agent.schedule = Schedule::new(&self.parts);
        agent.start(Some(Event::Cluster(self.cluster.clone()))).await?;
        let agent = Arc::new(Mutex::new(agent));
        Ok(Running { api: Handle::new(Arc::clone(&agent), &paths.run_dir, Heartbeat::new()), agent })
    }

    pub(super) async fn attach(&self, n: u8) {
        let (network, name) = (format!("n{}", n % NETWORKS), Some(format!("c{n}")));
        let add = EndpointAdd {
            network,
            name,
            netns: format!("/c{n}"),
            ifname: "eth0".into(),
            ..EndpointAdd::default()
        };
        self.request(async |api| api.endpoint_add(add, NamespaceFds::own().expect("opened")).await).await;
    }

    pub(super) async fn set_engine(&self, engine: Arc<dyn Engine>) {
        self.running.as_ref().expect("an agent").agent.lock().await.engine = engine;
    }

    /// Delivers an event of the engine.
    pub(super) async fn send(&self, event: Event) {
        if let Some(Running { agent, .. }) = &self.running {
            agent.lock().await.cluster_changed(Some(event)).await;
        }
    }

    /// Sends a request, which the agent may refuse.
    async fn request<T>(&self, send: impl AsyncFnOnce(&Handle) -> T) {
        if let Some(Running { api, .. }) = &self.running {
            send(api).await;
        }
    }

    async fn update(&self, update: Update) {
        if let Some(Running { agent, .. }) = &self.running {
            agent.lock().await.update(update).await;
        }
    }

    async fn finish_loading(&self) {
        if std::mem::take(&mut self.host.kernel().is_loading) {
            self.update(Update::Loaded).await;
        }
    }

    async fn delete(&self, port: Option<Ifindex>) {
        let Some(port) = port else { return };
        self.host.kernel().delete(port);
        if let Some(Running { agent, .. }) = &self.running {
            agent.lock().await.host_changed(Change::LinkGone(port)).await;
        }
    }

    /// The host's end of a container's pair.
    pub(super) fn port(&self, container: u8) -> Option<Ifindex> {
        let (id, _) = self
            .cluster
            .endpoints
            .iter()
            .find(|(_, endpoint)| endpoint.name == Some(format!("c{container}")))?;
        self.host.kernel().index(&host_ifname(id))
    }

    pub(super) fn api(&self) -> &Handle {
        &self.running.as_ref().expect("an agent").api
    }

    pub(super) async fn status(&self) -> Status {
        self.api().status().await.expect("a status")
    }

    /// The codes of its problems.
    pub(super) async fn problems(&self) -> Vec<String> {
        let codes: BTreeSet<_> =
            self.status().await.problems.into_iter().map(|problem| problem.code).collect();
        codes.into_iter().collect()
    }

    pub(super) fn installed(&self) -> Installed {
        let kernel = self.host.kernel();
        let host = HostSettings {
            mtus: kernel.links.values().map(|link| (link.name.clone(), link.mtu)).collect(),
            routes: kernel.routes.clone(),
            firewall: kernel.rules.fingerprint(),
            accepted: kernel.accepted.clone(),
            exempt: kernel.exempt.clone(),
            route_localnet: kernel.route_localnet.clone(),
            forwards: kernel.forwards,
        };
        let zone = fs::read_to_string(paths(self.dir.path()).run_dir.join(overlay_dns::ZONE_FILE)).ok();
        Installed { tables: kernel.datapath.tables.clone(), host, zone }
    }
}

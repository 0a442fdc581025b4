//! A host with the fake engine, the fake agent and the real driver, and the steps of its history.

use std::{sync::Arc, time::Duration};

use anyhow::{Result, bail};
use bollard::models::EventMessageTypeEnum as Kind;
use tempfile::TempDir;
use tokio::time::sleep;

use super::{
    super::fake::Fake,
    engine::FakeDocker,
    expected::check_boot,
    objects::{Container, Flags, NetworkIndex, Service, Spec},
};
use crate::{
    driver::{Driver, DriverError, DriverResult, Scope},
    engine::Dockerd,
    jobs,
    runner::Running,
    store::Store,
};

/// The name of a container or of a service.
type Name = &'static str;
/// How long a booting engine's containers run before the engine serves its API.
const BOOT_TIME: Duration = Duration::from_secs(1);
/// The driver learns of a change in this time, also from an engine that replies slowly.
const LISTING_TIME: Duration = Duration::from_secs(40);

#[derive(Clone, Debug)]
pub(super) enum Step {
    CreateNetwork(NetworkIndex),
    RemoveNetwork(NetworkIndex),
    Run(Name, Flags),
    Container(Name, Action),
    /// Creates a service, or starts an update that pauses after its first task.
    Deploy(Name, Spec),
    /// Replaces all tasks of a service by this many.
    Replace(Name, u8),
    /// Adds or removes the policy label of a service, which replaces no task.
    Relabel(Name, bool),
    RemoveService(Name),
    Lead(bool),
    LoseCalls(u8),
    Latency(Duration),
    Driver(bool),
    Agent(bool),
    /// Whether the agent's replies to the writes of policies time out.
    LateReplies(bool),
    RestartEngine,
    Wait(Duration),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    Start,
    Stop,
    Crash,
    Remove,
    /// An updater recreates the container with its MAC address, and with another IP address.
    Update,
    /// Connects the container to a network, or disconnects it.
    Toggle(NetworkIndex),
}

pub(super) struct Host {
    pub(super) docker: FakeDocker,
    pub(super) agent: Arc<Fake>,
    dir: TempDir,
    scope: Scope,
    jobs: Vec<Running>,
    /// The task of a job that never runs.
    planted_fault: Option<&'static str>,
    /// The last byte of the last address of a service or task.
    last_host: u8,
}

impl Host {
    pub(super) fn new(scope: Scope, planted_fault: Option<&'static str>) -> Result<Self> {
        // The store syncs each write.
        let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())?;
        let docker = FakeDocker::default();
        docker.state().is_swarm = scope == Scope::Swarm;
        docker.state().data_root = dir.path().into();
        Ok(Self {
            docker,
            agent: Arc::default(),
            dir,
            scope,
            jobs: Vec::new(),
            planted_fault,
            last_host: 100,
        })
    }

    pub(super) async fn run(&mut self, steps: impl IntoIterator<Item = Step>) -> Result<()> {
        for step in steps {
            let turn = Arc::clone(&self.docker.turn).lock_owned().await;
            let pause = self.apply(step).await?;
            drop(turn);
            sleep(pause).await;
        }
        Ok(())
    }

    /// Returns how long to wait after the step.
    async fn apply(&mut self, step: Step) -> Result<Duration> {
        match step {
            Step::CreateNetwork(index) => {
                self.docker.state().networks.entry(index).or_default();
                self.docker.allocate_networks().await;
            }
            Step::RemoveNetwork(index) => self.remove_network(index).await?,
            Step::Run(name, flags) => accept_outage(self.run_container(name, flags, None).await)?,
            Step::Container(name, action) => accept_outage(self.act(name, action).await)?,
            Step::Deploy(name, spec) => self.deploy(name, spec).await,
            Step::Replace(name, count) => self.replace_tasks(name, usize::MAX, count),
            Step::Relabel(name, has_rules) => {
                let mut state = self.docker.state();
                state.services.entry(name).and_modify(|service| service.spec.has_rules = has_rules);
                state.emit(Kind::SERVICE);
            }
            Step::RemoveService(name) => {
                self.docker.state().services.remove(name);
                self.docker.state().emit(Kind::SERVICE);
            }
            Step::Lead(is_leader) => self.docker.state().is_follower = !is_leader,
            Step::LoseCalls(count) => self.docker.state().lost_calls = count,
            Step::Latency(latency) => self.docker.state().latency = latency,
            Step::Driver(true) => self.start_driver().await?,
            Step::Driver(false) => self.stop_driver(),
            Step::Agent(is_up) => self.agent.state().is_unavailable = !is_up,
            Step::LateReplies(is_late) => self.agent.state().has_late_replies = is_late,
            Step::RestartEngine => self.restart_engine().await?,
            Step::Wait(pause) => return Ok(pause),
        }
        Ok(Duration::ZERO)
    }

    async fn start_driver(&mut self) -> Result<()> {
        if !self.jobs.is_empty() {
            return Ok(());
        }
        let mut driver = Driver::new(Arc::clone(&self.agent), self.scope, Store::open(self.dir.path())?);
        driver.engine = Dockerd::new(Some(self.dir.path().into()), Arc::new(self.docker.clone()));
        if self.scope == Scope::Swarm {
            driver.engine.swarm().await?;
        }
        let driver = Arc::new(driver);
        self.jobs = jobs::start(&driver);
        if let Some(fault) = self.planted_fault {
            self.jobs.iter().find(|(task, _)| *task == fault).expect("the task of a job").1.abort();
        }
        self.docker.state().driver = Some(driver);
        Ok(())
    }

    fn stop_driver(&mut self) {
        self.jobs.drain(..).for_each(|(_, job)| job.abort());
        self.docker.state().driver = None;
    }

    fn is_up(&self) -> bool {
        !self.jobs.is_empty() && !self.agent.state().is_unavailable
    }

    fn has_network(&self, index: NetworkIndex) -> bool {
        self.docker.state().networks.get(&index).is_some_and(|it| it.options.is_some())
    }

    fn find(&self, is_it: impl Fn(&Container) -> bool) -> Option<Container> {
        self.docker.state().containers.values().find(|it| is_it(it)).cloned()
    }

    /// A network that is removed during an outage stays in the cluster until `overlay docker gc`, so no history does that.
    async fn remove_network(&self, index: NetworkIndex) -> DriverResult<()> {
        let is_unused =
            self.docker.state().services.is_empty() && self.find(|it| it.networks.contains(&index)).is_none();
        if is_unused && self.is_up() {
            self.docker.remove_network(index).await?;
            // The network returns with the same ID, which Docker's networks never do.
            sleep(LISTING_TIME).await;
        }
        Ok(())
    }

    async fn run_container(&self, name: Name, mut flags: Flags, mac: Option<String>) -> DriverResult<()> {
        if self.find(|it| it.name == name).is_some() || !self.has_network(flags.network) {
            return Ok(());
        }
        flags.has_fixed_ip &= self.find(|it| it.flags.has_fixed_ip).is_none();
        flags.has_rules &= self.scope == Scope::Cluster;
        let id = self.docker.state().new_id();
        let networks = [flags.network].into();
        let new = Container { id: id.clone(), name: name.into(), flags, networks, ..Container::default() };
        self.docker.change(&id, |it| *it = new);
        self.start(&id, mac).await
    }

    /// A user sees the error of a manual start, so nobody may repeat that start.
    async fn start(&self, id: &str, mac: Option<String>) -> DriverResult<()> {
        self.docker.start(id, mac).await?;
        self.docker.change(id, |it| it.should_run = true);
        Ok(())
    }

    async fn remove(&self, id: &str) {
        self.docker.exit(id).await;
        self.docker.state().containers.remove(id);
    }

    async fn act(&self, name: Name, action: Action) -> DriverResult<()> {
        let docker = &self.docker;
        let Some(Container { id, flags, endpoints, is_running, .. }) = &self.find(|it| it.name == name)
        else {
            return Ok(());
        };
        match action {
            Action::Start => self.start(id, None).await?,
            Action::Remove => self.remove(id).await,
            Action::Stop if *is_running => {
                docker.change(id, |it| (it.was_stopped_manually, it.should_run) = (true, false));
                docker.exit(id).await;
            }
            Action::Crash if *is_running => {
                docker.exit(id).await;
                self.apply_restart_policy(id).await?;
            }
            Action::Update if *is_running => {
                let (&network, old) = endpoints.first_key_value().expect("an endpoint");
                self.remove(id).await;
                self.run_container(
                    name,
                    Flags { network, has_fixed_ip: false, ..*flags },
                    Some(old.mac.clone()),
                )
                .await?;
            }
            Action::Toggle(network) if *is_running && self.has_network(network) => {
                if !endpoints.contains_key(&network) {
                    docker.join(id, network, None).await?;
                } else if endpoints.len() > 1 {
                    docker.leave(id, network).await;
                    docker.change(id, |it| _ = it.networks.remove(&network));
                }
                docker.state().emit(Kind::NETWORK);
            }
            Action::Stop | Action::Crash | Action::Update | Action::Toggle(_) => {}
        }
        Ok(())
    }

    async fn apply_restart_policy(&self, id: &str) -> DriverResult<()> {
        self.docker.change(id, |it| it.should_run &= it.flags.restarts);
        if self.docker.container(id).should_run { self.docker.start(id, None).await } else { Ok(()) }
    }

    async fn restart_engine(&self) -> Result<()> {
        let ids: Vec<_> = self.docker.state().containers.keys().cloned().collect();
        self.docker.state().is_booting = true;
        self.docker.state().subscribers.clear();
        for id in &ids {
            self.docker.exit(id).await;
        }
        let latency = self.docker.state().latency;
        sleep(BOOT_TIME + latency).await;
        for id in &ids {
            // A driver that has had no listing yet frees no address. It starts the container once it has a listing.
            let _may_be_refused = self.apply_restart_policy(id).await;
        }
        sleep(BOOT_TIME).await;
        check_boot(&self.docker.state(), &self.agent.state())?;
        self.docker.state().is_booting = false;
        Ok(())
    }

    async fn deploy(&mut self, name: Name, spec: Spec) {
        if !spec.networks.iter().all(|index| self.has_network(*index)) {
            return;
        }
        for index in &spec.networks {
            let created = self.docker.created_elsewhere(*index);
            let networks = &mut self.agent.state().networks;
            if networks.iter().all(|it| it.name != created.name) {
                networks.push(created);
            }
        }
        let is_paused = self.docker.state().services.get(name).map(Service::is_paused);
        match is_paused {
            None => {
                self.last_host += 1;
                self.docker
                    .state()
                    .services
                    .insert(name, Service { id: self.last_host, spec, ..Service::default() });
                self.replace_tasks(name, 0, 2);
            }
            Some(false) if self.is_up() => {
                // The API does not tell a task's VIP, so the driver must have listed the service before the update.
                sleep(LISTING_TIME).await;
                self.docker.state().services.entry(name).or_default().spec = spec;
                self.replace_tasks(name, 1, 0);
            }
            Some(_) => {}
        }
    }

    fn replace_tasks(&mut self, name: Name, stopped: usize, started: u8) {
        let mut state = self.docker.state();
        let Some(service) = state.services.get_mut(name) else { return };
        service.tasks = std::mem::take(&mut service.tasks).into_iter().skip(stopped).collect();
        for _ in 0..started {
            self.last_host += 1;
            service.tasks.insert(self.last_host, service.spec.clone());
        }
        state.emit(Kind::SERVICE);
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.stop_driver();
    }
}

/// A history has only requests that Docker's own drivers accept.
fn accept_outage(result: DriverResult<()>) -> Result<()> {
    match result {
        Ok(()) | Err(DriverError::Unavailable(_)) => Ok(()),
        Err(DriverError::Refused(why)) => bail!("a container is refused: {why}"),
    }
}

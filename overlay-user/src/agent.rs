//! The node agent: follows the cluster engine, keeps the kernel at the desired state, and serves the API.
//!
//! The agent consists of parts that own their state: `underlay`, `endpoints`, `encryption`, `firewall`, `multicast`,
//! `direct`, `dns`, `flows`, `host_routes`, `recovery`, `reconciler` and `health`. A part gets what it needs as arguments and never sees `Agent`,
//! which `wiring` defines. The event loop here and the API handlers in `control` share the `Agent` behind one lock.

mod clock;
mod configure;
mod control;
#[cfg(feature = "decoders")]
pub mod decoders;
mod direct;
mod dns;
mod encryption;
mod endpoints;
mod firewall;
#[cfg(test)]
mod fixture;
mod flows;
mod health;
mod host_routes;
mod hostname;
mod multicast;
pub(crate) mod preflight;
mod presence;
mod reconciler;
mod recovery;
mod report;
mod underlay;
mod upgrade;
mod wiring;

use std::{process::ExitCode, sync::Arc, time::Duration};

use anyhow::Context as _;
use futures_util::FutureExt as _;
use overlay_api::{access::Admins, monitor::Monitor, server, socket::ApiSocket};
use overlay_bpf::OpenOptions;
use overlay_host::{
    firewall::RulesetWatch,
    netlink::watch::{Change, Watch},
};
use overlay_model::{config::Config, paths::Paths};
use overlay_probe::Probes;
use overlay_util::{heap, throttle::Throttle};
use tokio::{
    select,
    signal::unix::{Signal, SignalKind, signal},
    sync::Mutex,
    time::{Instant, MissedTickBehavior, interval, sleep},
};

pub use self::{
    configure::{AgentArgs, configure},
    upgrade::upgrade,
};
use self::{
    health::{Heartbeat, Notify, Tasks},
    wiring::Agent,
};
use crate::engine::{self, Events};

/// How often the kernel is compared with the desired state.
const AUDIT_INTERVAL: Duration = Duration::from_secs(5);
/// How often the DNS server is checked.
const DNS_INTERVAL: Duration = Duration::from_secs(1);
/// The cost of the zone grows with the number of names, so changes may have to wait for each other.
const DNS_THROTTLE: Throttle = Throttle { factor: 3, min: Duration::ZERO, max: Duration::from_secs(1) };
/// How often a key rotation or a new WireGuard device is polled for its next step.
const SETTLE_INTERVAL: Duration = Duration::from_millis(100);

/// The agent, shared by its loop and the API handlers.
type Shared = Arc<Mutex<Agent>>;

/// Runs the agent until SIGTERM or SIGINT. The datapath stays installed and keeps forwarding.
pub fn run(paths: &Paths, config: Config) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(serve(paths, config))
}

async fn serve(paths: &Paths, mut config: Config) -> anyhow::Result<ExitCode> {
    let mut stop = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    preflight::check(&paths.pin_dir)?;
    preflight::disable_core_dumps();
    let admins = Admins::resolve(&config.api.admins)?;
    select! {
        result = underlay::wait_for_underlay(&paths.state_dir, &mut config) => result?,
        _ = stop.0.recv() => return Ok(ExitCode::SUCCESS),
        _ = stop.1.recv() => return Ok(ExitCode::SUCCESS),
    }
    // Bind before any change, so that a second agent cannot touch what the first installed.
    let socket = ApiSocket::bind(&paths.run_dir, config.api.group.as_deref())?;
    let monitor = Monitor::bind(config.metrics.listen).await?;
    // Subscribe before the first read, so that no change is missed.
    let watch = Watch::start().context("cannot watch the network configuration")?;
    let options = open_options(&config)?;
    let mut launcher = engine::select(&config);
    launcher.prepare(paths, &config)?;
    let mut agent = Agent::open(paths, &config, launcher.capabilities(), options).await?;
    let mut events = match agent.join(&mut *launcher, paths, &config).await {
        Ok(events) => events,
        Err(error) => {
            agent.abandon();
            return Err(error);
        }
    };
    if let Some(trace) = agent.reconciler.datapath.trace() {
        tokio::spawn(trace.run());
    }
    agent.start(events.next().await).await?;
    let (engine, probes) = (Arc::clone(&agent.engine), agent.underlay.probes().clone());
    let tasks = agent.health.tasks.clone();
    tasks.spawn("path probes", &(probes.clone(), config.vxlan.port), |(probes, port)| {
        probes.run(port).map(Ok)
    });
    let agent = Arc::new(Mutex::new(agent));
    let (done, stopped) = tokio::sync::oneshot::channel::<()>();
    let heartbeat = Heartbeat::new();
    let handle = control::Handle::new(Arc::clone(&agent), &paths.run_dir, heartbeat.clone());
    spawn_tasks(&tasks, &agent, &handle);
    tokio::spawn(monitor.serve(handle.clone()));
    let api = tokio::spawn(server::serve(socket, handle, admins, async move {
        // Dropping `done` ends the wait.
        let _closed = stopped.await;
    }));
    tracing::info!(node = config.node.name, "running");
    let mut notify = Notify::from_env();
    notify.ready();
    run_loop(&agent, events, watch, &probes, stop, &mut notify, &heartbeat).await;
    notify.stopping();
    agent.lock().await.health.save_history();
    if let Some(membership) = engine.membership() {
        membership.pause().await;
    }
    drop(done);
    api.await?.context("the API socket failed")?;
    tracing::info!("stopped; the datapath keeps forwarding");
    Ok(ExitCode::SUCCESS)
}

/// Starts the tasks that take turns with the event loop.
fn spawn_tasks(tasks: &Tasks, agent: &Shared, handle: &control::Handle) {
    tasks.spawn("queued detach requests", handle, |handle| handle.drain_queue().map(Ok));
    tasks.spawn("requests of peers", handle, |handle| handle.serve_peers().map(Ok));
    tasks.spawn("ports of labels", handle, |handle| handle.run_label_ports().map(Ok));
    tasks.spawn("host endpoints", handle, |handle| handle.run_host_endpoints().map(Ok));
    tasks.spawn("DNS", agent, |agent| sync_dns(agent).map(Ok));
    tasks.spawn("multicast", agent, snoop_multicast);
    tasks.spawn("flows", agent, read_flows);
    tasks.spawn("firewall drops", agent, |agent| read_firewall_drops(agent).map(Ok));
    tasks.spawn("direct and translated paths", agent, |agent| renew_paths(agent).map(Ok));
}

async fn snoop_multicast(agent: Shared) -> anyhow::Result<()> {
    let agent = &*agent;
    let reader = agent.lock().await.reconciler.datapath.snoop_reader()?;
    Ok(multicast::run(reader, |input| async move { agent.lock().await.handle_multicast(&input) }).await?)
}

async fn read_flows(agent: Shared) -> anyhow::Result<()> {
    let agent = &*agent;
    let reader = agent.lock().await.reconciler.datapath.event_reader()?;
    Ok(flows::run(reader, |events| async move { agent.lock().await.add_events(&events) }).await?)
}

async fn read_firewall_drops(agent: Shared) {
    let agent = &*agent;
    flows::run_firewall(|packets| async move { agent.lock().await.add_firewall_drops(&packets) }).await;
}

/// Follows each change with the DNS server's zone, and watches the server while a network has DNS.
async fn sync_dns(agent: Shared) {
    let changed = Arc::clone(&agent.lock().await.dns.changed);
    loop {
        let start = Instant::now();
        let is_active = agent.lock().await.sync_dns().await;
        sleep(DNS_THROTTLE.pause(start.elapsed())).await;
        select! {
            () = changed.notified() => {}
            () = sleep(DNS_INTERVAL), if is_active => {}
        }
    }
}

/// Maintains the direct and the translated paths for as long as the agent runs.
async fn renew_paths(agent: Shared) {
    loop {
        let interval = agent.lock().await.renew_paths().await;
        sleep(interval).await;
    }
}

fn open_options(config: &Config) -> anyhow::Result<OpenOptions> {
    let by = preflight::attach_mode(config.node.hooks)?;
    Ok(OpenOptions {
        trace_sample: config.trace.sample,
        attach_mode: by,
        connections: config.connections,
        translation: config.translation,
        ..OpenOptions::default()
    })
}

/// Handles events until a signal arrives.
async fn run_loop(
    agent: &Shared,
    mut events: Box<dyn Events>,
    mut watch: Watch,
    probes: &Probes,
    mut stop: (Signal, Signal),
    notify: &mut Notify,
    heartbeat: &Heartbeat,
) {
    let mut audit = interval(AUDIT_INTERVAL);
    audit.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut ruleset = RulesetWatch::start();
    loop {
        heartbeat.beat();
        let is_settling = {
            let agent = agent.lock().await;
            agent.encryption.is_settling(&agent.state)
        };
        select! {
            _ = stop.0.recv() => return,
            _ = stop.1.recv() => return,
            event = events.next() => agent.lock().await.cluster_changed(event).await,
            change = watch.next() => match change {
                Some(change) => agent.lock().await.host_changed(change).await,
                None => watch = resubscribe(agent, notify).await,
            },
            () = probes.changed() => agent.lock().await.probes_changed().await,
            () = ruleset.changed() => agent.lock().await.ruleset_changed().await,
            _ = audit.tick() => {
                let mut agent = agent.lock().await;
                agent.health.check_tasks();
                agent.audit().await;
                notify.status(&agent.status_line());
                heap::trim();
            }
            () = sleep(SETTLE_INTERVAL), if is_settling => agent.lock().await.advance_encryption().await,
            () = notify.due() => notify.alive(),
        }
    }
}

/// Subscribes to netlink again after the socket failed, however long that takes. Audits continue meanwhile.
async fn resubscribe(agent: &Shared, notify: &mut Notify) -> Watch {
    loop {
        notify.alive();
        match Watch::start() {
            Ok(watch) => {
                agent.lock().await.host_changed(Change::Lost).await;
                return watch;
            }
            Err(error) => {
                tracing::warn!(%error, "cannot watch the network configuration; trying again");
                agent.lock().await.audit().await;
                sleep(AUDIT_INTERVAL).await;
            }
        }
    }
}

//! The node agent: follows the cluster engine, keeps the kernel at the desired state, and serves the API.
//!
//! Each of the host's resources has a manager that owns its state, such as `underlay`, `endpoints` or `firewall`. A manager gets
//! what it needs as arguments, and changes the kernel through `edge`. `wiring` connects the managers. The event loop here and the
//! API handlers in `control` share the `Agent` behind one lock.
//!
//! The agent watches netlink for changes to devices, addresses, routes and neighbours. Changes are debounced for 20 ms,
//! but a deleted device is handled at once. After lost messages the agent reads everything again.

mod broadcasts;
mod changes;
mod clock;
mod configure;
mod control;
#[cfg(feature = "decoders")]
pub mod decoders;
mod direct;
mod dns;
mod docker_drops;
mod edge;
mod encryption;
mod endpoints;
mod firewall;
#[cfg(test)]
mod fixture;
mod flows;
mod gateway_bridge;
mod gateway_sources;
mod health;
mod host_attempts;
mod host_routes;
mod hostname;
mod ipv6_ports;
mod large_datagrams;
mod multicast;
pub(crate) mod preflight;
mod presence;
mod proxies;
mod reconciler;
mod recovery;
mod redirects;
mod remote_ports;
mod reply_routes;
mod report;
#[cfg(test)]
mod tests;
mod underlay;
mod unreachable;
mod upgrade;
mod wiring;

use std::{process::ExitCode, sync::Arc, time::Duration};

use anyhow::Context as _;
use overlay_api::{access::Admins, monitor::Monitor, server, socket::ApiSocket};
use overlay_bpf::{Bpf, OpenOptions, TraceReader};
use overlay_dns::FailedLookup;
use overlay_host::{
    firewall::RulesetWatch,
    netlink::watch::{Change, Watch},
};
use overlay_model::{config::Config, paths::Paths};
use overlay_util::{heap, tasks::Tasks};
use tokio::{
    select,
    signal::unix::{Signal, SignalKind, signal},
    sync::Mutex,
    time::{Instant, MissedTickBehavior, interval, sleep, sleep_until},
};

pub(crate) use self::configure::configure_with;
pub use self::{
    configure::{AgentArgs, configure},
    upgrade::upgrade,
};
use self::{
    control::Handle,
    health::{Heartbeat, Notify},
    wiring::{Agent, Update},
};
use crate::engine::{self, Events};

/// How often the kernel is compared with the desired state.
const AUDIT_INTERVAL: Duration = Duration::from_secs(5);
const TICK_INTERVAL: Duration = Duration::from_secs(1);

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
    preflight::raise_file_limit();
    let admins = Admins::resolve(&config.api.admins)?;
    let mut launcher = engine::select(&config);
    launcher.choose_vtep(paths, &mut config, underlay::last_vtep(&paths.state_dir)).await?;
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
    launcher.prepare(paths, &config)?;
    let mut agent = Agent::open(paths, &config, launcher.capabilities(), options).await?;
    let mut events = match agent.join(&mut *launcher, paths, &config).await {
        Ok(events) => events,
        Err(error) => {
            agent.abandon();
            return Err(error);
        }
    };
    if let Some(trace) = agent.reconciler.datapath.bpf().and_then(Bpf::trace) {
        agent.health.tasks.spawn_infallible("traces", &trace, TraceReader::run);
    }
    agent.start(events.next().await).await?;
    let (engine, probes) = (Arc::clone(&agent.engine), agent.underlay.probes().clone());
    let tasks = agent.health.tasks.clone();
    tasks.spawn_infallible("path probes", &(probes, config.vxlan.port), |(probes, port)| probes.run(port));
    let encrypted = (agent.underlay.encrypted.probes.clone(), config.vxlan.port);
    tasks.spawn_infallible("encrypted path probes", &encrypted, |(probes, port)| probes.run_encrypted(port));
    let loaded = Arc::new(tokio::sync::Notify::new());
    if let Some(bpf) = agent.reconciler.datapath.bpf_mut() {
        let loaded = Arc::clone(&loaded);
        bpf.load_in_background(move || loaded.notify_one());
    }
    let agent = Arc::new(Mutex::new(agent));
    let (done, stopped) = tokio::sync::oneshot::channel::<()>();
    let heartbeat = Heartbeat::new();
    let handle = Handle::new(Arc::clone(&agent), &paths.run_dir, heartbeat.clone());
    spawn_tasks(&tasks, &agent, &handle);
    let monitor = tokio::spawn(monitor.serve(handle.clone()));
    let mut api = tokio::spawn(server::serve(socket, handle, admins, async move {
        // Dropping `done` ends the wait.
        let _closed = stopped.await;
    }));
    tracing::info!(node = config.node.name, "running");
    let mut notify = Notify::from_env();
    notify.ready();
    // These two own their sockets, so only a new process can restart them.
    select! {
        () = run_loop(&agent, events, watch, &loaded, stop, &mut notify, &heartbeat) => {}
        ended = &mut api => return ended?.context("the API socket failed").map(|()| ExitCode::FAILURE),
        Err(error) = monitor => return Err(error).context("the metrics server failed"),
    }
    notify.stopping();
    agent.lock().await.health.save_history();
    agent.lock().await.withdraw_route_mtus().await;
    if let Some(membership) = engine.membership() {
        membership.pause().await;
    }
    drop(done);
    api.await?.context("the API socket failed")?;
    tracing::info!("stopped; the datapath keeps forwarding");
    Ok(ExitCode::SUCCESS)
}

/// Starts the tasks that take turns with the event loop.
fn spawn_tasks(tasks: &Tasks, agent: &Shared, handle: &Handle) {
    tasks.spawn_infallible("queued detach requests", handle, Handle::drain_queue);
    tasks.spawn_infallible("requests of peers", handle, Handle::serve_peers);
    tasks.spawn_infallible("ports of labels", handle, Handle::run_label_ports);
    tasks.spawn_infallible("host endpoints", handle, Handle::run_host_endpoints);

    tasks.spawn("multicast", agent, snoop_multicast);
    tasks.spawn("flows", agent, read_flows);
    tasks.spawn("failed lookups", agent, read_lookups);
    tasks.spawn_infallible("firewall drops", agent, read_firewall_drops);
    tasks.spawn_infallible("direct and translated paths", agent, renew_paths);
}

async fn snoop_multicast(agent: Shared) -> anyhow::Result<()> {
    let agent = &*agent;
    let Some(reader) = agent.lock().await.reconciler.datapath.bpf().map(Bpf::snoop_reader) else {
        return Ok(());
    };
    Ok(multicast::run(reader?, |input| async move { agent.lock().await.handle_multicast(&input) }).await?)
}

async fn read_flows(agent: Shared) -> anyhow::Result<()> {
    let agent = &*agent;
    let Some(reader) = agent.lock().await.reconciler.datapath.bpf().map(Bpf::event_reader) else {
        return Ok(());
    };
    Ok(flows::run(reader?, |events| async move { agent.lock().await.add_events(&events) }).await?)
}

async fn read_lookups(agent: Shared) -> anyhow::Result<()> {
    let socket = FailedLookup::listen(&agent.lock().await.dns.run_dir)?;
    loop {
        let lookup = FailedLookup::receive(&socket).await?;
        let Agent { flows, state, reconciler, .. } = &mut *agent.lock().await;
        flows.add_lookup(lookup, state, reconciler.installed());
    }
}

async fn read_firewall_drops(agent: Shared) {
    let agent = &*agent;
    flows::run_firewall(|packets| async move { agent.lock().await.add_firewall_drops(&packets) }).await;
}

/// Maintains the direct and the translated paths for as long as the agent runs.
async fn renew_paths(agent: Shared) {
    loop {
        let Some(interval) = agent.lock().await.renew_paths().await else { return };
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
    loaded: &tokio::sync::Notify,
    mut stop: (Signal, Signal),
    notify: &mut Notify,
    heartbeat: &Heartbeat,
) {
    let mut audit = interval(AUDIT_INTERVAL);
    audit.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut tick = interval(TICK_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut key_tick = interval(SETTLE_INTERVAL);
    key_tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let probes = agent.lock().await.underlay.probes().clone();
    let encrypted_probes = agent.lock().await.underlay.encrypted.probes.clone();
    let stale = Arc::clone(&agent.lock().await.schedule.changed);
    let mut ruleset = RulesetWatch::start();
    loop {
        heartbeat.beat();
        notify.alive();
        let (is_settling, due) = {
            let agent = agent.lock().await;
            (agent.encryption.is_settling(&agent.state), agent.schedule.next_due())
        };
        select! {
            _ = stop.0.recv() => return,
            _ = stop.1.recv() => return,
            event = events.next() => agent.lock().await.cluster_changed(event).await,
            change = watch.next() => match change {
                Some(change) => agent.lock().await.host_changed(change).await,
                None => watch = resubscribe(agent, notify).await,
            },
            () = probes.changed() => agent.lock().await.update(Update::Probes).await,
            () = encrypted_probes.changed() => agent.lock().await.update(Update::Probes).await,
            () = ruleset.changed() => agent.lock().await.update(Update::Ruleset).await,
            () = loaded.notified() => agent.lock().await.update(Update::Loaded).await,
            _ = tick.tick() => { let mut agent = agent.lock().await; agent.check_replies(); agent.update(Update::Tick).await; }
            () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => agent.lock().await.settle().await,
            () = stale.notified() => {}
            _ = audit.tick() => {
                let mut agent = agent.lock().await;
                agent.audit().await;
                notify.status(&agent.status_line());
                heap::trim();
            }
            _ = key_tick.tick(), if is_settling => agent.lock().await.update(Update::KeyTick).await,
            () = notify.due() => {}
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

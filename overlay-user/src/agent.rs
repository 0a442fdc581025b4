//! The node agent: joins source, state, plan and data plane, and answers the API.
//!
//! One task owns nothing alone: the loop and the API's handlers lock the same `Agent`, do what they have to and
//! let go. All that decides is in `state` and `plan`; what is here moves values between them and the edges.

mod anchor;
mod attach;
mod attachments;
mod audit;
mod bindings;
mod configure;
mod control;
mod core;
#[cfg(feature = "decoders")]
pub mod decoders;
mod encryption;
mod endpoint_ports;
mod endpoints;
mod engine;
mod follow;
mod groups;
mod health;
mod history;
mod host_ports;
mod hosts;
mod identity;
mod ipam;
mod keys;
mod members;
mod moved;
mod node_keys;
mod notify;
mod outward;
mod pods;
mod preflight;
mod readiness;
mod reconcile;
mod registry;
mod report;
mod services;
mod upgrade;
mod veths;
mod wanted;
mod ways;

use std::{process::ExitCode, sync::Arc, time::Duration};

use anyhow::Context as _;
use tokio::{
    select,
    signal::unix::{Signal, SignalKind, signal},
    sync::Mutex,
    time::{MissedTickBehavior, interval, sleep},
};

use self::{core::Agent, engine::Source, notify::Notify, readiness::Heartbeat};
use crate::{
    api::{access::Admins, monitor::Monitor, server, socket::ApiSocket},
    config::Config,
    kernel::{
        datapath::bpf::OpenOptions,
        netlink::watch::{Change, Watch},
    },
    paths::Paths,
    ways::Probes,
};

pub use self::{
    configure::{AgentArgs, configure},
    upgrade::upgrade,
};

/// How often the kernel is compared with what it should hold.
const AUDIT: Duration = Duration::from_secs(5);

/// The pause before it is looked at again what is about to settle.
const SOON: Duration = Duration::from_millis(100);

/// The agent, shared by its loop and the handlers of the API.
type Shared = Arc<Mutex<Agent>>;

/// Runs the agent until SIGTERM or SIGINT. What it installed stays, and goes on forwarding.
pub fn run(paths: &Paths, config: Config) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(serve(paths, config))
}

async fn serve(paths: &Paths, config: Config) -> anyhow::Result<ExitCode> {
    let stop = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    preflight::check(&paths.pin_dir)?;
    preflight::dump_no_core();
    let admins = Admins::resolve(&config.api.admins)?;
    // Before anything is changed: a second agent must not touch what the first installed.
    let socket = ApiSocket::bind(&paths.run_dir, config.api.group.as_deref())?;
    let monitor = Monitor::bind(config.metrics.listen).await?;
    // Before anything is read: no change may fall between.
    let watch = Watch::start().context("cannot watch the network configuration")?;
    let options = OpenOptions {
        trace_sample: config.trace.sample,
        by: preflight::by(config.node.hooks)?,
        ..OpenOptions::default()
    };
    let engine = engine::prepare(paths, &config)?;
    let mut agent = Agent::open(paths, &config, options).await?;
    let mut source = match engine::open(paths, &config, engine, &mut agent).await {
        Ok(source) => source,
        Err(error) => {
            agent.abandon();
            return Err(error);
        }
    };
    if config.trace.sample > 0
        && let Some(trace) = agent.take_trace()
    {
        tokio::spawn(trace.run());
    }
    let ear = agent.reconciler.datapath.ear()?;
    agent.start(source.next().await).await?;
    let (gossip, probes) = (agent.gossip.clone(), agent.probes.clone());
    tokio::spawn(probes.clone().run(agent.vxlan.port));
    let agent = Arc::new(Mutex::new(agent));
    let (done, stopped) = tokio::sync::oneshot::channel::<()>();
    let heartbeat = Heartbeat::new();
    let handle = control::Handle::new(Arc::clone(&agent), &paths.run_dir, heartbeat.clone());
    tokio::spawn(handle.clone().drain_queue());
    tokio::spawn(monitor.serve(handle.clone()));
    let api = tokio::spawn(server::serve(socket, handle, admins, async move {
        // The sender is dropped when the loop ends: the same.
        let _ended = stopped.await;
    }));
    tokio::spawn(hosts::run(Arc::clone(&agent)));
    tokio::spawn(groups::run(Arc::clone(&agent), ear));
    tracing::info!(node = config.node.name, "running");
    let mut notify = Notify::from_env();
    notify.ready();
    run_loop(&agent, source, watch, &probes, stop, &mut notify, &heartbeat).await;
    notify.stopping();
    agent.lock().await.health.keep_history();
    if let Some(gossip) = gossip {
        gossip.pause().await;
    }
    drop(done);
    api.await?.context("the API socket failed")?;
    tracing::info!("stopped; what is installed goes on forwarding");
    Ok(ExitCode::SUCCESS)
}

/// Takes in what happens until a signal ends it.
async fn run_loop(
    agent: &Shared,
    mut source: Source,
    mut watch: Watch,
    probes: &Probes,
    mut stop: (Signal, Signal),
    notify: &mut Notify,
    heartbeat: &Heartbeat,
) {
    let mut audit = interval(AUDIT);
    audit.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        heartbeat.beat();
        let is_settling = agent.lock().await.is_settling();
        select! {
            _ = stop.0.recv() => return,
            _ = stop.1.recv() => return,
            said = source.next() => agent.lock().await.take_said(said).await,
            change = watch.next() => match change {
                Some(Change::Underlay { rerouted }) => {
                    let mut agent = agent.lock().await;
                    if rerouted {
                        agent.host.forget_routes();
                    }
                    agent.underlay_changed().await;
                }
                Some(Change::LinkGone(ifindex)) => agent.lock().await.link_gone(ifindex).await,
                Some(Change::Lost) => agent.lock().await.everything_changed().await,
                None => {
                    watch = restart(agent, notify).await;
                }
            },
            () = probes.changed() => agent.lock().await.underlay_changed().await,
            _ = audit.tick() => {
                let mut agent = agent.lock().await;
                agent.audit().await;
                notify.status(&report::line(&agent));
            }
            () = sleep(SOON), if is_settling => agent.lock().await.settle_keys().await,
            () = notify.due() => notify.alive(),
        }
    }
}

/// Subscribes again after a subscription broke, however long it takes; the audit goes on meanwhile.
async fn restart(agent: &Shared, notify: &mut Notify) -> Watch {
    loop {
        notify.alive();
        match Watch::start() {
            Ok(watch) => {
                agent.lock().await.everything_changed().await;
                return watch;
            }
            Err(error) => {
                tracing::warn!(%error, "cannot watch the network configuration; trying again");
                agent.lock().await.audit().await;
                sleep(AUDIT).await;
            }
        }
    }
}

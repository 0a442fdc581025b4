//! Supervises the agent as a child process of the plugin.

use std::{process::Stdio, time::Duration};

use overlay_model::paths::{PLUGIN_ROOT_VARIABLE, Paths};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::{Child, ChildStderr, Command},
    sync::watch,
    task::JoinHandle,
    time::{sleep, timeout},
};

use super::{agent_status::AgentStatus, find_engine, log::Log};

/// Minimum and maximum restart delay; it doubles on each restart.
const BACKOFF: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(10)];
/// How long the agent may take to stop before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// A supervised agent.
pub(super) struct Supervised {
    stop: watch::Sender<bool>,
    work: JoinHandle<()>,
}

impl Supervised {
    /// Starts an agent.
    pub(super) fn start(paths: &Paths, log: &Log, status: &AgentStatus) -> Self {
        let (stop, stopped) = watch::channel(false);
        let work = tokio::spawn(supervise(paths.clone(), log.clone(), status.clone(), stopped));
        Self { stop, work }
    }

    /// Stops the agent. The installed datapath keeps forwarding.
    pub(super) async fn stop(self) {
        self.stop.send_replace(true);
        if let Err(error) = self.work.await {
            tracing::warn!(%error, "the agent's supervisor failed");
        }
    }
}

async fn supervise(paths: Paths, log: Log, status: AgentStatus, mut stop: watch::Receiver<bool>) {
    let mut backoff = BACKOFF[0];
    loop {
        let started = tokio::time::Instant::now();
        match spawn(&paths) {
            Ok(mut child) => {
                let lines = tokio::spawn(forward_stderr(child.stderr.take(), log.clone()));
                let ended = tokio::select! {
                    ended = child.wait() => Some(ended),
                    () = stop_requested(&mut stop) => None,
                };
                let Some(ended) = ended else { return terminate(&mut child).await };
                tracing::warn!(?ended, "the agent exited; restarting it");
                // The pipe closes when the agent exits.
                status.exited(&lines.await.unwrap_or_default());
            }
            Err(error) => tracing::error!(%error, "cannot start the agent"),
        }
        backoff = if started.elapsed() > BACKOFF[1] { BACKOFF[0] } else { (backoff * 2).min(BACKOFF[1]) };
        tokio::select! {
            () = sleep(backoff) => {}
            () = stop_requested(&mut stop) => return,
        }
    }
}

/// Waits for a stop request.
async fn stop_requested(stop: &mut watch::Receiver<bool>) {
    // A dropped sender also means stop.
    let _result = stop.wait_for(|stop| *stop).await;
}

fn spawn(paths: &Paths) -> std::io::Result<Child> {
    let mut agent = Command::new("/proc/self/exe");
    agent.arg0("overlay").arg("agent").env_remove("KEY");
    agent.arg("--config").arg(&paths.config).arg("--run-dir").arg(&paths.run_dir);
    agent.arg("--state-dir").arg(&paths.state_dir).arg("--pin-dir").arg(&paths.pin_dir);
    agent.envs(find_engine::own_root().map(|root| (PLUGIN_ROOT_VARIABLE, root)));
    agent.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
    agent.spawn()
}

/// Copies the agent's stderr to the log, and returns its last line.
async fn forward_stderr(from: Option<ChildStderr>, log: Log) -> String {
    let mut last = String::new();
    let Some(from) = from else { return last };
    let mut lines = BufReader::new(from).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        log.line(&line);
        last = line;
    }
    last
}

async fn terminate(child: &mut Child) {
    let pid = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
    if let Some(pid) = pid {
        // It may have just exited.
        let _sent = kill_process(pid, Signal::TERM);
    }
    if timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
        tracing::warn!("the agent did not stop in time; killing it");
        let _killed = child.kill().await;
    }
}

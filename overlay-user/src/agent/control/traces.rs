//! Runs `overlay trace` for `explain`. It is a process of its own, because it enters the namespaces of containers.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use overlay_api::{
    server::{ApiError, ApiResult},
    types::{TraceQuery, TraceReport, TraceStart},
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    process::{Child, ChildStdin, ChildStdout, Command},
    sync::Mutex,
    time::timeout,
};

/// The most traces at a time.
const MAX_TRACES: usize = 4;
/// How long the process may take for a report.
const TIMEOUT: Duration = Duration::from_secs(12);

/// The running traces, by ID.
pub(super) struct Traces {
    run_dir: PathBuf,
    running: Mutex<BTreeMap<u32, Process>>,
}

/// It prints a report for each line of its input, and exits when that is closed.
struct Process {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Traces {
    pub(super) fn new(run_dir: &Path) -> Self {
        Self { run_dir: run_dir.to_owned(), running: Mutex::default() }
    }

    /// Returns once the trace runs. `start.node` must be this node's name.
    pub(super) async fn start(&self, start: &TraceStart) -> ApiResult<()> {
        let (seconds, endpoints) = (TraceStart::MAX_SECONDS, TraceStart::MAX_ENDPOINTS);
        if start.seconds > seconds || start.endpoints.len() > endpoints {
            return Err(ApiError::invalid(format!(
                "a trace lasts at most {seconds} s and has at most {endpoints} endpoints; ask for less"
            )));
        }
        let mut running = self.running.lock().await;
        running.retain(|_, process| matches!(process.child.try_wait(), Ok(None)));
        if running.contains_key(&start.id) {
            return Ok(());
        }
        if running.len() >= MAX_TRACES {
            return Err(ApiError::conflict(format!("{MAX_TRACES} traces are running; try again later")));
        }
        let mut process = self.spawn(start).map_err(failed)?;
        process.report().await.map_err(failed)?;
        running.insert(start.id, process);
        Ok(())
    }

    pub(super) async fn report(&self, query: &TraceQuery) -> ApiResult<TraceReport> {
        let mut running = self.running.lock().await;
        let missing = || ApiError::not_found("that trace has ended; start another");
        let mut process = running.remove(&query.id).ok_or_else(missing)?;
        let report = process.report().await.map_err(failed)?;
        running.extend((!query.stop).then_some((query.id, process)));
        Ok(report)
    }

    fn spawn(&self, start: &TraceStart) -> io::Result<Process> {
        let mut command = Command::new("/proc/self/exe");
        command
            .arg0("overlay")
            .args(["trace", &serde_json::to_string(start)?, "--run-dir"])
            .arg(&self.run_dir);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let (input, output) = child.stdin.take().zip(child.stdout.take()).ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(Process { child, input, output: BufReader::new(output) })
    }
}

impl Process {
    async fn report(&mut self) -> io::Result<TraceReport> {
        let mut line = String::new();
        self.input.write_all(b"\n").await?;
        timeout(TIMEOUT, self.output.read_line(&mut line)).await??;
        Ok(serde_json::from_str(&line)?)
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn failed(error: io::Error) -> ApiError {
    ApiError::failed(format!("the trace failed: {error}; see the agent's log"))
}

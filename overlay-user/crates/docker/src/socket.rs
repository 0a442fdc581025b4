//! The socket plugin: a driver next to a separately running agent, for engines without a swarm.

use std::{path::Path, process::ExitCode, sync::Arc, time::Duration};

use anyhow::Context as _;
use overlay_api::{client::Client, socket_path};
use overlay_model::paths::Paths;
use overlay_util::{
    files::ignore_missing,
    logging::{self, LogFormat},
};
use tokio::signal::unix::{SignalKind, signal};

use super::{
    agent::AgentClient,
    driver::{Driver, Scope},
    jobs, server,
    store::Store,
};

/// How long to wait for an agent that may be upgrading.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves the plugin API on a socket until SIGTERM or SIGINT.
pub fn run(paths: &Paths, socket: &Path) -> anyhow::Result<ExitCode> {
    logging::init(LogFormat::Text);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(async {
        let (mut term, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
        let store = Store::open(&paths.state_dir)
            .with_context(|| format!("cannot read the driver's state in {}", paths.state_dir.display()))?;
        let client = Client::new(socket_path(&paths.run_dir));
        let driver = Driver::new(AgentClient::new(client, STARTUP_TIMEOUT, ()), Scope::Cluster, store);
        let driver =
            Arc::new(driver.named(socket.file_stem().map(|name| name.to_string_lossy().into_owned())));
        let listener =
            server::bind(socket).with_context(|| format!("cannot listen at {}", socket.display()))?;
        jobs::start(&driver);
        tracing::info!(socket = %socket.display(), "the driver is listening");
        tokio::select! {
            served = server::serve(listener, driver) => served.context("the driver's socket failed")?,
            _ = term.recv() => {}
            _ = interrupt.recv() => {}
        }
        // A stale socket delays every list operation of the engine by 15 s.
        ignore_missing(std::fs::remove_file(socket))?;
        Ok(ExitCode::SUCCESS)
    })
}

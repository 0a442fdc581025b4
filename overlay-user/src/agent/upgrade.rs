//! `overlay upgrade`: replaces the attached programs with this binary's, without running an agent.

use std::process::ExitCode;

use anyhow::{Context as _, bail};
use overlay_bpf::{Bpf, OpenOptions};
use overlay_model::{
    config::Config,
    datapath::{DatapathError, ProgramInfo},
    paths::Paths,
    tables::event::Event,
};

use super::{
    configure::{AgentArgs, configure},
    open_options, preflight, underlay,
    wiring::Agent,
};
use crate::engine::{self, Capabilities};

/// Swaps the programs, and the maps if their version differs, without interrupting traffic. A failure before
/// all links are swapped is rolled back. With `downgrade`, it also replaces maps of a newer version.
pub fn upgrade(paths: &Paths, downgrade: bool) -> anyhow::Result<ExitCode> {
    let mut config = configure(paths, &AgentArgs::default())?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        preflight::check(&paths.pin_dir)?;
        let mut launcher = engine::select(&config);
        launcher.choose_vtep(paths, &mut config, underlay::last_vtep(&paths.state_dir)).await?;
        let (mut agent, agent_is_running) = open(paths, &config, launcher.capabilities(), downgrade).await?;
        let staged = agent.reconciler.datapath.is_staged();
        let before = agent.reconciler.datapath.programs()?;
        let cluster = launcher.snapshot(paths, &config).await?;
        if let Err(error) = install(&mut agent, cluster).await {
            agent
                .reconciler
                .datapath
                .bpf_mut()
                .map_or(Ok(()), Bpf::roll_back)
                .context("cannot restore the previous programs")?;
            return Err(error.context("nothing was changed"));
        }
        let after = agent.reconciler.datapath.programs()?;
        println!("{}", summary(staged, &before, &after));
        if agent_is_running && staged {
            println!("an agent of the previous version is still running; restart it");
        }
        Ok(ExitCode::SUCCESS)
    })
}

/// Opens the pinned objects. Also returns whether a running agent holds them, in which case only programs are
/// swapped.
async fn open(
    paths: &Paths,
    config: &Config,
    capabilities: Capabilities,
    downgrade: bool,
) -> anyhow::Result<(Agent, bool)> {
    let options = OpenOptions { downgrade, ..open_options(config)? };
    match Agent::open(paths, config, capabilities, options).await {
        Err(error) if matches!(error.downcast_ref(), Some(DatapathError::Locked { .. })) => {
            let shared_options = OpenOptions { beside_agent: true, ..options };
            Ok((Agent::open(paths, config, capabilities, shared_options).await?, true))
        }
        result => Ok((result?, false)),
    }
}

async fn install(agent: &mut Agent, cluster: Event) -> anyhow::Result<()> {
    agent.state.restore_host_gateways(agent.reconciler.installed());
    agent.start(Some(cluster)).await?;
    if let Some(error) = agent.reconciler.error() {
        bail!("{error}");
    }
    if agent.reconciler.datapath.is_staged() {
        // Without a cluster or an underlay there is nothing to fill new tables with.
        let reason = agent.state.source_error().map_or("the underlay is not usable", |error| &error.message);
        bail!("{reason}");
    }
    Ok(())
}

fn summary(staged: bool, before: &[ProgramInfo], after: &[ProgramInfo]) -> String {
    if !staged {
        return format!("nothing to do: the programs at {} hooks are already up to date", after.len());
    }
    let same = |program: &&ProgramInfo| before.iter().any(|known| known.id == program.id);
    let swapped = after.iter().filter(|program| !same(program)).count();
    format!("swapped the programs at {swapped} of {} hooks", after.len())
}

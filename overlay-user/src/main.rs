//! The `overlay` command.

use std::{
    convert::Infallible,
    env,
    os::unix::process::CommandExt as _,
    process::{Command, ExitCode},
};

use anyhow::Context as _;
use overlay_model::paths::Paths;
use overlay_user::{
    agent::{self, AgentArgs},
    cli, docker, plugin, uninstall,
};
use overlay_util::logging::{self, LogFormat};

fn main() -> ExitCode {
    if let Some(code) = plugin::run(&env::args_os().collect::<Vec<_>>()) {
        return code;
    }
    let entry = cli::Entry {
        // Read here, so that a new commit only relinks the binary.
        commit: option_env!("OVERLAY_COMMIT"),
        agent: run_agent,
        upgrade: run_upgrade,
        docker_serve: overlay_docker::run_socket,
        docker_plugin: docker::run_plugin,
        uninstall: run_uninstall,
    };
    cli::run(env::args_os(), &entry)
}

fn run_agent(paths: &Paths, args: &AgentArgs) -> anyhow::Result<ExitCode> {
    // Logging is not set up yet, so a configuration error prints like any other command's error.
    let config = agent::configure(paths, args)?;
    if args.join.is_some() {
        exec_without_token()
            .context("the token is stored, but the agent must be started again without it")?;
    }
    logging::init(config.log.format);
    agent::run(paths, config)
}

/// Replaces this process with one that has no join token. Every user can read a command line, and child processes inherit the
/// environment.
fn exec_without_token() -> std::io::Result<Infallible> {
    let mut command = Command::new(env::current_exe()?);
    let mut words = env::args_os();
    command.arg0(words.next().unwrap_or_default()).env_remove("OVERLAY_JOIN");
    while let Some(word) = words.next() {
        if word == "--join" {
            words.next();
        } else if !word.as_encoded_bytes().starts_with(b"--join=") {
            command.arg(word);
        }
    }
    Err(command.exec())
}

fn run_upgrade(paths: &Paths, downgrade: bool) -> anyhow::Result<ExitCode> {
    logging::init(LogFormat::Text);
    agent::upgrade(paths, downgrade)
}

fn run_uninstall(paths: &Paths) -> anyhow::Result<ExitCode> {
    logging::init(LogFormat::Text);
    uninstall::remove(paths)?;
    overlay_docker::remove_files(&paths.state_dir)?;
    println!("removed links, pins, devices and files");
    Ok(ExitCode::SUCCESS)
}

//! `overlay swarm`.

use std::{path::Path, process::ExitCode};

use anyhow::Result;
use overlay_docker::install::{self, Action, NodeResult, Outcome};
use overlay_model::paths::Paths;

use super::{
    args::{Rollout, Swarm},
    commands::exit_code,
    output::{print_error, render},
    secret,
    table::table,
};
use crate::docker::HOST_OPS;

pub(super) async fn run(paths: &Paths, command: &Swarm) -> Result<(String, ExitCode)> {
    let (action, Rollout { options, output }) = match command {
        Swarm::Install(rollout) => (Action::Install, rollout),
        Swarm::Upgrade(rollout) => (Action::Upgrade, rollout),
        Swarm::Uninstall(rollout) => (Action::Uninstall, rollout),
    };
    let options = &options.clone().with_token(|| secret::read_token(Path::new("-")))?;
    if options.local {
        let message = install::on_this_node(paths, HOST_OPS, action, options).await?;
        return Ok((render(*output, &message, |message| format!("{message}\n"))?, ExitCode::SUCCESS));
    }
    let results = install::on_all_nodes(action, options, &print_error).await?;
    let code = exit_code(results.iter().all(|node| node.result != Outcome::Failed));
    Ok((render(*output, &results, |results| to_text(results))?, code))
}

fn to_text(results: &[NodeResult]) -> String {
    let rows = results.iter().map(|NodeResult { node, result, message }| {
        let result = match result {
            Outcome::Ok => "ok",
            Outcome::Skipped => "skipped",
            Outcome::Failed => "FAILED",
        };
        [node.clone(), result.to_owned(), message.clone()]
    });
    table(["NODE", "RESULT", "DETAILS"], rows, "the swarm has no nodes")
}

//! The releases, the registry, and the commands in the manual.

use std::{fs, path::PathBuf, process::Command};

use anyhow::{Context as _, Result};
use overlay_lab::{Process, docker::CONVERGE_TIMEOUT, registry, run, until};
use overlay_tests::kubernetes::path_from_env;

pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The server in the tests' containers.
pub(crate) const ANSWER: &str = env!("CARGO_BIN_EXE_answer");

pub(crate) fn dist() -> Result<PathBuf> {
    path_from_env("OVERLAY_DIST_DIR")
}

/// A file of the previous release.
pub(crate) fn previous(name: &str) -> Result<String> {
    Ok(path_from_env("OVERLAY_PREVIOUS_DIR")?.join(name).display().to_string())
}

/// Starts the registry on a host, and waits until it listens. `env` returns that command on the host.
pub(crate) fn start_registry(env: impl Fn() -> Result<Command>, needs_login: bool) -> Result<Process> {
    let dir = path_from_env("OVERLAY_REGISTRY_DIR")?;
    let server = Process::spawn(registry::serve(&mut env()?, &dir, needs_login)?)?;
    let connect = format!(": </dev/tcp/{}", registry::ADDRESS.replace(':', "/"));
    until("the registry listens", CONVERGE_TIMEOUT, || run(env()?.args(["bash", "-c", &connect])))?;
    Ok(server)
}

/// The lines of a shell block under a heading, counted from 0.
pub(crate) fn commands(page: &str, heading: &str, block: usize) -> Result<Vec<String>> {
    Ok(code_block(page, heading, ("sh", block))?.lines().map(str::to_owned).collect())
}

/// The text of a code block after a heading, counted among those in its language.
pub(crate) fn code_block(page: &str, heading: &str, (language, block): (&str, usize)) -> Result<String> {
    let text = fs::read_to_string(PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("..").join(page))?;
    let (_, section) =
        text.split_once(&format!("# {heading}\n")).with_context(|| format!("{page} has no {heading}"))?;
    let block =
        section.split(&format!("```{language}\n")).nth(block + 1).and_then(|rest| rest.split("```").next());
    Ok(block.context("there is no such block")?.to_owned())
}

/// A script that runs these lines where the release's files are, as a user would.
pub(crate) fn typed(lines: &str) -> Result<String> {
    Ok(format!("set -e -o pipefail; cd '{}'; REGISTRY={}\n{lines}", dist()?.display(), registry::NAME))
}

//! Workspace paths and cargo commands.

use std::{
    env,
    ffi::OsString,
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
};

use anyhow::{Context as _, Result};
use serde_json::Value;

/// The root of the workspace.
pub(crate) fn root() -> &'static Path {
    let xtask = Path::new(env!("CARGO_MANIFEST_DIR"));
    xtask.parent().unwrap_or(xtask)
}

/// Cargo's target directory.
pub(crate) fn target_dir() -> PathBuf {
    // A relative path starts at cargo's working directory, which xtask inherits.
    let named = env::var_os("CARGO_TARGET_DIR").map(|dir| env::current_dir().unwrap_or_default().join(dir));
    named.unwrap_or_else(|| root().join("target"))
}

/// The directory that outlasts a checkout. It has the builds of earlier releases, and the passes of the test tiers.
pub(crate) fn cache_dir() -> PathBuf {
    home("XDG_CACHE_HOME", ".cache").join("overlay-xtask")
}

/// The `overlay` binary of a profile.
pub(crate) fn overlay(release: bool) -> PathBuf {
    target_dir().join(if release { "release" } else { "debug" }).join("overlay")
}

/// A cargo command that runs in the workspace root and finds the programs of `cargo install`.
pub(crate) fn cargo(args: &[&str]) -> Command {
    let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(args).current_dir(root()).env("PATH", search_path());
    command.env("CARGO_TARGET_DIR", target_dir());
    command.env("OVERLAY_COMMIT", commit());
    // Cargo sets these variables for xtask's own package. If they were passed on, build scripts that read them (ring's)
    // would rerun after every manual cargo command.
    let is_package_variable =
        |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_package_variable)) {
        command.env_remove(name);
    }
    command
}

/// Like `cargo`, but its binaries go below `dir`, so that they replace none that tests are running. It still shares the
/// compiled dependencies.
pub(crate) fn cargo_into(dir: &Path, args: &[&str]) -> Command {
    let mut command = cargo(args);
    // Not a variable, which the cargo in a build script would inherit.
    command.arg(format!("--config=build.build-dir={}", Value::from(target_dir().to_string_lossy())));
    command.env("CARGO_TARGET_DIR", dir);
    command
}

/// Whether this is a run of CI, where no test may be left out for want of a tool.
pub(crate) fn is_ci() -> bool {
    env::var("CI").is_ok_and(|value| value == "true")
}

/// The members of the workspace, as `cargo metadata` describes them.
pub(crate) fn packages() -> Result<Vec<Value>> {
    let text = overlay_lab::run(&mut cargo(&["metadata", "--no-deps", "--format-version=1"]))?;
    let metadata: Value = serde_json::from_str(&text).context("cannot parse cargo metadata")?;
    metadata["packages"].as_array().cloned().context("cargo metadata lists no packages")
}

/// The output of git in the workspace; `None` outside a repository.
pub(crate) fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").current_dir(root()).args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// The commit for `overlay --version`.
fn commit() -> &'static str {
    static COMMIT: LazyLock<String> = LazyLock::new(|| {
        git(&["describe", "--always", "--dirty", "--abbrev=8", "--exclude=*"])
            .unwrap_or_else(|| "unknown".into())
    });
    &COMMIT
}

/// The compiler flag that keeps the builder's home directory out of a binary.
pub(crate) fn remap_flag() -> String {
    format!("--remap-path-prefix={}=cargo", home("CARGO_HOME", ".cargo").join("registry").display())
}

/// Finds a command in the search path.
pub(crate) fn find_command(name: &str) -> Option<PathBuf> {
    env::split_paths(&search_path()).map(|dir| dir.join(name)).find(|path| path.is_file())
}

/// PATH, plus cargo's `bin` directory and the `sbin` directories.
pub(crate) fn search_path() -> OsString {
    let path = env::var_os("PATH").unwrap_or_default();
    let mut dirs: Vec<PathBuf> = env::split_paths(&path).collect();
    let more = [cargo_home().join("bin"), "/usr/sbin".into(), "/sbin".into()];
    dirs.extend(more);
    env::join_paths(dirs).unwrap_or(path)
}

/// Cargo's home directory.
pub(crate) fn cargo_home() -> PathBuf {
    home("CARGO_HOME", ".cargo")
}

/// Where rustup keeps its toolchains.
pub(crate) fn rustup_home() -> PathBuf {
    home("RUSTUP_HOME", ".rustup")
}

fn home(variable: &str, default: &str) -> PathBuf {
    let named = env::var_os(variable).map(PathBuf::from);
    named.unwrap_or_else(|| env::home_dir().unwrap_or_default().join(default))
}

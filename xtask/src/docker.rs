//! `cargo xtask docker`

mod config;
mod engine;

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use overlay_lab::remove_dir;

pub(crate) use self::engine::engine;
use crate::{
    build, project,
    setup::{self, Group},
};

/// Docker artifacts.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Options {
    /// Build the managed plugin, for `docker plugin create NAME:TAG target/docker/plugin`.
    Plugin {
        /// Build with optimisations.
        #[arg(long)]
        release: bool,
    },
}

/// Installs what is missing and builds the plugin.
pub(crate) fn run(options: &Options) -> Result<()> {
    setup::ensure(&[Group::Build])?;
    let Options::Plugin { release } = options;
    let dir = plugin(*release)?;
    println!("built {}; now, on every node:", dir.display());
    println!("  docker plugin create overlay:dev {}", dir.display());
    println!("  docker plugin enable overlay:dev");
    Ok(())
}

/// Builds the plugin directory; returns its path.
pub(crate) fn plugin(release: bool) -> Result<PathBuf> {
    // A plugin has no shared libraries. The binary is built first, so that a failed build keeps the previous plugin.
    let binary = build::static_binary(release)?;
    let dir = project::target_dir().join("docker/plugin");
    write_plugin(&binary, &dir)?;
    Ok(dir)
}

/// Writes the plugin directory of a static binary.
pub(crate) fn write_plugin(binary: &Path, dir: &Path) -> Result<()> {
    remove_dir(dir)?;
    build::copy(binary, &dir.join("rootfs/overlay"))?;
    let config = serde_json::to_string_pretty(&config::json())?;
    fs::write(dir.join("config.json"), config + "\n").context("cannot write config.json")
}

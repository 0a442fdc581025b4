//! A current Docker engine from Debian's next release, unpacked below `target/docker`, never installed.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use overlay_lab::remove_dir;

use crate::{debian::Apt, project, ui::Progress};

/// The Debian release that provides the engine. Its programs run on Debian 12, whose own engine is 20.10.
const RELEASE: &str = "forky";
const PACKAGES: [&str; 3] = ["containerd", "docker-cli", "docker.io"];
/// The engine's programs and CLI. `runc` and `docker-init` come from the host.
const PROGRAMS: [&str; 5] = [
    "usr/bin/containerd",
    "usr/bin/containerd-shim-runc-v2",
    "usr/bin/docker",
    "usr/sbin/docker-proxy",
    "usr/sbin/dockerd",
];

/// Returns the directory of the engine's programs. Downloads them, unless `OVERLAY_ENGINE_DIR` names one.
pub(crate) fn engine() -> Result<PathBuf> {
    if let Some(dir) = env::var_os("OVERLAY_ENGINE_DIR").map(PathBuf::from) {
        ensure!(
            dir.join("dockerd").is_file(),
            "{} has no dockerd; correct OVERLAY_ENGINE_DIR",
            dir.display()
        );
        return Ok(dir.canonicalize()?);
    }
    let dir = project::target_dir().join("docker/engine");
    if dir.is_dir() {
        return Ok(dir);
    }
    let progress = Progress::start(format!("unpacking   docker.io of Debian {RELEASE} (apt, not installed)"));
    // Unpack elsewhere and rename, so that an interrupted run leaves no partial engine.
    let part = dir.with_extension("part");
    remove_dir(&part)?;
    let root = part.join("root");
    Apt::of(&[RELEASE], &part)?.unpack(&PACKAGES, &root)?;
    let programs = part.join("programs");
    fs::create_dir_all(&programs)?;
    for program in PROGRAMS {
        let name = Path::new(program).file_name().context("a program has a name")?;
        fs::rename(root.join(program), programs.join(name))
            .with_context(|| format!("the packages of Debian {RELEASE} have no {program}"))?;
    }
    fs::rename(&programs, &dir).with_context(|| format!("cannot create {}", dir.display()))?;
    remove_dir(&part)?;
    progress.finish();
    Ok(dir)
}

//! ufw, firewalld and FRR, unpacked below `target/host-software`.
//!
//! They are not installed, because their packages would start daemons and change this machine's firewall.

use std::{fs, path::PathBuf, process::Command};

use anyhow::{Context as _, Result};
use overlay_lab::{remove_dir, run};

use crate::{debian::Apt, project, setup, ui::Progress};

const PACKAGES: [&str; 4] = ["dbus-daemon", "firewalld", "frr", "ufw"];

/// Returns the directory with these packages and the dependencies that this machine lacks.
pub(super) fn unpack() -> Result<PathBuf> {
    let dir = project::target_dir().join("host-software");
    if dir.is_dir() {
        return Ok(dir);
    }
    let progress = Progress::start("unpacking   ufw, firewalld and FRR (apt, not installed)");
    let simulate = || {
        run(Command::new("apt-get")
            .args(["install", "--simulate", "--reinstall", "--no-install-recommends"])
            .args(PACKAGES))
    };
    let plan = simulate().or_else(|_| setup::update_lists().and_then(|()| simulate()))?;
    let packages: Vec<_> =
        plan.lines().filter_map(|line| line.strip_prefix("Inst ")?.split(' ').next()).collect();
    let part = dir.with_extension("part");
    remove_dir(&part)?;
    let root = part.join("root");
    Apt::of_host(&part)?.unpack(&packages, &root)?;
    // On the host, these are links into /usr.
    for merged in ["bin", "lib", "sbin"].map(|name| root.join(name)).iter().filter(|dir| dir.is_dir()) {
        run(Command::new("cp").arg("--archive").arg(merged).arg(root.join("usr")))?;
    }
    fs::rename(root, &dir).with_context(|| format!("cannot create {}", dir.display()))?;
    remove_dir(&part)?;
    progress.finish();
    Ok(dir)
}

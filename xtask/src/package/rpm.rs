//! The RPM package.

use std::{fs, path::Path};

use anyhow::Result;
use overlay_lab::{remove_dir, run};

use super::{Binary, VERSION, stage, tool};
use crate::{project, ui::Progress};

/// Writes the package into a directory.
pub(crate) fn write(binary: Binary<'_>, dir: &Path) -> Result<()> {
    let (machine, top) = (binary.arch.machine(), dir.join("rpmbuild"));
    let name = format!("overlay-{VERSION}-1.{machine}.rpm");
    let progress = Progress::start(format!("packing     {name}"));
    stage(binary, &top.join("files"), "usr", "site-functions")?;
    let mut command = tool("rpmbuild");
    for (name, value) in [
        ("_topdir", &*top.to_string_lossy()),
        ("_dbpath", &top.join("db").to_string_lossy()),
        ("overlay_version", VERSION),
    ] {
        command.args(["--define", &format!("{name} {value}")]);
    }
    run(command.args(["-bb", "--target", machine]).arg(project::root().join("deploy/rpm/overlay.spec")))?;
    fs::rename(top.join("RPMS").join(machine).join(&name), dir.join(&name))?;
    remove_dir(&top)?;
    progress.finish();
    Ok(())
}

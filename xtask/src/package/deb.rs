//! `cargo xtask deb`

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Result;
use overlay_lab::{remove_dir, run as output};

use super::{Binary, VERSION, normalise_modes, source, stage, staged, tool};
use crate::{
    build, project,
    setup::{self, Group},
    ui::Progress,
};

/// Installs what is missing and writes the package.
pub(crate) fn run(options: &build::Options) -> Result<()> {
    setup::ensure(&[Group::Build, Group::Deb])?;
    let binary = build::static_binary(options.release)?;
    let package = write(Binary::native(&binary), &project::target_dir().join("deb"))?;
    println!("built {0}; install it with:\n  dpkg -i {0}", package.display());
    Ok(())
}

/// Writes the package into a directory; returns its path.
pub(crate) fn write(binary: Binary<'_>, dir: &Path) -> Result<PathBuf> {
    let name = format!("overlay_{VERSION}_{}.deb", binary.arch);
    let progress = Progress::start(format!("packing     {name}"));
    let (root, package) = (dir.join("root"), dir.join(name));
    stage(binary, &root, "usr", "vendor-completions")?;
    control(&root, binary)?;
    output(
        tool("dpkg-deb").args(["--root-owner-group", "-Zgzip", "-z6", "--build"]).args([&root, &package]),
    )?;
    remove_dir(&root)?;
    progress.finish();
    Ok(package)
}

fn control(root: &Path, binary: Binary<'_>) -> Result<()> {
    let size = output(Command::new("du").args(["-sk", "--apparent-size"]).arg(root))?;
    let control = source("deploy/debian/control")?
        .replace("@VERSION@", VERSION)
        .replace("@ARCHITECTURE@", binary.arch.name())
        .replace("@SIZE@", size.split('\t').next().unwrap_or_default());
    fs::write(staged(root, "DEBIAN/control")?, control)?;
    for script in ["postinst", "prerm", "postrm"] {
        fs::copy(project::root().join("deploy/debian").join(script), root.join("DEBIAN").join(script))?;
    }
    normalise_modes(&root.join("DEBIAN"))
}

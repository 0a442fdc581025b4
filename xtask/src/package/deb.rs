//! `cargo xtask deb`

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};
use overlay_lab::{oci::architecture, remove_dir, run as output};

use crate::{
    build, project,
    setup::{self, Group},
    ui::Progress,
};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The path of the binary in the package.
const BINARY: &str = "/usr/bin/overlay";
/// Where runtimes look for their plugins.
const LINKS: [&str; 2] = ["/opt/cni/bin/overlay-cni", "/usr/libexec/netavark/overlay"];
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "/usr/share/bash-completion/completions/overlay"),
    ("fish", "/usr/share/fish/vendor_completions.d/overlay.fish"),
    ("zsh", "/usr/share/zsh/vendor-completions/_overlay"),
];

/// Installs what is missing and writes the package.
pub(crate) fn run(options: &build::Options) -> Result<()> {
    setup::ensure(&[Group::Build, Group::Deb])?;
    let package = write(&build::static_binary(options.release)?)?;
    println!("built {0}; install it with:\n  dpkg -i {0}", package.display());
    Ok(())
}

/// Writes the package of this binary; returns its path.
pub(crate) fn write(binary: &Path) -> Result<PathBuf> {
    let name = format!("overlay_{VERSION}_{}.deb", architecture());
    let progress = Progress::start(format!("packing     {name}"));
    let dir = project::target_dir().join("deb");
    let (root, package) = (dir.join("root"), dir.join(name));
    remove_dir(&root)?;
    programs(&root, binary)?;
    manuals(&root, binary)?;
    control(&root)?;
    // Modes must not depend on the builder's umask.
    output(Command::new("chmod").args(["-R", "u+w,go=rX,g-s"]).arg(&root))?;
    output(
        Command::new("dpkg-deb")
            .args(["--root-owner-group", "-Zgzip", "-z6", "--build"])
            .args([&root, &package]),
    )?;
    remove_dir(&root)?;
    progress.finish();
    Ok(package)
}

fn programs(root: &Path, binary: &Path) -> Result<()> {
    fs::copy(binary, staged(root, BINARY)?)?;
    for link in LINKS {
        symlink(BINARY, staged(root, link)?)?;
    }
    for unit in ["overlay.service", "overlay-docker.service"] {
        let text = source(&format!("deploy/{unit}"))?.replace("/usr/local/bin/overlay", BINARY);
        fs::write(staged(root, &format!("/usr/lib/systemd/system/{unit}"))?, text)?;
    }
    Ok(())
}

fn manuals(root: &Path, binary: &Path) -> Result<()> {
    for (shell, path) in COMPLETIONS {
        fs::write(staged(root, path)?, output(Command::new(binary).args(["completion", shell]))?)?;
    }
    let pages = root.join("usr/share/man/man1");
    output(Command::new(binary).arg("man-pages").arg(&pages))?;
    output(Command::new("gzip").arg("-9nr").arg(&pages))?;
    let choice = "MIT or Apache-2.0 (/usr/share/common-licenses/Apache-2.0), at your option.";
    let copyright = format!("{choice}\n\n{}", source("LICENSE-MIT")?);
    Ok(fs::write(staged(root, "/usr/share/doc/overlay/copyright")?, copyright)?)
}

fn control(root: &Path) -> Result<()> {
    let size = output(Command::new("du").args(["-sk", "--apparent-size"]).arg(root))?;
    let control = source("deploy/debian/control")?
        .replace("@VERSION@", VERSION)
        .replace("@ARCHITECTURE@", architecture())
        .replace("@SIZE@", size.split('\t').next().unwrap_or_default());
    fs::write(staged(root, "DEBIAN/control")?, control)?;
    for script in ["postinst", "prerm", "postrm"] {
        fs::copy(project::root().join("deploy/debian").join(script), root.join("DEBIAN").join(script))?;
    }
    Ok(())
}

/// Returns the path of a file in the package, after creating its directory.
fn staged(root: &Path, path: &str) -> Result<PathBuf> {
    let path = root.join(path.trim_start_matches('/'));
    let dir = path.parent().unwrap_or(root);
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    Ok(path)
}

fn source(path: &str) -> Result<String> {
    fs::read_to_string(project::root().join(path)).with_context(|| format!("cannot read {path}"))
}

//! `cargo xtask dist`: the files of a release.

mod chart;
mod push;
mod sbom;

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Result, ensure};
use overlay_lab::{oci, remove_dir};

pub(crate) use self::push::Registry;
use crate::{
    arch::Arch,
    build, docker, image,
    package::{self, Binary, VERSION, deb, rpm},
    project,
    setup::{self, Group},
    ui::Progress,
};

/// The registry in the files of a release that is not pushed. A node that lacks the image then pulls no stranger's.
const NO_REGISTRY: &str = "localhost";

/// Release options.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Push the image, the plugins and the chart to HOST[:PORT][/PATH], and name it in the manifests. Log in with
    /// `docker login` first. Prefix it with http:// if it has no TLS.
    #[arg(long, value_name = "REGISTRY")]
    push: Option<Registry>,
    /// Build only for this machine's architecture.
    #[arg(long)]
    native: bool,
}

/// Installs what is missing, builds the release, and pushes it.
pub(crate) fn run(options: &Options) -> Result<()> {
    ensure!(options.native || Arch::HOST == Arch::Amd64, "only x86-64 hosts cross-compile; add --native");
    let groups: &[Group] = if options.native {
        &[Group::Build, Group::Dist]
    } else {
        &[Group::Build, Group::Dist, Group::Cross]
    };
    setup::ensure(groups)?;
    options.push.iter().try_for_each(Registry::check)?;
    let dir = write(&binaries(options.native)?, options.push.as_ref())?;
    println!("built {}:\n{}", dir.display(), fs::read_to_string(dir.join("SHA256SUMS"))?.trim_end());
    Ok(())
}

/// Builds the release binaries, the native one first.
pub(crate) fn binaries(is_native_only: bool) -> Result<Vec<(Arch, PathBuf)>> {
    let all = [Arch::HOST].into_iter().chain((!is_native_only).then_some(Arch::Arm64));
    all.map(|arch| Ok((arch, build::release_for(arch)?))).collect()
}

/// Packs and pushes binaries, the native one first; returns the release's directory.
pub(crate) fn write(binaries: &[(Arch, PathBuf)], registry: Option<&Registry>) -> Result<PathBuf> {
    let native = &binaries[0].1;
    let binaries: Vec<_> = binaries.iter().map(|(arch, path)| Binary { path, arch: *arch, native }).collect();
    // A failure keeps the previous release.
    let (dir, draft) = (project::target_dir().join("dist"), project::target_dir().join("dist.part"));
    remove_dir(&draft)?;
    fs::create_dir_all(&draft)?;
    for binary in &binaries {
        package::archive(*binary, &draft)?;
        deb::write(*binary, &draft)?;
        rpm::write(*binary, &draft)?;
        plugin(*binary, &draft)?;
    }
    let progress = Progress::start("packing     the image, the chart, the manifests and the SBOM");
    let repository = format!("{}/overlay", registry.map_or(NO_REGISTRY, Registry::name));
    image::write_all(&binaries, &format!("{repository}:{VERSION}"), &image_archive(&draft))?;
    chart::write(&repository, &draft)?;
    sbom::write(&draft)?;
    checksums(&draft)?;
    progress.finish();
    remove_dir(&dir)?;
    fs::rename(&draft, &dir)?;
    if let Some(registry) = registry {
        registry.push(&dir, binaries.iter().map(|binary| binary.arch))?;
    }
    Ok(dir)
}

fn image_archive(dir: &Path) -> PathBuf {
    dir.join(format!("overlay-{VERSION}-image.tar"))
}

fn plugin_archive(dir: &Path, arch: Arch) -> PathBuf {
    dir.join(format!("overlay-{VERSION}-plugin-{arch}.tar.gz"))
}

/// The directory for `docker plugin create`, as an archive.
fn plugin(binary: Binary<'_>, dir: &Path) -> Result<()> {
    let root = dir.join("plugin");
    docker::write_plugin(binary.path, &root)?;
    oci::tar(&root, &["config.json", "rootfs"], &plugin_archive(dir, binary.arch))?;
    remove_dir(&root)
}

fn checksums(dir: &Path) -> Result<()> {
    let mut names = fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name())).collect::<Result<Vec<_>>>()?;
    names.sort();
    let line =
        |name: &std::ffi::OsString| Ok(format!("{}  {}\n", oci::sha256(&dir.join(name))?, name.display()));
    Ok(fs::write(dir.join("SHA256SUMS"), names.iter().map(line).collect::<Result<String>>()?)?)
}

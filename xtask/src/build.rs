//! `cargo xtask build`

mod binaries;
#[path = "../../overlay-user/crates/bpf/build/compiler.rs"]
mod compiler;

use std::{
    env::consts::ARCH,
    fs, io, iter,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, bail};
use rustix::process::{Pid, setpriority_process};

pub(crate) use self::binaries::Tests;
use crate::{
    arch::Arch,
    project,
    setup::{self, Group},
    ui::Progress,
};

/// The highest nice value.
const LOWEST_PRIORITY: i32 = 19;

/// Build options.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Build with optimisations.
    #[arg(long)]
    pub(crate) release: bool,
}

/// Installs what is missing and builds the binary.
pub(crate) fn run(options: &Options) -> Result<()> {
    install_toolchain(&[Group::Build], options.release)?;
    overlay(options.release)
}

/// Installs what is missing. Meanwhile, it compiles the dependencies of `overlay`, which need none of that.
pub(crate) fn install_toolchain(groups: &[Group], release: bool) -> Result<()> {
    if setup::has(&[Group::Build])? {
        return setup::ensure(groups);
    }
    // The caller's build continues where this one stops, and reports any error.
    let mut cargo = overlay_command(release, &["--keep-going"])
        .stderr(Stdio::null())
        .spawn()
        .context("cannot start cargo")?;
    // The packages, the linker and the programs wait for each other, so the dependencies only get the CPU time they leave.
    let _only_slower = setpriority_process(Some(Pid::from_child(&cargo)), LOWEST_PRIORITY);
    if let Err(error) = setup::ensure(groups) {
        cargo.kill()?;
        cargo.wait()?;
        return Err(error);
    }
    let progress = Progress::start("compiling   the BPF programs, overlay and its dependencies");
    compile_programs(release);
    cargo.wait()?;
    progress.finish();
    Ok(())
}

/// Compiles the BPF programs ahead of their build script, which cargo starts so late that only one CPU would have work.
fn compile_programs(release: bool) {
    let Some(rustc) = compiler::find() else { return };
    for features in iter::once("").chain((!release).then_some("broken")) {
        let _reported_by_the_build_script = compiler::compile(
            &rustc,
            project::root(),
            &project::target_dir(),
            ARCH,
            "overlay-ebpf",
            features,
        );
    }
}

/// Links the C library statically, so that the binary runs on any distribution and in an empty image.
pub(crate) const STATIC: &str = "-Ctarget-feature=+crt-static";

/// Features of debug builds. The tests use the same, so cargo compiles the library and its dependencies once.
const AS_TESTS: &str = "as-tests,broken,failpoints,reference";

/// Builds the `overlay` binary, with the BPF programs in it. The release build is static, so that it
/// runs on any host and as the Docker plugin. Linking it takes minutes.
pub(crate) fn overlay(release: bool) -> Result<()> {
    let status = overlay_command(release, &[]).status().context("cannot start cargo")?;
    if !status.success() {
        bail!("cannot build overlay; see the errors above");
    }
    Ok(())
}

fn overlay_command(release: bool, more: &[&str]) -> Command {
    let mut cargo = project::cargo(&[if release { "rustc" } else { "build" }, "--package", "overlay-user"]);
    cargo.args(more);
    if release {
        cargo.args(["--bin", "overlay", "--release", "--", STATIC]).env("RUSTFLAGS", project::remap_flag());
    } else {
        cargo.args(["--features", AS_TESTS]);
    }
    cargo
}

/// Builds the static release binary for an architecture; returns its path.
pub(crate) fn release_for(arch: Arch) -> Result<PathBuf> {
    if arch == Arch::HOST {
        // Other commands replace the static binary, also with a debug build, while a release is being packed.
        let binary = project::target_dir().join("static").join(arch.triple()).join("overlay");
        copy(&static_binary(true)?, &binary)?;
        return Ok(binary);
    }
    let status = arch.cross_cargo(&["build", "--package", "overlay-user", "--release"]).status();
    if !status.context("cannot start cargo")?.success() {
        bail!("cannot build overlay for {arch}; see the errors above");
    }
    let binary = arch.cross_dir().join(arch.triple()).join("release/overlay");
    check_static(&binary)?;
    Ok(binary)
}

/// Builds a binary that needs no shared library, for images and packages; returns its path.
pub(crate) fn static_binary(release: bool) -> Result<PathBuf> {
    let binary = project::target_dir().join("static/overlay");
    if release {
        overlay(true)?;
        copy(&project::overlay(true), &binary)?;
    } else {
        variant(AS_TESTS, &[STATIC, "-Cstrip=symbols"], &binary)?;
    }
    check_static(&binary)?;
    Ok(binary)
}

/// Rejects a binary that needs a dynamic loader (ELF program header `PT_INTERP`).
fn check_static(binary: &Path) -> Result<()> {
    let bytes = fs::read(binary).with_context(|| format!("cannot read {}", binary.display()))?;
    if bytes[..bytes.len().min(4096)].windows(10).any(|window| window == b"/ld-linux-") {
        bail!("{} is not static", binary.display());
    }
    Ok(())
}

/// Builds benchmark programs with the features and profile of the tests, whose libraries they reuse; returns their paths.
pub(crate) fn bench_programs<const N: usize>(names: [&str; N]) -> Result<[PathBuf; N]> {
    let mut command = project::cargo(&["build"]);
    command.args(binaries::PACKAGES.iter().flat_map(|package| ["--package", package]));
    command.args(names.iter().flat_map(|name| ["--bin", name]));
    if !command.status().context("cannot start cargo")?.success() {
        bail!("cannot build {}; see the errors above", names.join(" and "));
    }
    Ok(names.map(|name| project::overlay(false).with_file_name(name)))
}

/// Builds a binary with the next ABI version, for the upgrade tests; returns its path. It shares all crates but
/// overlay-bpf and overlay-user with the default binary.
pub(crate) fn next() -> Result<PathBuf> {
    let path = project::target_dir().join("next/overlay");
    variant(&format!("{AS_TESTS},abi-next"), &[], &path)?;
    Ok(path)
}

/// Builds the debug binary with these features and compiler arguments and copies it to `path`.
///
/// All variants share their compiled dependencies with the default binary.
fn variant(features: &str, arguments: &[&str], path: &Path) -> Result<()> {
    let dir = path.with_extension("target");
    let mut command = project::cargo_into(&dir, &["rustc", "--package", "overlay-user", "--bin", "overlay"]);
    command.args(["--features", features, "--"]).args(arguments);
    if !command.status().context("cannot start cargo")?.success() {
        bail!("cannot build overlay with {features} {}; see the errors above", arguments.join(" "));
    }
    copy(&dir.join("debug/overlay"), path)
}

/// Copies a binary, replacing an older one.
pub(crate) fn copy(binary: &Path, path: &Path) -> Result<()> {
    fs::create_dir_all(path.parent().context("no directory")?)?;
    // Another process may still be running the old one.
    if let Err(error) = fs::remove_file(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        return Err(error).with_context(|| format!("cannot remove {}", path.display()));
    }
    fs::copy(binary, path).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(())
}

//! Earlier releases, built from the Git history and kept in the cache directory.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};
use overlay_lab::{Release, remove_dir, run};

use crate::{project, setup, ui::Progress};

fn releases_dir() -> PathBuf {
    project::cache_dir().join("releases")
}

/// Builds the debug binary of a release. Returns the directory that has it as `COMMIT/overlay`.
pub(super) fn binary(release: Release) -> Result<PathBuf> {
    build(release, "overlay", |source, target| {
        let mut cargo = project::cargo_into(target, &["build", "--locked", "--package", "overlay-user"]);
        cargo.args(["--features", "as-tests"]);
        cargo.env("OVERLAY_COMMIT", release.commit()).env("CARGO_INCREMENTAL", "0");
        setup::logged(&mut in_place_of_checkout(&cargo, source)?, release.commit())?;
        Ok(target.join("debug/overlay"))
    })?;
    Ok(releases_dir())
}

/// Documents the libraries of a release as JSON; returns the directory.
pub(crate) fn rustdoc(release: Release) -> Result<PathBuf> {
    build(release, "rustdoc", |source, target| {
        let mut cargo = project::cargo_into(target, &["doc", "--locked", "--no-deps", "--lib"]);
        cargo.env("RUSTC_BOOTSTRAP", "1");
        cargo.env("RUSTDOCFLAGS", "-Zunstable-options --output-format=json --document-hidden-items");
        setup::logged(&mut in_place_of_checkout(&cargo, source)?, release.commit())?;
        Ok(target.join("doc"))
    })
}

/// Builds the Debian package of a release with its own xtask and its debug binary; returns its path.
///
/// Unlike `packages`, it shares this checkout's compiled dependencies. It replaces the binaries in `target/debug` and
/// `target/static`, which the next build restores.
pub(super) fn deb(release: Release) -> Result<PathBuf> {
    build(release, "overlay.deb", |source, target| {
        let cargo = project::cargo_into(target, &["build", "--locked", "--package", "xtask"]);
        let mut xtask = Command::new(target.join("debug/xtask"));
        xtask.arg("deb").env("CARGO_TARGET_DIR", project::target_dir());
        let dir = project::target_dir().join("deb");
        remove_dir(&dir)?;
        for command in [cargo, xtask] {
            let mut command = in_place_of_checkout(&command, source)?;
            setup::logged(command.env("CARGO_INCREMENTAL", "0"), release.commit())?;
        }
        Ok(fs::read_dir(dir)?.next().context("the release wrote no package")??.path())
    })
}

/// Wraps a command so that it sees `source` at the path of this checkout. That path is among the flags of the BPF compiler,
/// so with another one cargo would compile `core` again.
fn in_place_of_checkout(command: &Command, source: &Path) -> Result<Command> {
    const SCRIPT: &str =
        r#"mount --bind "$1" "$2" && mount --rbind "$3" "$4" && cd "$4" && shift 4 && exec "$@""#;
    let (root, target) = (project::root(), project::target_dir());
    let mount_point = source.join(target.strip_prefix(root).unwrap_or(&target));
    fs::create_dir_all(&mount_point)?;
    let mut wrapped = Command::new("unshare");
    wrapped.args(["--mount", "sh", "-c", SCRIPT, "sh"]).args([&target, &mount_point, source, root]);
    wrapped.arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => wrapped.env(name, value),
            None => wrapped.env_remove(name),
        };
    }
    Ok(wrapped)
}

/// Builds a release with its own xtask. Returns a directory with its `plugin`, `image`, `deb` and `deploy`.
pub(super) fn packages(release: Release) -> Result<PathBuf> {
    build(release, "packages", |source, target| {
        let kept = source.join("packages");
        fs::create_dir(&kept)?;
        for (command, output) in
            [(&["docker", "plugin"][..], "docker/plugin"), (&["image"], "image"), (&["deb"], "deb")]
        {
            let mut xtask = project::cargo(&[&["xtask"], command].concat());
            setup::logged(xtask.current_dir(source).env("CARGO_TARGET_DIR", target), release.commit())?;
            fs::rename(target.join(output), kept.join(Path::new(output).file_name().context("no name")?))?;
        }
        fs::rename(source.join("deploy"), kept.join("deploy"))?;
        Ok(kept)
    })
}

/// Applies the edits without which today's compiler refuses a release. They do not change its behaviour.
fn patch(release: Release, source: &Path) -> Result<()> {
    if release == Release::E297773 {
        // A public trait's associated type names this type (E0446).
        let path = source.join("overlay-user/src/docker/key.rs");
        let text = fs::read_to_string(&path)?;
        fs::write(path, text.replace("pub(super) struct Grant", "pub(crate) struct Grant"))?;
    }
    Ok(())
}

/// Returns the path of one output of a release. If it is missing, `make` gets the source and a target directory.
fn build(
    release: Release,
    name: &str,
    make: impl FnOnce(&Path, &Path) -> Result<PathBuf>,
) -> Result<PathBuf> {
    let commit = release.commit();
    let output = releases_dir().join(commit).join(name);
    if output.exists() {
        return Ok(output);
    }
    let progress = Progress::start(format!("building    the release {commit}"));
    let draft = project::target_dir().join("releases").join(commit).join(name).with_extension("part");
    let (source, archive) = (draft.join("source"), draft.join("source.tar"));
    remove_dir(&source)?;
    fs::create_dir_all(&source)?;
    project::git(&["archive", "--output", &archive.to_string_lossy(), commit])
        .with_context(|| format!("this repository lacks the commit {commit}; fetch its whole history"))?;
    run(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(&source))?;
    patch(release, &source)?;
    let made = make(&source, &draft.join("target"))?;
    // The cache may be on another file system, and must never have half an output.
    let copy = output.with_extension("part");
    remove_dir(&copy)?;
    fs::create_dir_all(&copy)?;
    run(Command::new("cp").arg("-a").arg(made).arg(copy.join(name)))?;
    fs::rename(copy.join(name), &output)?;
    remove_dir(&copy)?;
    remove_dir(&draft)?;
    progress.finish();
    Ok(output)
}

//! The `PATH` of the labs. It has only Debian's essential programs and the declared ones, so that a program which this machine
//! happens to have cannot hide a missing declaration.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    fs,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};
use overlay_lab::run;

use super::{Group, needs};
use crate::project;

const PROGRAM_DIRS: [&str; 2] = ["usr/bin", "usr/sbin"];

/// Returns the `PATH` for these groups. `unpacked` has packages that a lab mounts over `/usr`.
pub(crate) fn path(groups: &[Group], unpacked: Option<&Path>) -> Result<OsString> {
    if project::find_command("dpkg-query").is_none() {
        return Ok(project::search_path());
    }
    let mut programs = programs(groups)?;
    programs.extend(unpacked.into_iter().flat_map(programs_below));
    // Concurrent runs share a directory only if they need the same links.
    let mut hasher = DefaultHasher::new();
    programs.hash(&mut hasher);
    let dir = project::target_dir().join(format!("path/{:x}", hasher.finish()));
    fs::create_dir_all(&dir)?;
    for (name, target) in programs {
        if let Err(error) = symlink(target, dir.join(name))
            && error.kind() != io::ErrorKind::AlreadyExists
        {
            return Err(error).with_context(|| format!("cannot write to {}", dir.display()));
        }
    }
    Ok(dir.into())
}

/// The programs of the essential and the declared packages, by name.
fn programs(groups: &[Group]) -> Result<BTreeMap<OsString, PathBuf>> {
    let declared = || needs::PACKAGES.iter().filter(|(group, ..)| groups.contains(group));
    let format = "${Package} ${binary:Package} ${db:Status-Status} ${Essential}\n";
    let known = run(Command::new("dpkg-query").args(["--show", "--showformat", format]))?;
    let packages = known.lines().filter_map(|line| {
        let [name, full, "installed", essential] = line.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        (essential == "yes" || declared().any(|(_, package, _)| *package == name)).then_some(full)
    });
    let files = run(Command::new("dpkg-query").arg("--listfiles").args(packages))?;
    let files: BTreeSet<_> =
        files.lines().filter(|file| file.contains("bin/")).flat_map(fs::canonicalize).collect();
    // An alternative such as `ip6tables` belongs to no package, but its target does.
    let is_listed = |path: &Path| path.canonicalize().is_ok_and(|target| files.contains(&target));
    let mut programs: BTreeMap<_, _> =
        programs_below(Path::new("/")).filter(|(_, path)| is_listed(path)).collect();
    // A declared command may be installed in another way.
    for name in declared().flat_map(|(.., commands)| *commands).filter(|name| !name.contains('/')) {
        if let Some(path) = project::find_command(name) {
            programs.entry(name.into()).or_insert(path);
        }
    }
    Ok(programs)
}

/// The programs in a root directory, each with the path that it has from there.
fn programs_below(root: &Path) -> impl Iterator<Item = (OsString, PathBuf)> {
    PROGRAM_DIRS.into_iter().flat_map(move |dir| {
        let entries = fs::read_dir(root.join(dir)).into_iter().flatten().flatten();
        entries.map(move |entry| (entry.file_name(), Path::new("/").join(dir).join(entry.file_name())))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_installed_program_is_found_only_if_it_is_essential_or_declared() {
        if project::find_command("dpkg-query").is_none() {
            return overlay_lab::skip("setup::declared", "this is not Debian");
        }
        let has = |groups: &[Group], name: &str| {
            programs(groups).expect("listed").contains_key(&OsString::from(name))
        };
        assert!(has(&[], "sh") && has(&[], "sed") && has(&[Group::Lab], "mount"));
        assert!(!has(&[], "mount") && !has(&[Group::Lab], "apt-get"));
    }
}

//! Debian's kernels, as packages unpacked below `target/vm`, never installed.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, bail};
use overlay_lab::{output_within, remove_dir, run};

use crate::{arch::Arch, debian::Apt, project, setup, ui::Progress};

/// The kernel series that the tier runs on, as in package names: the oldest supported (clsact), one with tcx links, and
/// the newest.
pub(crate) const SERIES: [&str; 3] = ["6.1", "6.12", NEWEST];
/// The series of the newest kernel in Debian's next releases.
pub(crate) const NEWEST: &str = "7";
/// The Debian releases that are searched for it.
const NEXT_RELEASES: [&str; 2] = ["trixie-backports", "forky"];
/// The packages that those releases split a kernel into, besides `linux-image`.
const PARTS: [&str; 3] = ["binary", "modules", "base"];

/// An unpacked kernel.
#[derive(Clone, Debug)]
pub(super) struct Kernel {
    /// As in `6.1`.
    pub(super) series: &'static str,
    pub(super) arch: Arch,
    /// Contains the package's `boot` and `lib`.
    dir: PathBuf,
    /// As in `6.1.0-31-cloud-amd64`.
    pub(super) release: String,
}

impl Kernel {
    /// The kernel of a series: the one already unpacked, or else Debian's newest; `None` if Debian has none.
    pub(super) fn of(series: &'static str) -> Result<Option<Self>> {
        let dir = project::target_dir().join("vm").join(series);
        if !dir.is_dir() {
            let found = if series == NEWEST {
                unpack_from(&NEXT_RELEASES, NEWEST, Arch::Amd64, &dir)?
            } else {
                unpack_of(series, &dir)?
            };
            if !found {
                return Ok(None);
            }
        }
        Self::unpacked(series, Arch::Amd64, dir).map(Some)
    }

    /// The kernel in a directory.
    pub(super) fn unpacked(series: &'static str, arch: Arch, dir: PathBuf) -> Result<Self> {
        let modules = dir.join("lib/modules");
        let entry = fs::read_dir(&modules)
            .ok()
            .and_then(|mut entries| entries.next())
            .with_context(|| format!("no modules in {}: remove {}", modules.display(), dir.display()))??;
        let release = entry.file_name().to_string_lossy().into_owned();
        Ok(Self { series, arch, dir, release })
    }

    /// The kernel image.
    pub(super) fn vmlinuz(&self) -> PathBuf {
        let installed = self.dir.join("boot").join(format!("vmlinuz-{}", self.release));
        // Newer packages put it in the module directory.
        if installed.exists() { installed } else { self.tree().join("vmlinuz") }
    }

    /// The module directory.
    fn tree(&self) -> PathBuf {
        self.dir.join("lib/modules").join(&self.release)
    }

    /// The module directory, after creating the index that `modprobe` needs.
    pub(super) fn indexed_modules(&self) -> Result<PathBuf> {
        run(Command::new("depmod").arg("--basedir").arg(&self.dir).arg(&self.release))?;
        // `lib` may be a symbolic link, which mksquashfs does not follow.
        Ok(fs::canonicalize(self.tree())?)
    }

    /// Whether it has netkit (Linux 6.7), which Debian enables.
    pub(super) fn has_netkit(&self) -> bool {
        numbers(&self.release) >= vec![6, 7]
    }

    /// Whether `bpf_skb_adjust_room` has the `BPF_F_ADJ_ROOM_DECAP_L3_*` flags (Linux 6.3).
    pub(super) fn has_decap_flags(&self) -> bool {
        numbers(&self.release) >= vec![6, 3]
    }

    /// Whether it has a module of this name.
    pub(super) fn has_module(&self, name: &str) -> Result<bool> {
        let mut files = BTreeMap::new();
        find(&self.tree().join("kernel"), &mut files)?;
        Ok(files.contains_key(name))
    }

    /// The contents of these modules and their dependencies, in load order. Built-in modules are omitted.
    pub(super) fn modules(&self, names: &[&str]) -> Result<Vec<(String, Vec<u8>)>> {
        let tree = self.tree();
        let mut files = BTreeMap::new();
        find(&tree.join("kernel"), &mut files)?;
        let built_in = fs::read_to_string(tree.join("modules.builtin"))?;
        let built_in = built_in.lines().filter_map(|line| module_name(Path::new(line))).collect::<Vec<_>>();
        let mut found = Vec::new();
        for name in names {
            add(name, &files, &built_in, &mut found)
                .with_context(|| format!("module {name} of {}", self.release))?;
        }
        Ok(found)
    }
}

/// Unpacks the newest kernel of a series from the host's Debian release; returns whether there is one.
fn unpack_of(series: &str, dir: &Path) -> Result<bool> {
    let newest_known = || -> Result<Option<String>> {
        let names = run(Command::new("apt-cache").args(["pkgnames", &image_prefix(series)]))?;
        Ok(newest(names.lines(), Arch::Amd64).map(str::to_owned))
    };
    let mut package = newest_known()?;
    if package.is_none() {
        setup::update_lists()?;
        package = newest_known()?;
    }
    let Some(package) = package else { return Ok(false) };
    unpack(&package, dir)?;
    Ok(true)
}

/// Unpacks the newest kernel of a series from other Debian releases; returns whether there is one.
pub(super) fn unpack_from(releases: &[&str], series: &str, arch: Arch, dir: &Path) -> Result<bool> {
    let progress = Progress::start(format!("unpacking   Linux {series} for {arch} (apt, not installed)"));
    let part = staging_dir(dir);
    remove_dir(&part)?;
    let apt = Apt::for_arch(arch, releases, &part)?;
    let names = apt.names(&image_prefix(series))?;
    let Some(image) = newest(names.iter().map(String::as_str), arch) else { return Ok(false) };
    let mut packages = vec![image.to_owned()];
    for part in PARTS {
        let name = image.replacen("-image-", &format!("-{part}-"), 1);
        packages.extend(apt.names(&name)?.into_iter().filter(|found| *found == name));
    }
    let root = part.join("root");
    apt.unpack(&packages.iter().map(String::as_str).collect::<Vec<_>>(), &root)?;
    if !root.join("lib").exists() {
        symlink("usr/lib", root.join("lib"))?;
    }
    fs::rename(&root, dir)?;
    remove_dir(&part)?;
    progress.finish();
    Ok(true)
}

/// The prefix of a series' image packages.
fn image_prefix(series: &str) -> String {
    format!("linux-image-{series}.")
}

/// The newest cloud image among these packages.
fn newest<'a>(names: impl Iterator<Item = &'a str>, arch: Arch) -> Option<&'a str> {
    names.filter(|name| name.ends_with(&format!("-cloud-{arch}"))).max_by_key(|name| numbers(name))
}

/// The numbers in a name, for ordering versions numerically.
fn numbers(name: &str) -> Vec<u32> {
    name.split(|letter: char| !letter.is_ascii_digit()).filter_map(|part| part.parse().ok()).collect()
}

/// The temporary directory that is renamed to `dir`. `with_extension` would map `6.1` and `6.12` to the same name.
fn staging_dir(dir: &Path) -> PathBuf {
    let mut part = dir.as_os_str().to_owned();
    part.push(".part");
    part.into()
}

/// Downloads a package and unpacks it into `dir` atomically.
fn unpack(package: &str, dir: &Path) -> Result<()> {
    let progress = Progress::start(format!("unpacking   {package} (apt, not installed)"));
    let part = staging_dir(dir);
    remove_dir(&part)?;
    fs::create_dir_all(&part)?;
    let download = || {
        let mut command = Command::new("apt-get");
        command.args(["-q", "download", package]).current_dir(&part);
        output_within(&mut command, std::time::Duration::from_mins(5))
    };
    if !download()?.status.success() {
        // The package lists may be out of date.
        setup::update_lists()?;
        let output = download()?;
        if !output.status.success() {
            bail!("cannot download {package}: {}", String::from_utf8_lossy(&output.stderr).trim());
        }
    }
    let entries = fs::read_dir(&part)?.flatten().map(|entry| entry.path());
    let file = entries.into_iter().next().with_context(|| format!("apt-get downloaded no {package}"))?;
    run(Command::new("dpkg").arg("-x").arg(&file).arg(&part))?;
    fs::remove_file(&file)?;
    fs::rename(&part, dir)?;
    progress.finish();
    Ok(())
}

/// The module name of a file: `udp_tunnel` for `udp_tunnel.ko.xz`. File names may have dashes for underscores.
fn module_name(path: &Path) -> Option<String> {
    let (name, _) = path.file_name()?.to_str()?.split_once(".ko")?;
    Some(name.replace('-', "_"))
}

/// The files of all modules below a directory.
fn find(dir: &Path, files: &mut BTreeMap<String, PathBuf>) -> Result<()> {
    for entry in fs::read_dir(dir).with_context(|| format!("cannot read {}", dir.display()))? {
        let path = entry?.path();
        if path.is_dir() {
            find(&path, files)?;
        } else if let Some(name) = module_name(&path) {
            files.insert(name, path);
        }
    }
    Ok(())
}

/// Adds a module after its dependencies.
fn add(
    name: &str,
    files: &BTreeMap<String, PathBuf>,
    built_in: &[String],
    found: &mut Vec<(String, Vec<u8>)>,
) -> Result<()> {
    if built_in.iter().any(|module| module == name) || found.iter().any(|(module, _)| module == name) {
        return Ok(());
    }
    let path = files.get(name).with_context(|| format!("there is no {name}"))?;
    let module = if path.extension().is_some_and(|extension| extension == "xz") {
        let output = Command::new("xz").arg("-dc").arg(path).output().context("cannot start xz")?;
        if !output.status.success() {
            bail!("cannot unpack {}", path.display());
        }
        output.stdout
    } else {
        fs::read(path)?
    };
    for needed in needed(&module) {
        add(&needed, files, built_in, found)?;
    }
    found.push((name.to_owned(), module));
    Ok(())
}

/// A module's dependencies, from `MODULE_INFO(depends, ...)`.
fn needed(module: &[u8]) -> Vec<String> {
    const KEY: &[u8] = b"\0depends=";
    let Some(at) = module.windows(KEY.len()).position(|bytes| bytes == KEY) else { return Vec::new() };
    let value = module[at + KEY.len()..].split(|byte| *byte == 0).next().unwrap_or_default();
    let names = String::from_utf8_lossy(value);
    names.split(',').filter(|name| !name.is_empty()).map(|name| name.replace('-', "_")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_ordered_numerically() {
        let mut names = ["6.1.0-9-cloud", "6.1.0-56-cloud", "6.1.0-7-cloud"];
        names.sort_by_key(|name| numbers(name));
        assert_eq!(names[2], "6.1.0-56-cloud");
        assert!(numbers("6.12.117+deb12") > numbers("6.12.99+deb12"));
    }

    #[test]
    fn module_dependencies_are_parsed() {
        let module = b"\x7fELF\0license=GPL\0depends=udp_tunnel,ip6-udp-tunnel\0retpoline=Y\0";
        assert_eq!(needed(module), ["udp_tunnel", "ip6_udp_tunnel"]);
        assert!(needed(b"license=GPL\0depends=\0retpoline=Y").is_empty());
        assert_eq!(module_name(Path::new("a/ip6-udp-tunnel.ko.xz")).as_deref(), Some("ip6_udp_tunnel"));
    }
}

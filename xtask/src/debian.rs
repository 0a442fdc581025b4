//! Packages from other Debian releases. They use separate apt lists and are unpacked below `target`, never installed.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use overlay_lab::{output_within, run};

use crate::{arch::Arch, setup};

/// Timeout for one apt command.
const TIMEOUT: Duration = Duration::from_mins(5);

/// apt for other releases.
pub(crate) struct Apt {
    /// Holds all of apt's state, so the host's lists and packages are not changed.
    dir: PathBuf,
}

impl Apt {
    /// Downloads the package lists of releases such as `forky` into a directory.
    pub(crate) fn of(releases: &[&str], dir: &Path) -> Result<Self> {
        Self::for_arch(Arch::HOST, releases, dir)
    }

    /// Like `of`, with the packages of any architecture.
    pub(crate) fn for_arch(arch: Arch, releases: &[&str], dir: &Path) -> Result<Self> {
        Self::with_lists("deb", arch, releases, dir)
    }

    /// The host's own apt, with its downloads in a directory.
    pub(crate) fn of_host(dir: &Path) -> Result<Self> {
        fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        fs::write(dir.join("apt.conf"), "APT::Sandbox::User \"root\";\n")?;
        Ok(Self { dir: dir.to_owned() })
    }

    /// Downloads a release's source package into an empty directory; returns the path of its upstream tarball.
    pub(crate) fn source(release: &str, package: &str, dir: &Path) -> Result<PathBuf> {
        Self::with_lists("deb-src", Arch::HOST, &[release], dir)?
            .get(&["source", "--download-only", package], dir)?;
        let mut files = fs::read_dir(dir)?.flatten().map(|entry| entry.path());
        files
            .find(|path| path.to_string_lossy().contains(".orig.tar."))
            .with_context(|| format!("the source package {package} has no upstream tarball"))
    }

    /// `kind` is the first word of a line in `sources.list`.
    fn with_lists(kind: &str, arch: Arch, releases: &[&str], dir: &Path) -> Result<Self> {
        let archive = archive()?;
        for subdir in ["lists/partial", "cache/archives/partial"] {
            fs::create_dir_all(dir.join(subdir))
                .with_context(|| format!("cannot create {}", dir.display()))?;
        }
        let sources = releases.iter().map(|release| format!("{kind} {archive} {release} main\n"));
        fs::write(dir.join("sources.list"), sources.collect::<String>())?;
        fs::write(dir.join("status"), "")?;
        fs::write(dir.join("apt.conf"), settings(arch, dir))?;
        let apt = Self { dir: dir.to_owned() };
        apt.get(&["update"], dir)?;
        Ok(apt)
    }

    /// The packages whose names have this prefix.
    pub(crate) fn names(&self, prefix: &str) -> Result<Vec<String>> {
        let config = self.dir.join("apt.conf");
        let names =
            run(Command::new("apt-cache").arg("--config-file").arg(config).args(["pkgnames", prefix]))?;
        Ok(names.lines().map(str::to_owned).collect())
    }

    /// The names of a package and of all that it depends on.
    pub(crate) fn with_dependencies(&self, package: &str) -> Result<Vec<String>> {
        let mut command = Command::new("apt-get");
        command.arg("--config-file").arg(self.dir.join("apt.conf"));
        let plan = run(command.args(["install", "--simulate", "--no-install-recommends", package]))?;
        let names = plan.lines().filter_map(|line| line.strip_prefix("Inst ")?.split(' ').next());
        Ok(names.map(str::to_owned).collect())
    }

    /// Downloads packages, and unpacks them below `root`.
    pub(crate) fn unpack(&self, packages: &[&str], root: &Path) -> Result<()> {
        let downloads = self.dir.join("packages");
        fs::create_dir_all(&downloads)?;
        self.get(&[&["download"], packages].concat(), &downloads)?;
        for entry in fs::read_dir(&downloads)? {
            run(Command::new("dpkg").arg("-x").arg(entry?.path()).arg(root))?;
        }
        Ok(fs::remove_dir_all(&downloads)?)
    }

    fn get(&self, arguments: &[&str], dir: &Path) -> Result<()> {
        let mut command = Command::new("apt-get");
        command
            .arg("-q")
            .arg("--config-file")
            .arg(self.dir.join("apt.conf"))
            .args(arguments)
            .current_dir(dir);
        let output = output_within(&mut command, TIMEOUT)?;
        if !output.status.success() {
            let stderr = String::from_utf8_lossy(&output.stderr);
            bail!("`apt-get {}` failed: {}", arguments.join(" "), stderr.trim());
        }
        Ok(())
    }
}

/// Installs a release with these packages into a new root file system. `options` are for mmdebstrap.
pub(crate) fn bootstrap(release: &str, packages: &[&str], options: &[String], root: &Path) -> Result<()> {
    // The hooks mount /proc and /dev below `root`. In a mount namespace, an interrupted run leaves none of them.
    let mut command = Command::new("unshare");
    command.args(["--mount", "mmdebstrap", "--mode=root", "--variant=apt"]).args(options);
    command.arg(format!("--include={}", packages.join(","))).arg(release).arg(root);
    command.arg(format!("deb {} {release} main", archive()?));
    setup::logged(command.args(updates(&targets()?, release)), "mmdebstrap")
}

/// The lines of `sources.list` for a release's update and security suites that are among apt's targets.
fn updates(targets: &str, release: &str) -> BTreeSet<String> {
    let source = |line: &str| {
        let (suite, archive) = line.strip_prefix("Debian ")?.split_once(' ')?;
        matches!(suite.strip_prefix(release)?, "-security" | "-updates")
            .then(|| format!("deb {archive} {suite} main"))
    };
    targets.lines().filter_map(source).collect()
}

/// The line of `sources.list` for the security suite of Debian 12, if apt's targets have the release without it.
pub(crate) fn missing_security_source(targets: &str) -> Option<String> {
    let archive = targets.lines().find_map(|line| line.strip_prefix("Debian bookworm "))?;
    (!targets.contains("Debian bookworm-security "))
        .then(|| format!("deb {}-security bookworm-security main", archive.trim_end_matches('/')))
}

/// The origin, suite and URL of each of the host's package lists.
pub(crate) fn targets() -> Result<String> {
    run(Command::new("apt-get").args(["indextargets", "--format", "$(ORIGIN) $(CODENAME) $(REPO_URI)"]))
}

/// The URL of the host's Debian mirror.
fn archive() -> Result<String> {
    if let Some(archive) = debian(&targets()?) {
        return Ok(archive);
    }
    // Without package lists, apt does not know an archive's origin.
    setup::update_lists()?;
    debian(&targets()?)
        .context("packages from newer Debian releases are needed; add a Debian mirror to apt's sources")
}

/// Finds Debian's main archive among apt's targets. Update and security suites have a dash in their names.
fn debian(targets: &str) -> Option<String> {
    targets.lines().find_map(|line| {
        let mut arguments = line.split(' ');
        let (origin, release, archive) = (arguments.next()?, arguments.next()?, arguments.next()?);
        (origin == "Debian" && !release.contains('-')).then(|| archive.to_owned())
    })
}

/// apt settings that are added to the host's, which may name a proxy.
fn settings(arch: Arch, dir: &Path) -> String {
    let dir = dir.display();
    format!(
        "#clear APT::Update;\n\
         # The sandbox user may have no access to the directory.\n\
         APT::Sandbox::User \"root\";\n\
         #clear APT::Architectures;\n\
         APT::Architecture \"{arch}\";\n\
         APT::Architectures \"{arch}\";\n\
         Acquire::Languages \"none\";\n\
         Acquire::IndexTargets::deb::DEP-11::DefaultEnabled \"false\";\n\
         Dir::State::lists \"{dir}/lists\";\n\
         Dir::State::status \"{dir}/status\";\n\
         Dir::Cache \"{dir}/cache\";\n\
         Dir::Etc::sourcelist \"{dir}/sources.list\";\n\
         Dir::Etc::sourceparts \"/dev/null\";\n\
         Dir::Etc::preferences \"/dev/null\";\n\
         Dir::Etc::preferencesparts \"/dev/null\";\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_debian_12_without_security_updates_gets_a_source() {
        let main = "Debian bookworm http://archive.example/debian/\n";
        let source = "deb http://archive.example/debian-security bookworm-security main";
        assert_eq!(missing_security_source(main).as_deref(), Some(source));
        assert_eq!(
            missing_security_source(&format!("{main}Debian bookworm-security http://other.example/")),
            None
        );
        assert_eq!(missing_security_source(&main.replace("bookworm", "trixie")), None);
    }

    #[test]
    fn the_main_archive_and_the_updates_are_found() {
        let targets = "Other bookworm http://other.example/\n\
                       Debian bookworm-security http://security.example/debian-security/\n\
                       Debian bookworm http://archive.example/debian/\n";
        assert_eq!(debian(targets).as_deref(), Some("http://archive.example/debian/"));
        let security = "deb http://security.example/debian-security/ bookworm-security main".to_owned();
        assert_eq!(updates(targets, "bookworm"), [security].into());
        assert!(updates(targets, "trixie").is_empty());
        assert_eq!(debian("$(ORIGIN) $(CODENAME) http://archive.example/debian/\n"), None);
    }
}

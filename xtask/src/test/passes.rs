//! Remembers the hash of each slow tier's inputs when it passes, so that `--rest` can leave out the tiers that are unchanged.

use std::{
    collections::BTreeMap,
    env, fs,
    hash::{DefaultHasher, Hash, Hasher as _},
    os::unix::fs::PermissionsExt as _,
    path::PathBuf,
};

use anyhow::{Context as _, Result};

use super::tier::Tier;
use crate::project;

/// The files that only some tiers use, by the beginning of their paths. The first match counts. Any other file is an input of
/// all tiers, except for the manual and the tests of another tier.
const USERS: [(&str, &[Tier]); 5] = [
    // The agent and the netavark plugin use these two modules.
    ("overlay-user/crates/docker/src/options", &Tier::CI),
    ("overlay-user/crates/docker/src/subnets", &Tier::CI),
    // `compat` and `cluster` run the commands that look for a Docker engine or remove the driver's files.
    ("overlay-user/crates/docker/src/", &[Tier::Docker, Tier::Compat, Tier::Cluster]),
    ("tests/tests/fuzz/", &[Tier::Fuzz, Tier::Corpus]),
    ("tests/tests/prog/", &[Tier::Prog, Tier::Kernel]),
];
/// The tiers that read the manual.
const MANUAL_READERS: [Tier; 5] = [Tier::Cluster, Tier::Cni, Tier::Docker, Tier::KubeProxy, Tier::Netns];
/// The files that identify the machine, its kernel and its packages.
const MACHINE: [&str; 4] =
    ["/etc/machine-id", "/proc/sys/kernel/hostname", "/proc/version", "/var/lib/dpkg/status"];

/// The hash of each file of the checkout, by path.
type Files = BTreeMap<String, u64>;

/// The recorded passes, and the files as they were before this run.
pub(super) struct Passes {
    dir: PathBuf,
    files: Files,
}

impl Passes {
    /// `None` outside a Git repository.
    pub(super) fn open() -> Option<Self> {
        Some(Self { dir: project::cache_dir().join("passes"), files: read_files()? })
    }

    /// The record of a tier's pass with the current inputs, if there is one.
    pub(super) fn find(&self, tier: Tier) -> Option<PathBuf> {
        Some(self.path(tier)).filter(|path| path.exists())
    }

    /// Records the pass of a tier, unless its files have changed during the run.
    pub(super) fn record(&self, tier: Tier) -> Result<()> {
        if read_files().is_none_or(|now| inputs(&now, tier) != inputs(&self.files, tier)) {
            return Ok(());
        }
        let path = self.path(tier);
        let written = fs::create_dir_all(&self.dir).and_then(|()| fs::write(&path, ""));
        written.with_context(|| format!("cannot write {}", path.display()))
    }

    fn path(&self, tier: Tier) -> PathBuf {
        self.dir.join(format!("{}-{:016x}", tier.name(), hash((inputs(&self.files, tier), environment()))))
    }
}

fn read_files() -> Option<Files> {
    let listed = project::git(&["ls-files", "-z", "--cached", "--others", "--exclude-standard"])?;
    let read = |name: &str| {
        let path = project::root().join(name);
        let executable_bits = fs::metadata(&path).ok()?.permissions().mode() & 0o111;
        Some((name.to_owned(), hash((fs::read(path).ok()?, executable_bits))))
    };
    Some(listed.split('\0').filter_map(read).collect())
}

fn inputs(files: &Files, tier: Tier) -> u64 {
    hash(files.iter().filter(|(path, _)| is_input(path, tier)).collect::<Vec<_>>())
}

fn is_input(path: &str, tier: Tier) -> bool {
    if let Some((_, users)) = USERS.iter().find(|(prefix, _)| path.starts_with(prefix)) {
        users.contains(&tier)
    } else if let Some((target, _)) = path.strip_prefix("tests/tests/").and_then(|rest| rest.split_once('/'))
    {
        tier.target() == Some(target)
    } else if path.rsplit('.').next() == Some("md") {
        MANUAL_READERS.contains(&tier)
    } else {
        true
    }
}

/// The hash of the machine, the toolchain, and the variables that change a build or a test.
fn environment() -> u64 {
    let prefixes = ["OVERLAY_", "PROPTEST_", "RUSTFLAGS", "CARGO_PROFILE_"];
    let variables: BTreeMap<_, _> = env::vars_os()
        .filter(|(name, _)| prefixes.iter().any(|it| name.to_string_lossy().starts_with(it)))
        .collect();
    let toolchain = overlay_lab::run(&mut project::cargo(&["--version"])).ok();
    hash((MACHINE.map(|path| fs::read(path).ok()), toolchain, variables, project::is_ci()))
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::rust_files;

    #[test]
    fn a_change_repeats_the_tiers_that_use_the_file() {
        let repeated = |path: &str| -> Vec<Tier> {
            let [before, after] = [1, 2].map(|content| Files::from([(path.to_owned(), content)]));
            Tier::CI.into_iter().filter(|tier| inputs(&before, *tier) != inputs(&after, *tier)).collect()
        };
        for path in ["Cargo.lock", "overlay-user/src/agent/encryption.rs", "tests/src/lib.rs", "a/new/file"] {
            assert_eq!(repeated(path), Tier::CI, "{path}");
        }
        assert_eq!(
            repeated("overlay-user/crates/docker/src/ipam.rs"),
            [Tier::Docker, Tier::Cluster, Tier::Compat]
        );
        assert_eq!(repeated("tests/tests/kube_proxy/node.rs"), [Tier::KubeProxy]);
    }

    #[test]
    fn the_manual_and_the_tests_that_a_tier_reads_are_its_inputs() -> Result<()> {
        let targets = || Tier::CI.into_iter().filter_map(|tier| Some((tier, tier.target()?)));
        for (tier, target) in targets() {
            let files = rust_files(&project::root().join("tests/tests").join(target))?;
            let text = files.iter().map(fs::read_to_string).collect::<Result<String, _>>()?;
            let reads_manual = text.contains(".md\"") || text.contains("overlay_manual");
            assert_eq!(is_input("README.md", tier), reads_manual, "{tier:?}");
            for (_, other) in targets().filter(|(_, other)| text.contains(&format!("../{other}/"))) {
                assert!(is_input(&format!("tests/tests/{other}/main.rs"), tier), "{tier:?} reads {other}");
            }
        }
        Ok(())
    }
}

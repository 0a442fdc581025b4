//! Assigns directories to a plugin. One machine may run several engines that share a file system, each in its own
//! network namespace.

use std::{
    fs,
    os::{fd::OwnedFd, unix::fs::MetadataExt as _},
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail};
use overlay_model::paths::{
    Paths,
    state::{PLUGIN_AGENT_CONFIG, PLUGIN_OWNER},
};
use overlay_util::dir_lock;
use serde::{Deserialize, Serialize};

/// Maximum number of engines that share a file system.
const MAX_ENGINES: usize = 64;
/// How long to wait for another plugin of the same engine to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(3);

/// The engine that a plugin belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Owner {
    /// Its data root.
    data_root: PathBuf,
    /// The boot ID, and the inode of its network namespace during that boot.
    netns: (String, u64),
}

/// A plugin's directories, locked until this value is dropped.
#[derive(Debug)]
pub(super) struct Claimed {
    pub(super) paths: Paths,
    _lock: OwnedFd,
}

/// Claims the directories that this engine's plugin used before, or else the first free set. Every set but the first
/// has a numeric suffix.
pub(super) fn claim(paths: &Paths, data_root: &Path) -> anyhow::Result<Claimed> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").context("cannot read the boot ID")?;
    let netns = fs::metadata("/proc/thread-self/ns/net").context("cannot identify the network namespace")?;
    let owner = Owner { data_root: data_root.to_owned(), netns: (boot.trim().to_owned(), netns.ino()) };
    let start = Instant::now();
    loop {
        match claim_as(paths, &owner)? {
            Some(claimed) => return Ok(claimed),
            // The other plugin may be exiting.
            None if start.elapsed() < EXIT_TIMEOUT => thread::sleep(Duration::from_millis(100)),
            None => bail!("this engine runs another plugin of overlay; disable that: docker plugin disable"),
        }
    }
}

/// The directories of the plugin of the engine with this data root, if it has ever run.
pub(super) fn of_engine(paths: &Paths, data_root: &Path) -> Option<Paths> {
    let data_root = data_root.canonicalize().ok()?;
    (1..=MAX_ENGINES).map(|number| numbered(paths, number)).find(|paths| {
        read_owner(paths)
            .is_some_and(|owner| owner.data_root.canonicalize().is_ok_and(|root| root == data_root))
    })
}

fn read_owner(paths: &Paths) -> Option<Owner> {
    serde_json::from_slice(&fs::read(paths.state_dir.join(PLUGIN_OWNER.name)).ok()?).ok()
}

/// Returns `None` if another plugin of the same engine is running.
fn claim_as(paths: &Paths, owner: &Owner) -> anyhow::Result<Option<Claimed>> {
    let is_own = |paths: &Paths| read_owner(paths).is_some_and(|other| other.data_root == owner.data_root);
    let mut all: Vec<Paths> = (1..=MAX_ENGINES).map(|number| numbered(paths, number)).collect();
    all.sort_by_key(|paths| !is_own(paths));
    for paths in all {
        let unusable = || format!("cannot use the state directory {}", paths.state_dir.display());
        fs::create_dir_all(&paths.state_dir).with_context(unusable)?;
        let Some(lock) = dir_lock::lock(&paths.state_dir).with_context(unusable)? else {
            if is_own(&paths) {
                return Ok(None);
            }
            continue;
        };
        // A network namespace has only one engine with a plugin, so the same namespace means that its data root has
        // moved. An owner whose data root no longer exists is gone.
        let is_free = |other: Owner| {
            other.data_root == owner.data_root || other.netns == owner.netns || !other.data_root.exists()
        };
        if read_owner(&paths).is_none_or(is_free) {
            PLUGIN_OWNER.at(&paths.state_dir).write(&serde_json::to_vec(owner)?).with_context(unusable)?;
            return Ok(Some(Claimed { paths, _lock: lock }));
        }
    }
    bail!("{MAX_ENGINES} engines have a plugin here; remove the directories of those that are gone")
}

fn numbered(paths: &Paths, number: usize) -> Paths {
    let of = |dir: &Path| {
        let mut name = dir.as_os_str().to_owned();
        if number > 1 {
            name.push(format!("-{number}"));
        }
        PathBuf::from(name)
    };
    let state_dir = of(&paths.state_dir);
    Paths {
        // The file in /etc is for an agent without a plugin.
        config: state_dir.join(PLUGIN_AGENT_CONFIG.name),
        run_dir: of(&paths.run_dir),
        pin_dir: of(&paths.pin_dir),
        state_dir,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn engines_sharing_a_file_system_get_separate_directories() {
        let dir = tempfile::tempdir().expect("a directory");
        let below = |name: &str| dir.path().join(name);
        let paths =
            Paths { config: below("c"), run_dir: below("r"), state_dir: below("s"), pin_dir: below("p") };
        let claim = |root: &str, boot: &str, netns| {
            fs::create_dir_all(below(root)).expect("made");
            let owner = Owner { data_root: below(root), netns: (boot.to_owned(), netns) };
            claim_as(&paths, &owner).expect("claimed")
        };
        let dir_of = |claimed: Option<Claimed>| claimed.expect("no other plugin").paths.state_dir;
        let first = claim("one", "1", 1).expect("no other plugin");
        assert_eq!(first.paths.state_dir, below("s"));
        assert!(claim("one", "1", 1).is_none(), "another plugin of the same engine");
        assert_eq!(dir_of(claim("two", "1", 2)), below("s-2"));
        drop(first);
        assert_eq!(dir_of(claim("two", "2", 1)), below("s-2"), "after a boot, in whatever order they start");
        assert_eq!(dir_of(claim("one", "2", 2)), below("s"));
        assert_eq!(dir_of(claim("moved", "2", 2)), below("s"), "the engine keeps its data elsewhere now");
        assert_eq!(dir_of(claim("three", "2", 3)), below("s-3"));
        fs::remove_dir(below("two")).expect("removed");
        assert_eq!(dir_of(claim("four", "2", 4)), below("s-2"), "one without data is gone");
    }

    #[test]
    fn all_but_the_first_directories_end_in_a_number() {
        let of = |text: &str| PathBuf::from(text);
        let paths = Paths { config: of("/c"), run_dir: of("/r"), state_dir: of("/s"), pin_dir: of("/p") };
        let first = Paths { config: of("/s/overlay.toml"), ..paths.clone() };
        assert_eq!(numbered(&paths, 1), first);
        let [config, run_dir, state_dir, pin_dir] = ["/s-2/overlay.toml", "/r-2", "/s-2", "/p-2"].map(of);
        assert_eq!(numbered(&paths, 2), Paths { config, run_dir, state_dir, pin_dir });
    }
}

//! The CNI configuration on a node.

use std::{fs, path::Path};

use anyhow::{Context as _, Result, bail};
use overlay_kubernetes::NETWORK;
use overlay_util::files;
use serde_json::{Value, json};

use super::{CNI_NAME, Neighbours};

/// Our file in the runtime's configuration directory, and its name if it must sort before flannel's.
const NAMES: [&str; 2] = ["10-overlay.conflist", "05-overlay.conflist"];
/// The `name` in our configuration list.
const LIST_NAME: &str = "overlay";
/// Runtimes use the first file by name that has one of these extensions (libcni's `ConfFiles`).
const EXTENSIONS: [&str; 3] = [".conf", ".conflist", ".json"];
/// The main plugins of the configurations that runtimes install by default.
const DEFAULT_PLUGINS: [&str; 3] = ["bridge", "loopback", "ptp"];
/// For how long STATUS hides that the agent is down. A node that is not ready loses its pods' Service traffic, which
/// must not happen during an upgrade.
const STATUS_GRACE_SECONDS: u64 = 300;

impl Neighbours {
    /// The name of our file. flannel's stays behind after a migration, and so does the name that precedes it.
    fn own_name(&self) -> &'static str {
        let [usual, early] = NAMES;
        if self.migrate_from_flannel || self.conf.conf_dir.join(early).exists() { early } else { usual }
    }

    /// Whether the node has our configuration, so that pods may use our network already.
    pub(super) fn is_installed(&self) -> bool {
        NAMES.iter().any(|name| self.conf.conf_dir.join(name).exists())
    }
}

/// Refuses a first installation beside another network plugin; returns a warning to print.
pub(super) fn check(neighbours: &Neighbours) -> Result<String> {
    let (dir, name) = (&neighbours.conf.conf_dir, neighbours.own_name());
    let is_accepted = neighbours.allow_other || neighbours.is_installed();
    let foreign = others(dir).into_iter().filter(|other| !is_copy(&dir.join(other)));
    let (before, after): (Vec<_>, Vec<_>) = foreign.partition(|other| other.as_str() < name);
    let is_provider = |file: &&String| {
        let is_migrated = |plugin: &str| plugin == "flannel" && neighbours.migrate_from_flannel;
        main_plugin(&dir.join(file))
            .is_some_and(|plugin| !DEFAULT_PLUGINS.contains(&&*plugin) && !is_migrated(&plugin))
    };
    let remedy = "uninstall that network plugin and delete its file, or set the Helm value \
                  kubernetes.migrate_from_flannel or cni.allowOther";
    let (before, dir) = (before.join(", "), dir.display());
    match after.iter().find(is_provider) {
        _ if is_accepted && !before.is_empty() => {
            Ok(format!("warning: the container runtime prefers {before} to {name}\n"))
        }
        _ if !before.is_empty() => {
            bail!("the container runtime would prefer {before} in {dir} to {name}; {remedy}")
        }
        Some(other) if !is_accepted => bail!("{other} in {dir} belongs to another network plugin; {remedy}"),
        _ => Ok(String::new()),
    }
}

/// Writes the configuration, and keeps the plugins that others have chained to it; returns the lines to print.
pub(super) fn install(neighbours: &Neighbours, run_dir: &Path, pod_annotations: bool) -> Result<String> {
    let (warning, dir) = (check(neighbours)?, &neighbours.conf.conf_dir);
    let path = dir.join(neighbours.own_name());
    let mut capabilities = json!({ "portMappings": true, "bandwidth": true });
    if pod_annotations {
        capabilities["io.kubernetes.cri.pod-annotations"] = true.into();
    }
    let plugin = json!({
        "type": CNI_NAME,
        "network": NETWORK,
        "runDir": run_dir.to_str().context("--run-dir is not UTF-8; give another directory")?,
        "statusGraceSeconds": STATUS_GRACE_SECONDS,
        "capabilities": capabilities,
    });
    let current = read(&path);
    // The file's name changes when a migration starts.
    let previous = current.clone().or_else(|| read(&dir.join(NAMES[0])));
    // containerd 1.6 cannot use 1.1.0, and ignores `cniVersions`.
    let list = previous.and_then(|list| update_chain(list, &plugin)).unwrap_or_else(|| {
        json!({ "cniVersion": "1.0.0", "cniVersions": ["1.0.0", "1.1.0"], "name": LIST_NAME, "plugins": [plugin] })
    });
    // The installers of chained plugins edit the file without a lock, so a needless write could undo their change.
    if current.as_ref() != Some(&list) {
        files::replace(&path, format!("{list:#}\n").as_bytes()).with_context(|| {
            format!("cannot write {}; give a writable directory as --conf-dir", path.display())
        })?;
    }
    let types = list["plugins"].as_array().into_iter().flatten().filter_map(|plugin| plugin["type"].as_str());
    let chained: Vec<_> = types.filter(|name| *name != CNI_NAME).collect();
    let kept =
        if chained.is_empty() { String::new() } else { format!(", chained with {}", chained.join(", ")) };
    Ok(format!("{warning}installed {}{kept}\n", path.display()))
}

/// Replaces our entry in a list that has other plugins too. The list's CNI versions stay, because those plugins may
/// not support ours.
fn update_chain(mut list: Value, plugin: &Value) -> Option<Value> {
    let plugins = list.get_mut("plugins")?.as_array_mut().filter(|plugins| plugins.len() > 1)?;
    plugins.iter_mut().find(|entry| entry["type"] == CNI_NAME)?.clone_from(plugin);
    Some(list)
}

/// Removes our configuration, and then its copies, which would shadow that of the next network plugin.
///
/// Keeps the directory: containerd stops watching a deleted one (projectcalico/calico#8694).
pub(super) fn remove(dir: &Path) -> Result<()> {
    let failed = |path: &Path| format!("cannot remove {}", path.display());
    for path in NAMES.map(|name| dir.join(name)) {
        files::remove(&path).with_context(|| failed(&path))?;
    }
    for path in others(dir).into_iter().map(|name| dir.join(name)).filter(|path| is_copy(path)) {
        files::ignore_missing(fs::remove_file(&path)).with_context(|| failed(&path))?;
    }
    Ok(())
}

/// Whether another file is a copy of our list. With `istioOwnedCNIConfig`, Istio chains its plugin in one that sorts first.
fn is_copy(path: &Path) -> bool {
    read(path).is_some_and(|list| {
        let first = &list["plugins"][0];
        list["name"] == LIST_NAME && first["type"] == CNI_NAME && first["network"] == NETWORK
    })
}

/// The type of a configuration's first plugin.
fn main_plugin(path: &Path) -> Option<String> {
    let config = read(path)?;
    Some(config["plugins"][0]["type"].as_str().or(config["type"].as_str())?.to_owned())
}

fn read(path: &Path) -> Option<Value> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

/// The names of the other configuration files.
fn others(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten().filter(|entry| !entry.path().is_dir());
    let mut names: Vec<String> = entries
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .filter(|name| !NAMES.contains(&name.as_str()) && EXTENSIONS.iter().any(|end| name.ends_with(end)))
        .collect();
    names.sort();
    names
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::{super::Conf, *};

    fn install_in(dir: &Path, allow_other: bool, migrate_from_flannel: bool) -> Result<String> {
        let neighbours =
            Neighbours { conf: Conf { conf_dir: dir.into() }, allow_other, migrate_from_flannel };
        install(&neighbours, Path::new("/run/overlay"), false)
    }

    fn write(dir: &Path, name: &str, plugin: &str) -> Result<()> {
        Ok(fs::write(dir.join(name), json!({ "plugins": [{ "type": plugin }] }).to_string())?)
    }

    /// Appends two plugins to our list, as a service mesh's installer does, and writes it as `name`.
    fn chain(dir: &Path, name: &str) -> Result<Value> {
        install_in(dir, false, false)?;
        let mut list = read(&dir.join(NAMES[0])).context("a list")?;
        let others =
            [json!({ "type": "istio-cni", "ambient_enabled": true }), json!({ "type": "linkerd-cni" })];
        list["plugins"].as_array_mut().context("plugins")?.extend(others);
        fs::write(dir.join(name), list.to_string())?;
        Ok(list)
    }

    #[test]
    fn a_restart_does_not_write_a_chained_list() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let (list, path) = (chain(dir.path(), NAMES[0])?, dir.path().join(NAMES[0]));
        let inode = path.metadata()?.ino();
        let printed = install_in(dir.path(), false, false)?;
        assert_eq!((read(&path), path.metadata()?.ino()), (Some(list), inode));
        assert!(printed.ends_with("chained with istio-cni, linkerd-cni\n"), "{printed}");
        Ok(())
    }

    #[test]
    fn an_upgrade_changes_only_our_entry_in_a_chain() -> Result<()> {
        for (is_migrating, name) in [(false, NAMES[0]), (true, NAMES[1])] {
            let dir = tempfile::tempdir()?;
            let mut list = chain(dir.path(), NAMES[0])?;
            list.as_object_mut().context("a list")?.remove("cniVersions");
            let mut old = list.clone();
            old["plugins"][0] = json!({ "type": CNI_NAME, "obsolete": true });
            fs::write(dir.path().join(NAMES[0]), old.to_string())?;
            install_in(dir.path(), false, is_migrating)?;
            assert_eq!(read(&dir.path().join(name)), Some(list));
        }
        Ok(())
    }

    #[test]
    fn a_list_without_a_valid_chain_is_replaced() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join(NAMES[0]);
        install_in(dir.path(), false, false)?;
        let list = read(&path);
        let alone = r#"{"cniVersion": "0.3.1", "plugins": [{"type": "overlay-cni"}]}"#;
        for text in ["", "[]", r#"{"plugins": 1}"#, r#"{"plugins": [1, {"type": "istio-cni"}]}"#, alone] {
            fs::write(&path, text)?;
            install_in(dir.path(), false, false)?;
            assert_eq!(read(&path), list, "{text}");
        }
        Ok(())
    }

    #[test]
    fn a_copy_of_our_list_is_no_conflict_and_is_removed_with_it() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let mut list = chain(dir.path(), "02-istio-cni.conflist")?;
        assert!(install_in(dir.path(), false, false)?.starts_with("installed"));
        list["name"] = "blue".into();
        fs::write(dir.path().join("03-blue.conflist"), list.to_string())?;
        assert!(install_in(dir.path(), false, false)?.contains("prefers 03-blue.conflist to"));
        remove(dir.path())?;
        assert_eq!(others(dir.path()), ["03-blue.conflist"]);
        assert!(!dir.path().join(NAMES[0]).exists());
        Ok(())
    }

    #[test]
    fn preceding_configuration_blocks_only_the_first_install() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let install = |allow| install_in(dir.path(), allow, false);
        for name in ["10-flannel.conflist", "05-old.conf.bak", "87-podman.conflist"] {
            fs::write(dir.path().join(name), "{}")?;
        }
        let error = install(false).expect_err("flannel wins").to_string();
        assert!(error.contains("prefer 10-flannel.conflist in"), "{error}");
        assert!(!dir.path().join(NAMES[0]).exists());
        assert!(install(true)?.starts_with("warning"));
        assert!(install(false)?.starts_with("warning"));
        fs::remove_file(dir.path().join("10-flannel.conflist"))?;
        assert!(install(false)?.starts_with("installed"));
        Ok(())
    }

    #[test]
    fn a_provider_that_sorts_later_is_refused_too_but_not_a_default_bridge() -> Result<()> {
        let dir = tempfile::tempdir()?;
        write(dir.path(), "87-podman.conflist", "bridge")?;
        write(dir.path(), "10-weave.conflist", "weave-net")?;
        let error = install_in(dir.path(), false, true).expect_err("weave is not flannel").to_string();
        assert!(error.starts_with("10-weave.conflist in"), "{error}");
        fs::remove_file(dir.path().join("10-weave.conflist"))?;
        install_in(dir.path(), false, false).map(drop)
    }

    #[test]
    fn our_file_precedes_flannels_during_and_after_a_migration() -> Result<()> {
        let dir = tempfile::tempdir()?;
        write(dir.path(), "10-flannel.conflist", "flannel")?;
        for is_migrating in [true, false] {
            let printed = install_in(dir.path(), false, is_migrating)?;
            assert!(printed.starts_with("installed") && printed.contains(NAMES[1]), "{printed}");
        }
        Ok(())
    }

    #[test]
    fn pod_annotations_are_requested_only_if_enabled() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let conf = Conf { conf_dir: dir.path().into() };
        let neighbours = Neighbours { conf, allow_other: false, migrate_from_flannel: false };
        for is_enabled in [false, true] {
            install(&neighbours, Path::new("/run/overlay"), is_enabled)?;
            assert_eq!(
                fs::read_to_string(dir.path().join(NAMES[0]))?.contains("pod-annotations"),
                is_enabled
            );
        }
        Ok(())
    }
}

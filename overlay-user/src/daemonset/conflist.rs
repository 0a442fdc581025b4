//! The CNI configuration on a node.

use std::{fs, path::Path};

use anyhow::{Context as _, Result, bail};
use serde_json::json;

use super::CNI_NAME;
use crate::{kubernetes::NETWORK, util::files};

/// Our file in the runtime's configuration directory.
pub(super) const NAME: &str = "10-overlay.conflist";
/// Runtimes use the first file by name that has one of these extensions (libcni's `ConfFiles`).
const EXTENSIONS: [&str; 3] = [".conf", ".conflist", ".json"];

/// Writes the configuration; returns the lines to print.
pub(super) fn install(
    dir: &Path,
    run_dir: &Path,
    allow_other: bool,
    pod_annotations: bool,
) -> Result<String> {
    let path = dir.join(NAME);
    let others = sorted_before(dir).join(", ");
    let warning = if others.is_empty() {
        String::new()
    } else if allow_other || path.exists() {
        // Pods may use our network already, so the agent must start.
        format!("warning: the container runtime prefers {others} to {NAME}\n")
    } else {
        bail!(
            "the container runtime would prefer {others} in {} to {NAME}; uninstall that network provider and \
             delete its file, or pass --allow-other",
            dir.display()
        );
    };
    let mut capabilities = json!({ "portMappings": true, "bandwidth": true });
    if pod_annotations {
        capabilities["io.kubernetes.cri.pod-annotations"] = true.into();
    }
    // Not 1.1.0, which containerd 1 cannot read.
    let list = json!({
        "cniVersion": "1.0.0",
        "name": "overlay",
        "plugins": [{
            "type": CNI_NAME,
            "network": NETWORK,
            "runDir": run_dir.to_str().context("--run-dir is not UTF-8; give another directory")?,
            "capabilities": capabilities,
        }],
    });
    files::replace(&path, format!("{list:#}\n").as_bytes()).with_context(|| {
        format!("cannot write {}; give a writable directory as --conf-dir", path.display())
    })?;
    Ok(format!("{warning}installed {}\n", path.display()))
}

/// The configuration files that take precedence over ours.
fn sorted_before(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten().filter(|entry| !entry.path().is_dir());
    let mut names: Vec<String> = entries
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .filter(|name| name.as_str() < NAME && EXTENSIONS.iter().any(|end| name.ends_with(end)))
        .collect();
    names.sort();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preceding_configuration_blocks_only_the_first_install() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let install = |allow| install(dir.path(), Path::new("/run/overlay"), allow, false);
        for name in ["10-flannel.conflist", "05-old.conf.bak", "87-podman.conflist"] {
            fs::write(dir.path().join(name), "{}")?;
        }
        let error = install(false).expect_err("flannel wins").to_string();
        assert!(error.contains("prefer 10-flannel.conflist in"), "{error}");
        assert!(!dir.path().join(NAME).exists());
        assert!(install(true)?.starts_with("warning"));
        assert!(install(false)?.starts_with("warning"));
        fs::remove_file(dir.path().join("10-flannel.conflist"))?;
        assert!(install(false)?.starts_with("installed"));
        Ok(())
    }

    #[test]
    fn pod_annotations_are_requested_only_if_enabled() -> Result<()> {
        let dir = tempfile::tempdir()?;
        for is_enabled in [false, true] {
            install(dir.path(), Path::new("/run/overlay"), false, is_enabled)?;
            assert_eq!(fs::read_to_string(dir.path().join(NAME))?.contains("pod-annotations"), is_enabled);
        }
        Ok(())
    }
}

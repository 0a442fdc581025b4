//! Programs that Debian lacks, from conda-forge. They are installed below `target/conda`.

use std::{fs, path::PathBuf, process::Command};

use anyhow::{Context as _, Result};
use overlay_lab::remove_dir;

use crate::{project, setup, ui::Progress};

/// Installs the packages if needed; returns their `bin` directory.
pub(crate) fn install(name: &str, packages: &[&str]) -> Result<PathBuf> {
    let conda = project::target_dir().join("conda");
    let prefix = conda.join(name);
    // The stamp is written last, so that an interrupted installation is repeated.
    let (stamp, requested) = (prefix.join("installed"), packages.join(" "));
    if !fs::read_to_string(&stamp).is_ok_and(|installed| installed == requested) {
        let micromamba = project::find_command("micromamba").with_context(|| {
            format!(
                "micromamba is needed to install {name} from conda-forge; put its binary in PATH, as \
             https://mamba.readthedocs.io describes under Installation",
            )
        })?;
        let progress = Progress::start(format!("installing  {name} (conda-forge, below target)"));
        remove_dir(&prefix)?;
        let mut command = Command::new(micromamba);
        command.args(["create", "--yes", "--override-channels", "--channel", "conda-forge"]);
        command.arg("--root-prefix").arg(conda.join("root")).arg("--prefix").arg(&prefix).args(packages);
        setup::logged(&mut command, "micromamba")?;
        fs::write(stamp, requested)?;
        progress.finish();
    }
    Ok(prefix.join("bin"))
}

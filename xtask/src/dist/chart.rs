//! The Helm chart, and the manifests that are rendered from it.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Result;
use overlay_lab::{remove_dir, run};

use super::NO_REGISTRY;
use crate::{conda, package::VERSION, project};

const POLICIES: &str = "--set=kubernetes.enforce_policies=true";
/// Each manifest's name and Helm values. A released manifest keeps its values, because users apply it to upgrade.
const MANIFESTS: [(&str, &[&str]); 3] = [
    ("overlay.yaml", &[]),
    ("overlay-policy.yaml", &[POLICIES]),
    ("overlay-recommended.yaml", &[POLICIES, "--set=kubernetes.routing=translated"]),
];

pub(super) fn helm() -> Result<Command> {
    let installed = || Ok::<_, anyhow::Error>(conda::install("helm", &["kubernetes-helm"])?.join("helm"));
    Ok(Command::new(project::find_command("helm").map_or_else(installed, Ok)?))
}

pub(super) fn archive(dir: &Path) -> PathBuf {
    dir.join(format!("overlay-{VERSION}.tgz"))
}

/// Writes the chart and the manifests, with `repository` as their image.
pub(super) fn write(repository: &str, dir: &Path) -> Result<()> {
    let (deploy, chart) = (project::root().join("deploy"), dir.join("chart"));
    run(Command::new("cp").arg("-R").arg(deploy.join("helm/overlay")).arg(&chart))?;
    let values = chart.join("values.yaml");
    fs::write(&values, fs::read_to_string(&values)?.replace(&format!("{NO_REGISTRY}/overlay"), repository))?;
    run(helm()?.arg("package").arg(&chart).arg("--destination").arg(dir))?;
    remove_dir(&chart)?;
    for (name, values) in MANIFESTS {
        let mut command = helm()?;
        command.args(["template", "overlay", "--namespace", "kube-system"]).arg(archive(dir));
        fs::write(dir.join(name), run(command.args(values))?)?;
    }
    fs::copy(deploy.join("kubernetes/uninstall.yaml"), dir.join("uninstall.yaml"))?;
    Ok(())
}

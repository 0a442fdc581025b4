//! Pushes a release to a registry. No Docker engine is needed.

use std::{fs, path::Path, process::Command, str::FromStr, time::Duration};

use anyhow::{Result, ensure};
use overlay_lab::{oci, output_within, remove_dir, run};
use serde_json::{Value, json};

use super::{chart, image_archive, plugin_archive};
use crate::{arch::Arch, package::VERSION, project, setup, ui::Progress};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Registry {
    /// `HOST[:PORT][/PATH]`.
    name: String,
    has_tls: bool,
}

impl FromStr for Registry {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let plain = text.strip_prefix("http://");
        let name = plain.or(text.strip_prefix("https://")).unwrap_or(text).trim_end_matches('/');
        let (host, path) = name.split_once('/').unwrap_or((name, ""));
        // Container tools take any other first component for a user of Docker Hub.
        let is_host = host.contains(['.', ':']) || host == "localhost";
        let is_path = path.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '/' | '.' | '_' | '-'));
        if !is_host || !is_path || host.contains(char::is_whitespace) {
            return Err("write it as HOST[:PORT][/PATH], in lower case and without a tag");
        }
        Ok(Self { name: name.to_owned(), has_tls: plain.is_none() })
    }
}

impl Registry {
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Fails if the registry cannot be reached, so that no build is wasted.
    pub(super) fn check(&self) -> Result<()> {
        let mut command = Command::new("skopeo");
        command.args([
            "list-tags",
            &format!("--tls-verify={}", self.has_tls),
            &format!("docker://{}/overlay", self.name),
        ]);
        let output = output_within(&mut command, Duration::from_mins(1))?;
        // Any response will do: the repository may not exist yet.
        let error = String::from_utf8_lossy(&output.stderr);
        let cause = error
            .split_once("pinging container registry")
            .map(|(_, cause)| cause.trim().trim_end_matches('"'));
        ensure!(
            cause.is_none(),
            "cannot reach {}; check its name, or prefix it with http:// if it has no TLS",
            cause.unwrap_or_default()
        );
        Ok(())
    }

    /// Pushes the plugins, the image and then the chart, so that nothing names what is missing.
    pub(super) fn push(&self, dir: &Path, architectures: impl Iterator<Item = Arch>) -> Result<()> {
        let progress = Progress::start(format!("pushing     {VERSION} to {}", self.name));
        let layout = project::target_dir().join("dist.plugin");
        for arch in architectures {
            plugin_layout(&plugin_archive(dir, arch), &layout)?;
            self.copy(&format!("dir:{}", layout.display()), &format!("overlay-plugin:{VERSION}-{arch}"))?;
        }
        remove_dir(&layout)?;
        self.copy(&format!("oci-archive:{}", image_archive(dir).display()), &format!("overlay:{VERSION}"))?;
        let mut helm = chart::helm()?;
        helm.arg("push").arg(chart::archive(dir)).arg(format!("oci://{}/charts", self.name));
        setup::logged(helm.args((!self.has_tls).then_some("--plain-http")), "push")?;
        progress.finish();
        Ok(())
    }

    fn copy(&self, from: &str, reference: &str) -> Result<()> {
        let mut command = Command::new("skopeo");
        command.args(["--insecure-policy", "copy", "--all", &format!("--dest-tls-verify={}", self.has_tls)]);
        setup::logged(command.args([from, &format!("docker://{}/{reference}", self.name)]), "push")
    }
}

/// Writes a plugin in skopeo's `dir:` format, with the manifest that `docker plugin push` would send.
fn plugin_layout(archive: &Path, layout: &Path) -> Result<()> {
    remove_dir(layout)?;
    let source = layout.join("source");
    fs::create_dir_all(&source)?;
    run(Command::new("tar").arg("-xf").arg(archive).arg("-C").arg(&source))?;
    let [plain, layer, config] = ["layer.tar", "layer.tar.gz", "config.json"].map(|name| source.join(name));
    for file in [&plain, &layer] {
        oci::tar(&source.join("rootfs"), &["."], file)?;
    }
    let mut settings: Value = serde_json::from_slice(&fs::read(&config)?)?;
    settings["rootfs"] =
        json!({ "type": "layers", "diff_ids": [format!("sha256:{}", oci::sha256(&plain)?)] });
    fs::write(&config, settings.to_string())?;
    let blob = |path: &Path, kind: &str| {
        let (digest, size) = (oci::sha256(path)?, fs::metadata(path)?.len());
        fs::rename(path, layout.join(&digest))?;
        anyhow::Ok(
            json!({ "mediaType": format!("application/vnd.docker.{kind}"), "digest": format!("sha256:{digest}"), "size": size }),
        )
    };
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.docker.distribution.manifest.v2+json",
        "config": blob(&config, "plugin.v1+json")?,
        "layers": [blob(&layer, "image.rootfs.diff.tar.gzip")?],
    });
    fs::write(layout.join("manifest.json"), manifest.to_string())?;
    Ok(fs::write(layout.join("version"), "Directory Transport Version: 1.1\n")?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registry_has_a_host_and_no_tag() {
        let plain = Registry { name: "localhost:5000/team".into(), has_tls: false };
        assert_eq!("http://localhost:5000/team/".parse(), Ok(plain));
        assert!("localhost".parse::<Registry>().is_ok_and(|registry| registry.has_tls));
        for text in ["", "team", "localhost/overlay:0.2.0", "localhost/Team"] {
            assert!(text.parse::<Registry>().is_err(), "{text}");
        }
    }
}

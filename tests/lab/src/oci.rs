//! Writes a single-layer image as an OCI archive, without an engine or a registry (image-spec, `image-layout.md`).

use std::{env, fs, path::Path, process::Command};

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use crate::{remove_dir, run};

/// This machine's architecture, as OCI and Debian name it.
pub fn architecture() -> &'static str {
    match env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// Writes the files under `root` as the image `name`. The output is reproducible.
pub fn write(root: &Path, name: &str, config: &Value, archive: &Path) -> Result<()> {
    write_all(&[(architecture(), root)], name, config, archive)
}

/// Like `write`, with a root for each architecture.
pub fn write_all(roots: &[(&str, &Path)], name: &str, config: &Value, archive: &Path) -> Result<()> {
    let dir = archive.with_extension("layout");
    remove_dir(&dir)?;
    fs::create_dir_all(dir.join("blobs/sha256"))?;
    let document = |kind, value: Value| blob(&dir, kind, |path| Ok(fs::write(path, value.to_string())?));
    let (mut manifests, mut loadable) = (Vec::new(), Vec::new());
    for (cpu, root) in roots {
        let (layer, layer_path) = blob(&dir, "layer.v1.tar", |path| tar(root, &["."], path))?;
        let rootfs = json!({ "type": "layers", "diff_ids": [layer["digest"]] });
        let image = json!({ "architecture": cpu, "os": "linux", "config": config, "rootfs": rootfs });
        let (image, image_path) = document("config.v1+json", image)?;
        let kind = "manifest.v1+json";
        let manifest =
            json!({ "schemaVersion": 2, "mediaType": media_type(kind), "config": image, "layers": [layer] });
        let (mut manifest, _) = document(kind, manifest)?;
        manifest["platform"] = json!({ "architecture": cpu, "os": "linux" });
        manifests.push(manifest);
        loadable.push(json!({ "Config": image_path, "RepoTags": [name], "Layers": [layer_path] }));
    }
    let (mut image, mut files) = (manifests[0].clone(), vec!["oci-layout", "index.json", "blobs"]);
    if roots.len() > 1 {
        let kind = "index.v1+json";
        (image, _) = document(
            kind,
            json!({ "schemaVersion": 2, "mediaType": media_type(kind), "manifests": manifests }),
        )?;
    } else {
        // For `docker load`, whose own format has one architecture.
        fs::write(dir.join("manifest.json"), json!(loadable).to_string())?;
        files.push("manifest.json");
    }
    image["annotations"] =
        json!({ "io.containerd.image.name": name, "org.opencontainers.image.ref.name": name });
    fs::write(dir.join("oci-layout"), json!({ "imageLayoutVersion": "1.0.0" }).to_string())?;
    fs::write(dir.join("index.json"), json!({ "schemaVersion": 2, "manifests": [image] }).to_string())?;
    tar(&dir, &files, &dir.join("whole"))?;
    fs::rename(dir.join("whole"), archive).with_context(|| format!("cannot write {}", archive.display()))?;
    remove_dir(&dir)
}

/// The SHA-256 hash of a file, in hexadecimal.
pub fn sha256(path: &Path) -> Result<String> {
    let printed = run(Command::new("sha256sum").arg("--zero").arg(path))?;
    Ok(printed.split(' ').next().unwrap_or_default().to_owned())
}

fn media_type(kind: &str) -> String {
    format!("application/vnd.oci.image.{kind}")
}

/// Stores a file under its digest; returns its descriptor and its path in the archive.
fn blob(dir: &Path, kind: &str, write: impl FnOnce(&Path) -> Result<()>) -> Result<(Value, String)> {
    let new = dir.join("new");
    write(&new)?;
    let size = fs::metadata(&new)?.len();
    let digest = sha256(&new)?;
    let path = format!("blobs/sha256/{digest}");
    fs::rename(new, dir.join(&path))?;
    Ok((json!({ "mediaType": media_type(kind), "digest": format!("sha256:{digest}"), "size": size }), path))
}

/// Writes a reproducible archive of some files in a directory, compressed if its name ends in `.gz`.
pub fn tar(dir: &Path, names: &[&str], archive: &Path) -> Result<()> {
    let reproducible =
        ["--sort=name", "--mtime=@0", "--owner=0", "--group=0", "--numeric-owner", "--mode=u+w,go=rX"];
    run(Command::new("tar").args(reproducible).arg("-caf").arg(archive).arg("-C").arg(dir).args(names))
        .map(drop)
}

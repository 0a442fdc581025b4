//! `cargo xtask image`

use std::path::{Path, PathBuf};

use anyhow::Result;
use overlay_lab::{oci, remove_dir};
use serde_json::json;

use crate::{
    build,
    package::Binary,
    project,
    setup::{self, Group},
};

/// The image name in deploy/. With `localhost`, a node that lacks the image does not pull one from a public registry.
const NAME: &str = concat!("localhost/overlay:", env!("CARGO_PKG_VERSION"));

/// Installs what is missing and writes the image.
pub(crate) fn run(options: &build::Options) -> Result<()> {
    setup::ensure(&[Group::Build])?;
    let archive = write(&build::static_binary(options.release)?)?;
    println!("built {} with {NAME}; push it to your registry, or on every node:", archive.display());
    println!("  ctr -n k8s.io images import overlay.tar");
    Ok(())
}

/// Writes an image that has only this binary; returns the archive's path.
pub(crate) fn write(binary: &Path) -> Result<PathBuf> {
    let archive = project::target_dir().join("image/overlay.tar");
    write_all(&[Binary::native(binary)], NAME, &archive)?;
    Ok(archive)
}

/// Writes an image with each binary as an architecture.
pub(crate) fn write_all(binaries: &[Binary<'_>], name: &str, archive: &Path) -> Result<()> {
    let dir = archive.with_extension("roots");
    let roots: Vec<_> = binaries.iter().map(|binary| dir.join(binary.arch.name())).collect();
    for (binary, root) in binaries.iter().zip(&roots) {
        build::copy(binary.path, &root.join("usr/bin/overlay"))?;
    }
    let config = json!({
        "Entrypoint": ["/usr/bin/overlay"],
        "Cmd": ["agent"],
        "Env": ["PATH=/usr/bin"],
        "Labels": {
            "org.opencontainers.image.title": "overlay",
            "org.opencontainers.image.version": env!("CARGO_PKG_VERSION"),
            "org.opencontainers.image.licenses": env!("CARGO_PKG_LICENSE"),
        },
    });
    let roots: Vec<_> =
        binaries.iter().zip(&roots).map(|(binary, root)| (binary.arch.name(), &**root)).collect();
    oci::write_all(&roots, name, &config, archive)?;
    remove_dir(&dir)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_manifest_names_this_image() {
        let manifest = include_str!("../../deploy/kubernetes/overlay.yaml");
        let images: Vec<_> =
            manifest.lines().filter_map(|line| line.trim().strip_prefix("image: ")).collect();
        assert_eq!(images, [super::NAME; 4]);
    }
}

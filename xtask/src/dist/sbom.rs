//! The software bills of materials, in the `CycloneDX` format.

use std::{fs, path::Path};

use anyhow::Result;
use overlay_lab::run;

use crate::{
    package::{self, VERSION},
    project,
};

/// The name that cargo-cyclonedx gives its file in every member of the workspace.
const FILE: &str = "sbom.cdx";
/// The members, each with the name of its SBOM if it is shipped.
const MEMBERS: [(&str, Option<&str>); 8] = [
    ("overlay-user", Some("overlay")),
    ("overlay-ebpf", Some("overlay-ebpf")),
    ("overlay-common", None),
    ("tests", None),
    ("tests/benches", None),
    ("tests/decoders", None),
    ("tests/lab", None),
    ("xtask", None),
];

pub(super) fn write(dir: &Path) -> Result<()> {
    let root = project::root();
    let mut command = package::tool("cargo");
    command.args(["cyclonedx", "--format", "json", "--spec-version", "1.5", "--override-filename", FILE]);
    run(command.current_dir(root))?;
    for (member, name) in MEMBERS {
        let path = root.join(member).join(format!("{FILE}.json"));
        if let Some(name) = name {
            let text = fs::read_to_string(&path)?.replace(&*root.to_string_lossy(), "");
            fs::write(dir.join(format!("{name}-{VERSION}.cdx.json")), text)?;
        }
        fs::remove_file(path)?;
    }
    Ok(())
}

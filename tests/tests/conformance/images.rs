//! Replacements for the images that the tests pull, made from upstream's source and this machine's programs.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};
use overlay_lab::{docker::image_root, oci, remove_dir, run};
use overlay_tests::kubernetes::{IDLE, Lab, POD_IMAGE, path_from_env};
use serde_json::{Value, json};

use crate::e2e::built;

/// The file that points the tests at the registry `localhost`, relative to the repository.
pub(crate) const REGISTRIES: &str = "tests/tests/conformance/files/registries.yaml";
/// The programs whose busybox applet is missing or lacks options that the tests use.
const TOOLS: [&str; 11] =
    ["bash", "conntrack", "curl", "dig", "getent", "ip", "nc.openbsd", "nslookup", "ss", "timeout", "wget"];
/// The images that need only those programs.
const ALIASES: &str = "localhost/{pause:3.2,busybox:1.29,jessie-dnsutils:1.0,debian-iptables:buster-v1.3.0}";
/// This server's source is newer than its test, which sets no `POD_IP` and expects it to exit on a reset.
const RESET_SERVER: &str = "sed /RST.received/q <(POD_IP=$(hostname -i) /regression-issue-74839 2>&1)";

/// Writes the images; returns the paths of their archives.
pub(crate) fn write(lab: &Lab) -> Result<Vec<PathBuf>> {
    let root = lab.dir().join("image");
    tools(&root)?;
    let mut archives = Vec::new();
    // Each image has the files of the one before it.
    let mut add = |name: &str, files: &[PathBuf], mut config: Value| {
        for file in files {
            let to = root.join(file.file_name().context("a file has a name")?);
            fs::copy(file, to).with_context(|| format!("cannot copy {}", file.display()))?;
        }
        config["Env"] = json!(["PATH=/bin"]);
        let archive = lab.dir().join(format!("image-{}.tar", archives.len()));
        oci::write(&root, name, &config, &archive).map(|()| archives.push(archive))
    };
    add(POD_IMAGE, &[], json!({ "Cmd": IDLE }))?;
    let config = json!({ "Cmd": ["bash", "-c", RESET_SERVER] });
    add("localhost/regression-issue-74839-amd64:1.0", &[built("regression-issue-74839")?], config)?;
    let files = [
        built("agnhost")?,
        built("localhost.crt")?,
        built("localhost.key")?,
        path_from_env("OVERLAY_COREDNS")?,
    ];
    add("localhost/agnhost:2.21", &files, json!({ "Entrypoint": ["/agnhost"], "Cmd": ["pause"] }))?;
    remove_dir(&root)?;
    Ok(archives)
}

/// Gives an imported image its other names.
pub(crate) fn tag(lab: &Lab) -> Result<()> {
    let tag = format!("ctr -n k8s.io images tag {POD_IMAGE} {ALIASES}");
    lab.nodes.iter().try_for_each(|node| node.sh(&tag).map(drop))
}

/// Creates a root directory with `TOOLS` and all other applets of busybox.
fn tools(root: &Path) -> Result<()> {
    let find = |name: &str| {
        let mut paths = ["/usr/bin", "/usr/sbin"].into_iter().map(|dir| Path::new(dir).join(name));
        paths.find(|path| path.exists()).with_context(|| format!("{name} is not installed"))
    };
    let programs: Vec<PathBuf> = TOOLS.into_iter().map(find).collect::<Result<_>>()?;
    image_root(root, &programs.iter().map(PathBuf::as_path).collect::<Vec<_>>())?;
    let bin = root.join("bin");
    for (name, program) in [("sh", "bash"), ("nc", "nc.openbsd")] {
        fs::remove_file(bin.join(name))?;
        symlink(program, bin.join(name))?;
    }
    for applet in run(Command::new("busybox").arg("--list"))?.lines() {
        if !bin.join(applet).exists() {
            symlink("busybox", bin.join(applet))?;
        }
    }
    for dir in ["usr", "uploads"] {
        fs::create_dir_all(root.join(dir))?;
    }
    symlink("../bin", root.join("usr/bin"))?;
    for (file, text) in [
        ("passwd", "root:x:0:0::/:/bin/sh\n"),
        ("nsswitch.conf", "hosts: files dns\n"),
        ("wgetrc", "tries = 1\n"),
    ] {
        fs::write(root.join("etc").join(file), text)?;
    }
    Ok(())
}

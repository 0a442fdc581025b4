//! Images built from the machine's own files; nothing is pulled.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};

use super::Engine;
use crate::run;

/// The busybox image, used for clients.
pub const BUSYBOX: &str = "busybox:test";
/// An nginx image that serves its hostname. It also contains busybox.
pub const WEB: &str = "web:test";

/// The busybox applets to link.
const APPLETS: &[&str] =
    &["sh", "sleep", "ping", "nc", "cat", "ip", "httpd", "wget", "nslookup", "hostname", "timeout", "true"];
/// The web server; `nginx-light` of Debian.
const NGINX: &str = "/usr/sbin/nginx";
/// The web image's command.
const SERVE: &str = r#"CMD ["sh", "-c", "hostname > /srv/index.html; exec nginx -g \"daemon off;\""]"#;
const NGINX_CONF: &str = "user root;\nworker_processes 1;\nerror_log stderr;\nevents { worker_connections 128; }\n\
    http { access_log off; server { listen 80; listen [::]:80; location / { root /srv; } } }\n";

/// Imports the images into every engine.
pub(super) fn load(dir: &Path, engines: &[Engine]) -> Result<()> {
    let (busybox, web) = (busybox(dir)?, web(dir)?);
    let loaded = crate::map_parallel(engines, engines.len(), |engine| {
        engine.import(&busybox, BUSYBOX, None)?;
        engine.import(&web, WEB, Some(SERVE))
    });
    loaded.into_iter().collect()
}

/// Imports an image with busybox that runs a program from this machine.
pub(super) fn program(dir: &Path, program: &Path, engines: &[Engine], name: &str) -> Result<()> {
    let root = dir.join("program");
    base(&root)?;
    for program in [Path::new(NGINX), program] {
        libraries(&root, &program.to_string_lossy())?;
    }
    copy(program, &root.join("bin/program"))?;
    let archive = archive(&root)?;
    engines.iter().try_for_each(|engine| engine.import(&archive, name, Some("CMD [\"/bin/program\"]")))
}

/// Creates an image's root directory, with busybox and these programs from the machine in `/bin`. A program replaces the
/// applet with its name.
pub fn image_root(root: &Path, programs: &[&Path]) -> Result<()> {
    base(root)?;
    programs.iter().try_for_each(|program| {
        libraries(root, &program.to_string_lossy())?;
        let to = root.join("bin").join(program.file_name().context("a program has a name")?);
        if to.is_symlink() {
            fs::remove_file(&to)?;
        }
        copy(program, &to)
    })
}

fn busybox(dir: &Path) -> Result<PathBuf> {
    let root = dir.join("busybox");
    base(&root)?;
    // busybox is static, but its resolver loads the C library that it was built with.
    libraries(&root, NGINX)?;
    archive(&root)
}

fn web(dir: &Path) -> Result<PathBuf> {
    let root = dir.join("web");
    base(&root)?;
    libraries(&root, NGINX)?;
    for below in ["usr/sbin", "etc/nginx", "srv", "run", "var/log/nginx", "var/lib/nginx"] {
        fs::create_dir_all(root.join(below))?;
    }
    copy(Path::new(NGINX), &root.join("usr/sbin/nginx"))?;
    fs::write(root.join("etc/nginx/nginx.conf"), NGINX_CONF)?;
    fs::write(root.join("etc/passwd"), "root:x:0:0:root:/:/bin/sh\n")?;
    fs::write(root.join("etc/group"), "root:x:0:\n")?;
    archive(&root)
}

/// A root directory with busybox.
pub(super) fn base(root: &Path) -> Result<()> {
    for below in ["bin", "etc", "tmp"] {
        let below = root.join(below);
        fs::create_dir_all(&below).with_context(|| format!("cannot create {}", below.display()))?;
    }
    copy(Path::new("/bin/busybox"), &root.join("bin/busybox"))?;
    APPLETS.iter().try_for_each(|applet| symlink("busybox", root.join("bin").join(applet)))?;
    Ok(())
}

/// Copies a program's shared libraries and loader to the same paths under `root`.
fn libraries(root: &Path, program: &str) -> Result<()> {
    let listed = run(Command::new("ldd").arg(program))?;
    for path in listed.split_whitespace().filter(|word| word.starts_with('/')) {
        let to = root.join(path.trim_start_matches('/'));
        let dir = to.parent().context("a library has a directory")?;
        fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        copy(Path::new(path), &to)?;
    }
    Ok(())
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::copy(from, to).with_context(|| {
        format!("cannot copy {}; packages busybox-static and nginx-light are needed", from.display())
    })?;
    Ok(())
}

fn archive(root: &Path) -> Result<PathBuf> {
    let archive = root.with_extension("tar");
    run(Command::new("tar").arg("-C").arg(root).arg("-cf").arg(&archive).arg("."))?;
    Ok(archive)
}

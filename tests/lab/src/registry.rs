//! A registry on loopback. Each host of a lab runs its own, and all serve the same files.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::Result;

/// Its name in image references. Runtimes need no TLS for `localhost`.
pub const NAME: &str = "localhost:15987";
/// Where it listens.
pub const ADDRESS: &str = "127.0.0.1:15987";
/// The user and the password of one that needs a login.
pub const LOGIN: [&str; 2] = ["lab", "secret"];
/// The same as a line of an htpasswd file.
const HTPASSWD: &str = "lab:$2b$04$4pwFVWb6ZhN0ZCBLUFf3teCHmTuCFrOvhPUXdx8D1RJ5a.MOrGJVC\n";

/// Appends the registry's command line to a command such as `env`.
pub fn serve<'c>(command: &'c mut Command, dir: &Path, needs_login: bool) -> Result<&'c mut Command> {
    fs::create_dir_all(dir)?;
    let (config, users) = (dir.join(format!("login-{needs_login}.yml")), dir.join("htpasswd"));
    let auth = if needs_login {
        format!("auth: {{htpasswd: {{realm: lab, path: \"{}\"}}}}\n", users.display())
    } else {
        String::new()
    };
    // Another host's registry may be reading them.
    if !config.exists() {
        fs::write(&users, HTPASSWD)?;
        let storage = format!("storage: {{filesystem: {{rootdirectory: \"{}\"}}}}", dir.display());
        fs::write(&config, format!("version: 0.1\n{storage}\nhttp: {{addr: \"{ADDRESS}\"}}\n{auth}"))?;
    }
    Ok(command.args(["docker-registry", "serve"]).arg(config).stdout(Stdio::null()).stderr(Stdio::null()))
}

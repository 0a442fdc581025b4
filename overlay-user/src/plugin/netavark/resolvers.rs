//! A container's own resolvers. Podman leaves them to netavark, which does not pass them to plugins.

use std::{
    env, fs,
    net::IpAddr,
    path::{Path, PathBuf},
};

use overlay_util::document::Document;

use super::spec::Spec;

/// The resolvers of `containers.conf` and of `podman run --dns`.
pub(super) fn of_container(spec: &Spec) -> Vec<IpAddr> {
    let own = spec.resolvers().unwrap_or_else(|| {
        eprintln!("overlay: --dns has no effect on this container or pod; give it to `podman network create` instead");
        Vec::new()
    });
    let configured = config_files().iter().rev().find_map(|path| dns_servers(path));
    [configured.unwrap_or_default(), own].concat()
}

/// The files of containers.conf(5). Later ones override earlier ones.
fn config_files() -> Vec<PathBuf> {
    let system = || {
        let drop_ins = fs::read_dir("/etc/containers/containers.conf.d").into_iter().flatten().flatten();
        let mut drop_ins: Vec<_> = drop_ins.map(|file| file.path()).collect();
        drop_ins.retain(|path| path.extension().is_some_and(|extension| extension == "conf"));
        drop_ins.sort();
        let main = ["/usr/share/containers/containers.conf", "/etc/containers/containers.conf"];
        main.map(PathBuf::from).into_iter().chain(drop_ins).collect()
    };
    let mut files: Vec<PathBuf> =
        env::var_os("CONTAINERS_CONF").map_or_else(system, |path| vec![path.into()]);
    files.extend(env::var_os("CONTAINERS_CONF_OVERRIDE").map(PathBuf::from));
    files
}

fn dns_servers(path: &Path) -> Option<Vec<IpAddr>> {
    let text = fs::read_to_string(path).ok()?;
    let document = Document::parse(&text).ok()?;
    let servers = document.root().table("containers").ok()??.get("dns_servers")?.items().ok()?;
    Some(servers.iter().filter_map(|server| server.string().ok()?.parse().ok()).collect())
}

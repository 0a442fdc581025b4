//! Compose and podman on plain hosts: names, selectors, labels, and the commands of the manual.

mod addresses;
mod application;
mod bridge;
mod bridged_multicast;
mod bridged_ports;
mod datagrams;
mod host_source;
mod hosts_file;
mod ipv6_clients;
mod manual;
mod notes;
mod outages;
mod placement;
mod podman;
mod published;
mod readme;
mod redirects;
mod remote_host;
mod remote_ports;
mod requests;
mod resolvers;
mod several_networks;
mod tutorial;
mod two_lines;
mod udp_pair;

use std::{env, fs, net::Ipv4Addr, path::Path};

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{
    docker::{CONVERGE_TIMEOUT, Engine, StopSignal, image_root},
    skip, until,
};
use overlay_tests::dns::Upstream;

use crate::{
    cli::{binary, is_ours},
    scenario::current_engine,
    standalone::Standalone,
};

/// The hosts' resolver.
const RESOLVER: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 53);
/// The root directory of all containers.
const ROOT: &str = "/var/lib/app";
/// Gives a host its commands, its resolver, and the images `nginx` and `redis`.
const SETUP: &str = r#"mkdir -p /run/bin /run/cli/cli-plugins /var/lib/app/run /var/lib/app/var/lib/nginx /var/lib/app/var/log/nginx
ln -s "$OVERLAY" /run/bin/overlay
ln -s "$RUNTIMES/usr/libexec/docker/cli-plugins/docker-compose" /run/cli/cli-plugins/
printf 'search corp.test\nnameserver %s\n' "$RESOLVER" > /run/resolv.conf
mount --bind /run/resolv.conf /etc/resolv.conf
mkdir -p /etc/containers; mount -t tmpfs tmpfs /etc/containers
cat > /run/containers.conf <<END
containers = { default_ulimits = ["nofile=1024:1024", "nproc=1000:1000"], log_driver = "k8s-file" }
engine = { cgroup_manager = "cgroupfs", events_logger = "none", runtime = "runc", helper_binaries_dir = ["$RUNTIMES/usr/lib/podman"], lock_type = "file" }
network = { network_backend = "netavark", netavark_plugin_dirs = ["/run/bin"] }
END
cd /var/lib/app
ln -s redis-check-rdb bin/redis-server
echo 'root:x:0:0::/:/bin/sh' > etc/passwd; echo 'root:x:0:' > etc/group
echo 'user root; daemon off; events {} http { access_log off; server { return 200 "$hostname $remote_addr"; } }' > nginx.conf
printf '#!/bin/sh\nexec nginx -c /nginx.conf\n' > bin/web
printf '#!/bin/sh\nexec redis-server --protected-mode no --save ""\n' > bin/db
chmod +x bin/web bin/db
tar -c . | docker import --change 'CMD ["web"]' - nginx
tar -c . | docker import --change 'CMD ["db"]' - redis
"#;

/// Two hosts with Docker, Compose 2 and podman 5.
struct ComposeLab {
    upstream: Upstream,
    hosts: Standalone,
    name: String,
}

impl ComposeLab {
    fn up(name: &str) -> Result<Self> {
        Self::on(Standalone::up(name)?, name, &[])
    }

    /// `clients` are further programs for the images.
    fn on(hosts: Standalone, name: &str, clients: &[&str]) -> Result<Self> {
        let router = &hosts.lab.underlay.netns;
        router.ip(&format!("address add {RESOLVER}/32 dev lo"))?;
        let upstream = Upstream::start(router, RESOLVER.into(), &hosts.lab.engine(0)?.path("/run"))?;
        let site = Self { upstream, hosts, name: format!("ovd-{name}") };
        let programs = ["/usr/sbin/nginx", "/usr/bin/redis-check-rdb", "/usr/bin/getent"];
        let programs: Vec<_> = programs.iter().chain(clients).map(Path::new).collect();
        for host in [0, 1] {
            image_root(&site.engine(host)?.path(ROOT), &programs)?;
            fs::create_dir(site.engine(host)?.path("/run/work"))?;
            fs::write(site.engine(host)?.path("/run/profile"), profile()?)?;
            site.sh(host, SETUP)?;
            site.restart_engine(host, &[])?;
        }
        Ok(site)
    }

    fn engine(&self, host: usize) -> Result<&Engine> {
        self.hosts.lab.engine(host)
    }

    /// Runs a script on a host, in the directory of its Compose file.
    fn sh(&self, host: usize, script: &str) -> Result<String> {
        self.engine(host)?.run(&["env", "BASH_ENV=/run/profile", "bash", "-ec", script])
    }

    /// Waits until a script succeeds and prints a text.
    fn prints(&self, host: usize, script: &str, text: &str) -> Result<()> {
        until(&format!("`{script}` prints {text:?}"), CONVERGE_TIMEOUT, || {
            let printed = self.sh(host, script)?;
            ensure!(printed.contains(text), "it prints {printed:?}");
            Ok(())
        })
    }

    /// The IPv4 address of a container that is in one network.
    fn address(&self, host: usize, container: &str) -> Result<String> {
        let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
        Ok(self.sh(host, &format!("docker inspect -f '{format}' {container}"))?.trim().to_owned())
    }

    /// The flags that let a container change its own addresses and routes.
    fn network_admin_flags(&self) -> Result<Vec<&'static str>> {
        let mut flags = vec!["--cap-add net_admin"];
        // Docker 20.10 requests even the capabilities that its own bounding set lacks.
        let printed =
            self.sh(0, "docker run --rm --privileged --network none busybox:test true 2>&1 || :")?;
        if printed.contains("unable to apply caps") {
            skip(&format!("{}: --privileged", self.name), "the engine cannot grant all capabilities here");
        } else {
            flags.push("--privileged");
        }
        Ok(flags)
    }

    /// Starts a container of podman on the second host.
    fn podman_run(&self, flags: &str, command: &str) -> Result<String> {
        self.sh(1, &format!("podman run -d --cgroup-parent /{} {flags} --rootfs {ROOT} {command}", self.name))
    }

    /// Restarts an engine with these flags in place of the lab's DNS server.
    fn restart_engine(&self, host: usize, flags: &[&str]) -> Result<()> {
        let engine = self.engine(host)?;
        engine.stop(StopSignal::Term)?;
        engine.start_with(flags).and_then(|()| engine.wait())
    }

    /// Removes all containers and networks.
    fn clear(&self) -> Result<()> {
        for host in [0, 1] {
            self.sh(host, "docker ps -aq | xargs -r docker rm -f; docker network prune -f")?;
        }
        let delete =
            "overlay network list | awk '$2 ~ /^[0-9]+$/ { print $1 }' | xargs -rn1 overlay network delete";
        until("the networks are deleted", CONVERGE_TIMEOUT, || self.sh(0, delete))?;
        self.prints(1, "overlay network list -o json", "[]")
    }

    /// What an external client gets from a port of a host.
    fn fetch(&self, host: usize, port: u16) -> Result<String> {
        let url = format!("http://{}:{port}", self.engine(host)?.address);
        self.hosts.lab.underlay.netns.run(&["timeout", "2", "busybox", "wget", "-qO-", &url])
    }

    /// Waits until a host's status has a text.
    fn reports(&self, host: usize, text: &str) -> Result<()> {
        self.prints(host, "overlay status -o json | sed -n '1,/\"programs\"/p' | tr -s '\\n ' ' '", text)
    }

    /// Gives both hosts a Compose file.
    fn write_compose(&self, text: &str) -> Result<()> {
        [0, 1]
            .into_iter()
            .try_for_each(|host| Ok(fs::write(self.engine(host)?.path("/run/work/compose.yaml"), text)?))
    }
}

/// A named part of a test.
type Case = (&'static str, fn(&ComposeLab) -> Result<()>);

/// Runs all cases in one lab, also after a failure. `OVERLAY_TEST_CASES` selects some.
fn run_cases(name: &str, cases: &[Case]) -> Result<()> {
    if !is_ours(&format!("plain::{name}")) {
        return Ok(());
    }
    let (site, mut failures) = (ComposeLab::up(name)?, Vec::new());
    let is_selected =
        |name| env::var("OVERLAY_TEST_CASES").map_or(true, |names| names.split(',').any(|it| it == name));
    for (name, case) in cases.iter().filter(|(name, _)| is_selected(*name)) {
        failures.extend(case(&site).err().map(|error| format!("{name}: {error:#}")));
        site.clear()?;
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// What each script starts with.
fn profile() -> Result<String> {
    let runtimes = env::var("OVERLAY_RUNTIMES_DIR").context("run by `cargo xtask test docker`")?;
    let (overlay, engine) = (binary()?, current_engine().unwrap_or_default());
    Ok(format!(
        r#"OVERLAY={overlay} RUNTIMES={runtimes}/trixie RESOLVER={RESOLVER}
export PATH=/run/bin:{}:$PATH DOCKER_CONFIG=/run/cli CONTAINERS_CONF=/run/containers.conf
unset DOCKER_HOST
podman() {{ $RUNTIMES/usr/bin/podman --storage-driver=vfs "$@"; }}
cd /run/work
"#,
        engine.display()
    ))
}

/// The Compose file of the manual, whose network has a subnet and options.
fn example() -> String {
    let [_, file] = overlay_manual::blocks(&overlay_manual::section(
        &overlay_manual::page("docs/guides/docker.md"),
        "## Compose",
    ));
    file
}

/// The Compose file of the README.
fn two_line_example() -> String {
    overlay_manual::page("deploy/examples/two-hosts/compose.yaml")
}

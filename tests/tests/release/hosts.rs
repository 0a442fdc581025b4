//! Plain hosts, with the Debian package. They are the hosts of a Docker lab, whose engines stay unused.

use std::time::Instant;

use anyhow::{Result, ensure};
use overlay_lab::{
    docker::{CONVERGE_TIMEOUT, DockerLab, Engine, LabOptions},
    figure, until,
};

use crate::{
    client::loses_nothing,
    inputs::{ANSWER, VERSION, commands, previous},
    swarm::{options, sh},
};

/// Gives a host its own /usr, /opt and /etc, and an empty package database.
const PRIVATE_FILES: &str = "mkdir /var/lib/dpkg; for dir in usr opt etc; do mkdir -p /run/layers/$dir/{upper,work}
    mount -t overlay overlay -o lowerdir=/$dir,upperdir=/run/layers/$dir/upper,workdir=/run/layers/$dir/work /$dir; done";

/// The commands of the README of 0.1.0, after its package is installed.
const EARLIER_README: [&str; 5] = [
    "overlay cluster init > token # on the first host; copy the file",
    "overlay agent --join \"$(cat /run/token)\" & # on every host",
    "overlay network create blue --subnet 10.1.0.0/16 # on any host",
    "ip netns add $NAME # on every host",
    "overlay endpoint add --network blue --netns /run/netns/$NAME # on every host",
];
/// The hosts have no systemd.
const SYSTEMCTL: &str = "systemctl() { overlay agent > /run/agent.log 2>&1 & }";

/// Runs the README's commands, or those of the earlier release with its package. `db` on the first host then reaches `web`.
fn install(name: &str, package: Option<&str>) -> Result<DockerLab> {
    let lab = DockerLab::up(&LabOptions { swarm: false, ..options(name, 2)? })?;
    lab.engines.iter().try_for_each(|host| sh(host, PRIVATE_FILES).map(drop))?;
    let start = Instant::now();
    let lines = match package {
        Some(deb) => [format!("dpkg -i {deb} # on every host")]
            .into_iter()
            .chain(EARLIER_README.map(str::to_owned))
            .collect(),
        None => commands("README.md", "Plain hosts", 0)?,
    };
    for line in lines {
        let command = line.replace(" token", " /run/token");
        for &host in overlay_manual::hosts_of(&line) {
            let name = ["db", "web"][host];
            let script = format!(
                "{SYSTEMCTL}; NAME={name}; {{ {command}\n}} >/run/output 2>&1 || {{ cat /run/output; false; }}"
            );
            // A user types slower than an agent starts, and than gossip spreads.
            until(&command, CONVERGE_TIMEOUT, || sh(&lab.engines[host], &script))?;
        }
        if line.contains("copy") {
            std::fs::copy(lab.engines[0].path("/run/token"), lab.engines[1].path("/run/token"))?;
        }
    }
    let server = &lab.engines[1];
    sh(server, &format!("nsenter --net=/run/netns/web {ANSWER} >/dev/null 2>&1 &"))?;
    let url = format!("http://{}/", address(server)?);
    until("the other host replies", CONVERGE_TIMEOUT, || {
        sh(&lab.engines[0], &format!("nsenter --net=/run/netns/db timeout 1 busybox wget -qO- {url}"))
    })?;
    if package.is_none() {
        figure("hosts", "seconds from nothing to a request between two nodes", start.elapsed().as_secs());
    }
    Ok(lab)
}

fn address(host: &Engine) -> Result<String> {
    sh(host, "nsenter --net=/run/netns/web ip -brief -4 address show eth0 | grep -o '10[.][0-9.]*'")
}

#[test]
fn the_readme_installs() -> Result<()> {
    let lab = install("hosts", None)?;
    sh(lab.manager()?, "overlay check").map(drop)
}

#[test]
fn an_upgrade_from_the_previous_release_keeps_state_and_connections() -> Result<()> {
    let lab = install("hostsup", Some(&previous("deb/overlay_0.1.0_amd64.deb")?))?;
    let first = lab.manager()?;
    let add = format!(
        "overlay service add web --network blue --ip 10.1.255.1 --endpoint {}",
        address(&lab.engines[1])?
    );
    sh(first, &format!("{add}; nsenter --net=/run/netns/db timeout 5 busybox wget -qO- http://10.1.255.1/"))?;
    let lists = "for list in node network endpoint service; do overlay $list list | tail -n +2 | cut -d' ' -f1 | sort; done";
    let before = sh(first, lists)?;
    loses_nothing("hosts upgrade", &first.path("/run/netns/db"), "10.1.255.1:80".parse()?, || {
        for host in &lab.engines {
            // The package's script has systemd do the second line.
            sh(host, &commands("README.md", "Plain hosts", 0)?[0])?;
            sh(
                host,
                "pkill -x overlay; while pgrep -x -r R,S,D overlay; do sleep 0.1; done; overlay agent >/run/agent.log 2>&1 &",
            )?;
            let status = until("it is healthy", CONVERGE_TIMEOUT, || sh(host, "overlay status"))?;
            ensure!(status.contains(VERSION), "{status}");
        }
        Ok(())
    })?;
    ensure!(
        before.lines().count() == 6 && sh(first, lists)? == before,
        "{before} became {}",
        sh(first, lists)?
    );
    Ok(())
}

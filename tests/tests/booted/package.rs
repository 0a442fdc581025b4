//! Upgrade and removal of the Debian package.

use anyhow::{Result, ensure};

use crate::{
    guest::{CURRENT_DEB, PREVIOUS_DEB},
    pings::Pings,
    site::BootedLab,
};

/// The versions that the running agent and the binaries of both units' processes report.
fn versions(site: &BootedLab) -> Result<Vec<String>> {
    let script =
        "for unit in overlay overlay-docker; do /proc/$(systemctl show -P MainPID $unit)/exe --version; done";
    let output = site.guest.sh(script)?;
    let binaries = output.lines().filter_map(|line| line.split(' ').nth(1)).map(str::to_owned);
    Ok(binaries.chain([site.status()?.version]).collect())
}

/// Starts with the latest release, and leaves the site as `BootedLab::set_up` does.
pub(crate) fn upgrade(site: &mut BootedLab) -> Result<()> {
    site.start_with_blue(PREVIOUS_DEB)?;
    let before = versions(site)?;
    ensure!(before == ["0.4.0"; 3], "{before:?}");
    let pings = Pings::start(site)?;
    site.guest.sh(&format!("dpkg -i {CURRENT_DEB}"))?;
    let after = versions(site)?;
    ensure!(after == [env!("CARGO_PKG_VERSION"); 3], "{after:?}");
    site.add_red()?;
    pings.finish_without_loss(site, "upgrade from 0.4.0")?;
    site.check_units()
}

/// An upgrade of a version that has the DNS server.
pub(crate) fn reinstall(site: &mut BootedLab) -> Result<()> {
    let pings = Pings::start(site)?;
    site.guest.sh(&format!("dpkg -i {CURRENT_DEB}"))?;
    site.wait_working()?;
    site.wait(|site| {
        let script = "for unit in overlay overlay-docker overlay-dns; do
                          test /proc/$(systemctl show -P MainPID $unit)/exe -ef /usr/bin/overlay
                      done";
        site.guest.sh(script)
    })?;
    pings.finish_without_loss(site, "reinstallation")?;
    site.check_units()
}

/// Removal keeps the containers connected, and `overlay uninstall` and a purge leave nothing.
pub(crate) fn remove(site: &mut BootedLab) -> Result<()> {
    const TRACES: &str = "pgrep -ax overlay || true
        ip -o link | grep ': ov' || true
        nft list ruleset | grep -i 'overlay\\|ov-' || true
        systemctl list-units --all --no-legend 'overlay*'
        find /etc $(ls -d /opt) /usr/bin /usr/lib/{systemd,NetworkManager} /usr/libexec /sys/fs/bpf /run/docker/plugins -name '*overlay*'
        find /var/lib/overlay /run/overlay -mindepth 1 || true";
    let traces = site.guest.sh(TRACES)?;
    let kinds =
        ["overlay agent", "overlay-room", "table inet overlay", "overlay-dns.path", "/sys/fs/bpf/overlay"];
    ensure!(kinds.iter().all(|kind| traces.contains(kind)), "control: {traces}");

    let pings = Pings::start(site)?;
    site.guest.sh("dpkg --remove overlay")?;
    let processes = site.guest.output("pgrep -ax overlay")?.stdout;
    ensure!(processes.is_empty(), "these still run: {processes}");
    site.check_blue()?;
    site.guest.sh(&format!("dpkg -i {CURRENT_DEB}; systemctl enable --now overlay overlay-docker"))?;
    site.wait_working()?;
    pings.finish_without_loss(site, "removal and installation")?;

    site.guest.sh("docker rm -f web app; docker network rm blue red")?;
    site.guest.sh("systemctl stop overlay-docker overlay; overlay uninstall; dpkg --purge overlay")?;
    let traces = site.guest.sh(TRACES)?;
    ensure!(traces.is_empty(), "these are left: {traces}");
    Ok(())
}

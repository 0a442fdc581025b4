//! Containers with `--restart always` return with their addresses, names and ports.

use anyhow::{Result, ensure};
use overlay_lab::figure;

use crate::site::BootedLab;

/// When each container was last started.
fn start_times(site: &BootedLab) -> Result<Vec<String>> {
    let times = site.guest.sh("docker inspect -f '{{.State.StartedAt}}' web app")?;
    Ok(times.lines().map(str::to_owned).collect())
}

/// Checks that the containers work after an operation that restarts them, and that no endpoint is left over.
fn survives(site: &mut BootedLab, operation: impl FnOnce(&mut BootedLab) -> Result<()>) -> Result<()> {
    let before = start_times(site)?;
    operation(site)?;
    site.wait_working()?;
    let after = start_times(site)?;
    ensure!(before.iter().zip(&after).all(|(old, new)| old != new), "not restarted: {after:?}");
    site.wait(|site| {
        let endpoints = site.lab.hosts[0].query(&["endpoint", "list"])?;
        let containers = endpoints.as_array().into_iter().flatten().filter(|it| it["ips"][0].is_string());
        let mut names: Vec<_> = containers.map(|it| it["name"].as_str()).collect();
        names.sort_unstable();
        ensure!(names == ["app", "client", "db", "web"].map(Some), "the peer lists {endpoints}");
        Ok(())
    })?;
    site.check_units()
}

pub(crate) fn docker(site: &mut BootedLab) -> Result<()> {
    survives(site, |site| site.guest.sh("systemctl restart docker").map(drop))
}

fn boot(site: &mut BootedLab, what: &str) -> Result<()> {
    site.guest.power_on(&site.lab.underlay.netns)?;
    // Docker takes minutes to start its containers. This starts nothing itself.
    site.guest.sh("systemctl is-system-running --wait || true")?;
    site.wait(BootedLab::check_blue)?;
    let uptime = site.guest.sh("cut -d . -f 1 /proc/uptime")?;
    figure(what, "uptime when a container replies", format!("{} s", uptime.trim()));
    site.wait_for_addresses()
}

pub(crate) fn reboot(site: &mut BootedLab) -> Result<()> {
    survives(site, |site| {
        site.guest.shut_down()?;
        boot(site, "reboot")?;
        let log = site.guest.sh("journalctl -b -1 -o cat _PID=1 -u 'overlay*' -u docker")?;
        ensure!(log.contains("Stopped overlay.service") && !log.contains("timed out"), "{log}");
        Ok(())
    })
}

/// The power fails just after the agent has saved a change, and the guest returns with another address.
pub(crate) fn power_cut(site: &mut BootedLab) -> Result<()> {
    survives(site, |site| {
        // The test's own changes must be on the disk.
        site.guest.sh("sync; docker restart app")?;
        site.guest.cut_power()?;
        site.router.renumber()?;
        boot(site, "power cut")
    })
}

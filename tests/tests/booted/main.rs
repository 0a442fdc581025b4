//! The `booted` tier: the Debian package and its units on a whole operating system in QEMU.
//!
//! Run by `cargo xtask test booted [--steps NAMES]`, as root. The steps share one guest and run in order.

mod diagnosis;
mod driver;
mod firewalls;
mod guest;
mod managers;
mod package;
mod pings;
mod restarts;
mod router;
mod site;

use std::process::ExitCode;

use anyhow::Result;
use overlay_lab::interrupt;
use overlay_tests::steps::{self, HOLD};

use self::site::BootedLab;

type Step = fn(&mut BootedLab) -> Result<()>;

/// This step sets the site up by itself.
const UPGRADE: &str = "upgrade";

const STEPS: &[(&str, Step)] = &[
    (UPGRADE, package::upgrade),
    ("check", diagnosis::check),
    ("explain", diagnosis::explain),
    ("trace", diagnosis::trace),
    ("capture", diagnosis::capture),
    ("perf", diagnosis::perf),
    ("mtu", diagnosis::mtu),
    ("links", driver::links),
    ("reinstall", package::reinstall),
    ("nftables", firewalls::nftables),
    ("iptables_legacy", firewalls::iptables_legacy),
    ("docker_restart", restarts::docker),
    ("networkd", managers::networkd),
    ("networkd_conflict", managers::networkd_conflict),
    ("network_manager", managers::network_manager),
    ("network_manager_conflict", managers::network_manager_conflict),
    ("reboot", restarts::reboot),
    ("dhcpcd", managers::dhcpcd),
    ("power_cut", restarts::power_cut),
    ("firewalld", firewalls::firewalld),
    (HOLD, hold),
    ("remove", package::remove),
];

fn main() -> ExitCode {
    let mut site = match BootedLab::new() {
        Ok(site) => site,
        Err(error) => return interrupt::exit_code(Err(error)),
    };
    steps::run(STEPS, |name, step| {
        let prepared =
            if name == UPGRADE || name == HOLD && site.guest.has_booted() { Ok(()) } else { site.set_up() };
        let result = prepared.and_then(|()| step(&mut site));
        if result.is_err()
            && let Err(error) = site.save_logs(name)
        {
            println!("cannot save the logs: {error:#}");
        }
        result
    })
}

/// Keeps the guest up until Ctrl-C, for manual experiments.
fn hold(site: &mut BootedLab) -> Result<()> {
    let socket = site.guest.dir.join("shell").canonicalize()?;
    println!("a root shell: socat -,rawer,escape=0x1d UNIX:{}", socket.display());
    interrupt::wait();
    Ok(())
}

//! Verifies that a mode's traffic takes its path before anything is measured.

use std::process::Command;

use anyhow::{Context as _, Result, bail};
use overlay_lab::run;

use super::{Ends, Mode};

/// Echo requests per check.
const REQUESTS: u64 = 10;

/// Pings across hosts and on the same host. Only the cross-host pings may show up in the path's counter.
pub(super) fn check_path(mode: &dyn Mode) -> Result<()> {
    mode.check()?;
    if !mode.carries_icmp() {
        return Ok(());
    }
    let before = mode.path_packets()?;
    ping(&mode.cross_host())?;
    let counted = mode.path_packets()? - before;
    if counted < REQUESTS {
        bail!("only {counted} of {REQUESTS} cross-host packets took the expected path");
    }
    let Some(local) = mode.same_host() else { return Ok(()) };
    let before = mode.path_packets()?;
    ping(&local).context("same-host ping")?;
    let counted = mode.path_packets()? - before;
    if counted >= REQUESTS {
        bail!("{counted} packets left the host during {REQUESTS} same-host pings");
    }
    Ok(())
}

/// Sends echo requests of nearly MTU size and fails unless each gets a reply.
fn ping(ends: &Ends) -> Result<()> {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net={}", ends.client.display()));
    command.args([
        "ping",
        "-n",
        "-q",
        "-c",
        &REQUESTS.to_string(),
        "-i",
        "0.01",
        "-W",
        "1",
        "-M",
        "do",
        "-s",
        "1350",
    ]);
    let output = run(command.arg(ends.to.to_string()))?;
    if !output.contains(&format!(" {REQUESTS} received")) {
        bail!("ping lost packets: {}", output.trim());
    }
    Ok(())
}

//! Counts the packets that an operation loses.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    path::PathBuf,
};

use anyhow::{Result, ensure};
use overlay_lab::{Process, figure};

use crate::site::{BootedLab, WEB};

/// Echo requests from the peer's endpoint to `web`, ten per second.
pub(crate) struct Pings {
    _ping: Process,
    log: PathBuf,
}

impl Pings {
    /// Returns after the first reply.
    pub(crate) fn start(site: &BootedLab) -> Result<Self> {
        let log = site.guest.dir.join("ping.log");
        let mut ping = site.client()?.command("ping");
        // `-O` prints the requests that have no reply yet, so the log has every sequence number.
        ping.args(["-n", "-O", "-i", "0.1", WEB[0]]).stdout(File::create(&log)?);
        let pings = Self { _ping: Process::spawn(&mut ping)?, log };
        pings.wait_for_reply(site)?;
        Ok(pings)
    }

    /// Reports the losses as a figure, and returns them.
    pub(crate) fn finish(self, site: &BootedLab, what: &str) -> Result<usize> {
        let sent = self.wait_for_reply(site)?;
        let lost = sent - self.numbers("bytes from")?.range(..=sent).count();
        figure(what, "pings lost", format!("{lost} of {sent}"));
        Ok(lost)
    }

    /// Like `finish`, and fails if a packet was lost.
    pub(crate) fn finish_without_loss(self, site: &BootedLab, what: &str) -> Result<()> {
        let lost = self.finish(site, what)?;
        ensure!(lost == 0, "{what}: {lost} pings were lost");
        Ok(())
    }

    /// Waits for the reply to a request that is sent from now on; returns its sequence number.
    fn wait_for_reply(&self, site: &BootedLab) -> Result<usize> {
        let next = self.numbers("")?.last().map_or(1, |last| last + 2);
        site.wait(|_| {
            let replied = self.numbers("bytes from")?.range(next..).next().copied();
            replied.ok_or_else(|| anyhow::anyhow!("web does not reply"))
        })
    }

    /// The sequence numbers of the lines that contain `text`.
    fn numbers(&self, text: &str) -> Result<BTreeSet<usize>> {
        let log = fs::read_to_string(&self.log)?;
        let number = |line: &str| line.split_once("icmp_seq=")?.1.split_whitespace().next()?.parse().ok();
        Ok(log.lines().filter(|line| line.contains(text)).filter_map(number).collect())
    }
}

//! Translation of bulk TCP in labs.

use std::time::Duration;

use anyhow::{Result, ensure};

use crate::{Host, until};

/// The lines of a network's table that turn translation on, without and with direct routing.
pub const TRANSLATED: &str = "routing = \"translated\"\n";
/// See `TRANSLATED`.
pub const FASTEST: &str = "routing = \"fastest\"\n";
/// What an agent logs when it has switched to the full programs, or back.
pub(crate) const SWITCHED: &str = "the programs were replaced";
/// The switch to the base programs waits until the last host connection has timed out.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Whether an agent has switched its programs this many times.
pub fn has_switched(host: &Host, times: usize) -> bool {
    host.log().matches(SWITCHED).count() >= times
}

/// Waits until each agent has switched its programs this many times.
pub fn wait_switched(hosts: &[Host], times: usize) -> Result<()> {
    hosts.iter().try_for_each(|host| {
        until(&format!("{} switches its programs", host.name), TIMEOUT, || {
            ensure!(has_switched(host, times), "{}", host.log_tail());
            Ok(())
        })
    })
}

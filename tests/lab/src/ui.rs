//! Runs `overlay ui`.

use std::{
    io::{BufRead as _, BufReader},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result};

use crate::Process;

/// Starts it with this `overlay` command, and returns the page's address.
pub fn start(overlay: &mut Command) -> Result<(Process, String)> {
    let mut process = Process::spawn(overlay.arg("ui").stdout(Stdio::piped()))?;
    let line = process.0.stdout.take().and_then(|output| BufReader::new(output).lines().next());
    Ok((process, line.context("overlay ui has printed no address")??))
}

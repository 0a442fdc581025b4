//! A `perf` profile of a workload.

use std::{
    fs::{self, File, OpenOptions},
    io::{Read as _, Write as _},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, bail};
use overlay_lab::run;
use rustix::{
    fs::{CWD, FileType, Mode, mknodat},
    process::{Pid, Signal, kill_process},
};

const DATA: &str = "/tmp/perf.data";
/// FIFOs for enabling `perf` and reading its acknowledgement.
const CONTROL: &str = "/tmp/perf.control";
const ACK: &str = "/tmp/perf.ack";

/// Creates a FIFO, replacing the one from an earlier mode.
fn pipe(path: &str) -> Result<File> {
    let _none = fs::remove_file(path);
    mknodat(CWD, path, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0)?;
    // Opening a FIFO read-write does not block.
    OpenOptions::new().read(true).write(true).open(path).with_context(|| format!("cannot open {path}"))
}

/// Runs a workload; returns the share of each symbol, in percent.
pub(super) fn record(workload: impl FnOnce() -> Result<()>) -> Result<Vec<(String, f64)>> {
    let (mut control, mut ack) = (pipe(CONTROL)?, pipe(ACK)?);
    let mut perf = Command::new("perf")
        .args([
            "record",
            "--quiet",
            "--no-buildid",
            "--all-cpus",
            "--event",
            "cpu-clock",
            "--freq",
            "25000",
            // `perf` gets no CPU time to drain its buffer while client and server run.
            "--mmap-pages",
            "8M",
            "--delay=-1",
            "--control",
            &format!("fifo:{CONTROL},{ACK}"),
            "--output",
            DATA,
        ])
        .stdout(Stdio::null())
        .spawn()
        .context("cannot start perf")?;
    control.write_all(b"enable\n")?;
    ack.read_exact(&mut [0; "ack\n".len()])?;
    let result = workload();
    kill_process(Pid::from_child(&perf), Signal::INT)?;
    perf.wait()?;
    result?;
    let mut report = Command::new("perf");
    report.args(["report", "--input", DATA, "--stdio", "--no-children", "--call-graph", "none"]);
    let text = run(report.args(["--sort", "symbol", "--percent-limit", "0"]))?;
    let mut symbols = Vec::new();
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let mut words = line.split_whitespace();
        // As in `3.21%  [k] memcpy`.
        if let (Some(share), Some(_), Some(symbol)) = (words.next(), words.next(), words.next()) {
            symbols.push((symbol.to_owned(), share.trim_end_matches('%').parse()?));
        }
    }
    if symbols.is_empty() {
        bail!("perf reported no symbols: {text}");
    }
    // Idle time is not part of any figure.
    symbols.retain(|(symbol, _)| !symbol.ends_with("safe_halt"));
    let busy: f64 = symbols.iter().map(|(_, share)| share).sum();
    Ok(symbols.into_iter().map(|(symbol, share)| (symbol, 100.0 * share / busy)).collect())
}

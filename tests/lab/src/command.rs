//! Runs a command to completion, with a timeout.

use std::{
    process::{Command, Output, Stdio},
    sync::mpsc::{RecvTimeoutError, channel},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use rustix::process::{Pid, Signal, kill_process};

use crate::timeout::hang_timeout;

/// A lab command that takes longer than this has hung.
const TIMEOUT: Duration = Duration::from_mins(1);

/// Runs `command` and returns its standard output. An error contains the command line and its output.
pub fn run(command: &mut Command) -> Result<String> {
    let output = output_within(command, TIMEOUT)?;
    if !output.status.success() {
        let printed = [&output.stderr[..], &output.stdout[..]].map(String::from_utf8_lossy).concat();
        bail!("`{}` failed ({}): {}", command_line(command), output.status, printed.trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs `command` and returns its output and exit status. Kills it after `hang_timeout(limit)`.
pub fn output_within(command: &mut Command, limit: Duration) -> Result<Output> {
    let limit = hang_timeout(limit);
    let child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("cannot start `{}`", command_line(command)))?;
    let pid = Pid::from_child(&child);
    let (done, waiting) = channel::<()>();
    let watch = thread::spawn(move || {
        let timed_out = waiting.recv_timeout(limit) == Err(RecvTimeoutError::Timeout);
        // If it has just exited, there is nothing to kill.
        timed_out && kill_process(pid, Signal::KILL).is_ok()
    });
    let output = child.wait_with_output();
    drop(done);
    if watch.join().unwrap_or(false) {
        bail!("timed out after {} s: `{}` did not exit", limit.as_secs(), command_line(command));
    }
    output.with_context(|| format!("cannot read what `{}` printed", command_line(command)))
}

/// The command as one would type it.
fn command_line(command: &Command) -> String {
    let mut words = vec![command.get_program().to_string_lossy()];
    words.extend(command.get_args().map(|word| word.to_string_lossy()));
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_contains_the_command_and_its_output() {
        let error =
            run(Command::new("sh").args(["-c", "echo no such thing >&2; exit 3"])).expect_err("fails");
        let text = error.to_string();
        assert!(text.contains("exit 3") && text.contains("no such thing"), "{text}");
    }

    #[test]
    fn a_command_that_hangs_is_killed() {
        let error = output_within(Command::new("sleep").arg("60"), Duration::ZERO).expect_err("timed out");
        assert!(error.to_string().contains("`sleep 60` did not exit"), "{error}");
    }
}

/// A process that is killed when it is dropped.
#[derive(Debug)]
pub struct Process(pub(crate) std::process::Child);

impl Process {
    /// Starts a command.
    pub fn spawn(command: &mut Command) -> Result<Self> {
        command.spawn().map(Self).with_context(|| format!("cannot run {command:?}"))
    }

    /// Its process ID.
    pub fn id(&self) -> u32 {
        self.0.id()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).ok();
    }
}

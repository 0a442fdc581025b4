//! Starts and controls a traffic client and server.

use std::{
    ffi::OsString,
    io::{BufRead as _, BufReader, Write as _},
    net::IpAddr,
    path::Path,
    process::{ChildStdin, ChildStdout, Command, Stdio},
};

use anyhow::{Context as _, Result, bail};

use super::{Figures, SUBCOMMAND, Window};
use crate::{Process, run};

/// The CPU of the client.
pub(super) const CLIENT_CPU: usize = 0;
/// The CPU of the server.
const SERVER_CPU: usize = 1;

/// A running client and server; both are killed when it is dropped.
#[derive(Debug)]
pub struct Pair {
    // Field order matters: the client would print an error if the server exited first.
    client: Peer,
    server: Peer,
}

impl Pair {
    /// Starts `program traffic ...` in two network namespaces, given by path; `to` is the server's address.
    ///
    /// Both run at real-time priority, if that is permitted.
    pub fn start(program: &Path, client: &Path, server: &Path, to: IpAddr) -> Result<Self> {
        Self::start_as(realtime_allowed(), program, [client, server], to)
    }

    /// Like `start`, at normal priority, so that the load does not starve other processes.
    pub fn start_ordinary(program: &Path, client: &Path, server: &Path, to: IpAddr) -> Result<Self> {
        Self::start_as(false, program, [client, server], to)
    }

    fn start_as(realtime: bool, program: &Path, [client, server]: [&Path; 2], to: IpAddr) -> Result<Self> {
        let (address, client_cpu, server_cpu) =
            (to.to_string(), CLIENT_CPU.to_string(), SERVER_CPU.to_string());
        let mut server = Peer::start(realtime, program, server, &["serve", &server_cpu, &address])?;
        let ports = server.line().context("the server printed no ports")?;
        let mut words = vec!["load", &client_cpu, &address];
        words.extend(ports.split_whitespace());
        let mut client = Peer::start(realtime, program, client, &words)?;
        let ready = client.line().with_context(|| format!("no connection to {to}"))?;
        if ready.trim() != "ready" {
            bail!("the client printed {:?}", ready.trim());
        }
        Ok(Self { client, server })
    }

    /// The PIDs of the client and the server. `nsenter` and `chrt` exec them, so the PIDs do not change.
    pub fn processes(&self) -> [u32; 2] {
        [&self.client, &self.server].map(|end| end.process.0.id())
    }

    /// Runs one window.
    pub fn window(&mut self, window: Window) -> Result<Figures> {
        self.window_beside(window, || Ok(()))
    }

    /// Runs one window, and calls `beside` while it runs.
    pub fn window_beside(&mut self, window: Window, beside: impl FnOnce() -> Result<()>) -> Result<Figures> {
        let mut line = serde_json::to_string(&window)?;
        line.push('\n');
        self.client.stdin.write_all(line.as_bytes()).context("the client has exited")?;
        beside()?;
        let text = self.client.line().context("the client has exited")?;
        serde_json::from_str(&text).with_context(|| format!("the client printed {:?}", text.trim()))
    }
}

/// Whether real-time priority is permitted.
pub fn realtime_allowed() -> bool {
    run(Command::new("chrt").args(["-f", "20", "true"])).is_ok()
}

#[derive(Debug)]
struct Peer {
    process: Process,
    stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
}

impl Peer {
    fn start(realtime: bool, program: &Path, netns: &Path, words: &[&str]) -> Result<Self> {
        let mut command = Command::new("nsenter");
        let mut file = OsString::from("--net=");
        file.push(netns);
        command.arg(file);
        if realtime {
            command.args(["chrt", "-f", "20"]);
        }
        command.arg(program).arg(SUBCOMMAND).args(words);
        let mut process = Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
        let stdin = process.0.stdin.take().context("a traffic process has no stdin")?;
        let stdout = process.0.stdout.take().context("a traffic process has no stdout")?;
        Ok(Self { process, stdin, stdout: BufReader::new(stdout) })
    }

    fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        if self.stdout.read_line(&mut line)? == 0 {
            bail!("nothing was printed");
        }
        Ok(line)
    }
}

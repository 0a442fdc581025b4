//! The traffic generator of `cargo xtask run` and the benchmarks: a long-lived process at each end of a path, from
//! which a driver requests one measurement window after another.
//!
//! The processes persist so that windows can be short and paths can be interleaved; noise on the machine then affects
//! all paths equally. Connections persist too, except in connect/request/close.

mod awake;
mod client;
mod datagrams;
mod driver;
mod server;
mod socket;

use std::{net::IpAddr, process, str::FromStr, thread};

use anyhow::{Context as _, Result, bail};
use rustix::{
    thread::{CpuSet, sched_setaffinity},
    time::{ClockId, clock_gettime},
};
use serde::{Deserialize, Serialize};

pub use self::{
    awake::Awake,
    driver::{Pair, realtime_allowed},
};

/// The subcommand that makes a program run as a traffic client or server.
pub const SUBCOMMAND: &str = "traffic";

/// The kind of traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// A TCP stream, unlimited or at the given rate.
    Stream,
    /// One-byte TCP request/response.
    Rr,
    /// `Rr` alongside a stream at the given rate.
    LoadedRr,
    /// TCP connect, one-byte request/response, close. The client closes with RST (`SO_LINGER` 0), since thousands of
    /// connections in `TIME_WAIT` would exhaust its ports.
    Crr,
    /// One-byte UDP request/response.
    UdpRr,
    /// Datagrams of 64 bytes, one way, counted at the receiver.
    Udp,
    /// Datagrams sent as GSO packets (`UDP_SEGMENT`), counted at the receiver.
    UdpSegment,
    /// Datagrams from an external generator, counted at the receiver.
    Foreign,
}

/// One measurement window.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Window {
    /// The kind of traffic.
    pub kind: Kind,
    /// The duration. At most a second, because a real-time process is throttled after 0.95 s of each second.
    pub millis: u64,
    /// Bytes (for a stream) or datagrams per second; 0 for unlimited.
    pub rate: u64,
    /// The number of connections of a stream.
    pub flows: usize,
}

impl Window {
    /// A window with one flow and no rate limit.
    pub fn new(kind: Kind, millis: u64) -> Self {
        Self { kind, millis, rate: 0, flows: 1 }
    }
}

/// The result of a window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Figures {
    /// Transactions completed, or one-way datagrams received.
    pub count: u64,
    /// Datagrams sent.
    pub sent: u64,
    /// Bytes that arrived over TCP.
    pub bytes: u64,
    /// The time until the last packet arrived.
    pub seconds: f64,
    /// The median transaction latency, in microseconds.
    pub p50_us: f64,
    /// The 99th percentile of the transaction latency, in microseconds.
    pub p99_us: f64,
    /// CPU time of both ends, and of the kernel's `ksoftirqd`.
    ///
    /// The scheduler charges a process for all the time that it is current (`sum_exec_runtime`), including softirqs
    /// that run on top of it, unless the kernel accounts for interrupts separately (`CONFIG_IRQ_TIME_ACCOUNTING`). Over
    /// veths, nearly every softirq is raised by a system call of the client or the server.
    pub cpu_seconds: f64,
}

/// The role of a process.
enum Role {
    /// The server for an address.
    Serve(IpAddr),
    /// The client, with the server's address and its ports for TCP, connect/request/close, echo and sink.
    Load(IpAddr, [u16; 4]),
}

/// Runs a client or server until EOF on standard input. `words` are the arguments after `SUBCOMMAND`.
pub fn main(words: &[String]) -> Result<()> {
    let [end, cpu, address, ports @ ..] = words else { bail!("expected a role, a CPU and an address") };
    pin(read(cpu)?)?;
    let address = read(address)?;
    match (end.as_str(), ports) {
        ("serve", []) => run(&Role::Serve(address)),
        ("load", [tcp, crr, echo, sink]) => {
            run(&Role::Load(address, [read(tcp)?, read(crr)?, read(echo)?, read(sink)?]))
        }
        _ => bail!("unknown role {end}"),
    }
}

fn run(end: &Role) -> Result<()> {
    match end {
        Role::Serve(address) => server::run(*address),
        Role::Load(address, ports) => client::run(*address, *ports),
    }
}

fn read<T: FromStr<Err: std::error::Error + Send + Sync + 'static>>(word: &str) -> Result<T> {
    word.parse().with_context(|| format!("{word:?} was not expected"))
}

/// Pins this thread and its future children to a CPU, or to the last CPU if there are fewer.
pub fn pin(cpu: usize) -> Result<()> {
    let cpus = thread::available_parallelism().map_or(1, usize::from);
    let mut set = CpuSet::new();
    set.set(cpu.min(cpus - 1));
    sched_setaffinity(None, &set).with_context(|| format!("cannot run on CPU {cpu}"))
}

/// Pins this thread to the client's CPU.
pub fn pin_to_client() -> Result<()> {
    pin(driver::CLIENT_CPU)
}

/// CPU time of this process so far, in nanoseconds.
fn cpu_time() -> u64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    u64::try_from(time.tv_sec).unwrap_or(0) * 1_000_000_000 + u64::try_from(time.tv_nsec).unwrap_or(0)
}

/// Exits the process when its driver closes standard input.
fn exit_on_stdin_eof() {
    thread::spawn(|| {
        let mut line = String::new();
        // An error counts as EOF.
        while std::io::stdin().read_line(&mut line).is_ok_and(|length| length > 0) {}
        process::exit(0);
    });
}

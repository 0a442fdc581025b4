//! A traffic load that accounts for every packet: numbered UDP datagrams in both directions, and a TCP stream whose
//! bytes are known in advance.

mod datagram;
mod flow;
mod loss;
mod stream;
mod tally;

use std::{
    net::IpAddr,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use rustix::process::nice;

use self::stream::Stream;
use crate::{Container, Lab, full, until};

pub use self::{
    flow::{Flow, FlowReport},
    loss::Losses,
};

/// Datagrams per second with `--full`, summed over both directions.
const RATE: u32 = 20_000;
/// Bits per second of the TCP stream with `--full`.
const STREAM_RATE: u64 = 100_000_000;
/// Timeout for a sender to reach a count.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for datagrams in flight after the last one arrived.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// A running load between two containers; stops when dropped.
#[derive(Debug)]
pub struct Load {
    forward: Flow,
    reverse: Flow,
    stream: Stream,
    /// The counters of drops outside the data path, for both namespaces.
    losses: [Losses; 2],
    /// The fewest datagrams that each flow sends: half a second at its rate.
    min_datagrams: u64,
    started: Instant,
}

/// The result of a load.
#[derive(Clone, Debug)]
pub struct Report {
    /// Datagrams sent, in both directions.
    pub sent: u64,
    /// Datagrams that arrived, each counted once.
    pub received: u64,
    /// Datagrams that never arrived, including those that `send` rejected.
    pub lost: u64,
    /// Duplicates received.
    pub duplicated: u64,
    /// Datagrams that arrived after a later one.
    pub reordered: u64,
    /// Datagrams whose contents differ from what was sent.
    pub corrupted: u64,
    /// Bytes that arrived intact over TCP.
    pub tcp_bytes: u64,
    /// The stream's error, or the offset of its first wrong byte.
    pub tcp_error: Option<String>,
    /// How long it ran.
    pub seconds: f64,
    /// Datagrams sent per second, in both directions.
    pub rate: u64,
    /// Packets that the machine dropped outside the data path; see `Losses`.
    pub machine_lost: u64,
    /// The first send error.
    pub send_error: Option<String>,
}

impl Load {
    /// Starts the load between two containers: IPv4 forward and, if both have it, IPv6 in the reverse direction.
    pub fn start(lab: &Lab, from: &str, to: &str) -> Result<Self> {
        Self::with_rate(lab, from, to, RATE / rate_divisor())
    }

    /// Like `start`, with `rate` datagrams per second, summed over both directions.
    pub fn with_rate(lab: &Lab, from: &str, to: &str, rate: u32) -> Result<Self> {
        let (from, to) = (lab.container(from)?, lab.container(to)?);
        let (v4, v6) = (pair(from, to, false), pair(to, from, true));
        let (source, target) = v4.or_else(|| pair(from, to, true)).context("no address in common")?;
        let losses = [Losses::open(&from.netns)?, Losses::open(&to.netns)?];
        let forward = Flow::start((&from.netns, source), (&to.netns, target), rate / 2)?;
        let stream_rate = STREAM_RATE / u64::from(rate_divisor());
        let stream = Stream::start((&from.netns, source), (&to.netns, target), stream_rate)?;
        let (source, target) = v6.unwrap_or((target, source));
        let reverse = Flow::start((&to.netns, source), (&from.netns, target), rate / 2)?;
        let min_datagrams = u64::from(rate / 4).max(1);
        Ok(Self { forward, reverse, stream, losses, min_datagrams, started: Instant::now() })
    }

    /// Waits until each flow has sent `datagrams` and the stream has sent `tcp_bytes`, counted from the start.
    pub fn wait_sent(&self, datagrams: u64, tcp_bytes: u64) -> Result<()> {
        self.forward.wait_sent(datagrams)?;
        self.reverse.wait_sent(datagrams)?;
        self.stream.wait_sent(tcp_bytes)
    }

    /// Waits until each flow has sent `datagrams` more.
    pub fn wait_sent_more(&self, datagrams: u64) -> Result<()> {
        let targets = [&self.forward, &self.reverse].map(|flow| (flow, flow.sent() + datagrams));
        targets.into_iter().try_for_each(|(flow, target)| flow.wait_sent(target))
    }

    /// Stops the load once it has sent its minimum, waits for packets in flight and returns the counts.
    pub fn stop(self) -> Result<Report> {
        self.wait_sent(self.min_datagrams, 1)?;
        let Self { forward: there, reverse: back, stream, losses, started, .. } = self;
        let seconds = started.elapsed();
        // Stop all senders first, since each `stop` waits for packets in flight.
        there.halt();
        back.halt();
        stream.halt();
        let (forward, reverse, tcp) = (there.stop()?, back.stop()?, stream.stop());
        let sum = |count: fn(&FlowReport) -> u64| count(&forward) + count(&reverse);
        Ok(Report {
            sent: sum(|flow| flow.sent),
            received: sum(|flow| flow.received),
            lost: sum(FlowReport::lost),
            duplicated: sum(|flow| flow.duplicated),
            reordered: sum(|flow| flow.reordered),
            corrupted: sum(|flow| flow.corrupted),
            tcp_bytes: tcp.bytes,
            tcp_error: tcp.error,
            seconds: seconds.as_secs_f64(),
            rate: forward.rate() + reverse.rate(),
            machine_lost: Losses::total(&losses)?,
            send_error: forward.send_error.or(reverse.send_error),
        })
    }
}

impl Report {
    /// Whether the stream arrived intact.
    pub fn tcp_ok(&self) -> bool {
        self.tcp_error.is_none() && self.tcp_bytes > 0
    }

    /// Panics if the data path lost, duplicated or corrupted a datagram, or if the stream did not arrive intact.
    #[track_caller]
    pub fn assert_clean(&self) {
        assert!(
            self.lost <= self.machine_lost && (self.duplicated, self.corrupted) == (0, 0) && self.tcp_ok(),
            "not clean: {self:?}"
        );
    }
}

/// The full rates take half a CPU from the agents under test. At a quarter, each flow still sends in every millisecond.
fn rate_divisor() -> u32 {
    if full() { 1 } else { 4 }
}

/// Polls until a sender has reached its count.
fn wait_for_sender(what: &str, is_done: impl Fn() -> bool) -> Result<()> {
    until(&format!("{what} are sent"), SEND_TIMEOUT, || is_done().then_some(()).context("too few"))
}

/// Starts a thread at high priority, so that it keeps up on a busy machine.
pub(crate) fn spawn_high_priority<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    thread::spawn(move || {
        // Linux keeps the nice value for each thread (sched(7)). Without root it stays as it was.
        let _ = nice(-15);
        work()
    })
}

/// The first address of a family of each container, if both have one.
fn pair(from: &Container, to: &Container, v6: bool) -> Option<(IpAddr, IpAddr)> {
    from.ip(v6).zip(to.ip(v6))
}

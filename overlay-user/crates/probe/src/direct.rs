//! Decides by probes which paths are routed directly. No I/O; times are those of `CLOCK_MONOTONIC`.
//!
//! A path starts on VXLAN. Once the other node says that it accepts the network's packets, each round sends a probe of
//! each `Kind`, because filters treat them differently. The path is direct until `LIFETIME` after the last probes that all passed.

mod imitations;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use overlay_common::{direct::MAX_DIRECT_PATHS, probe::Probe};
use overlay_model::tables::direct::{Deadlines, DirectPath, Obstacle, SamplePacket};

pub(super) use self::imitations::Headers;
use self::imitations::Imitations;

/// The time between the rounds of a path that works.
const INTERVAL: Duration = Duration::from_millis(300);
/// A path falls back after three lost rounds, which is before TCP's third retransmission at 1.4 s.
const LIFETIME: Duration = Duration::from_millis(1250);
/// The time between the rounds of a path that does not work.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// With more paths than this, the three times above grow in proportion.
const PATHS_AT_FULL_RATE: u32 = 200;
/// Maximum number of paths per call of `round`, so that the replies fit into the socket.
const MAX_BURST: usize = 80;
/// How long a path that has failed must work before it is used again. Each further failure doubles it.
const FIRST_HOLD: Duration = Duration::from_secs(5);
const MAX_HOLD: Duration = Duration::from_secs(320);

/// A time for this many paths.
fn scaled(time: Duration, paths: usize) -> Duration {
    time * (paths as u32).max(PATHS_AT_FULL_RATE) / PATHS_AT_FULL_RATE
}

/// What a probe tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Asks over VXLAN whether the node accepts the network's packets. Otherwise its host would route the other probes.
    Question,
    /// A SYN.
    Tcp,
    /// A datagram of full size.
    Udp,
    /// A FIN without a connection. Each direction may use VXLAN at any time, so a firewall that drops it would break
    /// connections. Unlike an ACK or a SYN-ACK, it is invalid in every state that the SYNs can cause (`tcp_conntracks`).
    Stray,
    /// A container's packet, with the addresses of the request's sample.
    Imitation(Headers),
}

/// What a node answers to `Kind::Question`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    No,
    Yes,
    /// It also sends directly through a stateful firewall, as 0.2.0 does. That works only if this node does the same.
    YesThroughFirewalls,
}

impl Answer {
    pub(super) const fn of(reply: &Probe) -> Self {
        match (reply.accepts_direct(), reply.avoids_firewalls()) {
            (false, _) => Self::No,
            (true, true) => Self::Yes,
            (true, false) => Self::YesThroughFirewalls,
        }
    }
}

/// A probe to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Request {
    pub(super) path: DirectPath,
    pub(super) sample: SamplePacket,
    pub(super) kind: Kind,
    /// Identifies the reply.
    pub(super) serial: u64,
}

/// The state of one path.
#[derive(Clone, Debug)]
struct PathState {
    sample: SamplePacket,
    due: Duration,
    /// The answer to the last question that got one.
    answer: Option<Answer>,
    /// The deadline that the last probe of each kind that passed has earned.
    deadlines: [Duration; 3],
    /// The rounds of each kind since then.
    unanswered: [u8; 3],
    /// Since when all have passed without interruption.
    working_since: Option<Duration>,
    hold: Duration,
    /// Whether the node has recognized the last probe by its TTL. Those before 0.4.0 do not.
    takes_imitations: bool,
}

impl PathState {
    fn deadline(&self) -> Duration {
        let [tcp, udp, stray] = self.deadlines;
        tcp.min(udp).min(stray)
    }

    /// Whether probes were lost. If not, a deadline has passed only because this agent was stalled.
    fn has_losses(&self) -> bool {
        self.losses().contains(&true)
    }

    fn losses(&self) -> [bool; 3] {
        self.unanswered.map(|rounds| rounds >= 3)
    }

    fn status(&self, now: Duration) -> Result<Duration, Obstacle> {
        match self.working_since.filter(|_| now < self.deadline()) {
            Some(since) if now >= since + self.hold => Ok(self.deadline()),
            Some(_) => Err(Obstacle::Recovering),
            None if self.answer == Some(Answer::No) => Err(Obstacle::NotAccepted),
            None if self.losses() == [false, false, true] => Err(Obstacle::StatefulFirewall),
            None if self.has_losses() => Err(Obstacle::Filtered),
            None => Err(Obstacle::Probing),
        }
    }

    /// Notices that the deadline has passed.
    fn expire(&mut self, now: Duration) {
        let deadline = self.deadline();
        let Some(since) = self.working_since.take_if(|_| now >= deadline) else { return };
        if self.has_losses() {
            let was_stable = now >= since + self.hold + MAX_HOLD;
            self.hold = if was_stable { FIRST_HOLD } else { (2 * self.hold).clamp(FIRST_HOLD, MAX_HOLD) };
            self.answer = None;
        }
    }

    /// The probes of the next round.
    fn kinds(&self) -> &'static [Kind] {
        match (self.working_since, self.answer) {
            (_, Some(Answer::YesThroughFirewalls)) => &[Kind::Question, Kind::Tcp, Kind::Udp],
            (Some(_), _) => &[Kind::Tcp, Kind::Udp, Kind::Stray],
            (None, Some(Answer::Yes)) => &[Kind::Question, Kind::Tcp, Kind::Udp, Kind::Stray],
            (None, _) => &[Kind::Question],
        }
    }
}

/// All paths that may be routed directly.
#[derive(Debug, Default)]
pub(super) struct DirectPaths {
    paths: BTreeMap<DirectPath, PathState>,
    /// The paths past the limit.
    excess: Vec<DirectPath>,
    /// The probes without a reply by serial number, each with the deadline that it would earn.
    pending: BTreeMap<u64, (DirectPath, Kind, Duration)>,
    next_serial: u64,
    imitations: Imitations,
    /// The addresses of the local endpoints.
    pub(super) sources: BTreeSet<IpAddr>,
}

impl DirectPaths {
    /// Sets the paths to probe.
    pub(super) fn set(&mut self, samples: BTreeMap<DirectPath, SamplePacket>) {
        self.paths.retain(|path, _| samples.contains_key(path));
        self.imitations.retain_paths(|path| samples.contains_key(path));
        self.excess.clear();
        for (path, sample) in samples {
            if let Some(state) = self.paths.get_mut(&path) {
                state.sample = sample;
            } else if self.paths.len() < MAX_DIRECT_PATHS as usize {
                let state = PathState {
                    sample,
                    due: Duration::ZERO,
                    answer: None,
                    deadlines: [Duration::ZERO; 3],
                    unanswered: [0; 3],
                    working_since: None,
                    hold: Duration::ZERO,
                    takes_imitations: false,
                };
                self.paths.insert(path, state);
            } else {
                self.excess.push(path);
            }
        }
    }

    /// Adds the frames that the programs have sampled, each with its VNI.
    pub(super) fn add_samples<'f>(&mut self, frames: impl Iterator<Item = (u32, &'f [u8])>, now: Duration) {
        let usable = self.paths.iter().filter(|(_, state)| state.takes_imitations);
        let paths: BTreeMap<_, _> = usable
            .map(|(path, state)| ((path.vni.get(), path.is_v6, state.sample.dst_mac.octets()), *path))
            .collect();
        for (vni, frame) in frames {
            if let Some((headers, mac)) = Headers::parse(frame).zip(frame.first_chunk())
                && let Some(path) = paths.get(&(vni, headers.ips[0].is_ipv6(), *mac))
            {
                self.imitations.add(*path, headers, now);
            }
        }
    }

    /// How long other nodes, which have about as many paths, may send directly after this one stops replying.
    pub(super) fn drain_time(&self) -> Duration {
        2 * scaled(LIFETIME, self.paths.len())
    }

    /// The probes to send now.
    pub(super) fn round(&mut self, now: Duration) -> Vec<Request> {
        while self.pending.first_key_value().is_some_and(|(_, (.., deadline))| *deadline <= now) {
            self.pending.pop_first();
        }
        let count = self.paths.len();
        let scaled = |time| scaled(time, count);
        self.paths.values_mut().for_each(|state| state.expire(now));
        let mut probes = self.imitate(now);
        let mut due: Vec<_> = self.paths.iter_mut().filter(|(_, state)| state.due <= now).collect();
        due.sort_by_key(|(_, state)| state.due);
        for (path, state) in due.into_iter().take(MAX_BURST) {
            let interval = if state.working_since.is_some() { INTERVAL } else { RETRY_INTERVAL };
            // The caller's timer is not exact, and a call that is slightly early must not postpone the round.
            state.due = now + scaled(interval).saturating_sub(super::TICK / 2);
            for kind in state.kinds() {
                if let Some(index) = kind.index() {
                    state.unanswered[index] = state.unanswered[index].saturating_add(1);
                }
                probes.push((*path, state.sample, *kind));
            }
        }
        let request = |(path, sample, kind)| {
            self.next_serial += 1;
            self.pending.insert(self.next_serial, (path, kind, now + scaled(LIFETIME)));
            Request { path, sample, kind, serial: self.next_serial }
        };
        probes.into_iter().map(request).collect()
    }

    fn imitate(&mut self, now: Duration) -> Vec<(DirectPath, SamplePacket, Kind)> {
        let works = |state: &PathState| {
            state.takes_imitations && state.working_since.is_some() && state.unanswered.contains(&0)
        };
        let packets = self.imitations.round(|path| self.paths.get(path).is_some_and(works), now);
        let probe = |(path, headers): (DirectPath, Headers)| {
            let (typical, [src, dst]) = (self.paths.get(&path)?.sample, headers.ips);
            // The other node drops the address of a removed container, whose successor may meet the same filter.
            let src = if self.sources.contains(&src) { src } else { typical.src };
            Some((path, SamplePacket { src, dst, ..typical }, Kind::Imitation(headers)))
        };
        packets.into_iter().filter_map(probe).collect()
    }

    /// Records a reply. Unless the probe was a question, `answer` says whether its TTL was recognized.
    pub(super) fn record_reply(&mut self, serial: u64, answer: Answer, now: Duration) {
        let Some((path, kind, deadline)) = self.pending.remove(&serial) else { return };
        let Some(state) = self.paths.get_mut(&path) else { return };
        state.expire(now);
        if kind == Kind::Question {
            if answer != Answer::No && state.answer != Some(answer) {
                state.due = now;
            }
            state.answer = Some(answer);
            return;
        }
        if let Kind::Imitation(headers) = &kind {
            return self.imitations.record_reply(path, headers, now);
        }
        state.takes_imitations = answer == Answer::Yes;
        let waived = Kind::Stray.index().filter(|_| state.answer == Some(Answer::YesThroughFirewalls));
        for index in kind.index().into_iter().chain(waived) {
            (state.deadlines[index], state.unanswered[index]) = (state.deadlines[index].max(deadline), 0);
        }
        if state.working_since.is_none() && now < state.deadline() {
            (state.working_since, state.due) = (Some(now), now);
        }
    }

    fn status(&self, path: &DirectPath, state: &PathState, now: Duration) -> Result<Duration, Obstacle> {
        if self.imitations.dropped().contains_key(path) { Err(Obstacle::Filtered) } else { state.status(now) }
    }

    /// A container's packet that a path to this VTEP drops.
    pub(super) fn dropped(&self, vtep: IpAddr) -> Option<&Headers> {
        self.imitations.dropped().iter().find_map(|(path, headers)| (path.vtep == vtep).then_some(headers))
    }

    /// The paths that are routed directly now.
    pub(super) fn deadlines(&self, now: Duration) -> Deadlines {
        self.paths
            .iter()
            .filter_map(|(path, state)| Some((*path, self.status(path, state, now).ok()?)))
            .collect()
    }

    /// The VTEPs with a direct path whose probes cannot imitate the containers' packets.
    pub(super) fn unverified(&self, now: Duration) -> BTreeSet<IpAddr> {
        let paths =
            self.paths.iter().filter(|(_, state)| !state.takes_imitations && state.status(now).is_ok());
        paths.map(|(path, _)| path.vtep).collect()
    }

    /// For each node's VTEP, what keeps each of its paths on VXLAN; `None` for a direct path.
    pub(super) fn obstacles(&self, now: Duration) -> BTreeMap<IpAddr, Vec<Option<Obstacle>>> {
        let probed = self.paths.iter().map(|(path, state)| (path, self.status(path, state, now).err()));
        let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (path, obstacle) in
            probed.chain(self.excess.iter().map(|path| (path, Some(Obstacle::TooManyPaths))))
        {
            all.entry(path.vtep).or_default().push(obstacle);
        }
        all
    }
}

impl Kind {
    /// The index in the arrays of `PathState`.
    const fn index(self) -> Option<usize> {
        match self {
            Self::Question | Self::Imitation(_) => None,
            Self::Tcp => Some(0),
            Self::Udp => Some(1),
            Self::Stray => Some(2),
        }
    }
}

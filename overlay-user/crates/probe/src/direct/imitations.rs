//! Finds filters on single addresses, protocols or ports, with probes that imitate the containers' packets. No I/O.

use std::{
    collections::BTreeMap,
    fmt::{self, Display},
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use overlay_common::{
    direct::service_port,
    header::{Eth, Header as _, ethertype, protocol},
};
use overlay_model::tables::direct::DirectPath;

use super::{INTERVAL, RETRY_INTERVAL};

/// How long a kind of packet that has passed is not probed again.
const TRUST: Duration = Duration::from_secs(5);
/// A path drops a kind of packet after this many probes without a reply.
const MAX_LOST: u8 = 3;
/// Maximum number of kinds that are remembered. The programs report the others again.
const MAX_KINDS: usize = 4096;
/// Maximum number of probes per call of `round`.
const MAX_BURST: usize = 32;

/// The headers of a container's packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Headers {
    pub(crate) ips: [IpAddr; 2],
    pub(crate) protocol: u8,
    /// The start of the transport header, padded with zeros.
    pub(crate) transport: [u8; 16],
}

impl Headers {
    /// Parses a sample, which has no IP options.
    pub(super) fn parse(frame: &[u8]) -> Option<Self> {
        fn at<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
            bytes.get(offset..)?.first_chunk().copied()
        }
        let ip = frame.get(Eth::LEN..)?;
        let (ips, protocol, payload) = match at(frame, Eth::LEN - 2)? {
            ethertype::IPV4 => ([at::<4>(ip, 12)?.into(), at::<4>(ip, 16)?.into()], ip[9], &ip[20..]),
            ethertype::IPV6 => ([at::<16>(ip, 8)?.into(), at::<16>(ip, 24)?.into()], ip[6], &ip[40..]),
            _ => return None,
        };
        Some(Self {
            ips,
            protocol,
            transport: std::array::from_fn(|index| payload.get(index).copied().unwrap_or(0)),
        })
    }

    fn key(&self, path: DirectPath) -> Key {
        let [a, b, c, d, ..] = self.transport;
        Key {
            path,
            ips: self.ips,
            protocol: self.protocol,
            service: service_port(self.protocol, [a, b, c, d]),
        }
    }
}

impl Display for Headers {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ([from, to], [a, b, c, d, ..]) = (self.ips, self.transport);
        let name = match self.protocol {
            protocol::TCP => "TCP",
            protocol::UDP => "UDP",
            protocol::SCTP => "SCTP",
            protocol::ICMP | protocol::ICMPV6 => return write!(out, "ICMP type {a} from {from} to {to}"),
            number => return write!(out, "IP protocol {number} from {from} to {to}"),
        };
        let socket = |ip, port| SocketAddr::new(ip, u16::from_be_bytes(port));
        write!(out, "{name} from {} to {}", socket(from, [a, b]), socket(to, [c, d]))
    }
}

/// A kind of packet on a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    path: DirectPath,
    ips: [IpAddr; 2],
    protocol: u8,
    service: u16,
}

#[derive(Debug)]
struct Trial {
    headers: Headers,
    /// The probes that were sent; `None` once one has passed.
    sent: Option<u8>,
    due: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Imitations {
    trials: BTreeMap<Key, Trial>,
    /// For each path with a filter, one packet that it drops. That is probed until it passes.
    dropped: BTreeMap<DirectPath, Headers>,
}

impl Imitations {
    pub(super) fn add(&mut self, path: DirectPath, headers: Headers, now: Duration) {
        if self.trials.len() < MAX_KINDS {
            self.trials.entry(headers.key(path)).or_insert(Trial { headers, sent: Some(0), due: now });
        }
    }

    pub(super) fn retain_paths(&mut self, exists: impl Fn(&DirectPath) -> bool) {
        self.trials.retain(|key, _| exists(&key.path));
        self.dropped.retain(|path, _| exists(path));
    }

    /// The packets to imitate now, on the paths whose other probes pass.
    pub(super) fn round(
        &mut self,
        works: impl Fn(&DirectPath) -> bool,
        now: Duration,
    ) -> Vec<(DirectPath, Headers)> {
        self.trials.retain(|key, trial| match (self.dropped.get(&key.path), trial.sent) {
            (Some(dropped), _) => *dropped == trial.headers,
            (None, None) => now < trial.due,
            (None, Some(_)) => now < trial.due + TRUST,
        });
        let mut due: Vec<_> =
            self.trials.iter_mut().filter(|(key, trial)| trial.due <= now && works(&key.path)).collect();
        // A packet that may be dropped comes first.
        due.sort_by_key(|(_, trial)| (!matches!(trial.sent, Some(1..=MAX_LOST)), trial.due));
        let mut packets = Vec::new();
        for (key, trial) in due.into_iter().take(MAX_BURST) {
            let is_dropped = trial.sent >= Some(MAX_LOST);
            if is_dropped {
                self.dropped.entry(key.path).or_insert(trial.headers);
            }
            trial.sent = trial.sent.map(|sent| sent.saturating_add(1));
            trial.due = now + if is_dropped { RETRY_INTERVAL } else { INTERVAL / 2 };
            packets.push((key.path, trial.headers));
        }
        packets
    }

    pub(super) fn record_reply(&mut self, path: DirectPath, headers: &Headers, now: Duration) {
        if let Some(trial) = self.trials.get_mut(&headers.key(path)) {
            (trial.sent, trial.due) = (None, now + TRUST);
            self.dropped.retain(|_, dropped| *dropped != trial.headers);
        }
    }

    pub(super) const fn dropped(&self) -> &BTreeMap<DirectPath, Headers> {
        &self.dropped
    }
}

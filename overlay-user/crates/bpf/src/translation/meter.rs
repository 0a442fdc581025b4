//! Measures the rate and the delay of the host connections to each node, from one sweep to the next. No I/O.

use std::{
    collections::BTreeMap,
    mem,
    net::IpAddr,
    time::{Duration, Instant},
};

use overlay_common::translation::{Advice, HostKey, Translation};

use super::comparison::{BytesPerSecond, Comparison, is_queued};

/// The meters of all paths, by VTEP.
#[derive(Default)]
pub(super) struct Meters(BTreeMap<IpAddr, Meter>);

struct Meter {
    read: Instant,
    /// `Translation::bytes` of each connection at that time, by its ports.
    bytes: BTreeMap<u32, u32>,
    /// The ports of the connection that got a ping then.
    pinged: Option<u32>,
    comparison: Comparison,
}

/// What a path needs.
pub(super) struct Reading {
    pub(super) advice: Advice,
    /// The ports of the connection to ping.
    pub(super) ping: Option<u32>,
}

impl Meters {
    /// Reads the paths to these peers, and forgets all others.
    pub(super) fn read(
        &mut self,
        peers: impl Iterator<Item = IpAddr>,
        connections: &[(HostKey, Translation)],
        vxlan_rtt: impl Fn(IpAddr) -> Option<Duration>,
        now: Instant,
    ) -> BTreeMap<IpAddr, Reading> {
        let mut by_peer: BTreeMap<_, _> = peers.map(|peer| (peer, BTreeMap::new())).collect();
        for (key, connection) in connections.iter().filter(|(_, connection)| connection.is_established()) {
            by_peer.entry(key.peer.to_ip()).and_modify(|all| _ = all.insert(key.ports, connection));
        }
        self.0.retain(|peer, _| by_peer.contains_key(peer));
        let new =
            || Meter { read: now, bytes: BTreeMap::new(), pinged: None, comparison: Comparison::default() };
        let read =
            |(peer, all)| (peer, self.0.entry(peer).or_insert_with(new).read(&all, vxlan_rtt(peer), now));
        by_peer.into_iter().map(read).collect()
    }
}

impl Meter {
    fn read(
        &mut self,
        connections: &BTreeMap<u32, &Translation>,
        vxlan_rtt: Option<Duration>,
        now: Instant,
    ) -> Reading {
        let elapsed = now - mem::replace(&mut self.read, now);
        let pinged = self.pinged.take().and_then(|ports| connections.get(&ports));
        let delay = pinged.and_then(|pinged| pinged.delay().or(pinged.is_open().then_some(elapsed)));
        let (before, mut total, mut most) = (mem::take(&mut self.bytes), 0, 0);
        for (&ports, connection) in connections {
            let bytes = connection.bytes().wrapping_sub(before.get(&ports).copied().unwrap_or(0));
            self.bytes.insert(ports, connection.bytes());
            total += u64::from(bytes);
            // A ping would keep an idle connection open.
            if bytes > most && connection.is_open() {
                (most, self.pinged) = (bytes, Some(ports));
            }
        }
        let rate = BytesPerSecond(total * 1000 / (elapsed.as_millis() as u64).max(1));
        let has_queue = delay.zip(vxlan_rtt).is_some_and(|(delay, vxlan)| is_queued(delay, vxlan));
        tracing::trace!(?rate, ?delay, ?vxlan_rtt, "measured a translated path");
        Reading { advice: self.comparison.step(rate, has_queue, now), ping: self.pinged }
    }
}

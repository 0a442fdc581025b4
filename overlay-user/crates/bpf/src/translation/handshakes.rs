//! Finds the nodes whose SYNs do not arrive here. No I/O.
//!
//! A node may abandon the handshake of a flow that has ended, but only while it has another host connection to that peer. So
//! without such a connection, an accepted offer that times out shows that the path drops TCP.

use std::{collections::BTreeSet, net::IpAddr};

use overlay_common::translation::{HostKey, IDLE, Millis, Translation};

/// A sweep sees the timeout of a handshake within this time after its offer.
const RECENT: Millis = Millis(3000);

/// The VTEPs whose last accepted offers have led to no host connection.
#[derive(Default)]
pub(super) struct BlockedPeers(pub(super) BTreeSet<IpAddr>);

impl BlockedPeers {
    pub(super) fn update(&mut self, connections: &[(HostKey, Translation)], now: Millis) {
        let has_failed = |it: &Translation| it.is_accepted() && !it.is_open() && it.idle(now) < RECENT;
        self.0.extend(peers(connections, has_failed));
        let working = peers(connections, |it| it.is_established() && it.idle(now).0 < IDLE.0 + RECENT.0);
        self.0.retain(|peer| !working.contains(peer));
    }
}

/// The VTEPs to which a handshake may be abandoned.
pub(super) fn connected_peers(connections: &[(HostKey, Translation)], now: Millis) -> BTreeSet<IpAddr> {
    peers(connections, |it| it.is_established() && it.idle(now) < IDLE)
}

fn peers(connections: &[(HostKey, Translation)], counts: impl Fn(&Translation) -> bool) -> BTreeSet<IpAddr> {
    connections.iter().filter(|(_, connection)| counts(connection)).map(|(key, _)| key.peer.to_ip()).collect()
}

#[cfg(test)]
mod tests {
    use bytemuck::Zeroable as _;
    use overlay_common::translation::{Ending, FlowKey, Frame, Receiving, Segment};

    use super::*;

    const START: Millis = Millis(100_000);

    /// The receiver's end of a handshake, of which this many segments have arrived. It has ended since.
    fn handshake(at: Millis, segments: usize) -> (HostKey, Translation) {
        let (mut ends, frame, segment) = ([Translation::zeroed(); 2], Frame::zeroed(), Segment::default());
        ends[0].offer(&FlowKey::zeroed(), &frame, 0, &segment, at);
        ends[1].invite(&FlowKey::zeroed(), &frame, segment.seq, at);
        ends[1].accept(&frame, 0, &segment, at);
        ends[0].agree(&frame, segment.seq, at);
        let mut next = ends[0].poll(at, bytemuck::Zeroable::zeroed());
        for sender in [0, 1, 0].into_iter().take(segments) {
            let Receiving::Reply(message) = next else { panic!("{next:?}") };
            let sent = ends[sender].segment(message);
            next = ends[1 - sender].receive(&sent, at);
        }
        ends[1].close(Ending::Finished, at);
        (HostKey::zeroed(), ends[1])
    }

    fn is_blocked(peers: &mut BlockedPeers, connections: &[(HostKey, Translation)], after: u32) -> bool {
        peers.update(connections, Millis(START.0 + after));
        !peers.0.is_empty()
    }

    #[test]
    fn a_peer_is_blocked_from_a_recent_timeout_until_a_handshake_succeeds() {
        for segments in [0, 1] {
            let (peers, failed) = (&mut BlockedPeers::default(), [handshake(START, segments)]);
            assert!(!is_blocked(peers, &failed, RECENT.0));
            assert!(is_blocked(peers, &failed, RECENT.0 - 1));
            assert!(is_blocked(peers, &[], 60_000));
            assert!(!is_blocked(peers, &[handshake(Millis(START.0 + 60_000), 3)], 60_000));
        }
    }

    #[test]
    fn a_handshake_that_the_sender_may_abandon_blocks_no_peer() {
        for (age, may_abandon) in [(IDLE.0 - 1, true), (IDLE.0 + 1, false)] {
            let connections = [handshake(Millis(START.0 - age), 3), handshake(START, 0)];
            assert_eq!(connected_peers(&connections, START).len(), usize::from(may_abandon));
            assert_eq!(is_blocked(&mut BlockedPeers::default(), &connections, RECENT.0 - 1), !may_abandon);
        }
    }
}

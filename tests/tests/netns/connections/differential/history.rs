//! What happens to one connection.

use overlay_common::tcp::{ACK, FIN, PSH, RST, SYN};
use overlay_lab::Random;

/// The number of steps before the pause that outlasts the TCP timeouts. One end sends once more after it.
pub(super) const STEPS: u8 = 20;
/// The steps after the UDP timeout: the server sends, then the client, and then the server again.
pub(super) const AFTER_UDP_TIMEOUT: [u8; 3] = [STEPS + 1, STEPS + 2, STEPS + 3];
/// After this step a neighbour and an external client flood the table. Half of the UDP flows have no reply by then.
pub(super) const FLOOD_STEP: u8 = 1;
/// TCP repairs a loss within this many steps. If an end vanished earlier, the retransmission timer would decide what arrives.
const REPAIR_STEPS: u8 = 4;
/// The endpoint numbers of the client, the server and its VIPs.
pub(super) const CLIENT: u8 = 1;
pub(super) const SERVER: u8 = 3;
pub(super) const TCP_VIP: u8 = 100;
pub(super) const UDP_VIP: u8 = 101;
/// Where the nodes publish the service with `UDP_VIP`.
pub(super) const UDP_PUBLISHED: u16 = 9080;

/// What one end does in a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Sends the number of the step.
    Send,
    /// Likewise, and its peer receives nothing during the step.
    SendLost,
    /// Likewise, and it receives no ACK during the step.
    SendUnacknowledged,
    /// Repeats one of its earlier segments, which so arrives twice, late or out of order.
    Repeat(usize),
    /// Sends a segment with these flags far outside the window.
    Stray(u8),
    /// Sends a RST 1 MiB ahead.
    NearReset,
    Shutdown,
    /// Receives nothing any more.
    Vanish,
}

#[derive(Debug)]
pub(super) struct History {
    pub(super) seed: u64,
    pub(super) is_tcp: bool,
    /// The endpoint number that the client addresses.
    pub(super) to: u8,
    /// The step, the end (0 for the client) and its action.
    pub(super) actions: Vec<(u8, usize, Action)>,
}

impl History {
    pub(super) fn of(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let mut below = |limit: u8| random.below(limit.into()) as u8;
        let is_tcp = below(5) != 0;
        let to = if below(4) == 0 {
            SERVER
        } else if is_tcp {
            TCP_VIP
        } else {
            UDP_VIP
        };
        let first_reply = if is_tcp { 0 } else { FLOOD_STEP + below(2) };
        let mut actions =
            if is_tcp { Vec::new() } else { vec![(0, 0, Action::Send), (first_reply, 1, Action::Send)] };
        let mut step = first_reply + 1 + below(2);
        let mut repaired = 0;
        while step < STEPS {
            let action = match below(if is_tcp { 40 } else { 1 }) {
                0..12 => Action::Send,
                12..17 => Action::SendLost,
                17..22 => Action::SendUnacknowledged,
                22..31 => Action::Repeat(below(8).into()),
                31 => Action::NearReset,
                32..37 => Action::Stray([ACK, PSH | ACK, SYN, FIN | ACK, RST][usize::from(below(5))]),
                37..39 => Action::Shutdown,
                _ => Action::Vanish,
            };
            let end = below(2).into();
            if matches!(action, Action::SendLost | Action::SendUnacknowledged) {
                repaired = step + REPAIR_STEPS;
            }
            if action != Action::Vanish || step >= repaired {
                actions.push((step, end, action));
            }
            step += [1, 1, 2, 2, 3, 12][usize::from(below(6))];
        }
        actions.push((STEPS, below(2).into(), Action::Send));
        if !is_tcp {
            actions.extend(
                AFTER_UDP_TIMEOUT.into_iter().zip([1, 0, 1]).map(|(step, end)| (step, end, Action::Send)),
            );
        }
        Self { seed, is_tcp, to, actions }
    }

    /// Whether the client is outside the overlay, and uses the published port.
    pub(super) const fn is_external(&self) -> bool {
        self.to == UDP_VIP && self.seed % 4 < 2
    }

    /// Below the ephemeral range for half of the seeds.
    pub(super) const fn client_port(&self) -> u16 {
        (20_000 + self.seed % 2 * 20_000 + self.seed % 10_000) as u16
    }

    /// Whether an end drops what arrives during a step.
    pub(super) fn is_lost(&self, now: u8, receiver: usize) -> bool {
        self.actions.iter().any(|&(step, end, action)| {
            let lossy = if end == receiver { Action::SendUnacknowledged } else { Action::SendLost };
            step == now && action == lossy || step <= now && end == receiver && action == Action::Vanish
        })
    }
}

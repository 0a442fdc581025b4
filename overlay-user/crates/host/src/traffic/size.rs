//! Finds a path that drops large packets without an ICMP error (RFC 2923 section 2.1).

use std::{
    io,
    net::{IpAddr, UdpSocket},
    time::{Duration, Instant},
};

use rustix::{
    io::Errno,
    net::sockopt::{self, Ipv4PathMtuDiscovery, Ipv6PathMtuDiscovery},
};
use serde::{Deserialize, Serialize};

use super::{Probe, echo, segment};

/// How long the first packet waits for its reply, and how long the others wait at least.
pub(super) const FIRST_TIMEOUT: Duration = Duration::from_millis(500);
pub(super) const MIN_TIMEOUT: Duration = Duration::from_millis(150);
/// How often a full-size packet is sent. Each may instead lower the path MTU.
const ATTEMPTS: usize = 4;

/// A path on which only small packets get a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlackHole {
    /// The length of a full-size packet.
    pub mtu: u16,
    /// The longest packet that gets a reply.
    pub longest: u16,
}

/// The result of full-size packets. If small ones get no reply either, it has neither a pass nor a black hole.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FullSize {
    /// The length of the full-size packet that got a reply.
    pub passed: Option<u16>,
    /// The loss of such packets.
    pub black_hole: Option<BlackHole>,
    /// The path MTU that the sender has afterwards.
    pub path_mtu: Option<u16>,
}

impl Probe {
    /// Sends full-size packets of its kind. UDP has none that a server would not take for a request.
    pub fn full_size(self, to: IpAddr) -> io::Result<FullSize> {
        match self {
            Self::Echo => echo::full_size(to),
            Self::Tcp(port) => segment::full_size((to, port).into()),
            Self::Udp(_) => Ok(FullSize::default()),
        }
    }
}

/// Finds the longest packet that gets a reply. `send` takes the length of the IP packet and a timeout.
pub(super) fn search(
    shortest: u16,
    full_length: impl Fn() -> io::Result<u16>,
    send: impl Fn(u16, Duration) -> io::Result<()>,
) -> io::Result<FullSize> {
    let (start, untested) = (Instant::now(), FullSize::default());
    if send(shortest, FIRST_TIMEOUT).is_err() {
        return Ok(untested);
    }
    let timeout = MIN_TIMEOUT.max(3 * start.elapsed());
    let mut mtu = 0;
    for attempt in 1..=ATTEMPTS {
        mtu = full_length()?;
        match send(mtu, timeout) {
            Ok(()) => return Ok(FullSize { passed: Some(mtu), ..untested }),
            Err(error) if attempt == ATTEMPTS && Errno::from_io_error(&error) == Some(Errno::MSGSIZE) => {
                return Ok(untested);
            }
            Err(_) => {}
        }
    }
    let passes = |length| send(length, timeout).is_ok();
    let (mut longest, mut lost) = (shortest, mtu);
    while lost > longest + 1 {
        let length = longest.midpoint(lost);
        *(if passes(length) { &mut longest } else { &mut lost }) = length;
    }
    // A rate limit or an outage drops packets of any size.
    let is_black_hole = passes(longest) && !passes(mtu);
    Ok(FullSize { black_hole: is_black_hole.then_some(BlackHole { mtu, longest }), ..untested })
}

/// Sets DF on a raw socket, and returns the length of its IP header.
pub(super) fn forbid_fragments(socket: &UdpSocket, to: IpAddr) -> io::Result<u16> {
    if to.is_ipv4() {
        sockopt::set_ip_mtu_discover(socket, Ipv4PathMtuDiscovery::DO)?;
        Ok(20)
    } else {
        sockopt::set_ipv6_mtu_discover(socket, Ipv6PathMtuDiscovery::DO)?;
        Ok(40)
    }
}

/// The path MTU that the kernel has for an address now.
pub(super) fn known_mtu(socket: &UdpSocket, to: IpAddr) -> io::Result<u16> {
    // That looks the route up again.
    socket.connect((to, 0))?;
    let known = if to.is_ipv4() { sockopt::ip_mtu(socket) } else { sockopt::ipv6_mtu(socket) };
    Ok(u16::try_from(known?).unwrap_or(u16::MAX))
}

/// Skips the IP header, which a raw socket returns only for IPv4.
pub(super) fn transport(packet: &[u8], from: IpAddr) -> &[u8] {
    match packet.first() {
        Some(first) if from.is_ipv4() => packet.get(usize::from(first & 15) * 4..).unwrap_or_default(),
        _ => packet,
    }
}

//! The frames between the programs and the DNS server, which has a TAP device.
//!
//! A query is the container's frame with `port_mac` as its destination. The reply has that address as its source, and so
//! names its port even if networks share a subnet.
//!
//! The server cannot reach the agent, so it reports a query that a policy denies through the programs. A
//! report is addressed to `SERVER_MAC`, and holds a datagram from the client to the resolver. Its payload is
//! the counter of the rule, in host byte order.

use crate::MacAddr;

/// The UDP and TCP port of DNS.
pub const PORT: u16 = 53;
/// The top-level domain of all networks.
pub const DOMAIN: &str = "internal";
/// The first two bytes of a `port_mac`: locally administered, unicast.
const PREFIX: [u8; 2] = [0x02, 0x53];
/// The server's own MAC address, at which it answers for any IP address. No port has the index 0.
pub const SERVER_MAC: MacAddr = port_mac(0);

/// What a packet to the server costs in the sender's rate limit, in nanoseconds. Each packet from the server refunds one, so
/// only unanswered packets count: 4000 a second.
pub const COST: u64 = 250_000;
/// How many unanswered packets a port may have in a burst.
pub const BURST: u64 = 1024;

/// The MAC address that stands for the port with this interface index.
#[inline(always)]
pub const fn port_mac(ifindex: u32) -> MacAddr {
    let [a, b, c, d] = ifindex.to_be_bytes();
    MacAddr::new([PREFIX[0], PREFIX[1], a, b, c, d])
}

/// The interface index in a `port_mac`.
#[inline(always)]
pub const fn port_of(mac: MacAddr) -> Option<u32> {
    let [first, second, a, b, c, d] = mac.octets();
    if first == PREFIX[0] && second == PREFIX[1] { Some(u32::from_be_bytes([a, b, c, d])) } else { None }
}

//! Direct routing: IP packets between two endpoints of a network cross the underlay without outer headers.
//!
//! A direct probe is such a packet, between addresses of the two nodes' endpoints. The agent wraps it in VXLAN headers so
//! that it can use an ordinary socket, and `to_underlay` removes them. The other node checks its source like any other, and
//! replies over VXLAN.
//!
//! A filter may drop only some addresses, protocols or ports. So the programs report samples of what they route directly, and
//! the agent sends probes that imitate them.

use crate::{header::protocol, map::map_type};

/// Maximum number of entries in `DIRECT_PATHS`.
pub const MAX_DIRECT_PATHS: u32 = 8192;

/// The source and destination port of a probe: the discard service. Containers' packets with these ports use VXLAN.
pub const PROBE_PORTS: [u8; 4] = [0, 9, 0, 9];

/// The TTL of a probe, which alone marks an imitation. Containers' packets with this TTL use VXLAN.
pub const PROBE_TTL: u8 = 222;

/// What stands for a packet's service, given the start of its transport header. Clients mostly have the higher port.
#[inline(always)]
pub fn service_port(number: u8, [a, b, c, d]: [u8; 4]) -> u16 {
    match number {
        protocol::TCP | protocol::UDP | protocol::SCTP => {
            u16::from_be_bytes([a, b]).min(u16::from_be_bytes([c, d]))
        }
        protocol::ICMP | protocol::ICMPV6 => a.into(),
        _ => 0,
    }
}

/// Where a probe's frame holds its reply, a `Probe`: after the longest headers, those of TCP over IPv6.
pub const REPLY_OFFSET: usize = 14 + 40 + 20;

map_type! {
    /// The key of `DIRECT_PATHS`.
    #[derive(PartialOrd, Ord)]
    pub struct DirectKey {
        /// VNI in host order.
        pub vni: u32,
        /// The index in `VTEPS`.
        pub vtep_index: u16,
        /// The IP version of the packets: 4 or 6.
        pub version: u16,
    } size 8, align 4
}

map_type! {
    /// The value of `DIRECT_PATHS`. A dead agent cannot fall back to VXLAN, so the programs do it when this expires.
    pub struct Deadline {
        /// A time of `CLOCK_MONOTONIC`, in nanoseconds.
        pub nanos: u64,
    } size 8, align 8
}

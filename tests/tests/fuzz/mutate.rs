//! Packet mutations: small changes that get past the outer headers, and wrong length fields.

use std::net::Ipv6Addr;

use overlay_lab::{Family, Random, family::OUTER_IP as IP};

use crate::{
    fixture::{DEVICE_MAC, OTHER_VTEP, OUR_VTEP, UDP_PORT, over_v6},
    grammar::{Grammar, pick},
    outer::{extend, fix_ip},
    parsed::{Inner6, Payload},
};

/// Boundary values for length, type and count fields.
const BOUNDARY_BYTES: [u8; 14] = [0, 1, 2, 4, 5, 6, 17, 44, 58, 0x3f, 0x40, 0x7f, 0x80, 0xff];
/// Minimum frame length: the Ethernet header and one byte.
const MIN_FRAME_LEN: usize = 15;

/// The packet with this index for a seed, usually mutated.
pub(crate) fn packet(grammar: &Grammar, family: Family, seed: u64, index: u64) -> Vec<u8> {
    let mut random = Random::new(packet_seed(seed, index));
    let mut frame = grammar.packet(family, &mut random);
    if random.below(3) > 0 {
        mutate_vxlan(&mut frame, family, grammar, &mut random);
    }
    frame
}

/// Makes a few changes to a VXLAN packet.
pub(crate) fn mutate_vxlan(frame: &mut Vec<u8>, family: Family, grammar: &Grammar, random: &mut Random) {
    for _ in 0..=random.below(3) {
        mutate(frame, family, grammar, random);
    }
    // Most mutations of an outer header only break its checksum. Usually fix it, to reach the later checks.
    if random.below(8) > 0 {
        fix_ip(frame);
    }
    frame.resize(frame.len().max(MIN_FRAME_LEN), 0);
}

/// Makes one change to a container's frame, at or after an offset.
pub(crate) fn mutate_frame(frame: &mut Vec<u8>, from: usize, random: &mut Random) {
    match random.below(3) {
        0 => flip(frame, from, random),
        1 => set_boundary_bytes(frame, from, random),
        _ => cut(frame, 14, random),
    }
}

/// The packet before it was mutated.
pub(crate) fn unmutated(grammar: &Grammar, family: Family, seed: u64, index: u64) -> Vec<u8> {
    grammar.packet(family, &mut Random::new(packet_seed(seed, index)))
}

/// A frame from the container.
pub(crate) struct Outbound {
    pub(crate) frame: Vec<u8>,
    /// Whether the frame is valid, so that the programs must forward it.
    pub(crate) must_forward: bool,
}

/// The container's frame with this index for a seed.
pub(crate) fn outbound(grammar: &Grammar, family: Family, seed: u64, index: u64) -> Outbound {
    let mut random = Random::new(packet_seed(!seed, index));
    let mut frame = grammar.outbound(family, &mut random);
    let mutations = random.below(3);
    // Even an unmutated frame is dropped if it has too many extension headers.
    let is_parsable =
        !Inner6::read(&frame).is_some_and(|packet| matches!(packet.payload, Payload::Unparsable));
    for _ in 0..mutations {
        mutate_frame(&mut frame, 12, &mut random);
    }
    Outbound { frame, must_forward: mutations == 0 && is_parsable }
}

/// Derives a separate seed for each packet.
fn packet_seed(seed: u64, index: u64) -> u64 {
    Random::new(seed ^ index.wrapping_mul(0xd134_2543_de82_ef95)).next()
}

fn mutate(frame: &mut Vec<u8>, family: Family, grammar: &Grammar, random: &mut Random) {
    let inner = family.inner();
    match random.below(16) {
        0 => flip(frame, 0, random),
        1 | 2 => flip(frame, inner, random),
        3 => set_boundary_bytes(frame, IP, random),
        4 | 5 => set_boundary_bytes(frame, inner, random),
        6 => set_boundary_bytes(frame, inner + 12, random),
        7 => cut(frame, MIN_FRAME_LEN, random),
        8 => shorten(frame, family, random),
        9 => frame.extend(std::iter::repeat_n(0x5a, 1 + random.below(60) as usize)),
        10 => corrupt_lengths(frame, family, random),
        11 => header(frame, family, random),
        12 => outer_ethernet(frame, random),
        13 => address(frame, family, random),
        14 if family == Family::V4 => options(frame, random),
        14 if frame.len() >= family.inner() => extend(frame, random),
        _ => splice(frame, family, grammar.inner(random), random),
    }
}

/// A random offset at or after `from`, or `None` if the frame is shorter.
fn random_offset(frame: &[u8], from: usize, random: &mut Random) -> Option<usize> {
    let len = frame.len().checked_sub(from).filter(|len| *len > 0)?;
    // Prefer the headers at the start.
    let len = if random.below(4) > 0 { len.min(64) } else { len };
    Some(from + random.below(len as u64) as usize)
}

/// Flips bits.
fn flip(frame: &mut [u8], from: usize, random: &mut Random) {
    for _ in 0..=random.below(8) {
        if let Some(at) = random_offset(frame, from, random) {
            frame[at] ^= 1 << random.below(8);
        }
    }
}

/// Sets bytes to boundary values.
fn set_boundary_bytes(frame: &mut [u8], from: usize, random: &mut Random) {
    for _ in 0..=random.below(2) {
        if let Some(at) = random_offset(frame, from, random) {
            frame[at] = *pick(random, &BOUNDARY_BYTES);
        }
    }
}

/// Truncates the frame without updating its length fields.
fn cut(frame: &mut Vec<u8>, min_len: usize, random: &mut Random) {
    if frame.len() > min_len {
        frame.truncate(min_len + random.below((frame.len() - min_len) as u64) as usize);
    }
}

/// Truncates the inner frame, usually within its headers, and updates the outer length fields.
fn shorten(frame: &mut Vec<u8>, family: Family, random: &mut Random) {
    let inner = frame.len().saturating_sub(family.inner());
    let max_len = if random.below(8) > 0 { inner.min(100) } else { inner };
    let left = family.inner() + random.below(1 + max_len as u64) as usize;
    if frame.len() > left {
        frame.truncate(left);
        set_lengths(frame, family);
    }
}

/// Sets the frame's length in the IP and in the UDP header.
fn set_lengths(frame: &mut [u8], family: Family) {
    let length = frame.len();
    for (at, from) in [family.ip_length(), (family.udp() + 4, family.udp())] {
        set(frame, at, (length - from) as u16);
    }
}

/// Writes wrong length fields.
fn corrupt_lengths(frame: &mut [u8], family: Family, random: &mut Random) {
    let near = |length: usize, random: &mut Random| match random.below(4) {
        0 => *pick(random, &[0, 1, 7, 8, 15, 16, 19, 20, 28, 29, 36, 50, 0xffff]),
        _ => (length as u16).wrapping_add(random.below(33) as u16).wrapping_sub(16),
    };
    let (at, from) = family.ip_length();
    let (ip, udp) = (frame.len().saturating_sub(from), frame.len().saturating_sub(family.udp()));
    if random.below(3) < 2 {
        set(frame, family.udp() + 4, near(udp, random));
    }
    if random.below(3) == 0 {
        set(frame, at, near(ip, random));
    }
}

/// Changes a field of the IP, UDP or VXLAN header.
fn header(frame: &mut [u8], family: Family, random: &mut Random) {
    let (udp, vxlan) = (family.udp(), family.vxlan());
    let any = random.next();
    match random.below(12) {
        0..=2 if family == Family::V6 => header_v6(frame, random),
        0 => set(frame, IP + 6, *pick(random, &[0x2000, 0x8000, 0x4000, 1, 0x2001, 0x6000])),
        1 => put(frame, IP, &[*pick(random, &[0x44, 0x46, 0x4f, 0x55, 0x65, 0x05])]),
        2 => put(frame, IP + 9, &[*pick(random, &[0, 1, 6, 17, 132, 136])]),
        3 => set(frame, udp + 2, *pick(random, &[0, 4790, 8472, UDP_PORT.swap_bytes()])),
        4 => set(frame, udp, *pick(random, &[0, UDP_PORT, 53])),
        5 => set(frame, udp + 6, any as u16),
        6 => put(frame, vxlan, &[1 << random.below(8)]),
        7 => put(frame, vxlan, &[8 | 1 << random.below(8)]),
        8 => put(frame, vxlan + 1 + random.below(3) as usize, &[1 << random.below(8)]),
        9 => put(frame, vxlan + 7, &[1 << random.below(8)]),
        10 => put(frame, vxlan + 4 + random.below(3) as usize, &[any as u8]),
        _ => put(frame, if family == Family::V6 { IP + 7 } else { IP + 8 }, &[any as u8 & 1]),
    }
}

/// Changes a field of the IPv6 header.
fn header_v6(frame: &mut [u8], random: &mut Random) {
    match random.below(4) {
        0 => put(frame, IP, &[*pick(random, &[0x40, 0x50, 0x70, 0x06])]),
        1 => set(frame, IP + 4, 0),
        _ => put(frame, IP + 6, &[*pick(random, &[0, 1, 6, 17, 43, 44, 50, 51, 58, 59, 60, 135, 136])]),
    }
}

/// Changes the destination MAC or the EtherType, or inserts a VLAN tag.
fn outer_ethernet(frame: &mut Vec<u8>, random: &mut Random) {
    match random.below(5) {
        0 => put(frame, 0, &[0xff; 6]),
        1 => put(frame, 0, &[1, 0, 0x5e, 0, 0, 1]),
        2 => put(frame, 0, &[2, 0, 0, 0, 0, random.next() as u8]),
        3 => set(frame, 12, *pick(random, &[0x86dd, 0x0806, 0x88b5, 0x0600])),
        _ if frame.len() > 12 => {
            let tag =
                *pick(random, &[[0x81, 0, 0, 0], [0x81, 0, 0xe0, 0], [0x81, 0, 0, 5], [0x88, 0xa8, 0, 0]]);
            frame.splice(12..12, tag);
        }
        _ => put(frame, 0, &DEVICE_MAC.octets()),
    }
}

/// Changes the outer source or destination address.
fn address(frame: &mut [u8], family: Family, random: &mut Random) {
    match family {
        Family::V4 => address_v4(frame, random),
        Family::V6 => address_v6(frame, random),
    }
}

fn address_v6(frame: &mut [u8], random: &mut Random) {
    const ODD: [Ipv6Addr; 8] = [
        Ipv6Addr::UNSPECIFIED,
        Ipv6Addr::LOCALHOST,
        Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1),
        Ipv6Addr::new(0xff05, 0, 0, 0, 0, 0, 0, 0x88),
        Ipv6Addr::new(0, 0, 0, 0, 0, 0xffff, 0x0a58, 2),
        Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 2),
        Ipv6Addr::new(0xfd88, 0, 0, 0, 0, 0, 0, 1),
        over_v6(OTHER_VTEP),
    ];
    match random.below(4) {
        0 => put(frame, IP + 8, &pick(random, &ODD).octets()),
        1 => put(frame, IP + 24, &pick(random, &ODD).octets()),
        2 => put(frame, IP + 8, &over_v6(OUR_VTEP).octets()),
        _ => put(frame, IP + 23, &[random.below(8) as u8]),
    }
}

fn address_v4(frame: &mut [u8], random: &mut Random) {
    const ODD: [[u8; 4]; 8] = [
        [0; 4],
        [255; 4],
        [127, 0, 0, 1],
        [224, 0, 0, 1],
        [239, 1, 1, 1],
        [10, 88, 0, 255],
        [10, 88, 0, 3],
        [240, 0, 0, 1],
    ];
    match random.below(4) {
        0 => put(frame, IP + 12, &pick(random, &ODD)[..]),
        1 => put(frame, IP + 16, &pick(random, &ODD)[..]),
        2 => put(frame, IP + 12, &OUR_VTEP.octets()),
        _ => put(frame, IP + 12, &[10, 88, 0, random.below(8) as u8]),
    }
}

/// Inserts IPv4 options and updates the lengths.
fn options(frame: &mut Vec<u8>, random: &mut Random) {
    let udp = Family::V4.udp();
    if frame.len() < udp || frame[IP] != 0x45 {
        return;
    }
    let words = 1 + random.below(10) as usize;
    let bytes = std::iter::repeat_n(*pick(random, &[1, 1, 0, 0x44]), words * 4);
    frame.splice(udp..udp, bytes);
    frame[IP] = 0x45 + words as u8;
    let length = (frame.len() - IP) as u16;
    set(frame, IP + 2, length);
}

/// Replaces the tail of the inner frame with the tail of another.
fn splice(frame: &mut Vec<u8>, family: Family, other: &[u8], random: &mut Random) {
    let start = family.inner();
    let inner = frame.get(start..).map_or(0, <[u8]>::len);
    let at = random.below(1 + inner.min(other.len()).min(80) as u64) as usize;
    if frame.len() < start {
        return;
    }
    frame.truncate(start + at);
    frame.extend(&other[at..]);
    if random.below(4) > 0 {
        set_lengths(frame, family);
    }
}

/// Writes the bytes if they fit in the frame.
fn put(frame: &mut [u8], at: usize, bytes: &[u8]) {
    if let Some(target) = frame.get_mut(at..at + bytes.len()) {
        target.copy_from_slice(bytes);
    }
}

fn set(frame: &mut [u8], at: usize, value: u16) {
    put(frame, at, &value.to_be_bytes());
}

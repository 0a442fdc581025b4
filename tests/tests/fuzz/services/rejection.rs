//! Checks the resets and ICMP errors sent for undeliverable frames.

use std::net::IpAddr;

use super::{
    checksums,
    model::{Kind, Output},
    packet::{ACK, ETH, FIN, FlowInfo, Fragment, ICMP, ICMPV6, Packet, RST, SCTP, SYN, TCP, UDP, word},
    sent::Checked,
};

/// Checks that a frame to a VIP was rejected as a closed port would reject it.
pub(crate) fn refused(frame: &[u8], packet: &Packet, output: &Output) -> Checked {
    let is_reset = packet.ip.protocol == TCP && packet.flags & RST != 0;
    // A reset has no room for a Fragment header; an ICMP error quotes it.
    let is_simple =
        if packet.ip.protocol == TCP { packet.ip.has_no_options() } else { packet.ip.is_quotable() };
    let expects_reply = is_simple && !matches!(packet.ip.fragment, Fragment::Later(_)) && !is_reset;
    let reply = match output {
        Output::Dropped if !expects_reply => return Ok(Kind::Unanswered),
        Output::Local(reply) if expects_reply => reply,
        Output::Dropped | Output::Passed | Output::Remote(_) | Output::Local(_) => {
            return Err("a flow without a backend is not rejected".to_owned());
        }
    };
    let parsed = parse_reply(frame, reply)?;
    if parsed.ip.src != packet.ip.dst {
        return Err("the rejection has the wrong source address".to_owned());
    }
    if packet.ip.protocol == TCP {
        return reset(frame, packet, reply, &parsed);
    }
    let has_port = matches!(packet.ip.protocol, UDP | SCTP);
    let kind = match (packet.ip.is_v6(), has_port) {
        (false, true) => [3, 3],
        (false, false) => [3, 1],
        (true, true) => [1, 4],
        (true, false) => [1, 3],
    };
    let min_quote = packet.ip.next + 8 - ETH;
    quotes(frame, reply, &parsed, kind, (0, min_quote))?;
    Ok(Kind::Refused)
}

/// RFC 9293 section 3.5.2, group 1.
fn reset(frame: &[u8], packet: &Packet, reply: &[u8], parsed: &Packet) -> Checked {
    let long = |bytes: &[u8], at: usize| {
        u32::from(word(bytes, at).unwrap_or_default()) << 16
            | u32::from(word(bytes, at + 2).unwrap_or_default())
    };
    let at = packet.ip.next;
    let header = usize::from(frame[at + 12] >> 4) * 4;
    let length = if packet.ip.is_v6() { 40 + long(frame, ETH + 2) } else { long(frame, ETH) } & 0xffff;
    let payload = length.saturating_sub((at + header - ETH) as u32);
    let sequence_len = payload + u32::from(packet.flags & SYN != 0) + u32::from(packet.flags & FIN != 0);
    let (sequence, acknowledged, flags) = if packet.flags & ACK != 0 {
        (long(frame, at + 8), 0, RST)
    } else {
        (0, long(frame, at + 4).wrapping_add(sequence_len), RST | ACK)
    };
    let (FlowInfo::Ends([from, to]), FlowInfo::Ends([peer, own])) = (packet.flow, parsed.flow) else {
        return Err("the rejection is not a TCP segment".to_owned());
    };
    if [peer, own] != [to, from] || parsed.flags != flags || reply.len() != parsed.ip.next + 20 {
        return Err(format!("the reset differs from a closed port's: {parsed:?}"));
    }
    if (long(reply, parsed.ip.next + 4), long(reply, parsed.ip.next + 8)) != (sequence, acknowledged) {
        return Err("the reset's sequence numbers differ from RFC 9293".to_owned());
    }
    Ok(Kind::Refused)
}

/// Checks the ICMP error for a frame that exceeds the path MTU to its backend.
pub(crate) fn too_big(frame: &[u8], output: &Output, mtu: u16) -> Checked {
    let packet = Packet::read(frame).ok_or("the oversized packet cannot be parsed")?;
    let is_error = matches!(packet.flow, FlowInfo::Error(..) | FlowInfo::UnmatchedError);
    let expects_error = packet.ip.is_v6() || word(frame, ETH + 6) == Some(0x4000);
    let reply = match output {
        Output::Dropped if is_error || !expects_error => return Ok(Kind::TooBig),
        Output::Local(reply) if !is_error && expects_error => reply,
        Output::Dropped | Output::Passed | Output::Remote(_) | Output::Local(_) => {
            return Err("the oversized packet is not handled as too big".to_owned());
        }
    };
    let parsed = parse_reply(frame, reply)?;
    let (kind, min_quote) = if packet.ip.is_v6() { ([2, 0], 1024) } else { ([3, 4], 512) };
    quotes(frame, reply, &parsed, kind, (mtu, min_quote))?;
    Ok(Kind::TooBig)
}

/// Parses a reply and checks its addresses, length and checksums.
fn parse_reply(frame: &[u8], reply: &[u8]) -> Result<Packet, String> {
    if reply.get(..6) != Some(&frame[6..12]) || reply.get(6..12) != Some(&frame[..6]) {
        return Err("the reply does not swap the MAC addresses".to_owned());
    }
    let parsed = Packet::read(reply).ok_or("the reply cannot be parsed")?;
    let own: IpAddr = Packet::read(frame).map_or(parsed.ip.dst, |packet| packet.ip.src);
    if parsed.ip.dst != own || parsed.ip.end != reply.len() || !checksums::are_valid(reply) {
        return Err("the reply has a wrong destination, length or checksum".to_owned());
    }
    Ok(parsed)
}

/// Checks that a reply is an ICMP error of this type and code that quotes the original frame.
fn quotes(
    frame: &[u8],
    reply: &[u8],
    parsed: &Packet,
    kind: [u8; 2],
    (mtu, min_quote): (u16, usize),
) -> Result<(), String> {
    let at = parsed.ip.next;
    let protocol = if parsed.ip.is_v6() { ICMPV6 } else { ICMP };
    if parsed.ip.protocol != protocol || reply[at..at + 2] != kind || word(reply, at + 6) != Some(mtu) {
        return Err(format!("the reply is not ICMP {kind:?}"));
    }
    let quote = &reply[at + 8..];
    // A packet shorter than the quote is padded with zeros.
    let is_same = quote.iter().enumerate().all(|(at, byte)| *frame.get(ETH + at).unwrap_or(&0) == *byte);
    if is_same && quote.len() >= min_quote { Ok(()) } else { Err("the reply has a wrong quote".to_owned()) }
}

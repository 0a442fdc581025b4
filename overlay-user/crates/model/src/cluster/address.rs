//! Parsers and checks for IP addresses, prefixes and MAC addresses.

use std::net::IpAddr;

use ipnet::IpNet;
use overlay_common::MacAddr;
use overlay_util::{
    document::{DocumentError, Value},
    words::quoted,
};

/// Whether two prefixes have an address in common.
pub fn prefixes_overlap(one: IpNet, other: IpNet) -> bool {
    one.contains(&other) || other.contains(&one)
}

/// Parses an IP address.
pub(super) fn ip(value: &Value<'_>) -> Result<IpAddr, DocumentError> {
    let text = value.string()?;
    let ip: IpAddr = text.parse().map_err(|_| {
        value.error(&if text.parse::<IpNet>().is_ok() {
            format!("{} has a prefix length; write the address alone", quoted(text))
        } else {
            format!("{} is not a valid IP address; write it like \"10.1.0.7\" or \"fd00:1::7\"", quoted(text))
        })
    })?;
    not_mapped(ip).map_err(|message| value.error(&message))?;
    Ok(ip)
}

/// Parses a unicast IP address.
pub(super) fn unicast_ip(value: &Value<'_>) -> Result<IpAddr, DocumentError> {
    let ip = ip(value)?;
    if let Some(kind) = not_unicast(ip) {
        return Err(value.error(&format!("{ip} is {kind} address; choose a unicast address")));
    }
    Ok(ip)
}

/// Parses a prefix, which must have no host bits set.
pub(super) fn prefix(value: &Value<'_>) -> Result<IpNet, DocumentError> {
    parse_prefix(value.string()?).map_err(|message| value.error(&message))
}

fn parse_prefix(text: &str) -> Result<IpNet, String> {
    let prefix: IpNet = text.parse().map_err(|_| match text.parse::<IpAddr>() {
        Ok(ip) => {
            let length = if ip.is_ipv4() { 24 } else { 64 };
            format!("{ip} has no prefix length; write it like \"{ip}/{length}\"")
        }
        Err(_) => format!("{} is not a valid prefix; write it like \"10.1.0.0/24\"", quoted(text)),
    })?;
    check_prefix(prefix)
}

/// Parses a prefix, or a bare address as a /32 or /128.
pub(super) fn prefix_or_ip(value: &Value<'_>) -> Result<IpNet, DocumentError> {
    parse_allowed_ip(value.string()?).map_err(|message| value.error(&message))
}

/// Parses an item of `allowed_ips`: a prefix, or a bare address as a /32 or /128.
pub fn parse_allowed_ip(text: &str) -> Result<IpNet, String> {
    match text.parse::<IpAddr>() {
        Ok(ip) if ip.is_unspecified() => Err(format!("{ip} is never a source address; leave it out")),
        Ok(ip) => check_prefix(IpNet::from(ip)),
        Err(_) => parse_prefix(text),
    }
}

/// Parses a unicast MAC address.
pub(super) fn mac(value: &Value<'_>) -> Result<MacAddr, DocumentError> {
    let text = value.string()?;
    let mac: MacAddr = text.parse().map_err(|_| {
        value.error(&format!(
            "{} is not a valid MAC address; write it like \"02:42:0a:01:00:01\"",
            quoted(text)
        ))
    })?;
    if mac == MacAddr::ZERO {
        return Err(value.error("a MAC address of zeros is invalid; choose another"));
    }
    if !mac.is_unicast() {
        return Err(
            value.error(&format!("{mac} is a multicast address; choose one whose first byte is even"))
        );
    }
    Ok(mac)
}

/// Rejects a prefix that has host bits set, or is IPv4-mapped.
pub fn check_prefix(prefix: IpNet) -> Result<IpNet, String> {
    not_mapped(prefix.addr())?;
    if prefix != prefix.trunc() {
        return Err(format!("{prefix} has host bits set; write \"{}\"", prefix.trunc()));
    }
    Ok(prefix)
}

/// Rejects `::ffff:a.b.c.d`, because the BPF maps store IPv4 addresses in that form.
fn not_mapped(ip: IpAddr) -> Result<(), String> {
    match ip {
        IpAddr::V6(v6) => match v6.to_ipv4_mapped() {
            Some(v4) => Err(format!("{v6} is an IPv4-mapped IPv6 address; write \"{v4}\"")),
            None => Ok(()),
        },
        IpAddr::V4(_) => Ok(()),
    }
}

/// If an endpoint cannot have `ip`, returns the kind of address with its article, for error messages.
pub fn not_unicast(ip: IpAddr) -> Option<&'static str> {
    let broadcast = matches!(ip, IpAddr::V4(v4) if v4.is_broadcast());
    let link_local = matches!(ip, IpAddr::V6(v6) if v6.is_unicast_link_local());
    if ip.is_unspecified() {
        Some("the unspecified")
    } else if ip.is_multicast() {
        Some("a multicast")
    } else if ip.is_loopback() {
        Some("a loopback")
    } else if broadcast {
        Some("the broadcast")
    } else if link_local {
        // Every endpoint already has the link-local address derived from its MAC address; the tables hold no others.
        Some("a link-local")
    } else {
        None
    }
}

//! Consecutive published ports, in the syntax of Docker's `-p`: `10000-10099/udp`, `8000-8009:9000-9009`, `8000-8009:80`.

use std::{fmt, ops::RangeInclusive, str::FromStr};

use overlay_util::words::quoted;

use super::{InvalidPort, NodePort, Protocol, ServicePort};

/// One or more consecutive ports of the nodes, and their targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PublishedRange {
    first: ServicePort,
    last: ServicePort,
}

impl PublishedRange {
    /// Maximum number of ports in a range. A socket on every node reserves each of them.
    pub const MAX_PORTS: usize = 1024;

    /// The ports from `first` to `last_port`. They have either one target, or as many targets as ports.
    pub fn new(first: ServicePort, last_port: u16, last_target: u16) -> Result<Self, InvalidPort> {
        let range = Self { first, last: ServicePort { port: last_port, target: last_target, ..first } };
        let [ports, targets] =
            [first.port..=last_port, first.target..=last_target].map(|numbers| numbers.len());
        let fault = if ports == 0 || targets == 0 {
            "ends before it starts; write the lower port first".to_owned()
        } else if targets != ports && targets != 1 {
            format!("has {targets} targets; give it one target, or as many targets as ports")
        } else if ports > Self::MAX_PORTS {
            format!("has {ports} ports; use a range of at most {}", Self::MAX_PORTS)
        } else {
            return Ok(range);
        };
        Err(InvalidPort::new(format!("port range {range} {fault}")))
    }

    /// Parses ports without targets, as in `8080` or `10000-10099/udp`.
    pub fn parse_node_ports(text: &str) -> Result<Self, InvalidPort> {
        let range: Self = text.parse()?;
        if text.contains(':') {
            return Err(InvalidPort::new(format!(
                "{} is not a valid port; write it like 8080 or 53/udp",
                quoted(text)
            )));
        }
        NodePort::of(range.first).map(|_| range)
    }

    /// Joins consecutive ports into ranges.
    pub fn join(ports: &[ServicePort]) -> Vec<Self> {
        let mut sorted = ports.to_vec();
        sorted.sort_unstable_by_key(|port| (port.protocol, port.port));
        let mut ranges: Vec<Self> = Vec::new();
        for port in sorted {
            if let Some(range) = ranges.last_mut()
                && let Ok(longer) = Self::new(range.first, port.port, port.target)
                && longer.ports().rev().take(2).eq([port, range.last])
            {
                *range = longer;
            } else {
                ranges.push(port.into());
            }
        }
        ranges
    }

    /// The lowest port.
    pub const fn first(self) -> ServicePort {
        self.first
    }

    /// The highest port.
    pub const fn last(self) -> ServicePort {
        self.last
    }

    /// Each port with its target.
    pub fn ports(self) -> impl DoubleEndedIterator<Item = ServicePort> + ExactSizeIterator {
        let Self { first, last } = self;
        let step = u16::from(first.target != last.target);
        (first.port..=last.port).map(move |port| ServicePort {
            port,
            target: first.target + step * (port - first.port),
            ..first
        })
    }

    /// The ports of the nodes.
    pub fn node_ports(self) -> impl Iterator<Item = NodePort> {
        self.ports().map(|ServicePort { port, protocol, .. }| NodePort { port, protocol })
    }

    /// Whether the range has a port of the nodes.
    pub fn contains(self, at: NodePort) -> bool {
        at.protocol == self.first.protocol && (self.first.port..=self.last.port).contains(&at.port)
    }

    /// The ports of the nodes with their protocol, as the API names them.
    pub fn id(self) -> String {
        format!("{}/{}", numbers(self.first.port..=self.last.port), self.first.protocol)
    }
}

fn numbers(range: RangeInclusive<u16>) -> String {
    let (first, last) = range.into_inner();
    if first == last { first.to_string() } else { format!("{first}-{last}") }
}

impl From<ServicePort> for PublishedRange {
    fn from(port: ServicePort) -> Self {
        Self { first: port, last: port }
    }
}

impl FromStr for PublishedRange {
    type Err = InvalidPort;

    fn from_str(text: &str) -> Result<Self, InvalidPort> {
        let (mapping, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        if !mapping.contains('-') {
            return text.parse::<ServicePort>().map(Self::from);
        }
        let protocol: Protocol = protocol.parse()?;
        let sides: [&str; 2] = mapping.split_once(':').unwrap_or((mapping, mapping)).into();
        let [ports, targets] = sides.map(|side| side.split_once('-').unwrap_or((side, side)));
        let end = |port, target| format!("{port}:{target}/{protocol}").parse::<ServicePort>();
        match (end(ports.0, targets.0), end(ports.1, targets.1)) {
            (Ok(first), Ok(last)) => Self::new(first, last.port, last.target),
            _ => Err(InvalidPort::new(format!(
                "{} is not a valid port range; use numbers from 1 to 65535 like 10000-10099/udp or 8000-8009:9000-9009",
                quoted(text)
            ))),
        }
    }
}

impl fmt::Display for PublishedRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [ports, targets] =
            [self.first.port..=self.last.port, self.first.target..=self.last.target].map(numbers);
        f.write_str(&ports)?;
        if targets != ports {
            write!(f, ":{targets}")?;
        }
        if self.first.protocol == Protocol::Tcp { Ok(()) } else { write!(f, "/{}", self.first.protocol) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(text: &str) -> PublishedRange {
        text.parse().expect(text)
    }

    #[test]
    fn a_range_has_as_many_targets_as_ports_or_one() {
        for (text, ports) in [
            ("8080:80", "8080:80"),
            ("65534-65535/udp", "65534/udp 65535/udp"),
            ("1-2:65534-65535", "1:65534 2:65535"),
            ("8000-8002:80", "8000:80 8001:80 8002:80"),
        ] {
            assert!(range(text).ports().map(|port| port.to_string()).eq(ports.split(' ')), "{text}");
            assert_eq!(range(text).to_string(), text);
        }
        assert_eq!(range("1-1024").ports().len(), PublishedRange::MAX_PORTS);
    }

    #[test]
    fn an_invalid_range_is_refused_with_a_remedy() {
        let malformed =
            ["0-5", "1-65536", "-5", "5-", "1-2-3", "1-2:3-4:5", "1-+2"].map(|text| (text, "use numbers"));
        for (text, remedy) in malformed.into_iter().chain([
            ("9-8", "lower port first"),
            ("1-2:9-8", "lower port first"),
            ("1-3:5-6", "as many targets"),
            ("1:5-6", "as many targets"),
            ("1-1025", "at most 1024"),
            ("1-2/icmp", "use tcp"),
        ]) {
            let error = text.parse::<PublishedRange>().expect_err(text).to_string();
            assert!(error.contains(remedy), "{text}: {error}");
        }
    }

    #[test]
    fn only_ports_with_one_protocol_and_step_are_joined() {
        let ranges =
            ["1-2:11-12", "3-4:11", "5:13", "7:15", "8-1031:16-1039/udp", "1032:1040/udp"].map(range);
        let ports: Vec<_> = ranges.iter().rev().flat_map(|range| range.ports()).collect();
        assert_eq!(PublishedRange::join(&ports), ranges);
    }
}

//! The gossip record of a service. Its encoding is compact, because 512 backends must fit.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use overlay_model::cluster::{BackendIdentity, Service, ServicePort, policy::Selector};
use serde::{Deserialize, Serialize};

use super::{history::History, invalid::InvalidRecord, stamp::Stamp};

/// Maximum size of a value in bytes: enough for 512 backends with unrelated addresses and 64 ports.
pub(super) const MAX_BYTES: usize = 18 << 10;

/// A service, or its tombstone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceRecord {
    /// When it was created, updated or deleted. Replicas keep the stamp unchanged.
    pub stamp: Stamp,
    /// Its revision in an external store that several nodes publish from. The later revision wins, regardless of the
    /// stamp. 0 if there is no such store.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub rev: u64,
    /// The definition; `None` if the service was deleted.
    pub service: Option<ServiceDefinition>,
    /// The updates that it includes. Earlier versions drop this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<History>,
}

impl ServiceRecord {
    /// Whether peers accept a record of this size.
    pub(in crate::membership) fn fits(&self) -> bool {
        serde_json::to_vec(self).is_ok_and(|text| text.len() <= MAX_BYTES)
    }
}

/// The settings of a service, without its network and name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Wire", into = "Wire")]
pub struct ServiceDefinition {
    /// The VNI of its network at creation, so that it does not join a recreated network with a different VNI.
    pub vni: u32,
    /// The service, with its backends sorted.
    pub service: Service,
}

impl ServiceDefinition {
    /// Creates a definition, sorting and deduplicating the backends.
    pub fn new(vni: u32, mut service: Service) -> Self {
        service.endpoints.sort_unstable();
        service.endpoints.dedup();
        Self { vni, service }
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde requires this signature")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// The wire format of a definition.
#[derive(Serialize, Deserialize)]
struct Wire {
    vni: u32,
    vips: Vec<IpAddr>,
    /// In command-line syntax.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    ports: Vec<String>,
    /// One string per address family: the first address, then the delta to each next one in hexadecimal.
    #[serde(default, rename = "tasks", skip_serializing_if = "Vec::is_empty")]
    backends: Vec<String>,
    /// `INSTANCE[.NAME]` in hexadecimal for each backend, separated by commas. Earlier versions ignore it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    identities: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    label: Option<String>,
    /// Earlier versions ignore these two.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    selectors: Vec<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    managed: bool,
}

impl From<ServiceDefinition> for Wire {
    fn from(ServiceDefinition { vni, service }: ServiceDefinition) -> Self {
        // IPv4 addresses sort before IPv6 addresses.
        let v4_count = service.endpoints.partition_point(IpAddr::is_ipv4);
        let (four, six) = service.endpoints.split_at(v4_count);
        Self {
            vni,
            identities: encode_identities(&service),
            vips: service.vips,
            ports: service.ports.iter().map(ToString::to_string).collect(),
            backends: [four, six].into_iter().filter_map(encode).collect(),
            label: service.label,
            selectors: service.selectors.iter().map(ToString::to_string).collect(),
            managed: service.managed,
        }
    }
}

impl TryFrom<Wire> for ServiceDefinition {
    type Error = InvalidRecord;

    fn try_from(wire: Wire) -> Result<Self, InvalidRecord> {
        let port = |text: &String| text.parse::<ServicePort>().map_err(|_| InvalidRecord::Value);
        let mut endpoints = Vec::new();
        for text in &wire.backends {
            decode(text, &mut endpoints).ok_or(InvalidRecord::Value)?;
        }
        let service = Service {
            vips: wire.vips,
            ports: wire.ports.iter().map(port).collect::<Result<_, _>>()?,
            identities: decode_identities(&wire.identities, &endpoints).ok_or(InvalidRecord::Value)?,
            endpoints,
            label: wire.label,
            // A selector of a later version selects nothing here.
            selectors: wire.selectors.iter().filter_map(|text| Selector::parse_backends(text).ok()).collect(),
            managed: wire.managed,
            ..Service::default()
        };
        Ok(Self::new(wire.vni, service))
    }
}

fn encode_identities(service: &Service) -> String {
    let entry = |ip| match service.identities.get(ip) {
        Some(BackendIdentity { instance, name: Some(name) }) => format!("{instance:x}.{name:x}"),
        Some(BackendIdentity { instance, name: None }) => format!("{instance:x}"),
        None => String::new(),
    };
    service.endpoints.iter().map(entry).collect::<Vec<_>>().join(",").trim_end_matches(',').to_owned()
}

fn decode_identities(text: &str, ips: &[IpAddr]) -> Option<BTreeMap<IpAddr, BackendIdentity>> {
    let identity = |(ip, entry): (&IpAddr, &str)| {
        let mut parts = entry.splitn(2, '.');
        let instance = u64::from_str_radix(parts.next()?, 16).ok()?;
        let name = parts.next().map(|name| u32::from_str_radix(name, 16)).transpose().ok()?;
        Some((*ip, BackendIdentity { instance, name }))
    };
    ips.iter().zip(text.split(',')).filter(|(_, entry)| !entry.is_empty()).map(identity).collect()
}

/// Delta-encodes ascending addresses of one family; `None` if there are none.
fn encode(ips: &[IpAddr]) -> Option<String> {
    let (first, rest) = ips.split_first()?;
    let (mut text, mut last) = (first.to_string(), number(*first));
    for ip in rest {
        // Writing to a `String` cannot fail.
        let _infallible = write!(text, "+{:x}", number(*ip) - last);
        last = number(*ip);
    }
    Some(text)
}

/// Decodes a delta-encoded list of addresses.
fn decode(text: &str, ips: &mut Vec<IpAddr>) -> Option<()> {
    let mut parts = text.split('+');
    let first: IpAddr = parts.next()?.parse().ok()?;
    ips.push(first);
    let mut last = number(first);
    for part in parts {
        last = last.checked_add(u128::from_str_radix(part, 16).ok()?)?;
        ips.push(match first {
            IpAddr::V4(_) => Ipv4Addr::from(u32::try_from(last).ok()?).into(),
            IpAddr::V6(_) => Ipv6Addr::from(last).into(),
        });
    }
    Some(())
}

fn number(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => u32::from(ip).into(),
        IpAddr::V6(ip) => ip.into(),
    }
}

#[cfg(test)]
mod tests {
    use overlay_model::cluster::{MAX_BACKENDS, MAX_PORTS};
    use proptest::{collection::vec, prelude::*};

    use super::*;
    use crate::membership::record::{Key, Record};

    fn record(endpoints: Vec<IpAddr>, ports: Vec<ServicePort>) -> Record {
        let vips = vec!["10.1.0.9".parse().expect("an address"), "fd00:1::9".parse().expect("an address")];
        let service = Service { vips, ports, endpoints, label: Some("l".repeat(63)), ..Service::default() };
        Record::Service(ServiceRecord {
            stamp: Stamp { count: 1 << 62, node: "n".repeat(63) },
            rev: u64::MAX,
            history: None,
            service: Some(ServiceDefinition::new(42, service)),
        })
    }

    fn round_trip(record: &Record) -> Result<Record, InvalidRecord> {
        let key: Key = "service/blue.web".parse().expect("a key");
        Record::parse(&key, &record.text())
    }

    proptest! {
        #[test]
        fn service_round_trips(four in vec(any::<u32>(), 0..9), six in vec(any::<u128>(), 0..9)) {
            let four = four.into_iter().map(|ip| IpAddr::V4(ip.into()));
            let record = record(four.chain(six.into_iter().map(|ip| IpAddr::V6(ip.into()))).collect(), Vec::new());
            prop_assert_eq!(round_trip(&record), Ok(record));
        }
    }

    #[test]
    fn the_longest_service_fits() {
        let spread = |number: usize| IpAddr::V6((number as u128 * (u128::MAX / 512)).into());
        let port =
            |number: usize| format!("{}:{}/sctp", 65535 - number, 60000 - number).parse().expect("a port");
        let longest = record((0..MAX_BACKENDS).map(spread).collect(), (0..MAX_PORTS).map(port).collect());
        let length = longest.text().len();
        assert!((MAX_BYTES - 3000..MAX_BYTES).contains(&length), "{length}");
        assert_eq!(round_trip(&longest), Ok(longest));
        let usual =
            record((0..512).map(|number| IpAddr::V4((0x0a01_0002 + number).into())).collect(), Vec::new());
        assert!(usual.text().len() < 1500, "{}", usual.text());
        let one_more = record((0..=MAX_BACKENDS).map(spread).collect(), Vec::new());
        assert_eq!(round_trip(&one_more), Err(InvalidRecord::Value));
    }

    #[test]
    fn the_identities_of_the_most_backends_fit() {
        let ips: Vec<IpAddr> = (0..512).map(|number| IpAddr::V4((0x0a01_0002 + number).into())).collect();
        let Record::Service(mut record) = record(ips.clone(), Vec::new()) else { panic!("not a service") };
        let identity = |index: usize| BackendIdentity::new(1 << 40, (index > 9).then_some("db"));
        let identities = ips.iter().enumerate().skip(1).map(|(index, ip)| (*ip, identity(index)));
        record.service.as_mut().expect("there").service.identities = identities.collect();
        assert!(record.fits());
        let record = Record::Service(record);
        assert_eq!(round_trip(&record), Ok(record));
    }

    #[test]
    fn malformed_backend_lists_are_rejected() {
        let with = |encoded: &str| {
            let text = format!(
                r#"{{"stamp":{{"count":1,"node":"h1"}},"service":{{"vni":42,"vips":["10.1.0.9"],"tasks":["{encoded}"]}}}}"#
            );
            Record::parse(&"service/blue.web".parse().expect("a key"), &text).is_ok()
        };
        assert!(with("10.1.0.2+1+a"), "control");
        for bad in [
            "",
            "+1",
            "10.1.0.2+",
            "10.1.0.2+-1",
            "10.1.0.2+x",
            "255.255.255.255+1",
            "::1+ffffffffffffffffffffffffffffffff",
        ] {
            assert!(!with(bad), "{bad}");
        }
    }
}

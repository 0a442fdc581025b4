//! The gossip record of a network.

use std::net::IpAddr;

use ipnet::IpNet;
use overlay_common::Vni;
pub(crate) use overlay_model::cluster::error::MAX_PREFIXES;
use overlay_model::cluster::{Network, Routing, check_name, not_unicast, prefixes_overlap};
use serde::{Deserialize, Serialize};

use super::{history::History, stamp::Stamp};

/// A network, or its tombstone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkRecord {
    /// When it was created or deleted. Replicas keep the stamp unchanged.
    pub stamp: Stamp,
    /// The definition; `None` if the network was deleted.
    #[serde(with = "written")]
    pub network: Option<Definition>,
    /// The updates that it includes; `None` before the first, and from earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<History>,
}

/// The use of a network by a Docker engine outside a swarm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldRecord {
    /// The network's stamp, if an engine created it. Any change by an operator gives the network another.
    pub created: Option<Stamp>,
}

/// The settings of a network, without its name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    /// Its VNI.
    pub vni: u32,
    /// Its subnets.
    pub subnets: Vec<IpNet>,
    /// Its gateways.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gateways: Vec<IpAddr>,
    /// Prefixes excluded from allocation.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reserved: Vec<IpNet>,
    /// The MTU of its endpoints.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mtu: Option<u16>,
    /// Whether its traffic must be encrypted on the underlay.
    #[serde(skip)]
    pub encrypted: bool,
    /// Whether it is routed directly where the path allows it. Earlier versions ignore this, and get VXLAN.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub direct: bool,
    /// Whether its bulk TCP flows are translated. Earlier versions ignore this too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub translated: bool,
    /// Whether it deliberately has no gateway.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub internal: bool,
    /// Whether each node has an address in it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub host: bool,
    /// Whether its endpoints can reach external destinations.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub egress: bool,
    /// Whether it serves Docker's published ports. Earlier versions ignore this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub publish: bool,
    /// See `Network::forwarding`. Versions before 0.4.0 ignore this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub forwarding: bool,
    /// See `Network::endpoint_routes`. Earlier versions ignore this too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub endpoint_routes: bool,
    /// Whether broadcast and multicast forwarding is disabled.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_multicast: bool,
    /// Whether each node acts as its gateway. Docker's networks and those of earlier versions only reserve the
    /// addresses.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub routed: bool,
    /// Whether Docker's containers start isolated even while it has no policy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub policy: bool,
    /// Whether it has DNS. Earlier versions ignore this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dns: bool,
    /// See `Network::container_labels`. Networks that earlier versions created do not have it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub container_labels: bool,
    /// The display name, used when the name is a Docker ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
}

impl Definition {
    /// Builds the network with the given name.
    pub fn named(&self, name: &str) -> Option<Network> {
        Some(Network {
            name: name.to_owned(),
            vni: Vni::new(self.vni).ok()?,
            subnets: self.subnets.clone(),
            gateways: self.gateways.clone(),
            mtu: self.mtu,
            encrypted: self.encrypted,
            routing: match (self.direct, self.translated) {
                (false, false) => Routing::Vxlan,
                (true, false) => Routing::Auto,
                (false, true) => Routing::Translated,
                (true, true) => Routing::Fastest,
            },
            flood: false,
            multicast: !self.no_multicast,
            host: self.host,
            egress: self.egress,
            publish: self.publish && self.egress,
            forwarding: self.forwarding && self.egress,
            endpoint_routes: self.endpoint_routes,
            routed: self.routed,
            internal: self.internal,
            dns: self.dns,
            container_labels: self.container_labels,
            label: self.label.clone(),
        })
    }
    /// Whether the definition is valid in isolation.
    pub(in crate::membership) fn is_valid(&self) -> bool {
        Vni::new(self.vni).is_ok_and(|vni| vni.get() != Vni::ANCHOR)
            && (1..=MAX_PREFIXES).contains(&self.subnets.len())
            && are_subnets(&self.subnets)
            && self.gateways.len() <= MAX_PREFIXES
            && self.reserved.len() <= MAX_PREFIXES
            && self.label.as_deref().is_none_or(|label| check_name(label, true).is_ok())
    }
}

/// The wire format of a definition. Versions without encryption cannot parse an encrypted network's definition, so they
/// ignore the network instead of sending its traffic unencrypted.
pub(super) mod written {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::Definition;

    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Wire<D> {
        Encrypted { encrypted: D },
        Plain(D),
    }

    #[expect(clippy::ref_option, reason = "serde requires this signature")]
    pub(in super::super) fn serialize<S: Serializer>(
        network: &Option<Definition>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        let wire = network.as_ref().map(|network| {
            if network.encrypted { Wire::Encrypted { encrypted: network } } else { Wire::Plain(network) }
        });
        wire.serialize(to)
    }

    pub(in super::super) fn deserialize<'d, D: Deserializer<'d>>(
        from: D,
    ) -> Result<Option<Definition>, D::Error> {
        let written = Option::<Wire<Definition>>::deserialize(from)?;
        Ok(written.map(|written| match written {
            Wire::Encrypted { encrypted } => Definition { encrypted: true, ..encrypted },
            Wire::Plain(plain) => plain,
        }))
    }
}

/// Whether the prefixes are valid subnets, by the same rules as in a cluster file.
fn are_subnets(prefixes: &[IpNet]) -> bool {
    let is_subnet = |prefix: &IpNet| {
        prefix.prefix_len() > 0
            && prefix.trunc() == *prefix
            && [prefix.network(), prefix.broadcast()].into_iter().all(|ip| not_unicast(ip).is_none())
    };
    prefixes.iter().all(is_subnet)
        && prefixes
            .iter()
            .enumerate()
            .all(|(index, one)| !prefixes[..index].iter().any(|other| prefixes_overlap(*one, *other)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_without_encryption_reject_an_encrypted_network() {
        let text = |network: &str| format!(r#"{{"stamp":{{"count":1,"node":"h1"}},"network":{network}}}"#);
        let definition = r#"{"vni":42,"subnets":["10.1.0.0/24"]}"#;
        let read = |text: &str| serde_json::from_str::<NetworkRecord>(text).expect("a record");
        let plain = read(&text(definition));
        assert_eq!(serde_json::to_string(&plain).expect("JSON"), text(definition));
        let mut network = plain.network.clone().expect("there");
        assert!(!network.encrypted);
        network.encrypted = true;
        let record = NetworkRecord { network: Some(network), ..plain };
        let written = serde_json::to_string(&record).expect("JSON");
        // Earlier versions expect a VNI and subnets here, and otherwise reject the record.
        assert_eq!(written, text(&format!(r#"{{"encrypted":{definition}}}"#)));
        assert_eq!(read(&written), record);
        assert_eq!(read(&text("null")).network, None);
    }
}

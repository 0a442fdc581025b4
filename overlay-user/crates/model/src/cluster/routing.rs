//! How a network's packets cross the underlay, and what rules direct routing out.

use std::{collections::BTreeMap, fmt, str::FromStr};

use ipnet::IpNet;
use overlay_util::words::quoted;
use serde::{Deserialize, Serialize};

use super::{Network, Node};

/// How a network's packets cross the underlay.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema, clap::ValueEnum,
)]
#[serde(rename_all = "snake_case")]
pub enum Routing {
    /// Always in VXLAN
    #[default]
    Vxlan,
    /// Without outer headers between nodes whose path allows it, and otherwise in VXLAN
    Auto,
    /// Bulk TCP on TCP connections between the hosts, and the rest in VXLAN
    Translated,
    /// Without outer headers between nodes whose path allows it, and otherwise like `translated`
    Fastest,
}

impl Routing {
    /// Whether packets are routed directly where the path allows it.
    pub const fn is_direct(self) -> bool {
        matches!(self, Self::Auto | Self::Fastest)
    }

    /// Whether bulk TCP flows are translated where the path allows it.
    pub const fn is_translated(self) -> bool {
        matches!(self, Self::Translated | Self::Fastest)
    }

    /// Whether it is the mode that all versions understand.
    pub fn is_vxlan(&self) -> bool {
        *self == Self::Vxlan
    }

    /// Refuses any mode but `Vxlan` together with encryption. The error message includes the remedy.
    pub fn check_encryption(self, encrypted: bool) -> Result<(), String> {
        if self.is_vxlan() || !encrypted {
            return Ok(());
        }
        let mode = if self.is_direct() { "direct routing" } else { "translation" };
        Err(format!("{mode} would bypass the network's encryption; turn one of them off"))
    }
}

impl fmt::Display for Routing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Vxlan => "vxlan",
            Self::Auto => "auto",
            Self::Translated => "translated",
            Self::Fastest => "fastest",
        })
    }
}

impl FromStr for Routing {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        <Self as clap::ValueEnum>::from_str(text, true).map_err(|_| {
            let modes = r#""vxlan", "auto", "translated" or "fastest""#;
            format!("{} is not a routing mode; write {modes}", quoted(text))
        })
    }
}

/// The subnets of a network that requests direct routing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DirectSubnets<'n> {
    pub(crate) name: &'n str,
    /// What users call the network.
    pub(crate) label: &'n str,
    pub(crate) subnets: &'n [IpNet],
}

impl Network {
    /// Whether its bulk TCP flows are translated. Concurrent changes may also have encrypted it.
    pub const fn is_translated(&self) -> bool {
        self.routing.is_translated() && !self.encrypted
    }

    /// Its subnets, if it requests direct routing.
    pub(crate) fn direct_subnets(&self) -> Option<DirectSubnets<'_>> {
        let label = self.display_name();
        self.routing.is_direct().then_some(DirectSubnets { name: &self.name, label, subnets: &self.subnets })
    }
}

/// The addresses of the nodes, as host prefixes.
pub(crate) fn vtep_prefixes<'n>(nodes: impl Iterator<Item = &'n Node>) -> impl Iterator<Item = IpNet> {
    nodes.flat_map(|node| node.vteps.iter()).map(IpNet::from)
}

/// The networks whose packets a receiver could not identify by their addresses alone, by name, each with the reason.
pub(crate) fn direct_overlaps<'n>(
    networks: impl Iterator<Item = DirectSubnets<'n>>,
    underlay: impl Iterator<Item = IpNet>,
) -> BTreeMap<&'n str, String> {
    let subnets =
        networks.flat_map(|network| network.subnets.iter().map(move |subnet| (*subnet, Some(network))));
    let mut all: Vec<_> = subnets.collect();
    if !all.is_empty() {
        all.extend(underlay.map(|prefix| (prefix.trunc(), None)));
    }
    // Prefixes nest, so each overlap in this order involves the last prefix that no other contains.
    all.sort_by_key(|(prefix, _)| (prefix.network(), prefix.prefix_len()));
    let mut overlaps = BTreeMap::new();
    let mut outermost: Option<(IpNet, Option<DirectSubnets<'_>>)> = None;
    for inner in all {
        let Some(outer) = outermost.filter(|(outer, _)| outer.contains(&inner.0)) else {
            outermost = Some(inner);
            continue;
        };
        for ((subnet, network), (prefix, other)) in [(inner, outer), (outer, inner)] {
            let Some(network) = network else { continue };
            overlaps.entry(network.name).or_insert_with(|| {
                let owner = other.map_or_else(
                    || "the underlay".to_owned(),
                    |other| format!("network {}, which is routed directly too", quoted(other.label)),
                );
                format!("its subnet {subnet} overlaps {prefix} of {owner}")
            });
        }
    }
    overlaps
}

/// The message that refuses direct routing for a reason from `direct_overlaps`.
pub(crate) fn refusal(network: &str, reason: &str) -> String {
    format!(
        "network {} cannot be routed directly: {reason}; choose another subnet, or the routing mode \"translated\" or \"vxlan\"",
        quoted(network)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Cluster;

    fn overlapping(networks: &[(&str, &str)], underlay: &str) -> Vec<String> {
        let subnets: Vec<[IpNet; 1]> =
            networks.iter().map(|(_, net)| [net.parse().expect("a subnet")]).collect();
        let networks = networks.iter().zip(&subnets).map(|((name, _), subnets)| DirectSubnets {
            name,
            label: name,
            subnets,
        });
        let underlay = underlay.split_whitespace().map(|net| net.parse().expect("a prefix"));
        direct_overlaps(networks, underlay).into_keys().map(str::to_owned).collect()
    }

    #[test]
    fn every_network_in_an_overlap_is_found() {
        let nested =
            [("a", "10.1.0.0/16"), ("b", "10.1.1.0/24"), ("c", "10.1.200.0/24"), ("d", "10.2.0.0/24")];
        assert_eq!(overlapping(&nested, "10.88.0.0/24"), ["a", "b", "c"]);
        assert_eq!(overlapping(&nested[1..], "10.88.0.0/24 10.88.0.1/32"), [""; 0]);
        assert_eq!(overlapping(&nested[1..], "10.1.0.9/17 10.2.0.7/32"), ["b", "d"]);
        assert_eq!(overlapping(&[("a", "fd00::/64"), ("b", "fd00::/64")], "0.0.0.0/0"), ["a", "b"]);
    }

    #[test]
    fn the_cluster_file_refuses_direct_routing_with_its_reason() {
        let parse = |networks: &[(&str, &str)]| {
            let blocks = networks.iter().enumerate().map(|(index, (subnet, keys))| {
                format!(
                    "[[network]]\nname = \"n{index}\"\nvni = {}\nsubnets = [\"{subnet}\"]\n{keys}\n",
                    index + 1
                )
            });
            let text =
                "[[node]]\nname = \"h\"\nvtep = \"10.88.0.1\"\n".to_owned() + &blocks.collect::<String>();
            Cluster::parse(&text).map(|cluster| cluster.networks["n0"].routing).map_err(|error| error.message)
        };
        let auto = "routing = \"auto\"";
        assert_eq!(parse(&[("10.1.0.0/24", "")]), Ok(Routing::Vxlan));
        assert_eq!(parse(&[("10.1.0.0/24", auto), ("10.1.0.0/24", "")]), Ok(Routing::Auto));
        let translated = "routing = \"Translated\"";
        assert_eq!(parse(&[("10.1.0.0/24", translated), ("10.1.0.0/24", auto)]), Ok(Routing::Translated));
        for (networks, reason) in [
            (
                &[("10.1.0.0/24", "routing = \"translated\"\nencrypted = true")][..],
                "translation would bypass",
            ),
            (&[("10.88.0.0/16", "routing = \"fastest\"")], "overlaps 10.88.0.1/32 of the underlay"),
            (&[("10.1.0.0/24", "routing = \"direct\"")], "\"direct\" is not a routing mode"),
            (
                &[("10.1.0.0/24", "routing = \"auto\"\nencrypted = true")],
                "would bypass the network's encryption",
            ),
            (&[("10.88.0.0/16", auto)], "overlaps 10.88.0.1/32 of the underlay"),
            (&[("10.1.0.0/24", auto), ("10.1.0.0/16", auto)], "overlaps 10.1.0.0/24 of network \"n0\""),
        ] {
            let message = parse(networks).expect_err("refused");
            assert!(message.contains(reason), "{message}");
        }
    }
}

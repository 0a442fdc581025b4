//! The annotations that flannel sets on each of its Nodes, and never removes. Pure.

use std::{collections::BTreeMap, net::IpAddr};

use overlay_model::{
    config::KubernetesSection,
    problem::{ExtendedCode, Finding},
};
use overlay_util::words::quoted;

use super::node::{Protection, unicast};

const BACKEND: &str = "flannel.alpha.coreos.com/backend-type";
const ADDRESSES: [&str; 2] = ["flannel.alpha.coreos.com/public-ip", "flannel.alpha.coreos.com/public-ipv6"];
/// The backends that encrypt. k3s has used `extension` for WireGuard, and uses it for Tailscale.
const ENCRYPTING: [&str; 3] = ["wireguard", "ipsec", "extension"];

/// How flannel runs, or has run, on a Node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Flannel {
    backend: String,
    /// The addresses through which the other nodes reach it.
    pub(super) addresses: Vec<IpAddr>,
}

impl Flannel {
    pub(super) fn of(annotations: &BTreeMap<String, String>) -> Option<Self> {
        let addresses = ADDRESSES.into_iter().filter_map(|name| unicast(annotations.get(name)?));
        Some(Self { backend: annotations.get(BACKEND)?.clone(), addresses: addresses.collect() })
    }

    /// The finding, if a migration would turn flannel's encrypted traffic into plaintext, and no setting asks for that.
    pub(super) fn loses_encryption(
        &self,
        settings: &KubernetesSection,
        protection: Protection,
    ) -> Option<Finding> {
        let is_unasked = settings.migrate_from_flannel && settings.keeps_encryption && !protection.encrypts;
        (is_unasked && ENCRYPTING.contains(&self.backend.as_str())).then(|| {
            let backend = quoted(&self.backend);
            let message =
                format!("flannel's backend {backend} encrypts, but the nodes that have moved to overlay exchange plaintext");
            Finding::new(ExtendedCode::FlannelEncrypts, message)
        })
    }
}

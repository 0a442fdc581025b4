//! The full parser of cluster.toml.

use overlay_util::document::{Document, DocumentError, Split, Table};

use super::{
    Cluster, KEYS, NodeKind, endpoint, network, node, packed::Packed, policy, published, route, service,
    used_addresses::UsedAddresses,
};

/// Maximum number of endpoints, including those of the hosts.
pub(super) const MAX_ENDPOINTS: usize = overlay_common::map::MAX_ENDPOINTS as usize;
/// The endpoints of a longer text are parsed in batches of this size.
const BATCH_BYTES: usize = 256 << 10;

impl Cluster {
    /// Parses a cluster.toml, stopping at the first error.
    pub fn parse(text: &str) -> Result<Self, DocumentError> {
        if text.len() > BATCH_BYTES {
            return Self::parse_in_batches(text, BATCH_BYTES);
        }
        Self::read(&Document::parse(text)?.root(), None)
    }

    pub(super) fn parse_in_batches(text: &str, bytes: usize) -> Result<Self, DocumentError> {
        let split = Split::new(text, "endpoint", MAX_ENDPOINTS)?;
        let document = split.rest.parse()?;
        let root = document.root();
        if let Some(value) = root.get("endpoint").filter(|_| split.has_tables()) {
            return Err(
                value.error("this conflicts with the [[endpoint]] tables; write each one as [[endpoint]]")
            );
        }
        Self::read(&root, Some((&split, bytes)))
    }

    /// Reads the cluster from `root`, and further endpoints from `batches`.
    fn read(root: &Table<'_>, batches: Option<(&Split<'_>, usize)>) -> Result<Self, DocumentError> {
        root.deny_unknown_keys(&KEYS)?;
        let nodes = node::read_all(root)?;
        let networks = network::read_all(root, &nodes)?;
        let routes = route::read_all(root, &networks)?;
        let mut taken = UsedAddresses::new();
        let mut endpoints = Packed::default();
        endpoints.extend(endpoint::read_all(root, &nodes, &networks, &mut taken)?);
        for batch in batches.into_iter().flat_map(|(split, bytes)| split.batches(bytes)) {
            endpoints.extend(endpoint::read_all(&batch.parse()?.root(), &nodes, &networks, &mut taken)?);
        }
        let endpoints = endpoints.finish();
        let services = service::read_all(root, &networks, &endpoints, &mut taken)?;
        let published = published::read_all(root, &networks, &services)?;
        let policies = policy::read_all(root, &networks)?;
        let mut cluster =
            Self { nodes, networks, routes, endpoints, services, published, policies, ..Self::default() };
        // Checked first, because a short file can imply any number of them.
        if cluster.endpoints.len() + cluster.count_hosts() > MAX_ENDPOINTS {
            return Err(root.error(&format!(
                "there are more than {MAX_ENDPOINTS} endpoints, with one for each node in each network that has host, egress or a published port; remove some"
            )));
        }
        cluster.add_hosts();
        Ok(cluster)
    }

    /// The most endpoints that `add_hosts` adds.
    fn count_hosts(&self) -> usize {
        let agents = self.nodes.values().filter(|node| node.kind == NodeKind::Agent).count();
        agents * self.networks.values().filter(|network| self.has_hosts(network)).count()
    }
}

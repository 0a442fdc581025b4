//! The links of this node's Docker containers. A link is an alias that only one container resolves.

use std::collections::BTreeMap;

/// The remedy for a link that the Docker driver could not read from the Compose file.
pub const LINK_REMEDY: &str = "if `links` defines that alias, add it to the `aliases` of the linked service";

/// The links of one container: the name of the target by the alias, both in lower case.
pub type Links = BTreeMap<String, String>;

/// The links by the container's short ID.
pub type LinksByContainer = BTreeMap<String, Links>;

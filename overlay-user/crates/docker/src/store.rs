//! The driver's persistent state. An engine refers to objects that it created earlier, even after the driver has
//! restarted.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
};

use ipnet::IpNet;
use overlay_api::types::NewNetwork;
use overlay_model::{cluster::LabelHash, paths::state::DOCKER};
use overlay_util::state_file::StateFile;
use serde::{Deserialize, Serialize};

use super::{address_pools::Allocations, wire::CreateNetwork};

/// A network that the engine has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Network {
    /// The request that creates it in the cluster, kept to recreate it if it disappears.
    pub(super) create: NewNetwork,
    /// Whether its containers have no egress.
    pub(super) internal: bool,
    /// The addresses of `--aux-address`, which no container gets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) auxiliary: Vec<std::net::IpAddr>,
    /// The options of Docker's bridge that apply. Versions before 0.4.0 applied none, and their networks stay so.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) honoured: BTreeMap<String, String>,
    /// Whether the cluster is known to isolate its starting containers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_guarded: bool,
    /// Whether it has DNS although it was given only a subnet. Our server then adds the names of other hosts to Docker's.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) adds_names: bool,
}

impl Network {
    pub(super) fn subnets(&self) -> impl Iterator<Item = IpNet> {
        self.create.subnets.iter().filter_map(|subnet| subnet.parse().ok())
    }

    /// Whether Docker gives its containers the gateway bridge, unless another of their networks has a gateway.
    pub(super) fn uses_gateway_bridge(&self) -> bool {
        !(self.create.egress || self.internal)
    }

    /// The subnet that contains an address, which has its prefix length.
    pub(super) fn subnet_of(&self, ip: &str) -> Option<IpNet> {
        let ip = ip.parse::<IpNet>().ok()?.addr();
        self.subnets().find(|subnet| subnet.contains(&ip))
    }

    /// Whether an address is from the IPv6 pool that each engine picks for itself if the network has no IPv6 subnet.
    pub(super) fn is_node_local(&self, ip: &str) -> bool {
        ip.contains(':') && !self.subnets().any(|subnet| subnet.addr().is_ipv6())
    }

    /// An endpoint's node-local addresses, without their prefix length. They become its allowed addresses,
    /// since Docker's DNS returns them to containers on the same node.
    pub(super) fn node_local(&self, ips: &[String]) -> Vec<String> {
        let local = ips.iter().filter(|ip| self.is_node_local(ip));
        local.filter_map(|ip| ip.split('/').next()).map(str::to_owned).collect()
    }
}

/// An endpoint that the engine has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Endpoint {
    /// The engine's identifier of its network.
    pub(super) network: String,
    /// Its identifier in the cluster.
    pub(super) id: String,
    /// Its addresses, as the engine assigned them.
    pub(super) ips: Vec<String>,
    /// Its MAC address.
    pub(super) mac: String,
    /// The device that the engine moves into the container.
    pub(super) device: String,
}

impl Endpoint {
    /// Whether it belongs to the cluster's network with this name.
    pub(super) fn is_in(&self, network: &str) -> bool {
        has_network(&self.id, network)
    }
}

/// Whether an endpoint's identifier in the cluster names this network.
fn has_network(id: &str, network: &str) -> bool {
    id.split_once('.').is_some_and(|(name, _)| name == network)
}

/// An object to delete as soon as possible.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum PendingDelete {
    /// An endpoint, by its identifier in the cluster.
    Endpoint(String),
    /// A network, by its name in the cluster.
    Network(String),
}

impl PendingDelete {
    /// Whether the object is an endpoint in the cluster's network with this name.
    pub(super) fn is_endpoint_in(&self, network: &str) -> bool {
        matches!(self, Self::Endpoint(id) if has_network(id, network))
    }
}

/// The engine's objects, by its own identifiers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Content {
    pub(super) networks: BTreeMap<String, Network>,
    /// The requests of the networks that were given no subnet. `networks` has such a network from its first container on.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) deferred: BTreeMap<String, CreateNetwork>,
    pub(super) endpoints: BTreeMap<String, Endpoint>,
    #[serde(rename = "doomed")]
    pub(super) pending_deletes: Vec<PendingDelete>,
    /// The IPAM driver's allocations in a swarm.
    #[serde(rename = "given")]
    pub(super) allocations: Allocations,
    /// The engine run that they belong to, from `find_engine::this_run`.
    pub(super) engine_run: Option<String>,
    /// The labels of the images that containers were created from.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) images: BTreeMap<String, BTreeSet<LabelHash>>,
}

/// The state and its file.
#[derive(Debug)]
pub(super) struct Store {
    file: StateFile,
    content: Content,
}

impl Store {
    /// Opens the store in a state directory. A corrupt file without a backup is moved aside, so that the driver starts and
    /// the engine can remove its networks and create them again.
    pub(super) fn open(state_dir: &Path) -> io::Result<Self> {
        let file = DOCKER.at(state_dir);
        let content = file.read(|text| serde_json::from_slice(text).ok())?.unwrap_or_default();
        Ok(Self { file, content })
    }

    pub(super) fn dir(&self) -> &Path {
        self.file.path().parent().unwrap_or(Path::new("/"))
    }

    /// The current state.
    pub(super) const fn content(&self) -> &Content {
        &self.content
    }

    /// Changes the state and saves it. On error the state is unchanged.
    pub(super) fn change(&mut self, change: impl FnOnce(&mut Content)) -> io::Result<()> {
        let mut content = self.content.clone();
        change(&mut content);
        if content != self.content {
            self.file.write(&serde_json::to_vec_pretty(&content)?)?;
            self.content = content;
        }
        Ok(())
    }
}

impl Content {
    /// Whether our DNS server answers at 127.0.0.11 in the container of an endpoint.
    pub(super) fn has_our_resolver(&self, endpoint: &str) -> bool {
        let is_deferred =
            self.endpoints.get(endpoint).is_some_and(|it| self.deferred.contains_key(&it.network));
        self.network_of(endpoint)
            .is_some_and(|network| network.create.dns && (is_deferred || network.adds_names))
    }

    pub(super) fn network_of(&self, endpoint: &str) -> Option<&Network> {
        self.networks.get(&self.endpoints.get(endpoint)?.network)
    }

    /// Drops the allocations of an earlier engine run. An engine releases nothing when it exits, and requests all task
    /// addresses again when it starts, so each would be counted twice and never freed.
    pub(super) fn set_engine_run(&mut self, run: String) {
        let former = self.engine_run.replace(run);
        if former.is_some() && former != self.engine_run {
            self.allocations = Allocations::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn state_round_trips_and_a_corrupt_file_is_moved_aside() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut store = Store::open(dir.path()).expect("none yet");
        let network = Network { internal: true, ..Network::default() };
        store.change(|content| _ = content.networks.insert("n1".into(), network)).expect("kept");
        let again = Store::open(dir.path()).expect("it is read");
        assert_eq!(again.content(), store.content());
        fs::remove_file(overlay_util::state_file::backup_path(store.file.path())).expect("removed");
        fs::write(dir.path().join(DOCKER.name), "{").expect("written");
        assert_eq!(Store::open(dir.path()).expect("set aside").content(), &Content::default());
        assert!(dir.path().join("docker.json.unreadable-1").exists());
    }

    #[test]
    fn a_missing_empty_or_truncated_file_loses_no_network() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut store = Store::open(dir.path()).expect("none yet");
        let network = Network { internal: true, ..Network::default() };
        store.change(|content| _ = content.networks.insert("n1".into(), network)).expect("kept");
        let text = fs::read(store.file.path()).expect("read");
        for length in [None, Some(0), Some(text.len() / 2)] {
            match length {
                Some(length) => fs::write(store.file.path(), &text[..length]).expect("written"),
                None => fs::remove_file(store.file.path()).expect("removed"),
            }
            assert_eq!(Store::open(dir.path()).expect("restored").content(), store.content(), "{length:?}");
        }
    }

    #[test]
    fn addresses_last_as_long_as_the_run_of_the_engine() {
        let mut content = Content::default();
        content.set_engine_run("1".into());
        let pool = "10.1.0.0/24".parse().expect("a prefix");
        let ip = [10, 1, 0, 2].into();
        content.allocations.request(pool, "", ip, false);
        content.set_engine_run("1".into());
        assert!(content.allocations.has(pool, ip), "only the plugin restarted");
        content.set_engine_run("2".into());
        assert_eq!(content.allocations, Allocations::default());
    }

    #[test]
    fn a_failed_save_leaves_the_state_unchanged() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut store = Store::open(dir.path()).expect("none yet");
        // A directory cannot be replaced by a file.
        fs::create_dir(dir.path().join(DOCKER.name)).expect("made");
        store
            .change(|content| content.pending_deletes.push(PendingDelete::Network("n1".into())))
            .expect_err("cannot be kept");
        assert_eq!(store.content(), &Content::default());
    }
}

//! Lists the engine's containers.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
};

use bollard::models::{ContainerSummary, ContainerSummaryStateEnum};
use overlay_model::{
    cluster::{ComposeService, LabelHash},
    projects::SHORT_ID,
};

use super::{
    ALLOW_IPS_LABEL, Dockerd, EngineError,
    inspect::{Attachment, Settings},
    specs,
};

type Labels = BTreeMap<String, String>;

/// The prefix of Compose's labels.
const COMPOSE: &str = "com.docker.compose.";
pub(super) const PROJECT_LABEL: &str = "com.docker.compose.project";

/// A container's names and labels.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Container {
    /// Its ID.
    pub(crate) id: String,
    /// Its name.
    pub(crate) name: String,
    /// The service that it is a task of, if any.
    pub(crate) service: Option<String>,
    /// The stack of that service, if any.
    pub(crate) stack: Option<String>,
    /// Its label `overlay.allow-ips`.
    pub(crate) allow_ips: Option<AllowIps>,
    /// The keys of its other labels that begin with `overlay.`.
    pub(crate) labels: BTreeSet<String>,
    /// The names of its networks, by the engine's endpoint identifiers.
    pub(crate) networks: BTreeMap<String, String>,
    /// Whether it publishes a host port.
    pub(crate) has_ports: bool,
    /// Whether Docker lists any port of it, also one that is only exposed.
    pub(crate) lists_ports: bool,
    /// Whether it mounts Docker's socket.
    pub(crate) has_socket: bool,
    /// Whether it has failed its health check.
    pub(crate) is_unhealthy: bool,
    /// Whether it is paused, or has not passed its first health check yet.
    pub(crate) is_waiting: bool,
    /// Its labels, without those that it inherits from its image; `None` if the image cannot be inspected.
    pub(crate) own_labels: Option<Labels>,
    /// Its Compose service.
    pub(crate) compose: Option<ComposeService>,
    /// Whether `docker compose run` has created it.
    pub(crate) is_one_off: bool,
    /// The ID of its image.
    pub(crate) image: String,
    /// The name of its image, without the registry, the namespace and the tag.
    pub(crate) image_name: String,
    pub(crate) has_exited: bool,
    pub(crate) is_running: bool,
    /// The names and IDs of its networks, also while it has no endpoints.
    pub(crate) configured_networks: BTreeSet<String>,
    /// The ID or name of the container whose network namespace it shares.
    pub(crate) network_owner: Option<String>,
    /// Its labels, including those of its image.
    pub(crate) all_labels: Labels,
    /// `None` unless it could be inspected, and runs in one of our networks, in the routing mesh, or as a Compose service in the
    /// host's network.
    pub(crate) settings: Option<Arc<Settings>>,
}

/// The label `overlay.allow-ips` of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AllowIps {
    /// Set by whoever created the container, to this value.
    Own(String),
    /// Inherited from its image, which must not be able to turn off anti-spoofing.
    Inherited,
}

impl Dockerd {
    /// The containers in these states; without any, those that run.
    pub(crate) async fn containers(&self, states: &[&str]) -> Result<Vec<Container>, EngineError> {
        let listed = self.connect().await?.list_containers(states).await?;
        Ok(listed.into_iter().map(Container::of).collect())
    }

    /// The containers that run or can start, the newest first.
    pub(crate) async fn all_containers(&self) -> Result<Vec<Container>, EngineError> {
        self.containers(&["created", "running", "paused", "restarting", "exited"]).await
    }

    pub(crate) async fn image_labels(&self, image: &str) -> Result<BTreeSet<LabelHash>, EngineError> {
        let labels =
            self.connect().await?.inspect_image(image).await?.config.and_then(|config| config.labels);
        Ok(labels.iter().flatten().map(hash).collect())
    }

    /// Starts a container, unless a user has stopped it since its listing.
    pub(crate) async fn start(&self, container: &Container) -> Result<(), EngineError> {
        if self.was_stopped_manually(container) {
            return Ok(());
        }
        Ok(self.connect().await?.start_container(&container.id).await?)
    }

    /// The name of the container with this ID or prefix of one.
    pub(crate) async fn container_name(&self, id: &str) -> Result<Option<String>, EngineError> {
        let container = self.connect().await?.inspect_container(id).await?;
        Ok(container.name.map(|name| name.trim_start_matches('/').to_owned()))
    }

    /// The MAC and IP addresses of the running containers.
    pub(crate) async fn addresses(&self) -> Result<BTreeSet<(String, String)>, EngineError> {
        let containers = self.connect().await?.list_containers(&[]).await?;
        let networks = containers.into_iter().filter_map(|container| container.network_settings?.networks);
        let pairs = networks.flatten().flat_map(|(_, network)| {
            let mac = network.mac_address.unwrap_or_default();
            let ips = [network.ip_address, network.global_ipv6_address].into_iter().flatten();
            ips.map(|ip| (mac.clone(), ip)).collect::<Vec<_>>()
        });
        Ok(pairs.collect())
    }
}

fn hash((key, value): (&String, &String)) -> LabelHash {
    LabelHash::of(&format!("{key}={value}"))
}

fn base_name(image: &str) -> Option<&str> {
    image.rsplit('/').next()?.split([':', '@']).next()
}

impl Container {
    pub(super) fn of(container: ContainerSummary) -> Self {
        let name = container.names.and_then(|names| names.into_iter().next()).unwrap_or_default();
        let name = name.trim_start_matches('/').to_owned();
        let labels: Labels = container.labels.into_iter().flatten().collect();
        // An image can have these labels too, but cannot name its container or its service.
        let service = labels
            .get("com.docker.swarm.service.name")
            .filter(|service| name.starts_with(&format!("{service}.")));
        let networks = container.network_settings.and_then(|settings| settings.networks).unwrap_or_default();
        let status = container.status.unwrap_or_default();
        let ids = networks.values().filter_map(|network| network.network_id.clone());
        Self {
            id: container.id.unwrap_or_default(),
            image: container.image_id.unwrap_or_default(),
            image_name: container.image.as_deref().and_then(base_name).unwrap_or_default().to_owned(),
            labels: labels
                .keys()
                .filter(|key| key.starts_with("overlay.") && *key != ALLOW_IPS_LABEL)
                .cloned()
                .collect(),
            configured_networks: networks.keys().cloned().chain(ids).collect(),
            networks: networks.into_iter().filter_map(|(name, it)| Some((it.endpoint_id?, name))).collect(),
            has_ports: container.ports.iter().flatten().any(|port| port.public_port.is_some()),
            lists_ports: container.ports.is_some_and(|ports| !ports.is_empty()),
            has_socket: container
                .mounts
                .iter()
                .flatten()
                .filter_map(|mount| mount.source.as_ref())
                .any(|path| path.ends_with("/docker.sock")),
            has_exited: container.state == Some(ContainerSummaryStateEnum::EXITED),
            is_running: status.starts_with("Up"),
            is_unhealthy: status.ends_with("(unhealthy)"),
            is_waiting: status.ends_with("(health: starting)") || status.ends_with("(Paused)"),
            stack: service
                .and_then(|service| specs::stack_of(service, labels.get(specs::STACK_LABEL).cloned())),
            service: service.cloned(),
            name,
            network_owner: container
                .host_config
                .and_then(|host| Some(host.network_mode?.strip_prefix("container:")?.to_owned())),
            all_labels: labels,
            ..Self::default()
        }
    }

    /// Derives what depends on the labels of its image.
    pub(crate) fn set_inherited(&mut self, inherited: &BTreeSet<LabelHash>) {
        let mut own = self.all_labels.clone();
        own.retain(|key, value| !inherited.contains(&hash((key, value))));
        if self.all_labels.contains_key(ALLOW_IPS_LABEL) {
            self.allow_ips =
                Some(own.get(ALLOW_IPS_LABEL).cloned().map_or(AllowIps::Inherited, AllowIps::Own));
        }
        // Compose puts the project and the service on the images that it builds too, but the hash only on a container.
        if own.contains_key(&format!("{COMPOSE}config-hash")) {
            let compose = self.compose_label("project").zip(self.compose_label("service"));
            self.compose = compose.and_then(|(project, service)| format!("{project}/{service}").parse().ok());
            self.is_one_off = self.compose_label("oneoff") == Some("True");
        }
        own.retain(|key, _| !key.starts_with(COMPOSE));
        self.own_labels = Some(own);
    }

    pub(crate) fn short_id(&self) -> String {
        self.id.chars().take(SHORT_ID).collect()
    }

    pub(crate) fn compose_label(&self, key: &str) -> Option<&str> {
        self.all_labels.get(&format!("{COMPOSE}{key}")).map(String::as_str)
    }

    /// The Compose services of its `depends_on`.
    pub(crate) fn dependencies(&self) -> impl Iterator<Item = &str> {
        self.compose_label("depends_on")
            .unwrap_or_default()
            .split_terminator(',')
            .filter_map(|it| it.split(':').next())
    }

    pub(crate) fn depends_on(&self, service: &str) -> bool {
        self.dependencies().any(|it| it.eq_ignore_ascii_case(service))
    }

    /// Whether it has `network_mode: host`.
    pub(crate) fn uses_host_network(&self) -> bool {
        self.configured_networks.contains("host")
    }

    /// The Compose files that have created it, and the project's directory.
    pub(crate) fn compose_files(&self) -> Option<(&str, &Path)> {
        let dir = self.compose_label("project.working_dir").unwrap_or("/");
        Some((self.compose_label("project.config_files")?, Path::new(dir)))
    }

    pub(crate) fn attachment(&self, endpoint: &str) -> Option<&Attachment> {
        self.settings.as_ref()?.attachments.get(endpoint)
    }

    /// Whether it is in a network, which `--network` may have named by a prefix of its ID.
    pub(crate) fn is_in(&self, id: &str, name: &str) -> bool {
        self.configured_networks.iter().any(|own| own == name || own.len() >= SHORT_ID && id.starts_with(own))
    }
}

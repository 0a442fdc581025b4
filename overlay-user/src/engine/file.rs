//! The `file` engine: a watched, read-only cluster file. It rejects an edit and returns the text to put in the file.

mod drained;
mod network;
mod published;
mod route;
mod service;

use std::sync::Arc;

use anyhow::Context as _;
use async_trait::async_trait;
use overlay_api::server::{ApiError, ApiResult, Edit, EditOptions};
use overlay_model::{
    cluster::{Cluster, error::MembershipError as EditError, policy_block},
    config::{self, Config},
    paths::Paths,
    tables::event::Event,
};

use self::drained::Backends;
use super::{Capabilities, Engine, Events, Feature, Launcher, LocalNode, Started, request};
use crate::cluster::{FileChange, FileSource};

#[derive(Default)]
pub(super) struct FileLauncher(Option<FileSource>);

#[async_trait(?Send)]
impl Launcher for FileLauncher {
    fn capabilities(&self) -> Capabilities {
        Capabilities::default()
    }

    /// Starts reading the file, so that parsing overlaps with the kernel verifying the programs.
    fn prepare(&mut self, _paths: &Paths, config: &Config) -> anyhow::Result<()> {
        self.0 = Some(source(config));
        Ok(())
    }

    async fn start(&mut self, paths: &Paths, config: &Config, _: LocalNode) -> anyhow::Result<Started> {
        let source = self.0.take().unwrap_or_else(|| source(config));
        let events = FileEvents::new(source, paths)?;
        Ok((Arc::new(FileEngine { lacks_former_backends: events.backends.was_missing }), Box::new(events)))
    }

    async fn snapshot(&self, paths: &Paths, config: &Config) -> anyhow::Result<Event> {
        Ok(FileEvents::new(source(config), paths)?.read().await)
    }
}

fn source(config: &Config) -> FileSource {
    FileSource::new(config.cluster.file.path.clone())
}

struct FileEvents {
    source: FileSource,
    backends: Backends,
}

impl FileEvents {
    fn new(source: FileSource, paths: &Paths) -> anyhow::Result<Self> {
        Ok(Self { source, backends: Backends::open(paths).context("cannot read backends.json")? })
    }

    async fn read(&mut self) -> Event {
        let mut event = match self.source.next().await {
            Ok(FileChange::Cluster(cluster)) => Event::Cluster(cluster),
            Ok(FileChange::Endpoints(changes)) => Event::Endpoints(changes),
            Err(error) => Event::SourceFailed(error),
        };
        self.backends.record(&mut event);
        event
    }
}

#[async_trait]
impl Events for FileEvents {
    async fn next(&mut self) -> Option<Event> {
        let event = self.read().await;
        if let Err(error) = self.backends.save() {
            tracing::warn!(%error, "cannot save backends.json; trying again at the next change");
        }
        Some(event)
    }
}

struct FileEngine {
    lacks_former_backends: bool,
}

impl Engine for FileEngine {
    fn name(&self) -> &'static str {
        config::Engine::File.name()
    }

    fn lacks_former_backends(&self) -> bool {
        self.lacks_former_backends
    }

    fn refuse_edit(&self, edit: Edit, options: EditOptions, cluster: Option<&Cluster>) -> ApiError {
        match instructions(edit, options, cluster) {
            Ok(text) => ApiError::conflict(format!("engine \"file\" is read-only; {text}")),
            Err(invalid) => invalid,
        }
    }

    fn unsupported(&self, feature: Feature) -> ApiError {
        let reason = match feature {
            Feature::Store => "is read-only; change the cluster file",
            Feature::Ipam => {
                "leases no addresses, because the cluster file assigns them; see `overlay endpoint list`"
            }
            Feature::Keyring => "has no keys; only engine \"gossip\" uses them",
            Feature::KeyRotation => {
                "reads its keys from the cluster file; to replace one, stop the node's agent, remove wireguard.key in its state directory, and put the output of `overlay key show` in the file"
            }
            Feature::AcceptDeletions => "holds no deletions back: changes to the cluster file apply at once",
            Feature::Leave => "has no cluster to leave; remove the node from the cluster file",
        };
        ApiError::conflict(format!("engine \"file\" {reason}"))
    }
}

/// How to make an edit in the cluster file. Fails if the file would not accept the result.
fn instructions(edit: Edit, options: EditOptions, cluster: Option<&Cluster>) -> ApiResult<String> {
    Ok(match edit {
        Edit::CreateNetwork(create) => {
            let block = network::block(cluster, &create)?;
            format!("to create the network, add this to the cluster file:\n\n{block}")
        }
        Edit::UpdateNetwork(name, _) => {
            format!("to update network {name:?}, change its [[network]] in the cluster file")
        }
        Edit::UpdateService(id, _) => {
            format!("to update service {id}, change its [[service]] in the cluster file")
        }
        Edit::DeleteNetwork(name) => {
            format!("to delete network {name:?}, remove it and its endpoints from the cluster file")
        }
        Edit::CreateService(create) => {
            let block = cluster.map_or(Ok(String::new()), |cluster| service::block(cluster, create))?;
            format!("to add the service, add this to the cluster file:\n\n{block}")
        }
        Edit::DeleteService(id) => format!("to delete service {id}, remove it from the cluster file"),
        Edit::CreateRoute(create) => {
            let [one, other] = create.networks;
            let line = cluster.map_or(Ok(String::new()), |cluster| route::line(cluster, &one, &other))?;
            format!("to add the route, write this in the [[network]] {one:?} of the cluster file:\n\n{line}")
        }
        Edit::DeleteRoute(id) => {
            let [one, other] = request::route_networks(&id)?;
            route::check_exists(cluster, one, other)?;
            format!(
                "to delete the route between {one:?} and {other:?}, remove each from the `routes` of the other in the cluster file"
            )
        }
        Edit::PublishPort(create) => {
            let ports = request::published(&create, options)?;
            let line = cluster.map_or(Ok(String::new()), |cluster| published::line(cluster, &ports))?;
            format!("to publish the service, write this in its [[service]] of the cluster file:\n\n{line}")
        }
        Edit::UnpublishPort(id) => {
            let service = published::service_at(cluster, request::port_id(&id)?)?;
            format!("remove port {id} from the `publish` of service {service} in the cluster file")
        }
        Edit::PutPolicy(mut create) => {
            // Nodes before 0.5.0 would refuse a file with an open name.
            create.text.spell_open_names("endpoint:");
            let block = policy_block(&create.name, &create.text);
            let exists = cluster.is_some_and(|cluster| cluster.policies.contains_key(&create.name));
            match (exists, create.replace) {
                (true, false) => return Err(EditError::PolicyExists(create.name).into()),
                (true, true) => format!(
                    "to replace the policy, put this in place of its [[policy]] in the cluster file:\n\n{block}"
                ),
                (false, _) => format!("to add the policy, add this to the cluster file:\n\n{block}"),
            }
        }
        Edit::DeletePolicy(name) => format!("to delete policy {name:?}, remove it from the cluster file"),
        Edit::RevokeKeys(_) | Edit::RestoreKeys(_) => {
            "change the key of the [[node]] in the cluster file".to_owned()
        }
        Edit::ForgetNode(_) => "remove the node from the cluster file".to_owned(),
        Edit::LabelNetwork(..)
        | Edit::HoldNetwork(..)
        | Edit::ReleaseNetwork(_)
        | Edit::NameEndpoint(..)
        | Edit::PutService(..) => "change the cluster file".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use overlay_api::types::PolicyCreate;
    use overlay_model::cluster::policy::PolicyText;

    use super::*;

    #[test]
    fn the_block_of_a_policy_can_be_pasted() {
        const CLUSTER: &str = "[[node]]\nname = 'h1'\nvtep = '10.88.0.1'\n[[network]]\nname = 'blue'\nvni = 1\nsubnets = ['10.1.0.0/24']\n";
        let (allow_from, deny_to) = (Some("label:app 5432, nodes".to_owned()), Some("outside".to_owned()));
        let text = PolicyText {
            network: "blue".into(),
            subjects: "label:db".into(),
            allow_from,
            deny_to,
            audit: true,
            ..PolicyText::default()
        };
        let edit = || {
            Edit::PutPolicy(PolicyCreate { name: "db".into(), text: text.clone(), ..PolicyCreate::default() })
        };
        let message = instructions(edit(), EditOptions::default(), None).expect("instructions");
        let (_, block) = message.split_once("\n\n").expect("a block");
        let cluster = Cluster::parse(&format!("{CLUSTER}{block}")).expect("valid");
        assert_eq!(cluster.policies["db"], text.parse(None).expect("valid"));
        assert!(
            instructions(edit(), EditOptions::default(), Some(&cluster))
                .expect_err("it exists")
                .message
                .contains("--replace")
        );
    }
}

//! The keys of one Compose file that the driver needs, in each form that the Compose specification allows.

use std::{collections::BTreeMap, slice};

use serde::{Deserialize, de::IgnoredAny};

use super::resettable::Resettable;

#[derive(Clone, Debug, Default, Deserialize)]
pub(super) struct Document {
    include: Resettable<Vec<Include>>,
    services: Resettable<BTreeMap<String, Resettable<Service>>>,
    volumes: Resettable<BTreeMap<String, Resettable<Volume>>>,
    networks: Resettable<BTreeMap<String, Resettable<Network>>>,
}

#[derive(Clone, Debug, Deserialize)]
struct Network {
    driver: Resettable<String>,
}

#[derive(Clone, Debug, Deserialize)]
struct Volume {
    driver: Resettable<String>,
    driver_opts: Resettable<IgnoredAny>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
enum Include {
    Path(String),
    Long { path: String },
    Merged { path: Vec<String> },
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Service {
    links: Resettable<Vec<String>>,
    ports: Resettable<Vec<Port>>,
    volumes: Resettable<Vec<Mount>>,
    extends: Resettable<Extends>,
    env_file: Resettable<EnvFiles>,
    scale: Resettable<Count>,
    deploy: Resettable<Deploy>,
}

#[derive(Clone, Debug, Deserialize)]
struct Deploy {
    replicas: Resettable<Count>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
enum Count {
    Number(u64),
    Other(IgnoredAny),
}

#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
enum EnvFiles {
    One(String),
    List(Vec<EnvFile>),
    Other(IgnoredAny),
}

#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
enum EnvFile {
    Path(String),
    Long { path: String },
}

#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
enum Mount {
    Short(String),
    Long { source: String, read_only: Option<bool> },
    Other(IgnoredAny),
}

#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
enum Extends {
    Service(String),
    Long { file: Option<String>, service: String },
}

#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
enum Port {
    Short(String),
    Number { published: u16 },
    Text { published: String },
    Unpublished(IgnoredAny),
}

impl Document {
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        // A large file may use one anchor in every service. The other limits of the budget stay.
        let budget = serde_saphyr::budget! { enforce_alias_anchor_ratio: false };
        let options = serde_saphyr::options! { budget: budget, strict_booleans: true, with_snippet: false };
        serde_saphyr::from_reader_with_options::<_, Option<Self>>(bytes, options)
            .ok()
            .map(Option::unwrap_or_default)
    }

    pub(super) fn included(&self) -> impl Iterator<Item = &String> {
        self.include.iter().flatten().flat_map(|include| match include {
            Include::Path(path) | Include::Long { path } => slice::from_ref(path),
            Include::Merged { path } => path,
        })
    }

    pub(super) fn services(&self) -> impl Iterator<Item = (&String, &Service)> {
        self.services.iter().flatten().filter_map(|(name, service)| Some((name, service.as_ref()?)))
    }

    /// The volumes that may be on storage which the hosts share.
    pub(super) fn volumes_with_driver(&self) -> impl Iterator<Item = &String> {
        let has_driver =
            |it: &Volume| it.driver_opts.is_some() || it.driver.as_ref().is_some_and(|it| it != "local");
        let all = self.volumes.iter().flatten();
        all.filter(move |(_, volume)| volume.as_ref().is_some_and(has_driver)).map(|(name, _)| name)
    }

    pub(super) fn network_drivers(&self) -> impl Iterator<Item = &String> {
        self.networks.iter().flatten().filter_map(|(_, network)| network.as_ref()?.driver.as_ref())
    }

    pub(super) fn service(&self, name: &str) -> Option<&Service> {
        self.services.as_ref()?.get(name)?.as_ref()
    }
}

impl Service {
    /// The service that this one extends, and its file if that is another one.
    pub(super) fn base(&self) -> Option<(Option<&String>, &String)> {
        self.extends.as_ref().map(|extends| match extends {
            Extends::Service(service) => (None, service),
            Extends::Long { file, service } => (file.as_ref(), service),
        })
    }

    pub(super) fn links(&self) -> Option<&[String]> {
        self.links.as_deref()
    }

    /// Whether it has no replicas. `None` if this definition does not set their number.
    pub(super) fn is_left_out(&self) -> Option<bool> {
        let count = self.scale.as_ref().or_else(|| self.deploy.as_ref()?.replicas.as_ref())?;
        Some(matches!(count, Count::Number(0)))
    }

    pub(super) fn env_files(&self) -> impl Iterator<Item = &str> {
        let (one, list) = match self.env_file.as_ref() {
            Some(EnvFiles::One(path)) => (Some(path), &[][..]),
            Some(EnvFiles::List(files)) => (None, &files[..]),
            Some(EnvFiles::Other(_)) | None => (None, &[][..]),
        };
        let listed = list.iter().map(|(EnvFile::Path(path) | EnvFile::Long { path })| path);
        one.into_iter().chain(listed).map(String::as_str)
    }

    /// The source of each volume and bind mount, and whether the service can write to it.
    pub(super) fn mounts(&self) -> impl Iterator<Item = (&str, bool)> {
        self.volumes.iter().flatten().filter_map(|mount| match mount {
            Mount::Short(text) => {
                // A variable's default has a colon too.
                let (source, rest) = text.match_indices(":/").next().map(|(at, _)| text.split_at(at))?;
                Some((source, !rest.split([':', ',']).any(|option| option == "ro")))
            }
            Mount::Long { source, read_only } => Some((source.as_str(), *read_only != Some(true))),
            Mount::Other(_) => None,
        })
    }

    /// The single ports that it publishes. A variable counts with its default, as in `${PORT:-8080}`.
    pub(super) fn host_ports(&self) -> impl Iterator<Item = u16> {
        let last_number = |text: &str| text.trim_end_matches('}').rsplit([':', '-']).next()?.parse().ok();
        self.ports.iter().flatten().filter_map(move |port| match port {
            Port::Short(text) => last_number(text.rsplit_once(':')?.0),
            Port::Number { published } => Some(*published),
            Port::Text { published } => last_number(published),
            Port::Unpublished(_) => None,
        })
    }
}

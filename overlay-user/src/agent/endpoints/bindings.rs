//! The container that each local endpoint is bound to, saved in `bindings.json` for the next agent.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    sync::LazyLock,
};

use overlay_api::types::Attachment;
use overlay_common::hash::fnv1a;
use overlay_host::netns::OWN;
use overlay_model::{
    cluster::{EndpointId, EndpointPort},
    paths::state::BINDINGS,
    tables::{Ifindex, state::State},
};
use overlay_util::state_file::StateFile;
use serde::{Deserialize, Serialize};

/// The version of the file's format.
const VERSION: u32 = 2;
/// The previous version, which has no checksum.
const VERSION_1: u32 = 1;

/// One endpoint's container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::agent) struct Binding {
    /// Path of the network namespace.
    pub(in crate::agent) netns: PathBuf,
    /// Name of the interface in it.
    pub(in crate::agent) ifname: String,
    /// Name of the veth's end on the host.
    pub(in crate::agent) host_ifname: String,
    /// Its published ports. The file stores them in a separate section.
    #[serde(skip)]
    pub(in crate::agent) ports: Vec<EndpointPort>,
    /// The container runtime's key for it. The file stores it in a separate section.
    #[serde(skip)]
    pub(in crate::agent) attachment: Option<Attachment>,
    /// What it was made for, if that is known. The file stores it in a separate section.
    #[serde(skip)]
    pub(in crate::agent) origin: Option<Origin>,
    /// Whether it is a host endpoint that serves only published ports. Containers cannot reach the host
    /// through it.
    #[serde(rename = "for_guests", default, skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::agent) published_only: bool,
}

/// Tells a container from a later one with the same endpoint ID, which a restored backup does not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::agent) struct Origin {
    /// A hash of the boot ID and the index of its port.
    device: u64,
    /// Its `Endpoint::instance`.
    pub(in crate::agent) instance: u64,
}

impl Origin {
    pub(super) fn of(id: &EndpointId, port: Ifindex, state: &State) -> Option<Self> {
        Some(Self { device: Self::device(port), instance: state.cluster()?.endpoints.get(id)?.instance })
    }

    pub(super) fn has_port(self, port: Ifindex) -> bool {
        self.device == Self::device(port)
    }

    fn device(port: Ifindex) -> u64 {
        static BOOT: LazyLock<Vec<u8>> =
            LazyLock::new(|| fs::read("/proc/sys/kernel/random/boot_id").unwrap_or_default());
        fnv1a(BOOT.iter().copied().chain(port.0.to_le_bytes()))
    }
}

impl Binding {
    /// Whether the endpoint is this host.
    pub(in crate::agent) fn is_host(&self) -> bool {
        self.netns == Path::new(OWN)
    }

    /// The ID of its container, if that is Podman's and uses netavark.
    pub(in crate::agent) fn podman_id(&self) -> Option<&str> {
        let attachment = self.attachment.as_ref()?;
        attachment.config.starts_with(Attachment::NETAVARK_PREFIX).then_some(&attachment.container)
    }

    /// Whether a container engine moves the interface into the container itself, as Docker does.
    pub(in crate::agent) fn is_handed_over(&self) -> bool {
        self.netns.as_os_str().is_empty()
    }

    /// The namespace path. It is unknown if the interface was handed over.
    pub(in crate::agent) fn netns_path(&self) -> Option<String> {
        (!self.is_handed_over()).then(|| self.netns.display().to_string())
    }
}

pub(in crate::agent) type ById = BTreeMap<EndpointId, Binding>;

#[derive(Serialize, Deserialize)]
struct Document {
    version: u32,
    /// FNV-1a of the bindings as compact JSON, in hexadecimal. A file with a flipped bit may still be valid
    /// JSON.
    #[serde(default)]
    checksum: String,
    bindings: ById,
    /// Older versions ignore this section.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ports: Option<Section<Vec<EndpointPort>>>,
    /// Older versions ignore this section.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    attachments: Option<Section<Attachment>>,
    /// Older versions ignore this section.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    origins: Option<Section<Origin>>,
}

/// A later addition to the bindings. It has its own checksum, so that earlier versions still accept the file.
#[derive(Serialize, Deserialize)]
struct Section<T> {
    checksum: String,
    by_id: BTreeMap<EndpointId, T>,
}

impl<T: Serialize> Section<T> {
    /// Collects one field of all bindings. `None` if no binding has it.
    fn of(bindings: &ById, field: impl Fn(&Binding) -> Option<T>) -> io::Result<Option<Self>> {
        let by_id = bindings.iter().filter_map(|(id, binding)| Some((id.clone(), field(binding)?))).collect();
        Ok(Some(Self { checksum: checksum(&by_id)?, by_id }).filter(|section| !section.by_id.is_empty()))
    }

    /// Puts the field back into the bindings. Returns whether the checksum matched.
    fn restore(self, bindings: &mut ById, set: impl Fn(&mut Binding, T)) -> bool {
        let is_intact = checksum(&self.by_id).is_ok_and(|sum| sum == self.checksum);
        for (id, value) in self.by_id {
            if let Some(binding) = bindings.get_mut(&id) {
                set(binding, value);
            }
        }
        is_intact
    }
}

/// The bindings, and their file.
pub(in crate::agent) struct Bindings {
    file: StateFile,
    by_id: ById,
    /// The error of the last read or write.
    error: Option<String>,
    /// Whether the file had version 1. That version gave the host end of a veth a random MAC address.
    is_version_1: bool,
    /// Whether the agent started without the file.
    was_missing: bool,
}

impl Bindings {
    /// Loads the file or its backup. If both are corrupt, the file is renamed and ignored: that loses the
    /// namespace paths, but refusing to start would lose the network.
    pub(in crate::agent) fn open(state_dir: &Path) -> Self {
        let file = BINDINGS.at(state_dir);
        let mut this =
            Self { file, by_id: BTreeMap::new(), error: None, is_version_1: false, was_missing: false };
        if let Err(error) = fs::create_dir_all(state_dir) {
            this.error = Some(format!("cannot save state in {}: {error}", state_dir.display()));
            return this;
        }
        match this.file.read(read) {
            Ok(Some((version, by_id))) => {
                this.by_id = by_id;
                this.is_version_1 = version == VERSION_1;
            }
            Ok(None) => this.was_missing = true,
            Err(error) => this.error = Some(format!("cannot read {}: {error}", this.file.path().display())),
        }
        this
    }

    pub(in crate::agent) fn get(&self, id: &EndpointId) -> Option<&Binding> {
        self.by_id.get(id)
    }

    pub(in crate::agent) fn iter(&self) -> impl Iterator<Item = (&EndpointId, &Binding)> {
        self.by_id.iter()
    }

    /// The host's own endpoints.
    pub(in crate::agent) fn of_host(&self) -> impl Iterator<Item = (&EndpointId, &Binding)> {
        self.iter().filter(|(_, binding)| binding.is_host())
    }

    /// The endpoints that a container runtime attached.
    pub(in crate::agent) fn attachments(&self) -> impl Iterator<Item = (&EndpointId, &Attachment)> {
        self.iter().filter_map(|(id, binding)| Some((id, binding.attachment.as_ref()?)))
    }

    /// Whether a container runtime attached an endpoint.
    pub(in crate::agent) fn is_attachment(&self, id: &EndpointId) -> bool {
        self.get(id).is_some_and(|binding| binding.attachment.is_some())
    }

    /// Whether a runtime has attached one container to both endpoints.
    pub(in crate::agent) fn is_one_container(&self, one: &EndpointId, other: &EndpointId) -> bool {
        let container = |id| Some(&self.get(id)?.attachment.as_ref()?.container);
        container(one).is_some_and(|own| container(other) == Some(own))
    }

    /// The host ports of each endpoint. Podman passes a container's ports to all its networks, and the first interface gets them.
    pub(in crate::agent) fn forwarded_ports(&self) -> BTreeMap<&EndpointId, Vec<EndpointPort>> {
        let mut published: Vec<_> = self.iter().filter(|(_, binding)| !binding.ports.is_empty()).collect();
        published.sort_by_key(|(_, binding)| &binding.ifname);
        let mut seen = BTreeSet::new();
        let ports = published.into_iter().map(|(id, Binding { attachment, ports, .. })| {
            let is_first = |port: &EndpointPort| {
                attachment.as_ref().is_none_or(|own| seen.insert((&own.container, *port)))
            };
            (id, ports.iter().copied().filter(is_first).collect())
        });
        ports.collect()
    }

    /// The error of the last read or write.
    pub(in crate::agent) fn error(&self) -> Option<String> {
        self.error.clone()
    }

    /// Returns true once if the file had version 1, and rewrites it in the current version.
    pub(in crate::agent) fn take_migrated(&mut self) -> bool {
        let is_version_1 = std::mem::take(&mut self.is_version_1);
        if is_version_1 {
            let _kept_in_self = self.write();
        }
        is_version_1
    }

    /// Records the loss of the file, if the agent started without it.
    pub(in crate::agent) fn mark_lost_if_missing(&mut self) {
        if std::mem::take(&mut self.was_missing) {
            self.file.mark_lost();
        }
    }

    /// Retries a failed write.
    pub(in crate::agent) fn retry(&mut self) {
        if self.error.is_some() {
            let _kept_in_self = self.write();
        }
    }

    /// Adds a binding. On an error nothing changes.
    pub(in crate::agent) fn insert(&mut self, id: EndpointId, binding: Binding) -> io::Result<()> {
        self.by_id.insert(id.clone(), binding);
        self.write().inspect_err(|_| {
            self.by_id.remove(&id);
        })
    }

    /// Adds or replaces the binding of a device that already exists. The audit retries a failed write.
    pub(in crate::agent) fn update(&mut self, id: EndpointId, binding: Binding) {
        self.by_id.insert(id, binding);
        let _kept_in_self = self.write();
    }

    /// Sets an endpoint's published ports and returns the previous ones. On an error nothing changes.
    pub(in crate::agent) fn set_ports(
        &mut self,
        id: &EndpointId,
        ports: Vec<EndpointPort>,
    ) -> io::Result<Vec<EndpointPort>> {
        let Some(binding) = self.by_id.get_mut(id) else { return Ok(Vec::new()) };
        let before = std::mem::replace(&mut binding.ports, ports);
        if binding.ports == before {
            return Ok(before);
        }
        match self.write() {
            Ok(()) => Ok(before),
            Err(error) => {
                if let Some(binding) = self.by_id.get_mut(id) {
                    binding.ports = before;
                }
                Err(error)
            }
        }
    }

    /// Removes a binding. A failed write is harmless: the next agent drops a binding whose veth is gone.
    pub(in crate::agent) fn remove(&mut self, id: &EndpointId) -> Option<Binding> {
        let binding = self.by_id.remove(id)?;
        if let Err(error) = self.write() {
            tracing::warn!(file = %self.file.path().display(), %error, "cannot write the list of bound endpoints");
        }
        Some(binding)
    }

    fn write(&mut self) -> io::Result<()> {
        let result = text(&self.by_id).and_then(|text| self.file.write(&text));
        self.error = result
            .as_ref()
            .err()
            .map(|error| format!("cannot write {}: {error}", self.file.path().display()));
        result
    }
}

/// Serializes the bindings.
pub(in crate::agent) fn text(bindings: &ById) -> io::Result<Vec<u8>> {
    Ok(serde_json::to_vec_pretty(&Document {
        version: VERSION,
        checksum: checksum(bindings)?,
        bindings: bindings.clone(),
        ports: Section::of(bindings, |binding| {
            Some(binding.ports.clone()).filter(|ports| !ports.is_empty())
        })?,
        attachments: Section::of(bindings, |binding| binding.attachment.clone())?,
        origins: Section::of(bindings, |binding| binding.origin)?,
    })?)
}

/// Parses the file into its version and bindings. `None` if it is corrupt or of a newer version.
pub(in crate::agent) fn read(text: &[u8]) -> Option<(u32, ById)> {
    let Document { version, checksum: sum, mut bindings, ports, attachments, origins } =
        serde_json::from_slice(text).ok()?;
    let is_intact = match version {
        VERSION_1 => true,
        VERSION => {
            checksum(&bindings).ok()? == sum
                && ports.is_none_or(|all| all.restore(&mut bindings, |binding, ports| binding.ports = ports))
                && origins
                    .is_none_or(|all| all.restore(&mut bindings, |binding, one| binding.origin = Some(one)))
                && attachments.is_none_or(|all| {
                    all.restore(&mut bindings, |binding, one| binding.attachment = Some(one))
                })
        }
        _ => false,
    };
    is_intact.then_some((version, bindings))
}

fn checksum(of: &impl Serialize) -> io::Result<String> {
    Ok(format!("{:016x}", fnv1a(serde_json::to_vec(of)?)))
}

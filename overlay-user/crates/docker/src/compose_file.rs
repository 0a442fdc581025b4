//! Reads the Compose files that a container's labels name.
//!
//! Compose passes a link to Docker only if the linked service has a container on this host. Docker also knows nothing about the
//! ports, the addresses and the volumes of the services on other hosts. Only the files have these facts.

mod addresses;
mod deadline;
mod document;
mod resettable;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, Read as _},
    path::{Path, PathBuf},
    time::Duration,
};

use overlay_util::words::quoted;

pub(crate) use self::addresses::Addresses;
use self::document::{Document, Service};

/// A plugin's name may also have a registry and a tag.
const DRIVER: &str = "overlay-ebpf";
const MAX_FILE_BYTES: u64 = 1 << 20;
/// The most uses of `include` and `extends` in a project. This also ends a cycle.
const MAX_REFERENCES: usize = 256;
/// A container's first DNS query waits for the files.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A container mounts these directories to work with its own host.
const SYSTEM_DIRS: [&str; 9] =
    ["/dev", "/etc", "/lib", "/proc", "/run", "/sys", "/usr", "/var/log", "/var/run"];

/// Why the driver does not know all that the files say. The messages quote no content, because a label can name any file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Fault {
    #[error("cannot read {}: {}", name(.0), .1)]
    Unreadable(PathBuf, io::ErrorKind),
    #[error("cannot parse {}", name(.0))]
    Invalid(PathBuf),
    #[error("does not find the service in the Compose files")]
    NoService,
    #[error("does not substitute the variables in `links`")]
    Variable,
    #[error("follows `include` and `extends` at most {MAX_REFERENCES} times")]
    TooManyReferences,
    #[error("could not read the Compose files within {} s", TIMEOUT.as_secs())]
    Timeout,
}

fn name(path: &Path) -> String {
    quoted(&path.to_string_lossy())
}

/// What the files of a project say.
#[derive(Debug, Default)]
pub(crate) struct Project {
    services: BTreeMap<String, Declared>,
    volumes_with_driver: BTreeSet<String>,
    has_our_driver: bool,
    /// The Compose files, their environment files, and the paths that the services mount.
    settings: BTreeSet<PathBuf>,
    /// The first fault. The other files still count.
    fault: Option<Fault>,
}

#[derive(Debug, Default)]
struct Declared {
    /// As `SERVICE` or `SERVICE:ALIAS`, in the order of the files.
    links: Vec<String>,
    /// The position in `links` of the last list. With the tag `!reset` or `!override`, that list replaces the earlier links.
    last_list: usize,
    host_ports: Vec<u16>,
    is_left_out: bool,
    /// Whether each source of a mount is writable.
    mounts: BTreeMap<String, bool>,
}

impl Project {
    /// `files` is the value of the label `config_files`, and `dir` is the project's directory.
    pub(crate) fn read(files: &str, dir: &Path) -> Self {
        let (paths, dir): (Vec<_>, _) =
            (files.split(',').map(|file| dir.join(file)).collect(), dir.to_owned());
        let read = move || {
            let mut reader = Reader::default();
            for path in paths {
                reader.add_file(&path, &dir);
            }
            reader.project
        };
        deadline::within(TIMEOUT, files, read)
            .unwrap_or_else(|| Self { fault: Some(Fault::Timeout), ..Self::default() })
    }

    /// A service's links without variables.
    pub(crate) fn links(&self, service: &str) -> impl Iterator<Item = &String> {
        self.services.get(service).into_iter().flat_map(|it| &it.links).filter(|link| !link.contains('$'))
    }

    /// The links in a service's last `links` list. No override file follows that list, so these links are in effect.
    pub(crate) fn last_links(&self, service: &str) -> impl Iterator<Item = &String> {
        let last = self.services.get(service).into_iter().flat_map(|it| it.links.iter().skip(it.last_list));
        last.filter(|link| !link.contains('$'))
    }

    /// Why a service may have further links.
    pub(crate) fn fault(&self, service: &str) -> Option<Fault> {
        self.fault.clone().or_else(|| match self.services.get(service) {
            Some(declared) => declared.links.iter().any(|link| link.contains('$')).then_some(Fault::Variable),
            None => Some(Fault::NoService),
        })
    }

    /// Each local volume or directory through which a service exchanges data with another service, and that other service.
    pub(crate) fn shared_mounts(&self, service: &str) -> impl Iterator<Item = (&String, &String)> {
        let own = self.services.get(service).into_iter().flat_map(|it| &it.mounts);
        let local =
            own.filter(|(source, _)| holds_data(source) && !self.volumes_with_driver.contains(*source));
        local.flat_map(move |(source, writes)| {
            let shares = |other: &Declared| other.mounts.get(source).is_some_and(|it| *it || *writes);
            let others = self.services.iter().filter(move |(name, other)| *name != service && shares(other));
            others.map(move |(name, _)| (source, name))
        })
    }

    /// Whether the project is meant to span hosts, and leaves a service to the other hosts.
    pub(crate) fn leaves_out(&self, service: &str) -> bool {
        self.has_our_driver && self.services.get(service).is_some_and(|it| it.is_left_out)
    }

    /// The service that publishes a port of its host.
    pub(crate) fn publisher(&self, port: u16) -> Option<&String> {
        self.services.iter().find(|(_, it)| it.host_ports.contains(&port)).map(|(name, _)| name)
    }
}

/// Whether the source of a mount is a volume or a directory for data. A file, a system directory and the project's own
/// directory are not.
fn holds_data(source: &str) -> bool {
    let path = Path::new(source);
    let is_volume = !source.contains('/') && !source.starts_with('.');
    is_volume
        || path.file_name().is_some()
            && path.extension().is_none()
            && !SYSTEM_DIRS.iter().any(|dir| path.starts_with(dir))
}

#[derive(Default)]
struct Reader {
    project: Project,
    documents: BTreeMap<PathBuf, Result<Document, Fault>>,
    references: usize,
}

impl Reader {
    /// The paths in a file are relative to `dir`.
    fn add_file(&mut self, path: &Path, dir: &Path) {
        let Some(document) = self.document(path).cloned() else { return };
        for included in document.included().map(|file| dir.join(file)) {
            if self.may_follow() {
                self.add_file(&included, included.parent().unwrap_or(dir));
            }
        }
        self.project.settings.insert(dir.join(".env"));
        self.project.volumes_with_driver.extend(document.volumes_with_driver().cloned());
        self.project.has_our_driver |= document.network_drivers().any(|driver| driver.contains(DRIVER));
        for (name, service) in document.services() {
            self.add_service(name, service, path, dir);
        }
    }

    /// Adds a definition from the file at `path`, after the definitions that it extends.
    fn add_service(&mut self, name: &str, service: &Service, path: &Path, dir: &Path) {
        if let Some((file, base)) = service.base().filter(|_| self.may_follow()) {
            let other = file.map(|file| dir.join(file));
            let (path, dir) =
                other.as_deref().map_or((path, dir), |path| (path, path.parent().unwrap_or(dir)));
            if let Some(base) = self.document(path).and_then(|document| document.service(base).cloned()) {
                self.add_service(name, &base, path, dir);
            }
        }
        let files = service.env_files().chain(service.mounts().map(|(source, _)| source));
        self.project.settings.extend(files.map(|file| dir.join(file)));
        let declared = self.project.services.entry(name.to_owned()).or_default();
        if let Some(links) = service.links() {
            declared.last_list = declared.links.len();
            declared.links.extend_from_slice(links);
        }
        declared.is_left_out = service.is_left_out().unwrap_or(declared.is_left_out);
        declared.host_ports.extend(service.host_ports());
        declared.mounts.extend(service.mounts().map(|(source, writes)| (source.to_owned(), writes)));
    }

    fn may_follow(&mut self) -> bool {
        self.references += 1;
        if self.references > MAX_REFERENCES {
            self.project.fault.get_or_insert(Fault::TooManyReferences);
        }
        self.references <= MAX_REFERENCES
    }

    fn document(&mut self, path: &Path) -> Option<&Document> {
        self.project.settings.insert(path.to_owned());
        let document = self.documents.entry(path.to_owned()).or_insert_with(|| {
            let bytes = read_file(path).map_err(|error| Fault::Unreadable(path.to_owned(), error.kind()))?;
            Document::parse(&bytes).ok_or_else(|| Fault::Invalid(path.to_owned()))
        });
        document.as_ref().inspect_err(|fault| _ = self.project.fault.get_or_insert((*fault).clone())).ok()
    }
}

/// Opens no device or FIFO, and reads nothing from `/proc`, whose files have the size 0.
fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let (metadata, mut bytes) = (fs::metadata(path)?, Vec::new());
    if !metadata.is_file() {
        return Err(io::ErrorKind::Unsupported.into());
    }
    if metadata.len() > MAX_FILE_BYTES {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    fs::File::open(path)?.take(metadata.len()).read_to_end(&mut bytes)?;
    Ok(bytes)
}

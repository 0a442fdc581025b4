//! Reads the Compose files that a container's labels name.
//!
//! Compose passes a link to Docker only if the linked service has a container on this host. Docker also knows nothing about the
//! ports of the services on other hosts. Only the files have both.

mod document;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Read as _},
    path::{Path, PathBuf},
    sync::mpsc,
    thread,
    time::Duration,
};

use overlay_util::words::quoted;

use self::document::{Document, Service};

const MAX_FILE_BYTES: u64 = 1 << 20;
/// The most uses of `include` and `extends` in a project. This also ends a cycle.
const MAX_REFERENCES: usize = 256;
/// A file may be on a network filesystem that does not respond, and the container's first DNS query waits.
const TIMEOUT: Duration = Duration::from_secs(2);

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
    /// The first fault. The other files still count.
    fault: Option<Fault>,
}

#[derive(Debug, Default)]
struct Declared {
    /// As `SERVICE` or `SERVICE:ALIAS`, in the order of the files.
    links: Vec<String>,
    host_ports: Vec<u16>,
}

impl Project {
    /// `files` is the value of the label `config_files`, and `dir` is the project's directory.
    pub(crate) fn read(files: &str, dir: &Path) -> Self {
        let (sender, receiver) = mpsc::channel();
        let (files, dir): (Vec<_>, _) =
            (files.split(',').map(|file| dir.join(file)).collect(), dir.to_owned());
        let _ends_by_itself = thread::Builder::new().spawn(move || {
            let mut reader = Reader::default();
            for file in files {
                reader.add_file(&file, &dir);
            }
            let _timed_out = sender.send(reader.project);
        });
        receiver
            .recv_timeout(TIMEOUT)
            .unwrap_or_else(|_| Self { fault: Some(Fault::Timeout), ..Self::default() })
    }

    /// A service's links without variables.
    pub(crate) fn links(&self, service: &str) -> impl Iterator<Item = &String> {
        self.services.get(service).into_iter().flat_map(|it| &it.links).filter(|link| !link.contains('$'))
    }

    /// Why a service may have further links.
    pub(crate) fn fault(&self, service: &str) -> Option<Fault> {
        self.fault.clone().or_else(|| match self.services.get(service) {
            Some(declared) => declared.links.iter().any(|link| link.contains('$')).then_some(Fault::Variable),
            None => Some(Fault::NoService),
        })
    }

    /// The service that publishes a port of its host.
    pub(crate) fn publisher(&self, port: u16) -> Option<&String> {
        self.services.iter().find(|(_, it)| it.host_ports.contains(&port)).map(|(name, _)| name)
    }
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
        let declared = self.project.services.entry(name.to_owned()).or_default();
        declared.links.extend(service.links().cloned());
        declared.host_ports.extend(service.host_ports());
    }

    fn may_follow(&mut self) -> bool {
        self.references += 1;
        if self.references > MAX_REFERENCES {
            self.project.fault.get_or_insert(Fault::TooManyReferences);
        }
        self.references <= MAX_REFERENCES
    }

    fn document(&mut self, path: &Path) -> Option<&Document> {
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

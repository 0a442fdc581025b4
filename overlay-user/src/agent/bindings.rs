//! Which container each local endpoint is bound to, kept in a file so that a new agent knows.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use overlay_common::hash::fnv1a;
use serde::{Deserialize, Serialize};

use super::endpoint_ports::EndpointPort;
use crate::{api::types::Attachment, cluster::EndpointId, kernel::netns::OWN, util::files};

/// The version of the file's format.
const VERSION: u32 = 2;
/// The version before, without a checksum.
const FORMER: u32 = 1;

/// One endpoint's container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Binding {
    /// Path of the network namespace.
    pub(super) netns: PathBuf,
    /// Name of the interface in it.
    pub(super) ifname: String,
    /// Name of the veth's end on the host.
    pub(super) host_ifname: String,
    /// The ports of this host that lead to it. The file has them beside the bindings.
    #[serde(skip)]
    pub(super) ports: Vec<EndpointPort>,
    /// What a container runtime knows it by. The file has that beside the bindings, too.
    #[serde(skip)]
    pub(super) attachment: Option<Attachment>,
    /// Whether it is this host, for published ports and nothing else: containers do not reach the host by it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) for_guests: bool,
}

impl Binding {
    /// Whether the endpoint is this host.
    pub(super) fn is_host(&self) -> bool {
        self.netns == Path::new(OWN)
    }

    /// The path of the namespace, where it is known: that of a container which another set up is not.
    pub(super) fn shown_netns(&self) -> Option<String> {
        Some(self.netns.display().to_string()).filter(|path| !path.is_empty())
    }
}

pub(super) type ById = BTreeMap<EndpointId, Binding>;

#[derive(Serialize, Deserialize)]
struct Document {
    version: u32,
    /// FNV-1a of the bindings as compact JSON, in hexadecimal: a flipped bit may still be JSON.
    #[serde(default)]
    checksum: String,
    bindings: ById,
    /// Earlier versions pass them over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ports: Option<Section<Vec<EndpointPort>>>,
    /// The same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    attachments: Option<Section<Attachment>>,
}

/// A later addition to the bindings. It has its own checksum, so that earlier versions still accept the file.
#[derive(Serialize, Deserialize)]
struct Section<T> {
    checksum: String,
    by_id: BTreeMap<EndpointId, T>,
}

impl<T: Serialize> Section<T> {
    /// One field of all bindings that have it; none where no binding has.
    fn of(bindings: &ById, field: impl Fn(&Binding) -> Option<T>) -> io::Result<Option<Self>> {
        let by_id = bindings.iter().filter_map(|(id, binding)| Some((id.clone(), field(binding)?))).collect();
        Ok(Some(Self { checksum: checksum(&by_id)?, by_id }).filter(|section| !section.by_id.is_empty()))
    }

    /// Puts the field back into the bindings; whether the section was whole.
    fn restore(self, bindings: &mut ById, set: impl Fn(&mut Binding, T)) -> bool {
        let is_whole = checksum(&self.by_id).is_ok_and(|sum| sum == self.checksum);
        for (id, value) in self.by_id {
            if let Some(binding) = bindings.get_mut(&id) {
                set(binding, value);
            }
        }
        is_whole
    }
}

/// The bindings, and their file.
pub(super) struct Bindings {
    path: PathBuf,
    by_id: ById,
    /// Why the file is not what it should be, while it is not.
    fault: Option<String>,
    /// Whether the file was of the version before, which made veths whose MAC address on the host was random.
    former: bool,
}

impl Bindings {
    /// Reads the file of a state directory. One that cannot be read is set aside under another name: losing it
    /// costs the names of namespaces, refusing to start would cost the network.
    pub(super) fn open(state_dir: &Path) -> Self {
        let path = state_dir.join("bindings.json");
        let mut this = Self { path, by_id: BTreeMap::new(), fault: None, former: false };
        if let Err(error) = fs::create_dir_all(state_dir) {
            this.fault = Some(format!("cannot keep state in {}: {error}", state_dir.display()));
            return this;
        }
        match fs::read(&this.path) {
            Ok(text) => match read(&text) {
                Some((version, by_id)) => {
                    this.by_id = by_id;
                    this.former = version == FORMER;
                }
                None => this.set_aside(),
            },
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => this.fault = Some(format!("cannot read {}: {error}", this.path.display())),
        }
        this
    }

    /// Renames a file that cannot be read.
    fn set_aside(&mut self) {
        match files::set_aside(&self.path) {
            Ok(aside) => tracing::warn!(
                file = %aside.display(),
                "the list of bound endpoints cannot be read and was set aside; interfaces tell whose they are by their names"
            ),
            Err(error) => {
                self.fault = Some(format!("cannot read {}, nor set it aside: {error}", self.path.display()));
            }
        }
    }

    pub(super) fn get(&self, id: &EndpointId) -> Option<&Binding> {
        self.by_id.get(id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&EndpointId, &Binding)> {
        self.by_id.iter()
    }

    /// Why the file is not what it should be, while it is not.
    pub(super) fn fault(&self) -> Option<String> {
        self.fault.clone()
    }

    /// Whether the veths were made by the version before; the file is of this version from now on.
    pub(super) fn take_former(&mut self) -> bool {
        let former = std::mem::take(&mut self.former);
        if former {
            // The fault is kept where it fails.
            let _told = self.write();
        }
        former
    }

    /// Tries again to write what could not be written.
    pub(super) fn retry(&mut self) {
        if self.fault.is_some() {
            // The fault is kept where it fails again.
            let _told = self.write();
        }
    }

    /// Adds a binding; on an error it is as if it had not been.
    pub(super) fn insert(&mut self, id: EndpointId, binding: Binding) -> io::Result<()> {
        self.by_id.insert(id.clone(), binding);
        self.write().inspect_err(|_| {
            self.by_id.remove(&id);
        })
    }

    /// Sets the ports that lead to an endpoint; those that did before. On an error nothing is another.
    pub(super) fn set_ports(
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

    /// Removes a binding. The file may lag behind: an endpoint whose veth is gone is forgotten on the next start.
    pub(super) fn remove(&mut self, id: &EndpointId) -> Option<Binding> {
        let binding = self.by_id.remove(id)?;
        if let Err(error) = self.write() {
            tracing::warn!(file = %self.path.display(), %error, "cannot write the list of bound endpoints");
        }
        Some(binding)
    }

    fn write(&mut self) -> io::Result<()> {
        let result = text(&self.by_id).and_then(|text| files::replace(&self.path, &text));
        self.fault =
            result.as_ref().err().map(|error| format!("cannot write {}: {error}", self.path.display()));
        result
    }
}

/// What a file of these bindings holds.
pub(super) fn text(bindings: &ById) -> io::Result<Vec<u8>> {
    Ok(serde_json::to_vec_pretty(&Document {
        version: VERSION,
        checksum: checksum(bindings)?,
        bindings: bindings.clone(),
        ports: Section::of(bindings, |binding| {
            Some(binding.ports.clone()).filter(|ports| !ports.is_empty())
        })?,
        attachments: Section::of(bindings, |binding| binding.attachment.clone())?,
    })?)
}

/// The version and the bindings of a file's text; none where it is not one that an agent wrote.
pub(super) fn read(text: &[u8]) -> Option<(u32, ById)> {
    let Document { version, checksum: sum, mut bindings, ports, attachments } =
        serde_json::from_slice(text).ok()?;
    let whole = match version {
        FORMER => true,
        VERSION => {
            checksum(&bindings).ok()? == sum
                && ports.is_none_or(|all| all.restore(&mut bindings, |binding, ports| binding.ports = ports))
                && attachments.is_none_or(|all| {
                    all.restore(&mut bindings, |binding, one| binding.attachment = Some(one))
                })
        }
        _ => false,
    };
    whole.then_some((version, bindings))
}

fn checksum(of: &impl Serialize) -> io::Result<String> {
    Ok(format!("{:016x}", fnv1a(serde_json::to_vec(of)?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Protocol;

    fn binding() -> Binding {
        let port = EndpointPort { protocol: Protocol::Tcp, address: None, port: 8080, target: 80 };
        let (netns, ifname, host_ifname) = ("/run/netns/a".into(), "eth0".into(), "ovabc".into());
        Binding { netns, ifname, host_ifname, ports: vec![port], attachment: None, for_guests: false }
    }

    #[test]
    fn what_was_written_is_read() {
        let dir = tempfile::tempdir().expect("a directory");
        let id: EndpointId = "blue.02420a010001".parse().expect("an id");
        let mut bindings = Bindings::open(dir.path());
        bindings.insert(id.clone(), binding()).expect("written");
        assert_eq!(Bindings::open(dir.path()).get(&id), Some(&binding()));
        let before = bindings.set_ports(&id, Vec::new()).expect("written");
        assert_eq!(before, binding().ports);
        assert_eq!(Bindings::open(dir.path()).get(&id).expect("there").ports, []);
        let text = fs::read_to_string(dir.path().join("bindings.json")).expect("read");
        assert!(!text.contains("ports"), "as an earlier version wrote it: {text}");
        bindings.remove(&id).expect("was there");
        assert_eq!(Bindings::open(dir.path()).iter().count(), 0);
    }

    #[test]
    fn an_attachment_is_kept_where_earlier_versions_ignore_it() {
        let attachment = Attachment { config: "pods".into(), container: "c1".into(), ifname: "eth0".into() };
        let of = |binding| ById::from([("blue.02420a010001".parse().expect("an id"), binding)]);
        let attached = of(Binding { attachment: Some(attachment), ..binding() });
        let text = String::from_utf8(text(&attached).expect("written")).expect("UTF-8");
        assert_eq!(read(text.as_bytes()), Some((VERSION, attached)));
        assert_eq!(read(text.replace("attachments", "unknown").as_bytes()), Some((VERSION, of(binding()))));
        assert_eq!(read(text.replace("pods", "pots").as_bytes()), None);
    }

    #[test]
    fn an_unreadable_file_is_set_aside() {
        let dir = tempfile::tempdir().expect("a directory");
        fs::write(dir.path().join("bindings.json"), b"{\"version\": 1, \"bindi").expect("written");
        assert_eq!(Bindings::open(dir.path()).iter().count(), 0);
        assert!(dir.path().join("bindings.json.unreadable-1").exists());
    }

    #[test]
    fn no_truncated_or_altered_file_is_believed() {
        let dir = tempfile::tempdir().expect("a directory");
        let id: EndpointId = "blue.02420a010001".parse().expect("an id");
        Bindings::open(dir.path()).insert(id.clone(), binding()).expect("written");
        let text = fs::read(dir.path().join("bindings.json")).expect("read");
        assert!(read(&text).is_some_and(|(_, found)| found.contains_key(&id)), "the control");
        for length in 0..text.len() {
            assert_eq!(read(&text[..length]), None, "{length} bytes");
        }
        for place in 0..text.len() {
            let mut altered = text.clone();
            altered[place] ^= 1;
            // What is left of the meaning is what counts: a tab for a line feed changes nothing. And a key that none has is
            // passed over, as those of later versions are.
            let is_meant =
                |found: &Binding| *found == binding() || *found == Binding { ports: Vec::new(), ..binding() };
            assert!(
                read(&altered).is_none_or(|(_, found)| found.get(&id).is_some_and(is_meant)),
                "byte {place}"
            );
        }
    }

    #[test]
    fn a_directory_that_cannot_be_used_is_a_fault_until_it_can() {
        let dir = tempfile::tempdir().expect("a directory");
        let state = dir.path().join("state");
        fs::write(&state, "a file").expect("written");
        let mut bindings = Bindings::open(&state);
        assert!(bindings.fault().is_some_and(|fault| fault.contains("cannot keep state")));
        bindings.retry();
        assert!(bindings.fault().is_some());
        fs::remove_file(&state).expect("removed");
        bindings.retry();
        assert_eq!(bindings.fault(), None);
        assert!(state.join("bindings.json").exists());
    }

    #[test]
    fn the_former_format_is_read() {
        let text = r#"{"version":1,"bindings":{"blue.02420a010001":{"netns":"/run/netns/a","ifname":"eth0","host_ifname":"ovabc"}}}"#;
        assert_eq!(read(text.as_bytes()).map(|(version, found)| (version, found.len())), Some((1, 1)));
        assert_eq!(read(text.replace(":1,", ":3,").as_bytes()), None, "a later one is not");
    }

    #[test]
    fn a_failed_write_leaves_no_binding() {
        let dir = tempfile::tempdir().expect("a directory");
        let state = dir.path().join("state");
        let mut bindings = Bindings::open(&state);
        fs::remove_dir(&state).expect("removed");
        fs::write(&state, "a file").expect("written");
        let id: EndpointId = "blue.02420a010001".parse().expect("an id");
        bindings.insert(id.clone(), binding()).expect_err("there is no directory");
        assert_eq!(bindings.get(&id), None);
    }
}

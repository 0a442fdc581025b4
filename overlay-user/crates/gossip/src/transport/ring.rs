//! The key ring and its file. All keys decrypt; the one in use also encrypts.

use std::{
    cmp::Ordering,
    fmt, fs, io,
    path::{Path, PathBuf},
};

use data_encoding::BASE64URL_NOPAD;
use overlay_model::paths::state::KEYRING;
use overlay_util::{
    files,
    secret_file::{self, SecretFileError},
    state_file::{self, StateFile},
};
use serde::{Deserialize, Serialize};

use super::key::{Key, KeyId};

/// Maximum number of keys in a ring.
pub(super) const MAX_KEYS: usize = 8;
/// The version of the file's format.
const VERSION: u32 = 1;
/// Maximum file size in bytes.
const MAX_FILE_LEN: u64 = 64 * 1024;

/// An error from reading or changing a key ring.
#[derive(Debug, thiserror::Error)]
pub enum RingError {
    /// The file cannot be read.
    #[error(transparent)]
    File(#[from] SecretFileError),
    /// The file is malformed.
    #[error("{path} is not a valid key ring: {reason}; restore a backup, or remove it and join again")]
    Invalid {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// The file already exists.
    #[error("the key ring {path} already exists; keep it, or remove it to create a new cluster")]
    Exists {
        /// The file.
        path: PathBuf,
    },
    /// The file cannot be written.
    #[error("cannot write the key ring {path}: {error}; free up space or make it writable")]
    Unwritable {
        /// The file.
        path: PathBuf,
        /// The cause.
        error: io::Error,
    },
    /// The key is not in the ring.
    #[error("there is no key {0} in the ring; install it first, or choose one that is listed")]
    NoSuchKey(KeyId),
    /// Another key has the same ID.
    #[error("another key in the ring has the id {0}; generate a new key")]
    DuplicateId(KeyId),
    /// The ring is full.
    #[error("the ring has {MAX_KEYS} keys already; remove one that no node uses any more")]
    Full,
    /// The key is in use for encryption.
    #[error("the key {0} is in use; use another one on every node, then remove it")]
    InUse(KeyId),
}

/// An entry in the list of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The key's ID.
    pub id: KeyId,
    /// Whether it is used for encryption.
    pub in_use: bool,
}

/// The keys of a node. A ring without a path is not persisted.
#[derive(Clone)]
pub struct KeyRing {
    path: Option<PathBuf>,
    keys: Vec<Key>,
    in_use: KeyId,
}

/// The file format.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    version: u32,
    in_use: String,
    keys: Vec<Entry>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    id: String,
    secret: String,
}

fn file_at(path: &Path) -> StateFile {
    StateFile::new(path.to_owned(), KEYRING.durability)
}

impl KeyRing {
    /// Loads a ring from a file that only its owner can read.
    ///
    /// # Errors
    ///
    /// Fails if the file is missing, readable by others, or malformed.
    pub fn open(path: &Path) -> Result<Self, RingError> {
        let text = secret_file::read(path, MAX_FILE_LEN)?;
        let invalid = |reason: String| RingError::Invalid { path: path.to_owned(), reason };
        let ring = Self::parse(&text).map_err(invalid)?;
        Ok(Self { path: Some(path.to_owned()), ..ring })
    }

    /// Restores a missing or corrupt file from its backup, or else updates the backup. `open` reports any failure.
    pub fn restore(path: &Path) {
        // A symlink points to a key that an administrator keeps out of the state directory.
        if !path.is_symlink() {
            let _reported_by_open = file_at(path).load(|text| Self::parse(text).ok());
        }
    }

    /// Creates a ring file with one key, which is in use.
    ///
    /// # Errors
    ///
    /// Fails if the file exists or cannot be written.
    pub fn create(path: &Path, key: Key) -> Result<Self, RingError> {
        let ring = Self { path: Some(path.to_owned()), ..Self::in_memory(key) };
        let created = ring.text().and_then(|text| files::create(path, &text));
        match created {
            Ok(()) => {
                // It may have the keys of another cluster.
                let _absent = fs::remove_file(state_file::backup_path(path));
                Ok(ring)
            }
            // A dangling symlink counts as existing.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                Err(RingError::Exists { path: path.to_owned() })
            }
            Err(error) => Err(RingError::Unwritable { path: path.to_owned(), error }),
        }
    }

    /// Creates an in-memory ring with one key, which is in use.
    pub fn in_memory(key: Key) -> Self {
        Self { path: None, in_use: key.id(), keys: vec![key] }
    }

    /// Adds a key for decryption. Does nothing if it is already installed.
    ///
    /// # Errors
    ///
    /// Fails if the ring is full, another key has the same ID, or the file cannot be written.
    pub fn install(&mut self, key: Key) -> Result<(), RingError> {
        match self.key(key.id()) {
            Some(same) if *same == key => return Ok(()),
            Some(other) => return Err(RingError::DuplicateId(other.id())),
            None if self.keys.len() >= MAX_KEYS => return Err(RingError::Full),
            None => {}
        }
        self.change(|ring| ring.keys.push(key))
    }

    /// Selects the key for encryption.
    ///
    /// # Errors
    ///
    /// Fails if the key is not in the ring, or the file cannot be written.
    pub fn use_key(&mut self, id: KeyId) -> Result<(), RingError> {
        self.key(id).ok_or(RingError::NoSuchKey(id))?;
        self.change(|ring| ring.in_use = id)
    }

    /// Removes a key.
    ///
    /// # Errors
    ///
    /// Fails if the key is not in the ring or is in use, or the file cannot be written.
    pub fn remove(&mut self, id: KeyId) -> Result<(), RingError> {
        self.key(id).ok_or(RingError::NoSuchKey(id))?;
        if id == self.in_use {
            return Err(RingError::InUse(id));
        }
        self.change(|ring| ring.keys.retain(|key| key.id() != id))
    }

    /// Replaces all keys with one.
    pub(crate) fn replace(&mut self, key: Key) -> Result<(), RingError> {
        self.change(|ring| (ring.in_use, ring.keys) = (key.id(), vec![key]))
    }

    /// Generates the successor of the cluster's newest key.
    pub(super) fn next_key(&self) -> io::Result<Key> {
        let Some(mut newest) = self.in_use() else { return Key::generate() };
        for key in &self.keys {
            if key.order(newest) == Some(Ordering::Greater) {
                newest = key;
            }
        }
        newest.successor()
    }

    /// Whether a key was installed after the one in use.
    pub(crate) fn is_next(&self, id: KeyId) -> bool {
        self.keys.iter().skip_while(|key| key.id() != self.in_use).skip(1).any(|key| key.id() == id)
    }

    /// Reads the file again.
    pub(super) fn reload(&mut self) -> Result<(), RingError> {
        if let Some(path) = &self.path {
            *self = Self::open(path)?;
        }
        Ok(())
    }

    /// The keys, the one in use first.
    pub fn list(&self) -> Vec<Listed> {
        let listed = self.keys.iter().map(|key| Listed { id: key.id(), in_use: key.id() == self.in_use });
        let mut listed: Vec<Listed> = listed.collect();
        listed.sort_by_key(|listed| (!listed.in_use, listed.id));
        listed
    }

    /// Looks up a key by ID.
    pub fn key(&self, id: KeyId) -> Option<&Key> {
        self.keys.iter().find(|key| key.id() == id)
    }

    /// The key used for encryption.
    pub fn in_use(&self) -> Option<&Key> {
        self.key(self.in_use)
    }

    /// Changes the ring and its file atomically.
    fn change(&mut self, change: impl FnOnce(&mut Self)) -> Result<(), RingError> {
        let mut changed = self.clone();
        change(&mut changed);
        changed.write()?;
        *self = changed;
        Ok(())
    }

    fn write(&self) -> Result<(), RingError> {
        let Some(path) = &self.path else { return Ok(()) };
        self.text()
            .and_then(|text| file_at(path).write(&text))
            .map_err(|error| RingError::Unwritable { path: path.clone(), error })
    }

    /// Serializes the ring.
    pub(crate) fn text(&self) -> io::Result<Vec<u8>> {
        let entry =
            |key: &Key| Entry { id: key.id().to_string(), secret: BASE64URL_NOPAD.encode(key.secret()) };
        let (in_use, keys) = (self.in_use.to_string(), self.keys.iter().map(entry).collect());
        Ok(serde_json::to_vec_pretty(&Document { version: VERSION, in_use, keys })?)
    }

    /// Parses a ring file. The error never quotes the text, which is secret.
    pub(crate) fn parse(text: &[u8]) -> Result<Self, String> {
        let document: Document = serde_json::from_slice(text).map_err(|error| {
            format!("it is malformed at line {}, column {}", error.line(), error.column())
        })?;
        if document.version != VERSION {
            return Err(format!("its version is {}, not {VERSION}", document.version));
        }
        if document.keys.len() > MAX_KEYS {
            return Err(format!("it has {} keys, more than {MAX_KEYS}", document.keys.len()));
        }
        let mut keys: Vec<Key> = Vec::new();
        for (number, entry) in (1..).zip(&document.keys) {
            let key = key(entry).ok_or_else(|| format!("key {number} is invalid"))?;
            if keys.iter().any(|other| other.id() == key.id()) {
                return Err(format!("it has two keys with the id {}", key.id()));
            }
            keys.push(key);
        }
        let in_use = document.in_use.parse().map_err(|_| "in_use is not a key id".to_owned())?;
        let ring = Self { path: None, keys, in_use };
        ring.in_use().ok_or_else(|| format!("the key in use, {in_use}, is not in it"))?;
        Ok(ring)
    }
}

fn key(entry: &Entry) -> Option<Key> {
    let secret = BASE64URL_NOPAD.decode(entry.secret.as_bytes()).ok()?;
    Some(Key::from_parts(entry.id.parse().ok()?, secret.try_into().ok()?))
}

impl fmt::Debug for KeyRing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyRing")
            .field("path", &self.path)
            .field("keys", &self.list())
            .finish_non_exhaustive()
    }
}

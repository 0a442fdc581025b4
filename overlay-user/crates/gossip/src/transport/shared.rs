//! A key ring that can be changed while the transport uses it.

use std::{
    io,
    path::Path,
    sync::{Arc, Mutex, PoisonError, RwLock},
};

use super::{
    key::{Key, KeyId},
    ring::{KeyRing, Listed, RingError},
};

/// A key ring shared between the transport and the code that manages keys.
#[derive(Clone, Debug)]
pub struct SharedRing {
    ring: Arc<RwLock<KeyRing>>,
    /// Serializes changes.
    changing: Arc<Mutex<()>>,
}

impl From<KeyRing> for SharedRing {
    fn from(ring: KeyRing) -> Self {
        Self { ring: Arc::new(RwLock::new(ring)), changing: Arc::default() }
    }
}

impl SharedRing {
    /// See `KeyRing::open`.
    pub fn open(path: &Path) -> Result<Self, RingError> {
        KeyRing::open(path).map(Self::from)
    }

    /// See `KeyRing::create`.
    pub fn create(path: &Path, key: Key) -> Result<Self, RingError> {
        KeyRing::create(path, key).map(Self::from)
    }

    /// See `KeyRing::install`.
    pub fn install(&self, key: Key) -> Result<(), RingError> {
        self.change(|ring| ring.install(key))
    }

    /// See `KeyRing::use_key`.
    pub fn use_key(&self, id: KeyId) -> Result<(), RingError> {
        self.change(|ring| ring.use_key(id))
    }

    /// See `KeyRing::remove`.
    pub fn remove(&self, id: KeyId) -> Result<(), RingError> {
        self.change(|ring| ring.remove(id))
    }

    /// Generates the next key of this cluster, without installing it.
    pub fn next_key(&self) -> io::Result<Key> {
        self.read(KeyRing::next_key)
    }

    /// Reads the ring's file again.
    pub(crate) fn reload(&self) -> Result<(), RingError> {
        self.change(KeyRing::reload)
    }

    /// See `KeyRing::list`.
    pub fn list(&self) -> Vec<Listed> {
        self.read(KeyRing::list)
    }

    /// Looks up a key by ID.
    pub fn key(&self, id: KeyId) -> Option<Key> {
        self.read(|ring| ring.key(id).cloned())
    }

    /// The key used for encryption.
    pub fn in_use(&self) -> Option<Key> {
        self.read(|ring| ring.in_use().cloned())
    }

    fn read<T>(&self, read: impl FnOnce(&KeyRing) -> T) -> T {
        read(&self.ring.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Changes a copy, so that encryption and decryption never wait for the disk.
    fn change(&self, change: impl FnOnce(&mut KeyRing) -> Result<(), RingError>) -> Result<(), RingError> {
        let _changing = self.changing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut ring = self.read(KeyRing::clone);
        change(&mut ring)?;
        *self.ring.write().unwrap_or_else(PoisonError::into_inner) = ring;
        Ok(())
    }
}

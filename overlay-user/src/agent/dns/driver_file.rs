//! A file in the state directory that the Docker driver writes for the DNS zone.

use std::mem;

use overlay_util::state_file::{StateFile, read_bytes};
use serde::de::DeserializeOwned;

pub(super) struct DriverFile<T> {
    file: StateFile,
    /// The default while the file is missing or corrupt.
    pub(super) content: T,
}

impl<T: Default + DeserializeOwned + PartialEq> DriverFile<T> {
    pub(super) fn new(file: StateFile) -> Self {
        Self { file, content: T::default() }
    }

    /// Reads the file, and returns whether it has changed.
    pub(super) fn read(&mut self) -> bool {
        let text = read_bytes(self.file.path()).ok().flatten().unwrap_or_default();
        mem::replace(&mut self.content, serde_json::from_slice(&text).unwrap_or_default()) != self.content
    }
}

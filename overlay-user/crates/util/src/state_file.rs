//! Reads and writes state files as their declarations say.
//!
//! An intact file always wins over its backup, `NAME.bak`, because earlier releases update only the file.

use std::{
    fs,
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use super::files;

/// How a file is written. It is always replaced atomically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Durability {
    /// The file is synced, and has a backup.
    BackedUp,
    /// The file has a backup and is not synced, because its content is obsolete after a power failure.
    Unsynced,
    /// The file is synced, and has no backup.
    Single,
}

impl Durability {
    /// Whether the loss of the file alone loses no state.
    pub const fn has_backup(self) -> bool {
        !matches!(self, Self::Single)
    }
}

/// The result of reading a state file.
#[derive(Debug, PartialEq, Eq)]
pub enum Loaded<T> {
    /// The content of the file, or else of its backup.
    Found(T),
    /// There is no file, and no usable backup.
    Missing,
    /// The file is corrupt, and there is no usable backup.
    Corrupt,
}

/// A state file at its path.
#[derive(Clone, Debug)]
pub struct StateFile {
    path: PathBuf,
    durability: Durability,
}

impl StateFile {
    /// Touches no file.
    pub const fn new(path: PathBuf, durability: Durability) -> Self {
        Self { path, durability }
    }

    /// The path of the file itself.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Replaces the file, and then its backup.
    pub fn write(&self, text: &[u8]) -> io::Result<()> {
        self.write_for_appending(text).map(drop)
    }

    /// Like `write`, and returns the open backup.
    pub fn write_for_appending(&self, text: &[u8]) -> io::Result<Option<fs::File>> {
        match self.durability {
            Durability::BackedUp | Durability::Single => files::replace(&self.path, text)?,
            Durability::Unsynced => drop(replace_unsynced(&self.path, text)?),
        }
        Ok(self.write_backup(text))
    }

    /// The backup is not synced, because the file itself survives a power failure.
    fn write_backup(&self, text: &[u8]) -> Option<fs::File> {
        if !self.durability.has_backup() {
            return None;
        }
        replace_unsynced(&backup_path(&self.path), text).inspect_err(|error| self.discard_backup(error)).ok()
    }

    /// Removes a backup that could not be updated, because it would restore outdated state.
    pub fn discard_backup(&self, error: &io::Error) {
        tracing::debug!(file = %self.path.display(), %error, "cannot write the backup");
        let _may_be_read_only = fs::remove_file(backup_path(&self.path));
    }

    /// Reads the file, and restores it or its backup from the other. `parse` returns `None` for corrupt
    /// content.
    pub fn load<T>(&self, parse: impl Fn(&[u8]) -> Option<T>) -> io::Result<Loaded<T>> {
        let path = self.path();
        // The backup is written last, so read it first: it is then never newer than the file.
        let backup = if self.durability.has_backup() { fs::read(backup_path(path)).ok() } else { None };
        let text = read_bytes(path)?;
        if let Some(text) = &text
            && let Some(content) = parse(text)
        {
            if backup.as_ref() != Some(text) {
                self.write_backup(text);
            }
            return Ok(Loaded::Found(content));
        }
        let Some((content, backup)) = backup.and_then(|backup| Some((parse(&backup)?, backup))) else {
            return Ok(if text.is_some() { Loaded::Corrupt } else { Loaded::Missing });
        };
        tracing::warn!(file = %path.display(), "the file is missing or corrupt; using its backup");
        let set_aside = if text.is_some() { files::set_aside(path).map(drop) } else { Ok(()) };
        if let Err(error) = set_aside.and_then(|()| files::replace(path, &backup)) {
            tracing::warn!(file = %path.display(), %error, "cannot restore the file");
        }
        Ok(Loaded::Found(content))
    }

    /// Like `load`, for a caller that goes on without a corrupt file.
    pub fn read<T>(&self, parse: impl Fn(&[u8]) -> Option<T>) -> io::Result<Option<T>> {
        match self.load(parse)? {
            Loaded::Found(content) => return Ok(Some(content)),
            Loaded::Missing => {}
            Loaded::Corrupt => self.record_loss(),
        }
        Ok(None)
    }

    /// Sets a corrupt file aside, and leaves a marker, so that a restart does not hide the loss.
    pub fn record_loss(&self) {
        let file = self.path.display();
        tracing::warn!(%file, "the file is corrupt and has no usable backup; setting it aside");
        self.mark_lost();
        if let Err(error) = files::set_aside(&self.path) {
            tracing::warn!(%file, %error, "cannot set the file aside");
        }
    }

    /// Leaves only the marker. A missing file is a loss only if its owner finds that it has existed.
    pub fn mark_lost(&self) {
        if let Err(error) = files::replace(&self.loss_marker(), &boot_id()) {
            tracing::warn!(file = %self.path.display(), %error, "cannot record the loss of the file");
        }
    }

    /// Whether the file was lost during this boot. No container outlives a boot.
    pub fn is_lost(&self) -> bool {
        fs::read(self.loss_marker()).is_ok_and(|boot| boot == boot_id())
    }

    /// The file that an operator deletes once a loss is repaired.
    pub fn loss_marker(&self) -> PathBuf {
        files::with_suffix(&self.path, "lost")
    }
}

fn boot_id() -> Vec<u8> {
    fs::read("/proc/sys/kernel/random/boot_id").unwrap_or_default()
}

/// The path of a file's backup.
pub fn backup_path(path: &Path) -> PathBuf {
    files::with_suffix(path, "bak")
}

/// Replaces a file atomically, and returns it for appending.
fn replace_unsynced(path: &Path, text: &[u8]) -> io::Result<fs::File> {
    let new = files::with_suffix(path, "new");
    files::ignore_missing(fs::remove_file(&new))?;
    let mut file = fs::OpenOptions::new().append(true).create_new(true).mode(0o600).open(&new)?;
    file.write_all(text)?;
    fs::rename(&new, path).map(|()| file)
}

/// Reads a file; `None` if it does not exist.
pub fn read_bytes(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

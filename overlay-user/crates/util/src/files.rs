//! State files: atomic replacement, setting corrupt files aside, and removal.

use std::{
    fs,
    io::{self, Write as _},
    os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

/// Maximum number of corrupt copies to keep. After that the last one is overwritten.
pub(crate) const MAX_ASIDE: u32 = 9;

/// Treats `NotFound` as success.
pub fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Replaces a file atomically, with mode 0600.
pub fn replace(path: &Path, text: &[u8]) -> io::Result<()> {
    let new = write_temp(path, "new", text)?;
    fs::rename(&new, path)?;
    sync_parent(path)
}

/// Atomically replaces an executable with the running one. Writing in place would fail while the old one runs
/// (`ETXTBSY`).
pub fn install_self(path: &Path) -> io::Result<()> {
    let new = write_temp(path, "new", &fs::read("/proc/self/exe")?)?;
    fs::set_permissions(&new, fs::Permissions::from_mode(0o755))?;
    fs::rename(&new, path)?;
    sync_parent(path)
}

/// Creates or truncates a file, which a new one's owner alone can read.
pub fn create_private(path: &Path) -> io::Result<fs::File> {
    fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)
}

/// Creates a new file atomically, with mode 0600.
///
/// # Errors
///
/// `AlreadyExists` if the file exists, including when it was created concurrently.
pub fn create(path: &Path, text: &[u8]) -> io::Result<()> {
    // The temporary name is per thread, because another thread may be creating the same file.
    let new = write_temp(path, &format!("new-{}", rustix::thread::gettid()), text)?;
    let linked = fs::hard_link(&new, path);
    fs::remove_file(&new)?;
    linked?;
    sync_parent(path)
}

/// Writes a temporary file next to `path`, and returns its path.
fn write_temp(path: &Path, extension: &str, text: &[u8]) -> io::Result<PathBuf> {
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir)?;
    }
    let new = with_suffix(path, extension);
    // A leftover file may have looser permissions.
    ignore_missing(fs::remove_file(&new))?;
    let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&new)?;
    file.write_all(text)?;
    file.sync_all()?;
    Ok(new)
}

/// Syncs the parent directory, so that the file's name survives a power failure.
fn sync_parent(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(dir) if dir != Path::new("") => fs::File::open(dir)?.sync_all(),
        Some(_) | None => Ok(()),
    }
}

/// Renames a corrupt file and returns its new path.
pub fn set_aside(path: &Path) -> io::Result<PathBuf> {
    let name = |number| with_suffix(path, &format!("unreadable-{number}"));
    let free = (1..MAX_ASIDE).map(name).find(|name| !name.exists());
    let aside = free.unwrap_or_else(|| name(MAX_ASIDE));
    fs::rename(path, &aside)?;
    Ok(aside)
}

/// Removes a file, its backup, their temporary files, its corrupt copies and the marker of its loss.
pub fn remove(path: &Path) -> io::Result<()> {
    let aside = (1..=MAX_ASIDE).map(|number| with_suffix(path, &format!("unreadable-{number}")));
    // The backup goes first, because it would restore the file.
    let copies = ["bak", "bak.new", "new", "lost"].map(|extension| with_suffix(path, extension));
    for path in copies.into_iter().chain([path.to_owned()]).chain(aside) {
        ignore_missing(fs::remove_file(path))?;
    }
    Ok(())
}

/// Appends an extension to a path.
pub(super) fn with_suffix(path: &Path, extension: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".");
    name.push(extension);
    name.into()
}

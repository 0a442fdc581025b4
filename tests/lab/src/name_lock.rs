//! Keeps two processes from using one lab name.

use std::{
    fs::{self, File, TryLockError},
    time::Duration,
};

use anyhow::{Context as _, Result, bail};

use crate::{leftovers, until};

/// Locks the lab's name for this process, waiting for another holder to release it.
pub(crate) fn lock(name: &str, lock_timeout: Duration) -> Result<File> {
    let path = leftovers::lock_file(name);
    let dir = path.parent().context("the lock file has no directory")?;
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}: root is needed", dir.display()))?;
    let file = File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
    let locked = until(&format!("the lab {name} ends"), lock_timeout, || match file.try_lock() {
        Err(TryLockError::WouldBlock) => bail!("it is up"),
        result => Ok(result),
    });
    let Ok(locked) = locked else {
        bail!("a lab named {name} is already up; stop it with Ctrl-C in its terminal")
    };
    locked.with_context(|| format!("cannot lock {}", path.display()))?;
    Ok(file)
}

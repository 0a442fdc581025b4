//! Limits the wait for a project's files. They may be on a network filesystem that does not respond.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError, mpsc},
    thread::{self, JoinHandle},
    time::Duration,
};

/// The threads that have missed their deadline, by their keys.
static STUCK: Mutex<BTreeMap<String, JoinHandle<()>>> = Mutex::new(BTreeMap::new());

/// Runs `read` in a thread. While an earlier thread with that key is stuck, this fails at once.
pub(super) fn within<T: Send + 'static>(
    timeout: Duration,
    key: &str,
    read: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let stuck = || STUCK.lock().unwrap_or_else(PoisonError::into_inner);
    stuck().retain(|_, thread| !thread.is_finished());
    if stuck().contains_key(key) {
        return None;
    }
    let (sender, receiver) = mpsc::channel();
    let thread = thread::Builder::new().spawn(move || _ = sender.send(read())).ok()?;
    receiver.recv_timeout(timeout).inspect_err(|_| _ = stuck().insert(key.to_owned(), thread)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stuck_read_fails_only_the_reads_of_its_project() {
        let ((_sender, receiver), long) = (mpsc::channel::<()>(), Duration::from_mins(1));
        assert_eq!(within(long, "stuck", || 1), Some(1));
        assert_eq!(within(Duration::from_millis(10), "stuck", move || receiver.recv()), None);
        assert_eq!(within(long, "stuck", || 1), None);
        assert_eq!(within(long, "other", || 1), Some(1));
    }
}

//! Binds a port that a test has used before.

use std::{
    io, thread,
    time::{Duration, Instant},
};

use crate::timeout::hang_timeout;

/// How long a child process may take to execute its program.
const EXEC_TIMEOUT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(2);

/// Calls `bind` once its port is free. Closing a socket does not release its port at once: a child process that another
/// thread has just forked holds a copy of the socket until it executes its program.
pub fn when_released<T>(mut bind: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let deadline = Instant::now() + hang_timeout(EXEC_TIMEOUT);
    loop {
        match bind() {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {
                thread::sleep(PAUSE);
            }
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        net::TcpListener,
        os::fd::OwnedFd,
        process::{Command, Stdio},
    };

    use super::*;

    #[test]
    fn a_port_is_bound_after_a_child_has_released_it() -> io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let at = listener.local_addr()?;
        let mut child = Command::new("cat").stdin(Stdio::piped()).stdout(OwnedFd::from(listener)).spawn()?;
        let mut attempts = 0;
        when_released(|| {
            attempts += 1;
            // The child exits at the end of its input.
            TcpListener::bind(at).inspect_err(|_| drop(child.stdin.take()))
        })?;
        assert!(attempts > 1, "control: the child did not hold the port");
        child.wait().map(drop)
    }
}

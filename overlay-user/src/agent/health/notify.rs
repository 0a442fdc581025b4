//! Notifies the service manager (`sd_notify(3)`). Does nothing if there is none.

use std::{io, time::Duration};

use sd_notify::NotifyState;
use tokio::time::{Instant, sleep};

/// The connection to the service manager.
pub(in crate::agent) struct Notify {
    /// The last status line sent.
    status: String,
    /// The watchdog's timeout, if the service has a watchdog.
    watchdog: Option<Duration>,
    pinged_at: Instant,
    /// Whether the last notification failed, so that a failure is logged once.
    failing: bool,
}

impl Notify {
    /// Reads `NOTIFY_SOCKET` and `WATCHDOG_USEC` from the environment.
    pub(in crate::agent) fn from_env() -> Self {
        let watchdog = sd_notify::watchdog_enabled().filter(|timeout| !timeout.is_zero());
        Self { status: String::new(), watchdog, pinged_at: Instant::now(), failing: false }
    }

    /// Reports that everything is installed and the API is up.
    pub(in crate::agent) fn ready(&mut self) {
        self.send(&[NotifyState::Ready]);
    }

    /// Sends the status line if it changed.
    pub(in crate::agent) fn status(&mut self, status: &str) {
        // A newline would start another message.
        let line = status.replace(|character: char| character.is_control(), " ");
        if line != self.status {
            self.send(&[NotifyState::Status(&line)]);
            self.status = line;
        }
    }

    /// Wakes an idle loop in time for `alive`. Never returns without a watchdog.
    pub(in crate::agent) async fn due(&self) {
        match self.watchdog {
            Some(timeout) => sleep(timeout / 2).await,
            None => std::future::pending().await,
        }
    }

    /// Pings the watchdog, unless it has just done so. The loop calls this before every event, so that a slow one has nearly
    /// the whole timeout, and a hang is still noticed.
    pub(in crate::agent) fn alive(&mut self) {
        if self.watchdog.is_some_and(|timeout| self.pinged_at.elapsed() >= timeout / 10) {
            self.pinged_at = Instant::now();
            self.send(&[NotifyState::Watchdog]);
        }
    }

    /// Reports a requested shutdown.
    pub(in crate::agent) fn stopping(&mut self) {
        self.send(&[NotifyState::Stopping]);
    }

    fn send(&mut self, state: &[NotifyState<'_>]) {
        let result: io::Result<()> = sd_notify::notify(state);
        if let Err(error) = &result
            && !self.failing
        {
            tracing::warn!(%error, "cannot notify the service manager");
        }
        self.failing = result.is_err();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_event_starts_with_nine_tenths_of_the_timeout() {
        let mut notify = Notify { watchdog: Some(Duration::from_secs(30)), ..Notify::from_env() };
        for (event_seconds, seconds_since_ping) in [(2, 2), (1, 0), (14, 0), (1, 1)] {
            sleep(Duration::from_secs(event_seconds)).await;
            notify.alive();
            assert_eq!(notify.pinged_at.elapsed().as_secs(), seconds_since_ping);
        }
    }
}

//! Tells a start by a restart policy from a manual start, after that start has failed. The API does not say which it was.
//!
//! A manual start resets `HasBeenManuallyStopped` and `RestartCount` (moby's `containerStart`). Docker 20.10 does that after it has
//! set up the network, so the flag remains. Docker 28 does it before, so the count is 0, as for a start at the engine's boot.

use std::time::{Duration, SystemTime};

use bollard::models::RestartPolicyNameEnum;

use super::{Container, Dockerd, EngineError};

/// Every error of the container runtime has this text.
const RUNTIME_ERROR: &str = "OCI runtime";
/// A failed start replaces the exit code 0 by this code.
const START_FAILED: i64 = 128;
/// An engine has tried to start its containers within this time, even if each call to the driver has timed out.
const MAX_BOOT_TIME: Duration = Duration::from_mins(30);

/// The failed start of a container that has a restart policy.
pub(crate) struct FailedStart {
    pub(crate) error: String,
    /// When the container's last run began.
    pub(crate) last_run: Option<SystemTime>,
    pub(crate) is_by_policy: bool,
}

impl Dockerd {
    pub(crate) async fn failed_start(
        &self,
        container: &Container,
    ) -> Result<Option<FailedStart>, EngineError> {
        let found = self.inspect(container).await?;
        let state = found.state.unwrap_or_default();
        // No driver causes an error of the runtime.
        let Some(error) = state.error.filter(|error| !error.is_empty() && !error.contains(RUNTIME_ERROR))
        else {
            return Ok(None);
        };
        let has_policy = match found.host_config.and_then(|host| host.restart_policy?.name) {
            None | Some(RestartPolicyNameEnum::EMPTY | RestartPolicyNameEnum::NO) => false,
            Some(RestartPolicyNameEnum::ON_FAILURE) => state.exit_code != Some(START_FAILED),
            Some(RestartPolicyNameEnum::ALWAYS | RestartPolicyNameEnum::UNLESS_STOPPED) => true,
        };
        if !has_policy || self.was_stopped_manually(container) {
            return Ok(None);
        }
        let last_run = state.started_at.and_then(|text| humantime::parse_rfc3339(&text).ok());
        let is_by_policy = found.restart_count.is_some_and(|count| count > 0)
            || may_be_at_boot(self.daemon_config().started, last_run, self.checkpoint_time(container));
        Ok(Some(FailedStart { error, last_run, is_by_policy }))
    }
}

fn may_be_at_boot(
    boot: Option<SystemTime>,
    last_run: Option<SystemTime>,
    failure: Option<SystemTime>,
) -> bool {
    boot.is_none_or(|boot| {
        last_run.is_none_or(|at| at < boot) && failure.is_none_or(|at| at < boot + MAX_BOOT_TIME)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_boot_starts_only_the_containers_of_an_earlier_run_and_does_so_soon() {
        let (boot, tick) = (SystemTime::now(), Duration::from_secs(1));
        let is_at_boot = |last_run, failure| may_be_at_boot(Some(boot), Some(last_run), Some(failure));
        assert!(is_at_boot(boot - tick, boot + MAX_BOOT_TIME - tick));
        assert!(!is_at_boot(boot - tick, boot + MAX_BOOT_TIME));
        assert!(!is_at_boot(boot, boot + tick));
    }
}

//! Restarts the agent's background tasks, and reports those that have failed.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::time::{Instant, sleep};

use crate::words::list;

const RESTART_DELAY: Duration = Duration::from_secs(1);
/// A restarted task counts as working once it has not failed for this long.
const PROBATION: Duration = Duration::from_mins(1);

/// The supervisor, which has the time of each task's last failure.
#[derive(Clone, Debug, Default)]
pub struct Tasks(Arc<Mutex<BTreeMap<&'static str, Instant>>>);

impl Tasks {
    /// Runs a task with a copy of `input`, and again after each error or panic. A task that returns `Ok` has no work on this node.
    pub fn spawn<I, F>(&self, name: &'static str, input: &I, run: impl Fn(I) -> F + Send + 'static)
    where
        I: Clone + Send + 'static,
        F: Future<Output = anyhow::Result<()>> + Send + 'static,
    {
        let (tasks, input) = (self.clone(), input.clone());
        tokio::spawn(async move {
            loop {
                let task = tokio::spawn(run(input.clone()));
                let error = match task.await {
                    Ok(Err(error)) => format!("{error:#}"),
                    Err(error) if error.is_panic() => error.to_string(),
                    // The runtime cancels all tasks when the agent stops.
                    Ok(Ok(())) | Err(_) => return,
                };
                tracing::error!(task = name, error, "a task has failed; restarting it");
                tasks.record_failure(name);
                sleep(RESTART_DELAY).await;
            }
        });
    }

    /// Like `spawn`, for a task that only a panic makes fail.
    pub fn spawn_infallible<I, F>(&self, name: &'static str, input: &I, run: fn(I) -> F)
    where
        I: Clone + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn(name, input, move |input| {
            let task = run(input);
            async {
                task.await;
                Ok(())
            }
        });
    }

    /// Records the failure of work that its caller repeats.
    pub fn record_failure(&self, name: &'static str) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(name, Instant::now());
    }

    /// Describes the recent failures, if there are any.
    pub fn failures(&self) -> Option<String> {
        let mut failures = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        failures.retain(|_, at| at.elapsed() < PROBATION);
        if failures.is_empty() {
            return None;
        }
        Some(format!("the agent has restarted its failed task for {}", list(failures.keys())))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

    use anyhow::bail;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_failed_task_is_restarted_and_reported_until_it_has_worked_for_a_minute() {
        let (tasks, runs) = (Tasks::default(), Arc::new(AtomicU32::new(0)));
        tasks.spawn("nothing", &(), |()| async { Ok(()) });
        tasks.spawn("DNS", &runs, |runs| async move {
            match runs.fetch_add(1, Relaxed) {
                0 => panic!("an injected bug"),
                1 => bail!("an injected error"),
                _ => std::future::pending().await,
            }
        });
        let reported = Some("the agent has restarted its failed task for DNS");
        for (wait, count, failures) in
            [(RESTART_DELAY / 2, 1, reported), (PROBATION, 3, reported), (RESTART_DELAY, 3, None)]
        {
            sleep(wait).await;
            assert_eq!((runs.load(Relaxed), tasks.failures().as_deref()), (count, failures));
        }
    }
}

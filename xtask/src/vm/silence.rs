//! Detects a hung VM by its lack of output. Time spent waiting for a CPU does not count, so a VM on a busy host is not
//! mistaken for a hung one.

use std::{
    fs,
    path::PathBuf,
    time::{Duration, Instant},
};

/// Interval between checks of a silent VM.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum run time without output. On a slow host, one step of an emulated test takes up to half of it.
const TIMEOUT: Duration = Duration::from_mins(20);

/// Tracks how long a process has run without output.
pub(super) struct Silence {
    tasks: PathBuf,
    polled: Instant,
    /// Total run queue delay of its threads at the last check.
    waited: Duration,
    duration: Duration,
}

impl Silence {
    pub(super) fn of(pid: u32) -> Self {
        let tasks = PathBuf::from(format!("/proc/{pid}/task"));
        let waited = waited(&tasks);
        Self { tasks, polled: Instant::now(), waited, duration: Duration::ZERO }
    }

    /// Resets the timer after output.
    pub(super) fn reset(&mut self) {
        self.duration = Duration::ZERO;
        self.poll();
    }

    /// Returns the timeout if it has been exceeded. Call this every `POLL_INTERVAL`.
    pub(super) fn timed_out(&mut self) -> Option<Duration> {
        let (elapsed, waited) = self.poll();
        self.duration += runnable(elapsed, waited);
        (self.duration >= TIMEOUT).then_some(TIMEOUT)
    }

    /// Returns the elapsed time and the run queue delay since the last check.
    fn poll(&mut self) -> (Duration, Duration) {
        let (now, waited) = (Instant::now(), waited(&self.tasks));
        let before = (std::mem::replace(&mut self.polled, now), std::mem::replace(&mut self.waited, waited));
        (now - before.0, waited.saturating_sub(before.1))
    }
}

/// The part of the elapsed time in which the process could run. It is capped, because whatever delayed this check may
/// have stopped the process too.
fn runnable(elapsed: Duration, waited: Duration) -> Duration {
    elapsed.saturating_sub(waited).min(POLL_INTERVAL)
}

/// Total run queue delay of a process's threads (`sched_info.run_delay`: the second number in `schedstat`, in
/// nanoseconds). Zero if the kernel does not report it.
fn waited(tasks: &PathBuf) -> Duration {
    let threads = fs::read_dir(tasks).into_iter().flatten().flatten();
    let waited = threads.filter_map(|thread| {
        // The thread may have exited.
        let schedstat = fs::read_to_string(thread.path().join("schedstat")).ok()?;
        schedstat.split_whitespace().nth(1)?.parse::<u64>().ok()
    });
    Duration::from_nanos(waited.sum())
}

#[cfg(test)]
mod tests {
    use std::{
        sync::atomic::{AtomicBool, Ordering},
        thread,
    };

    use super::*;

    #[test]
    fn run_queue_delay_does_not_count() {
        let seconds = Duration::from_secs;
        for (elapsed, waited, expected) in [(5, 0, 5), (5, 4, 1), (5, 9, 0), (900, 0, 5), (900, 899, 1)] {
            assert_eq!(runnable(seconds(elapsed), seconds(waited)), seconds(expected), "{elapsed} {waited}");
        }
    }

    #[test]
    fn silence_times_out_and_output_resets_it() {
        let mut silence = Silence::of(std::process::id());
        silence.duration = TIMEOUT.saturating_sub(Duration::from_secs(1));
        assert_eq!(silence.timed_out(), None, "hardly any time has passed");
        // Simulate a late check, which adds at most one interval.
        silence.polled -= 2 * POLL_INTERVAL;
        assert_eq!(silence.timed_out(), Some(TIMEOUT));
        silence.reset();
        assert_eq!((silence.duration, silence.timed_out()), (Duration::ZERO, None));
    }

    #[test]
    fn the_kernel_reports_run_queue_delay() {
        let tasks = PathBuf::from("/proc/self/task");
        let (before, seen) = (waited(&tasks), AtomicBool::new(false));
        // Threads that have exited no longer count.
        let spin = || {
            while !seen.load(Ordering::Relaxed) {
                seen.fetch_or(waited(&tasks) > before, Ordering::Relaxed);
            }
        };
        // More threads than CPUs, so some must wait.
        let count = thread::available_parallelism().map_or(1, usize::from) + 1;
        thread::scope(|scope| {
            for _ in 0..count {
                scope.spawn(spin);
            }
        });
        assert!(seen.into_inner());
    }
}

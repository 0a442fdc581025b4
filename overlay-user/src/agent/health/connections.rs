//! Detects that the connection table, or the external clients' quota of it, is full.

use std::time::{Duration, Instant};

use overlay_model::{
    datapath::connections::ConnectionUsage,
    problem::{Problem, ProblemCode},
};

use super::WatchedCounter;

/// How long a refusal is reported. A table under load is full only for moments, which a sample would miss.
const REPORT_TIME: Duration = Duration::from_secs(10);

/// The recent refusals of each limit.
#[derive(Default)]
pub(super) struct ConnectionLimits {
    table: WatchedCounter,
    quota: WatchedCounter,
}

impl ConnectionLimits {
    /// The problem, if any. Its message has no counter, because each new message is logged.
    pub(super) fn check(&mut self, usage: ConnectionUsage, now: Instant) -> Option<Problem> {
        let ConnectionUsage { established, external, max, max_external, refused, refused_external } = usage;
        let is_table_full = self.table.observe(refused, now, REPORT_TIME) || established >= max.into();
        let is_quota_full =
            self.quota.observe(refused_external, now, REPORT_TIME) || external >= max_external.into();
        let table = || format!("the connection table is full (connections.max = {max})");
        let quota =
            || format!("the external clients' quota is full (connections.max_external = {max_external})");
        let (message, keys) = match (is_table_full, is_quota_full) {
            (false, false) => return None,
            (true, false) => {
                (format!("{}, so new TCP connections to services are dropped", table()), "connections.max")
            }
            (false, true) => (
                format!("{}, so their new TCP connections are dropped", quota()),
                "connections.max_external, which defaults to 3/4 of connections.max,",
            ),
            (true, true) => (
                format!("{} and {}, so new TCP connections to services are dropped", table(), quota()),
                "connections.max and connections.max_external",
            ),
        };
        let fix = format!(
            "raise {keys} in overlay.toml, and restart the agent; \
             `overlay connections` lists the clients"
        );
        Some(Problem::new(ProblemCode::TableFull, message).with_fix(fix))
    }
}

/// Warns before any client's new UDP flows stay in an LRU map, which begins at 8/9 of a quarter.
pub(super) fn evictable(usage: ConnectionUsage) -> Option<Problem> {
    let limits =
        [(usage.established, usage.max, "max"), (usage.external, usage.max_external, "max_external")];
    let (_, limit, key) = limits.into_iter().find(|&(used, limit, _)| used * 5 >= limit.into())?;
    let message = format!(
        "at least a fifth of connections.{key} = {limit} is in use; from about a quarter, a flood can evict new UDP flows"
    );
    Some(Problem::new(ProblemCode::UdpEvictable, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: ConnectionUsage = ConnectionUsage {
        established: 63,
        external: 47,
        max: 64,
        max_external: 48,
        refused: 5,
        refused_external: 5,
    };

    #[test]
    fn evictions_are_announced_from_a_fifth_of_each_limit() {
        let note = |established, external| evictable(ConnectionUsage { established, external, ..IDLE });
        assert_eq!(note(12, 9), None);
        assert!(note(13, 9).expect("the table").message.contains("connections.max = 64"));
        assert!(note(12, 10).expect("the quota").message.contains("connections.max_external = 48"));
    }

    #[test]
    fn a_full_limit_is_named_until_there_is_room() {
        let (mut limits, now) = (ConnectionLimits::default(), Instant::now());
        for (established, external, expected) in [
            (64, 47, "raise connections.max in "),
            (63, 48, "raise connections.max_external, "),
            (64, 48, "raise connections.max and connections.max_external in "),
        ] {
            let problem = limits.check(ConnectionUsage { established, external, ..IDLE }, now).expect("full");
            assert!(problem.fix.starts_with(expected), "{}", problem.fix);
            assert_eq!(limits.check(IDLE, now), None);
        }
    }

    #[test]
    fn refusals_are_reported_only_while_they_are_recent() {
        for (usage, expected) in [
            (ConnectionUsage { refused: 6, ..IDLE }, "(connections.max = 64)"),
            (ConnectionUsage { refused_external: 6, ..IDLE }, "(connections.max_external = 48)"),
        ] {
            let (mut limits, now) = (ConnectionLimits::default(), Instant::now());
            assert_eq!(limits.check(IDLE, now), None, "refusals before the agent started");
            let problem = limits.check(usage, now).expect("a refusal");
            assert!(problem.message.contains(expected), "{}", problem.message);
            assert_eq!(limits.check(usage, now + REPORT_TIME / 2), Some(problem));
            assert_eq!(limits.check(usage, now + REPORT_TIME), None);
        }
    }
}

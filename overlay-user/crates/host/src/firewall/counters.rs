//! Reads the counters that the agent's audit needs, from one dump of our table.

use super::{FirewallError, ForwardStats, MissedConnections, Rules, batch, missed, none_if_missing};

/// The connections that our rules have counted since the table was installed.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ConnectionCounters {
    /// The connections that the host has tried to forward.
    pub forwarded: Vec<ForwardStats>,
    /// The connections that would work with kube-proxy's or Docker's rules.
    pub missed: MissedConnections,
}

/// Reads the counters. `rules` must be the installed rules.
pub fn connection_counters(rules: &Rules) -> Result<ConnectionCounters, FirewallError> {
    let installed = none_if_missing(batch::rules(batch::TABLE))?.unwrap_or_default();
    Ok(ConnectionCounters {
        forwarded: super::forward_stats::read(rules, &installed),
        missed: missed::read(&installed),
    })
}

/// Reads only the counters of the forwarded connections. `rules` must be the installed rules.
pub fn forward_stats(rules: &Rules) -> Result<Vec<ForwardStats>, FirewallError> {
    Ok(connection_counters(rules)?.forwarded)
}

//! Reports the recent connections that `overlay_host::firewall::MissedConnections` counts.

use std::time::{Duration, Instant};

use overlay_host::firewall::{MASQUERADE_COMMAND, MissedConnections};
use overlay_model::problem::{ExtendedCode, Finding, ProblemCode};

use crate::agent::health::{Health, WatchedCounter};

/// How long each kind is reported.
const LOOPBACK_TIME: Duration = Duration::from_mins(5);
const FOREIGN_SOURCE_TIME: Duration = Duration::from_mins(5);
const HOST_BACKEND_TIME: Duration = Duration::from_mins(1);

#[derive(Default)]
pub(super) struct MissedMonitor {
    at_loopback: WatchedCounter,
    at_ipv6_loopback: WatchedCounter,
    to_host_backends: WatchedCounter,
    with_foreign_source: WatchedCounter,
}

impl MissedMonitor {
    pub(super) fn report(&mut self, missed: MissedConnections, health: &mut Health) {
        let now = Instant::now();
        let at_ipv4 = self.at_loopback.observe(missed.at_loopback, now, LOOPBACK_TIME);
        let at_ipv6 = self.at_ipv6_loopback.observe(missed.at_ipv6_loopback, now, LOOPBACK_TIME);
        let address = at_ipv4.then_some("127.0.0.1").or(at_ipv6.then_some("::1"));
        let message = |ip| {
            format!(
                "a client has tried a port at {ip} that is forwarded only at other addresses of this host"
            )
        };
        health.set(ProblemCode::LoopbackAddressed, address.map(message));
        let is_recent = self.to_host_backends.observe(missed.to_host_backends, now, HOST_BACKEND_TIME);
        let message = "this host's firewall drops connections to a Service's endpoint on this host: INPUT sees the ClusterIP as their source";
        health.set(ProblemCode::HostBackendBlocked, is_recent.then(|| message.to_owned()));
        let is_recent =
            self.with_foreign_source.observe(missed.with_foreign_source, now, FOREIGN_SOURCE_TIME);
        health.update(ExtendedCode::NotMasqueraded, is_recent.then(foreign_source_note));
    }
}

fn foreign_source_note() -> Finding {
    let message = "a container forwards connections to external hosts without masquerading them: this host drops egress from addresses outside the container's network";
    let fix = format!(
        "masquerade in that container, as in `{MASQUERADE_COMMAND}`; `overlay flows --denied` lists the connections"
    );
    Finding::new(ExtendedCode::NotMasqueraded, message).with_fix(fix)
}

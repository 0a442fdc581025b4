//! Reports the bandwidth limits that do not hold.
//!
//! The qdiscs are in the container's namespace, so `CAP_NET_ADMIN` can remove them, and a packet socket can bypass them.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use overlay_host::netlink::{
    shaping::{Limit, usage::Usage},
    socket::RtnlError,
};
use overlay_model::{
    problem::{Problem, ProblemCode},
    tables::{Ifindex, state::State},
};

use super::Endpoints;
use crate::agent::{edge::HostNetwork, health::Health};

/// The counters of the limited containers at one audit.
pub(super) struct Sample {
    started_at: Instant,
    usage: BTreeMap<Ifindex, Usage>,
}

impl Endpoints {
    pub(in crate::agent) async fn check_bypassed_limits(
        &mut self,
        state: &State,
        host: &dyn HostNetwork,
        health: &mut Health,
    ) {
        match self.bypassed_limit(state, host).await {
            Ok(problem) => health.update(ProblemCode::LimitBypassed, problem),
            Err(error) => tracing::warn!(%error, "cannot check the bandwidth limits"),
        }
    }

    async fn bypassed_limit(
        &mut self,
        state: &State,
        host: &dyn HostNetwork,
    ) -> Result<Option<Problem>, RtnlError> {
        let ports: Vec<_> =
            self.bindings.attachments().filter_map(|(id, _)| Some((id, state.bound(id)?))).collect();
        if ports.is_empty() {
            return Ok(None);
        }
        // The datapath bypasses the qdiscs of the host's end.
        let shaped = host.with_qdisc(&["tbf", "ingress"]).await?;
        if let Some((id, _)) = ports.iter().find(|(_, port)| shaped.contains(port)) {
            let message = format!("the limits of the `bandwidth` plugin have no effect on endpoint {id}");
            let fix = "remove that plugin from the CNI configuration, and give its capability to overlay-cni";
            return Ok(Some(Problem::new(ProblemCode::LimitBypassed, message).with_fix(fix)));
        }
        let now = Sample { started_at: Instant::now(), usage: host.limited_usage().await? };
        let problem = ports.iter().find_map(|(id, port)| {
            let before = self.bandwidth.as_ref()?;
            let direction =
                exceeded(before.usage.get(port)?, now.usage.get(port)?, before.started_at.elapsed())?;
            let message = format!("endpoint {id} exceeds its {direction} bandwidth limit");
            let fix = "start its container again without the capabilities NET_ADMIN and NET_RAW";
            Some(Problem::new(ProblemCode::LimitBypassed, message).with_fix(fix))
        });
        self.bandwidth = Some(now);
        Ok(problem)
    }
}

/// The direction in which more has passed than the limit allows.
fn exceeded(before: &Usage, now: &Usage, elapsed: Duration) -> Option<&'static str> {
    let is_over =
        |limit: Option<Limit>, bytes: u64| limit.is_some_and(|limit| bytes > limit.max_bytes(elapsed));
    // The interface also counts the packets that the ifb device drops.
    let delivered = match now.shaped_bytes.saturating_sub(before.shaped_bytes) {
        0 => now.received_bytes.saturating_sub(before.received_bytes),
        shaped => shaped,
    };
    if is_over(now.limits.egress, now.sent_bytes.saturating_sub(before.sent_bytes)) {
        Some("egress")
    } else {
        is_over(now.limits.ingress, delivered).then_some("ingress")
    }
}

#[cfg(test)]
mod tests {
    use overlay_host::netlink::shaping::usage::Limits;

    use super::*;

    #[test]
    fn only_traffic_beyond_the_rate_and_the_burst_is_reported() {
        let limit = Some(Limit { rate: 1_000_000, burst: 100_000 });
        let (within, beyond) = (5_100_000, 5_300_000);
        for (sent_bytes, received_bytes, shaped_bytes, expected) in [
            (within, within, 0, None),
            (beyond, 0, 0, Some("egress")),
            (0, 9 * beyond, within, None),
            (0, beyond, beyond, Some("ingress")),
            (0, beyond, 0, Some("ingress")),
        ] {
            let limits = Limits { egress: limit, ingress: limit, ..Limits::default() };
            let now = Usage { limits, sent_bytes, received_bytes, shaped_bytes };
            assert_eq!(exceeded(&Usage::default(), &now, Duration::from_secs(5)), expected, "{now:?}");
            let unlimited = Usage { limits: Limits::default(), ..now };
            assert_eq!(exceeded(&Usage::default(), &unlimited, Duration::from_secs(5)), None);
        }
    }
}

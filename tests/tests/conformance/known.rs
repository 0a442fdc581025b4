//! The tests that are expected to fail.

use anyhow::{Error, Result};

use crate::cluster::Network::{self, Control, Overlay};

struct Known {
    /// Part of the test's name.
    test: &'static str,
    networks: &'static [Network],
    /// Part of the error. A test that fails in another way fails the tier.
    error: &'static str,
    reason: &'static str,
}

const KNOWN: &[Known] = &[
    Known {
        test: "ESIPP [Slow] should handle updates to ExternalTrafficPolicy field",
        networks: &[Overlay],
        error: "Source IP WAS preserved even after ESIPP turned off",
        reason: "the test expects SNAT with the policy Cluster, and overlay keeps the client's address",
    },
    Known {
        test: "ESIPP [Slow] should work for type=NodePort",
        networks: &[Overlay, Control],
        error: "Source IP was NOT preserved",
        reason: "a pod's traffic to another node's address is masqueraded, also with kube-proxy",
    },
    Known {
        test: "should function for pod-Service(hostNetwork): udp",
        networks: &[Overlay, Control],
        error: "failed dialing endpoint",
        reason: "the backend on the pod's own node replies from another address, also with kube-proxy",
    },
];

pub(crate) enum Verdict {
    Passed,
    KnownFailure(&'static str),
    Failed(Error),
}

/// Compares a test's result with the table.
pub(crate) fn judge(network: Network, name: &str, result: Result<()>) -> Verdict {
    let known = KNOWN.iter().find(|known| name.contains(known.test) && known.networks.contains(&network));
    match (result, known) {
        // A known failure may depend on the nodes that the scheduler picks.
        (Ok(()), _) => Verdict::Passed,
        (Err(error), Some(known)) if format!("{error:#}").contains(known.error) => {
            Verdict::KnownFailure(known.reason)
        }
        (Err(error), _) => Verdict::Failed(error),
    }
}
